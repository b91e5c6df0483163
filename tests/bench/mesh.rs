//! Measures the control plane of the service mesh, with three servers, simulated proxies and one real Envoy.
//!
//! `BENCH_PROXIES` overrides the number of proxies. The minimum is 100.

mod catalog;
mod envoy;
mod proxies;
mod proxy;
mod wire;

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{Cluster, SERVERS};

use crate::servers::{self, acl_config, consul, consul_config, term};
use crate::setting;
use crate::table::{Row, Who, count, median, row};
use crate::usage::{CpuMark, memory};
use catalog::{Catalog, INSTANCES};
use envoy::RealProxy;
use proxies::Proxies;

/// The environment variable with the number of proxies.
const SIZE: &str = "BENCH_PROXIES";

const GRPC_PORT: u16 = 8502;

/// The number of changes of each kind.
const CHANGES: usize = 9;
const RECONNECTS: usize = 3;

/// After this time, a series of changes ends early, as soon as it has an odd number of changes and at least three.
const SERIES_TIME: Duration = Duration::from_secs(15);

/// The servers count as idle if they use at most this many cores during `PAUSE`. The pause is longer than the 200 ms for which
/// Consul batches changes.
const QUIET_CORES: f64 = 0.3;
const PAUSE: Duration = Duration::from_millis(400);
const SETTLE_TIME_MAX: Duration = Duration::from_secs(40);

/// How long servers are measured at rest.
const REST: Duration = Duration::from_secs(4);

/// The results of one product. Times are in milliseconds.
#[derive(Debug, Default)]
struct Figures {
    first_connection: f64,
    kilobytes_per_proxy: f64,
    cores_at_rest: f64,
    failure: Vec<f64>,
    intention: Vec<f64>,
    reconnect: Vec<f64>,
    /// The servers held an election, or did not finish the work of a change within [`SETTLE_TIME_MAX`].
    is_overloaded: bool,
}

pub(crate) fn measure() -> Vec<Row> {
    let proxies = setting(SIZE, 1000) as usize;
    assert!(
        (100..=10_000).contains(&proxies) && proxies.is_multiple_of(INSTANCES),
        "{SIZE}={proxies}: use a multiple of {INSTANCES} from 100 to 10,000"
    );
    let envoy = tests::envoy_binary();
    let ours = figures(None, proxies, &envoy);
    let theirs = consul().map(|program| figures(Some(&program), proxies, &envoy));
    let is_consul_overloaded = theirs.as_ref().is_some_and(|consul| consul.is_overloaded);
    // The products run one after the other, so the ratio is that of the medians.
    let row = |label: &str, unit: &str, value: fn(&Figures) -> f64| {
        row(label, unit)
            .ours(value(&ours))
            .overloaded_if(Who::Ours, ours.is_overloaded)
            .with(Who::Consul, theirs.as_ref().map(value))
            .overloaded_if(Who::Consul, is_consul_overloaded)
    };
    let first = format!(
        "{} proxies connect, until all are configured",
        count(proxies)
    );
    vec![
        row(&first, "s", |of| of.first_connection / 1e3),
        row("memory of all servers, per proxy", "KB", |of| {
            of.kilobytes_per_proxy
        }),
        row("CPU of all servers at rest", "cores", |of| of.cores_at_rest),
        row(
            "an instance fails, until all proxies are updated",
            "ms",
            |of| median(of.failure.clone()),
        ),
        row(
            "an intention changes, until a real Envoy enforces it",
            "ms",
            |of| median(of.intention.clone()),
        ),
        row(
            "all proxies reconnect at once, until all are up to date",
            "s",
            |of| median(of.reconnect.clone()) / 1e3,
        ),
    ]
}

