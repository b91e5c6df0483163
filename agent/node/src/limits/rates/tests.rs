//! Tests of the rate limits.

use std::time::Duration;

use super::*;
use agent_env::SystemClock;
use agent_metrics::Settings;

const READ: Operation = Operation::DATACENTERS;
const WRITE: Operation = Operation::FIRE;

fn limits(mode: RequestMode, read: Option<f64>, write: Option<f64>) -> config::Rates {
    config::Rates {
        requests: RequestLimits {
            mode,
            read_rate: read,
            write_rate: write,
        },
        calls: CallLimit {
            rate: None,
            max_burst: 1,
        },
    }
}

fn calls(rate: Option<f64>, max_burst: u32) -> config::Rates {
    config::Rates {
        calls: CallLimit { rate, max_burst },
        ..limits(RequestMode::Disabled, None, None)
    }
}

fn unlimited() -> Rates {
    let metrics = Metrics::new(Arc::new(SystemClock), Settings::default());
    Rates::unlimited(&Arc::new(metrics))
}

fn server(rates: config::Rates) -> Rates {
    let limits = unlimited();
    limits.set_limits(true, rates);
    limits
}

/// Whether a follower accepts the request.
fn ask(rates: &Rates, operation: Operation) -> Result<(), Error> {
    rates.count_request(|| operation, || false, None)
}

#[tokio::test(start_paused = true)]
async fn reads_and_writes_have_separate_limits_and_exempt_requests_have_none() {
    let rates = server(limits(RequestMode::Enforcing, Some(0.1), Some(0.2)));
    assert_eq!(ask(&rates, READ), Ok(()));
    assert_eq!(ask(&rates, READ), Err(Error::RateExceeded));
    for expected in [Ok(()), Ok(()), Err(Error::RateExceeded)] {
        assert_eq!(ask(&rates, WRITE), expected);
    }
    for _ in 0..100 {
        assert_eq!(ask(&rates, Operation::STATUS), Ok(()));
    }
    tokio::time::advance(Duration::from_secs(10)).await;
    for expected in [Ok(()), Err(Error::RateExceeded)] {
        assert_eq!(ask(&rates, READ), expected);
    }
}

#[test]
fn leader_over_its_limit_refuses_writes_with_a_distinct_error() {
    let rates = server(limits(RequestMode::Enforcing, Some(0.0), Some(0.0)));
    let leader = |operation| rates.count_request(|| operation, || true, None);
    assert_eq!(leader(READ), Err(Error::RateExceeded));
    assert_eq!(leader(WRITE), Err(Error::LeaderRateExceeded));
    assert_eq!(ask(&rates, WRITE), Err(Error::RateExceeded));
}

#[test]
fn requests_over_a_limit_are_counted_in_every_mode_but_disabled() {
    for (mode, name, counted) in [
        (RequestMode::Disabled, "", 0),
        (RequestMode::Permissive, "permissive", 2),
        (RequestMode::Enforcing, "enforcing", 2),
    ] {
        let rates = server(limits(mode, Some(0.0), None));
        for _ in 0..2 {
            let expected = match mode {
                RequestMode::Enforcing => Err(Error::RateExceeded),
                RequestMode::Disabled | RequestMode::Permissive => Ok(()),
            };
            assert_eq!(ask(&rates, READ), expected);
        }
        assert_eq!(ask(&rates, WRITE), Ok(()), "no limit");
        let shown = serde_json::to_value(rates.metrics.summary()).unwrap();
        let counters = shown["Counters"].as_array().unwrap();
        let found = counters
            .iter()
            .find(|counter| counter["Name"] == "consul.rpc.rate_limit.exceeded");
        let count = found.map_or(0, |counter| counter["Count"].as_u64().unwrap());
        assert_eq!(count, counted, "{mode:?}");
        if let Some(found) = found {
            let wanted = serde_json::json!(
                {"limit_type": "global/read", "op": "Catalog.ListDatacenters", "mode": name}
            );
            assert_eq!(found["Labels"], wanted);
        }
    }
}

#[test]
fn log_lines_over_the_log_rate_limit_are_counted_as_dropped() {
    let rates = server(limits(RequestMode::Permissive, Some(0.0), None));
    let exceeded = Exceeded {
        operation: READ,
        limit: "global/read",
        mode: RequestMode::Permissive,
        from: None,
    };
    let now = Instant::now();
    for _ in 0..105 {
        rates.log(exceeded, now);
    }
    let shown = serde_json::to_value(rates.metrics.summary()).unwrap();
    let counters = shown["Counters"].as_array().unwrap();
    assert_eq!(counters[0]["Name"], "consul.rpc.rate_limit.log_dropped");
    assert_eq!(counters[0]["Count"], 5);
}

