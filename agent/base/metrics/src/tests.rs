use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::json;

use super::*;

/// A clock that tests set.
struct ManualClock(AtomicU64);

impl Clock for ManualClock {
    fn unix_ms(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

fn metrics(settings: Settings) -> (Arc<ManualClock>, Metrics) {
    let clock = Arc::new(ManualClock(AtomicU64::new(1_700_000_000_000)));
    (clock.clone(), Metrics::new(clock, settings))
}

fn summary(metrics: &Metrics) -> serde_json::Value {
    serde_json::to_value(metrics.summary()).unwrap()
}

#[test]
fn number_of_label_values_from_requests_is_limited() {
    let (_, metrics) = metrics(Settings::default());
    for number in 0..LABELLED_METRICS_MAX + 10 {
        metrics.count_bounded("asked", &[("service", &number.to_string())]);
    }
    metrics.count_bounded("asked", &[("service", "7")]);
    metrics.count_bounded("asked", &[("service", &"x".repeat(LABEL_BYTES_MAX))]);
    let shown = summary(&metrics);
    let counters = shown["Counters"].as_array().unwrap();
    assert_eq!(counters.len(), LABELLED_METRICS_MAX + 1);
    let count = |labels: serde_json::Value| {
        let found = counters.iter().find(|counter| counter["Labels"] == labels);
        found.unwrap()["Count"].clone()
    };
    assert_eq!(count(json!({})), 11);
    assert_eq!(count(json!({"service": "7"})), 2);
}

#[test]
fn metrics_summary_shows_the_last_complete_interval_in_consuls_format() {
    let (clock, metrics) = metrics(Settings {
        host: Some("h".into()),
        prometheus: false,
        ..Settings::default()
    });
    for value in [2.0, 4.0, 9.0] {
        metrics.sample("kvs.apply", &[("k", "v")], value);
    }
    metrics.count("rpc.request", &[]);
    metrics.add("rpc.request", &[], 4.0);
    metrics.gauge("server.isLeader", &[], 1.0);
    let expected = json!({
        "Timestamp": "2023-11-14 22:13:20 +0000 UTC",
        "Gauges": [{"Name": "consul.h.server.isLeader", "Value": 1.0, "Labels": {}}],
        "Points": [],
        "Counters": [{"Name": "consul.rpc.request", "Count": 2, "Rate": 0.5, "Sum": 5.0, "Min": 1.0, "Max": 4.0,
            "Mean": 2.5, "Stddev": 4.5f64.sqrt(), "Labels": {}}],
        "Samples": [{"Name": "consul.kvs.apply", "Count": 3, "Rate": 1.5, "Sum": 15.0, "Min": 2.0, "Max": 9.0,
            "Mean": 5.0, "Stddev": 13f64.sqrt(), "Labels": {"k": "v"}}],
    });
    // The first window is shown immediately, and is still shown during the second window as the last complete window.
    assert_eq!(summary(&metrics), expected);
    clock.0.fetch_add(WINDOW_MS, Ordering::SeqCst);
    assert_eq!(summary(&metrics), expected);
    metrics.count("rpc.request", &[]);
    assert_eq!(summary(&metrics), expected);
    clock.0.fetch_add(WINDOW_MS, Ordering::SeqCst);
    let later = summary(&metrics);
    assert_eq!(later["Counters"][0]["Count"], 1);
    assert_eq!(later["Samples"], json!([]));
    // Gauges keep their value.
    assert_eq!(later["Gauges"], expected["Gauges"]);
    clock.0.fetch_add(5 * WINDOW_MS, Ordering::SeqCst);
    assert_eq!(summary(&metrics)["Counters"], json!([]));
}

#[test]
fn a_clock_that_goes_back_loses_no_counts() {
    let (clock, metrics) = metrics(Settings::default());
    metrics.count("a", &[]);
    clock.0.fetch_sub(3 * WINDOW_MS, Ordering::SeqCst);
    metrics.count("a", &[]);
    clock.0.fetch_add(3 * WINDOW_MS, Ordering::SeqCst);
    assert_eq!(summary(&metrics)["Counters"][0]["Count"], 2);
}

#[test]
fn timer_records_milliseconds_into_the_sample_with_the_same_name() {
    let (_, metrics) = metrics(Settings::default());
    let timer = metrics.timer("api.http", &[("path", "v1_kv_")]);
    timer.record(Duration::from_micros(1500));
    metrics.sample("api.http", &[("path", "v1_kv_")], 0.5);
    let found = summary(&metrics);
    assert_eq!(found["Samples"][0]["Sum"], 2.0);
    assert_eq!(found["Samples"].as_array().unwrap().len(), 1);
}

#[test]
fn prometheus_metrics_are_available_only_if_enabled() {
    assert_eq!(metrics(Settings::default()).1.prometheus(), None);
    let (_, metrics) = metrics(Settings {
        host: Some("h".into()),
        prometheus: true,
        ..Settings::default()
    });
    metrics.gauge("server.isLeader", &[], 1.0);
    metrics.count("rpc.request", &[("to", "a\"b")]);
    metrics.count("rpc.request", &[("to", "c")]);
    for value in 1..=1000 {
        metrics.sample("raft.commit-time", &[], f64::from(value));
    }
    metrics.timer("idle", &[]);
    let expected = "\
# HELP consul_server_isLeader consul_server_isLeader
# TYPE consul_server_isLeader gauge
consul_server_isLeader 1
# HELP consul_rpc_request consul_rpc_request
# TYPE consul_rpc_request counter
consul_rpc_request{to=\"a\\\"b\"} 1
consul_rpc_request{to=\"c\"} 1
# HELP consul_idle consul_idle
# TYPE consul_idle summary
consul_idle{quantile=\"0.5\"} NaN
consul_idle{quantile=\"0.9\"} NaN
consul_idle{quantile=\"0.99\"} NaN
consul_idle_sum 0
consul_idle_count 0
# HELP consul_raft_commit_time consul_raft_commit_time
# TYPE consul_raft_commit_time summary
consul_raft_commit_time{quantile=\"0.5\"} 744
consul_raft_commit_time{quantile=\"0.9\"} 949
consul_raft_commit_time{quantile=\"0.99\"} 995
consul_raft_commit_time_sum 500500
consul_raft_commit_time_count 1000
";
    assert_eq!(metrics.prometheus().unwrap(), expected);
}

#[test]
fn prefix_and_filter_apply_only_to_pushed_metrics() {
    let (_, metrics) = metrics(Settings {
        host: Some("h".into()),
        prometheus: true,
        prefix: "1dc".into(),
        filter: Filter {
            allowed: vec!["1dc.rpc".into(), "1dc.h.up".into()],
            blocked: vec!["1dc.rpc.query".into()],
            blocks_others: true,
        },
        sinks: vec![Sink {
            name: "statsd",
            address: SinkAddress::Udp("unused".into(), 1),
            format: Format::Plain,
        }],
    });
    for name in ["rpc.request", "rpc.query", "other"] {
        metrics.count(name, &[]);
    }
    metrics.gauge("up", &[], 1.0);
    metrics.gauge("rpc.open", &[], 1.0);
    let shown = summary(&metrics);
    for (kind, count, first) in [
        ("Counters", 3, "consul.other"),
        ("Gauges", 2, "consul.h.rpc.open"),
    ] {
        assert_eq!(shown[kind].as_array().unwrap().len(), count, "{shown}");
        assert_eq!(shown[kind][0]["Name"], first);
    }
    let text = metrics.prometheus().unwrap();
    let values = text.lines().filter(|line| line.starts_with("consul_"));
    assert_eq!(values.count(), 5, "{text}");
    let pushed = metrics.take_unsent().into_iter().map(|(key, _)| key.name);
    assert_eq!(pushed.collect::<Vec<_>>(), ["up", "rpc.request"]);
    assert_eq!(metrics.take_unsent(), []);
}

#[test]
fn values_are_not_buffered_for_pushing_if_no_sink_is_configured() {
    let (_, metrics) = metrics(Settings::default());
    metrics.sample("a", &[], 1.0);
    assert_eq!(metrics.take_unsent(), []);
}

#[test]
fn server_that_lost_leadership_does_not_report_leader_gauges() {
    let (_, metrics) = metrics(Settings::default());
    metrics.gauge("streams", &[], 1.0);
    metrics.replace_gauges([("autopilot.healthy", 1.0), ("server.isLeader", 1.0)]);
    metrics.replace_gauges([("server.isLeader", 0.0)]);
    let gauges = metrics.summary().gauges;
    let names: Vec<&str> = gauges.iter().map(|gauge| gauge.name.as_str()).collect();
    assert_eq!(names, ["consul.server.isLeader", "consul.streams"]);
}

#[test]
fn quantiles_expire_only_for_a_timer_created_with_recent_timer() {
    let (clock, metrics) = metrics(Settings {
        prometheus: true,
        ..Settings::default()
    });
    let has = |line| {
        metrics
            .prometheus()
            .unwrap()
            .lines()
            .any(|found| found == line)
    };
    let next_window = || clock.0.fetch_add(WINDOW_MS, Ordering::SeqCst);
    let recent = metrics.recent_timer("recent", &[]);
    recent.record_at(clock.unix_ms(), Duration::from_millis(900), 3);
    metrics.sample("lasting", &[], 900.0);

    next_window();
    recent.record(Duration::from_millis(2));
    assert!(has(r#"consul_recent{quantile="0.5"} 900"#));
    next_window();
    assert!(has(r#"consul_recent{quantile="0.99"} 2"#));
    next_window();
    assert!(has(r#"consul_recent{quantile="0.99"} NaN"#));
    assert!(has("consul_recent_count 4"));
    assert!(has(r#"consul_lasting{quantile="0.99"} 900"#));
}