fn figures(consul: Option<&str>, count: usize, envoy: &std::path::Path) -> Figures {
    let cluster = start(consul);
    let mut catalog = Catalog::new(cluster[cluster.leader_among(&SERVERS).as_str()].http());
    let identities = catalog.register(count);
    let real = RealProxy::start(envoy, &cluster, &mut catalog);
    let first_term = term(&cluster);
    let mut figures = Figures::default();
    let used = || {
        SERVERS
            .map(|name| memory(cluster[name].pid()))
            .iter()
            .sum::<u64>() as f64
    };
    settle(&cluster, &mut figures);
    let before = used();

    eprintln!("  {count} proxies connect");
    let addresses = SERVERS.map(|name| (cluster[name].ip, GRPC_PORT).into());
    let proxies = Proxies::start(identities, addresses.into());
    let begun = Instant::now();
    proxies.connect();
    figures.first_connection = millis(proxies.wait_until_configured() - begun);
    proxies.wait_for_healthy(INSTANCES);
    eprintln!("  configured in {:.0} ms", figures.first_connection);
    settle(&cluster, &mut figures);
    figures.cores_at_rest = cores_during(&cluster, REST);

    let rest = figures.cores_at_rest;
    eprintln!("  {rest:.3} cores at rest; an instance fails");
    for _ in series() {
        let begun = Instant::now();
        catalog.set_status("critical");
        let time = proxies.wait_for_healthy(INSTANCES - 1) - begun;
        figures.failure.push(millis(time));
        settle(&cluster, &mut figures);
        catalog.set_status("passing");
        proxies.wait_for_healthy(INSTANCES);
        settle(&cluster, &mut figures);
    }
    eprintln!("  {:.1?} ms; intentions change", figures.failure);
    for is_allowed in series().map(|number| number % 2 == 1) {
        let time = real.change_intention(&mut catalog, is_allowed);
        figures.intention.push(millis(time));
        settle(&cluster, &mut figures);
    }
    figures.kilobytes_per_proxy = (used() - before) / count as f64 / 1e3;

    eprintln!("  {:.1?} ms; all proxies reconnect", figures.intention);
    // Make each proxy miss a change, because a server need not send anything to a proxy that is up to date.
    let changes = [("critical", INSTANCES - 1), ("passing", INSTANCES)];
    for (status, healthy) in changes.into_iter().cycle().take(RECONNECTS) {
        proxies.disconnect();
        settle(&cluster, &mut figures);
        catalog.set_status(status);
        settle(&cluster, &mut figures);
        let begun = Instant::now();
        proxies.connect();
        let time = proxies.wait_for_healthy(healthy) - begun;
        figures.reconnect.push(millis(time));
        settle(&cluster, &mut figures);
    }
    figures.is_overloaded |= term(&cluster) != first_term;
    eprintln!("  {} streams failed; {figures:.2?}", proxies.failures());
    figures
}

/// Returns the sequence numbers of the changes in a series.
fn series() -> impl Iterator<Item = usize> {
    let begun = Instant::now();
    (0..CHANGES).take_while(move |done| *done < 3 || done % 2 == 0 || begun.elapsed() < SERIES_TIME)
}

/// Three servers with gRPC and ACLs.
fn start(consul: Option<&str>) -> Cluster {
    let mut config: Value = consul.map_or_else(|| json!({}), |_| consul_config());
    // Use Consul's default Raft timeouts. With the short ones, Consul loses its leader under this load.
    config["performance"] = json!({});
    config["ports"] = json!({"grpc": GRPC_PORT});
    config["connect"] = json!({"enabled": true});
    config["acl"] = acl_config();
    let cluster = servers::start(consul, &config);
    cluster.wait_for_voters(&SERVERS);
    cluster
}

/// Returns the number of cores that all servers together use during the next `time`.
fn cores_during(cluster: &Cluster, time: Duration) -> f64 {
    let marks = SERVERS.map(|name| CpuMark::of(cluster[name].pid()));
    sleep(time);
    let used: Duration = marks.iter().map(CpuMark::used_since).sum();
    used.div_duration_f64(time)
}

/// Waits until the servers are idle, which can be long after the proxies have received their configuration.
fn settle(cluster: &Cluster, figures: &mut Figures) {
    let begun = Instant::now();
    while cores_during(cluster, PAUSE) > QUIET_CORES {
        if begun.elapsed() > SETTLE_TIME_MAX {
            figures.is_overloaded = true;
            return eprintln!("  the servers are still busy after {SETTLE_TIME_MAX:?}");
        }
    }
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