#[test]
fn an_agent_sends_no_more_requests_than_its_limit_allows() {
    let rates = server(calls(Some(1e-9), 2));
    for expected in [Ok(()), Ok(()), Err(Error::CallRateExceeded)] {
        assert_eq!(rates.count_call(|| READ), expected);
    }
    // The limit of answered requests is independent.
    assert_eq!(ask(&rates, READ), Ok(()));
}

#[test]
fn the_config_entry_replaces_the_configured_limits_while_it_exists() {
    let rates = server(limits(RequestMode::Enforcing, Some(0.0), None));
    let entry = RateLimit {
        read_rate: None,
        write_rate: Some(0.0),
        excluded: vec!["internal.eventfire".to_owned(), "Health.Check".to_owned()],
    };
    rates.set_entry(Some(entry));
    assert_eq!(ask(&rates, READ), Ok(()), "unlimited in the entry");
    assert_eq!(ask(&rates, WRITE), Ok(()), "excluded");
    let write = Operation {
        name: "KVS.Apply",
        ..WRITE
    };
    assert_eq!(ask(&rates, write), Err(Error::RateExceeded));
    // A reload does not remove the config entry's limit.
    rates.set_limits(true, limits(RequestMode::Disabled, None, None));
    assert_eq!(ask(&rates, write), Err(Error::RateExceeded));
    rates.set_entry(None);
    assert_eq!(ask(&rates, write), Ok(()));
    assert!(!rates.is_enabled());
    rates.set_limits(true, limits(RequestMode::Enforcing, Some(0.0), None));
    assert_eq!(ask(&rates, READ), Err(Error::RateExceeded));
}

#[test]
fn unchanged_rate_limit_entry_does_not_reset_the_token_buckets() {
    let rates = server(limits(RequestMode::Disabled, None, None));
    let entry = RateLimit {
        read_rate: Some(1e-9),
        ..RateLimit::default()
    };
    for expected in [Ok(()), Err(Error::RateExceeded)] {
        rates.set_entry(Some(entry.clone()));
        assert_eq!(ask(&rates, READ), expected);
    }
}

#[test]
fn a_reload_changes_limits_and_does_not_reset_unchanged_ones() {
    let enforcing = limits(RequestMode::Enforcing, Some(1e-9), Some(1e-9));
    let rates = server(enforcing);
    assert!(rates.is_enabled());
    assert_eq!(ask(&rates, READ), Ok(()));
    rates.set_limits(true, enforcing);
    assert_eq!(ask(&rates, READ), Err(Error::RateExceeded));
    rates.set_limits(true, limits(RequestMode::Enforcing, Some(1e-8), None));
    assert_eq!(ask(&rates, READ), Ok(()), "a new limit");
    rates.set_limits(true, calls(Some(1e-9), 1));
    assert_eq!(ask(&rates, READ), Ok(()));
    assert_eq!(
        (
            rates.count_call(|| READ),
            rates.count_call(|| READ).is_err()
        ),
        (Ok(()), true)
    );
    rates.set_limits(true, calls(Some(1e-9), 1));
    assert!(rates.count_call(|| READ).is_err());
    rates.set_limits(true, calls(None, 1));
    assert_eq!(rates.count_call(|| READ), Ok(()));
    assert!(!rates.is_enabled());
    // A client answers no requests of other agents.
    rates.set_limits(false, enforcing);
    assert!(!rates.is_enabled());
}

#[test]
fn an_address_over_its_limit_is_refused_unless_it_is_a_server() {
    let rates = server(limits(RequestMode::Disabled, None, None));
    let limit = |read_rate| SourceLimit {
        is_enforced: true,
        category: String::new(),
        read_rate: Some(read_rate),
        write_rate: None,
    };
    let from = SocketAddr::from(([127, 0, 0, 1], 8300));
    let ask = |is_server: bool| rates.count_source(|| READ, || false, from, || is_server);
    assert_eq!(ask(false), Ok(()));
    for _ in 0..2 {
        rates.set_source_limits(vec![limit(1e-9)]);
        let _ = ask(false);
    }
    assert_eq!(ask(false), Err(Error::RateExceeded), "unchanged limits");
    assert_eq!(ask(true), Ok(()));
    rates.set_source_limits(vec![limit(1e-8)]);
    assert_eq!(ask(false), Ok(()), "a new limit");
    rates.set_source_limits(Vec::new());
    assert_eq!(ask(false), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn updates_that_improve_health_have_a_separate_rate_limit_from_other_writes() {
    let rates = server(limits(RequestMode::Enforcing, None, Some(0.1)));
    let kind = crate::limits::operations::Kind::Recovery;
    for operation in [WRITE, Operation { kind, ..WRITE }] {
        assert_eq!(ask(&rates, operation), Ok(()));
        assert_eq!(ask(&rates, operation), Err(Error::RateExceeded));
    }
}
