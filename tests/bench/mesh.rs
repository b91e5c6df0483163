//! The control plane of the service mesh: three servers with simulated proxies, and one real Envoy.
//!
//! `BENCH_PROXIES` sets another number of proxies, from 100 on.

mod catalog;
mod envoy;
mod proxies;
mod proxy;
mod wire;

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{Cluster, Connection, DEADLINE, SERVERS, eventually};

use crate::servers::{self, consul, consul_config};
use crate::setting;
use crate::table::{Goal, Row, Who, count, median, row};
use crate::usage::{CpuMark, memory};
use catalog::{Catalog, INSTANCES};
use envoy::RealProxy;
use proxies::Proxies;

/// The environment variable with the number of proxies.
pub(crate) const SIZE: &str = "BENCH_PROXIES";

const GRPC_PORT: u16 = 8502;
const MANAGER: &str = "00000000-0000-4000-8000-100000000000";

/// Changes of each kind.
const CHANGES: usize = 9;
const RECONNECTS: usize = 3;

/// A series of changes that has taken this long ends with the next odd number of them, from three on.
const SERIES_TIME: Duration = Duration::from_secs(15);

/// Servers are quiet if they use at most so many cores during a pause that is longer than the 200 ms in which Consul gathers
/// changes.
const QUIET_CORES: f64 = 0.3;
const PAUSE: Duration = Duration::from_millis(400);
const SETTLE_TIME_MAX: Duration = Duration::from_secs(40);

/// How long servers are measured at rest.
const REST: Duration = Duration::from_secs(4);

const SMALL_REQUEST_INTERVAL: Duration = Duration::from_millis(2);

/// The figures of one product. Times are in milliseconds.
#[derive(Debug, Default)]
struct Figures {
    first_connection: f64,
    kilobytes_per_proxy: f64,
    cores_at_rest: f64,
    failure: Vec<f64>,
    failure_cpu: Vec<f64>,
    intention: Vec<f64>,
    intention_cpu: Vec<f64>,
    reconnect: Vec<f64>,
    longest_small_request: Vec<f64>,
    elections: f64,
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
    // The products run one after the other, so the ratio is that of the medians.
    let line = |what: &str, unit: &str, of: fn(&Figures) -> f64| {
        let line = row(what, unit).ours(of(&ours));
        line.with(Who::Consul, theirs.as_ref().map(of))
    };
    let times = |most: f64| Goal::TimesAtMost(most, Who::Consul);
    let first = format!(
        "{} proxies connect, until all are configured",
        count(proxies)
    );
    vec![
        line(&first, "s", |of| of.first_connection / 1e3),
        line("memory for each proxy (RSS)", "KB", |of| {
            of.kilobytes_per_proxy
        })
        .goal(times(0.1)),
        line("CPU at rest", "cores", |of| of.cores_at_rest),
        line(
            "an instance fails, until the last proxy knows",
            "ms",
            |of| median(of.failure.clone()),
        )
        .goal(times(0.2)),
        line("the same: CPU", "ms", |of| median(of.failure_cpu.clone())).goal(times(0.1)),
        line(
            "an intention changes, until a real Envoy enforces it",
            "ms",
            |of| median(of.intention.clone()),
        )
        .goal(times(0.2)),
        line("the same: CPU", "ms", |of| median(of.intention_cpu.clone())).goal(times(0.1)),
        line(
            "all proxies reconnect at once, until all are up to date",
            "s",
            |of| median(of.reconnect.clone()) / 1e3,
        ),
        line("the same: longest small GET", "ms", |of| {
            median(of.longest_small_request.clone())
        })
        .goal(Goal::AtMost(10.0)),
        line("elections during the whole run", "", |of| of.elections).goal(Goal::AtMost(0.0)),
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
    settle(&cluster);
    let before = used();

    eprintln!("  {count} proxies connect");
    let addresses = SERVERS.map(|name| (cluster[name].ip, GRPC_PORT).into());
    let proxies = Proxies::start(identities, addresses.into());
    let begun = Instant::now();
    proxies.connect();
    figures.first_connection = millis(proxies.wait_until_configured() - begun);
    proxies.wait_for_healthy(INSTANCES);
    eprintln!("  configured in {:.0} ms", figures.first_connection);
    settle(&cluster);
    figures.cores_at_rest = cores_during(&cluster, REST);

    let rest = figures.cores_at_rest;
    eprintln!("  {rest:.3} cores at rest; an instance fails");
    for _ in series() {
        let (time, cpu) = with_cpu(&cluster, rest, || {
            let begun = Instant::now();
            catalog.set_status("critical");
            proxies.wait_for_healthy(INSTANCES - 1) - begun
        });
        figures.failure.push(millis(time));
        figures.failure_cpu.push(cpu);
        catalog.set_status("passing");
        proxies.wait_for_healthy(INSTANCES);
        settle(&cluster);
    }
    eprintln!("  {:.1?} ms; intentions change", figures.failure);
    for is_allowed in series().map(|number| number % 2 == 1) {
        let change = || real.change_intention(&mut catalog, is_allowed);
        let (time, cpu) = with_cpu(&cluster, rest, change);
        figures.intention.push(millis(time));
        figures.intention_cpu.push(cpu);
    }
    figures.kilobytes_per_proxy = (used() - before) / count as f64 / 1e3;

    eprintln!("  {:.1?} ms; all proxies reconnect", figures.intention);
    // A server need not send anything to a proxy that is up to date, so each has missed a change.
    let changes = [("critical", INSTANCES - 1), ("passing", INSTANCES)];
    for (status, healthy) in changes.into_iter().cycle().take(RECONNECTS) {
        proxies.disconnect();
        settle(&cluster);
        catalog.set_status(status);
        settle(&cluster);
        let (time, longest) = beside_small_requests(&cluster, || {
            let begun = Instant::now();
            proxies.connect();
            let time = proxies.wait_for_healthy(healthy) - begun;
            settle(&cluster);
            time
        });
        figures.reconnect.push(millis(time));
        figures.longest_small_request.push(millis(longest));
    }
    figures.elections = (term(&cluster) - first_term) as f64;
    eprintln!("  {} streams failed; {figures:.2?}", proxies.failures());
    figures
}

/// The numbers of the changes of a series.
fn series() -> impl Iterator<Item = usize> {
    let begun = Instant::now();
    (0..CHANGES).take_while(move |done| *done < 3 || done % 2 == 0 || begun.elapsed() < SERIES_TIME)
}

/// Three servers with gRPC and ACLs. Requests without a token, which are those of the benchmark, may do everything.
fn start(consul: Option<&str>) -> Cluster {
    let mut config: Value = consul.map_or_else(|| json!({}), |_| consul_config());
    // Consul's default timeouts of Raft: with the short ones, this load makes it lose its leader.
    config["performance"] = json!({});
    config["ports"] = json!({"grpc": GRPC_PORT});
    config["connect"] = json!({"enabled": true});
    config["acl"] = json!({
        "enabled": true,
        "default_policy": "deny",
        "tokens": {"initial_management": MANAGER, "agent": MANAGER, "default": MANAGER},
    });
    let cluster = servers::start(consul, &config);
    cluster.wait_for_voters(&SERVERS);
    cluster
}

/// The highest Raft term.
fn term(cluster: &Cluster) -> u64 {
    let terms = SERVERS.map(|name| {
        let term = eventually("the term", || cluster[name].info("raft", "term"));
        term.parse().expect("a number")
    });
    terms.into_iter().max().unwrap_or_default()
}

/// The cores that all servers use during the next `time`.
fn cores_during(cluster: &Cluster, time: Duration) -> f64 {
    let marks = SERVERS.map(|name| CpuMark::of(cluster[name].pid()));
    sleep(time);
    let used: Duration = marks.iter().map(CpuMark::used_since).sum();
    used.div_duration_f64(time)
}

/// Waits until the servers have finished their work, which may go on long after the proxies have what they need.
fn settle(cluster: &Cluster) {
    let begun = Instant::now();
    while cores_during(cluster, PAUSE) > QUIET_CORES {
        if begun.elapsed() > SETTLE_TIME_MAX {
            return eprintln!("  the servers are still busy after {SETTLE_TIME_MAX:?}");
        }
    }
}

/// Does `work` and lets the servers settle. Also returns the milliseconds of CPU of all servers meanwhile, beyond `cores_at_rest`.
fn with_cpu<T>(cluster: &Cluster, cores_at_rest: f64, work: impl FnOnce() -> T) -> (T, f64) {
    let marks = SERVERS.map(|name| CpuMark::of(cluster[name].pid()));
    let begun = Instant::now();
    let result = work();
    settle(cluster);
    let at_rest = millis(begun.elapsed()) * cores_at_rest;
    let cpu = millis(marks.iter().map(CpuMark::used_since).sum());
    (result, (cpu - at_rest).max(0.0))
}

/// Does `work`. Also returns the longest time of a GET of a key meanwhile, from each server in turn.
fn beside_small_requests<T>(cluster: &Cluster, work: impl FnOnce() -> T) -> (T, Duration) {
    /// Stops the requests also if `work` panics.
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let open = |name: &str| Connection::open(cluster[name].http().address, DEADLINE);
    let mut connections = SERVERS.map(|name| open(name).expect("a connection"));
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let requests = scope.spawn(|| {
            let mut longest = Duration::ZERO;
            while !is_done.load(Ordering::Relaxed) {
                for connection in &mut connections {
                    let begun = Instant::now();
                    let reply = connection.request("GET", "/v1/kv/first", b"");
                    longest = longest.max(begun.elapsed());
                    // An election may fail a request. It has its own row.
                    let reply = reply.expect("a response");
                    if reply.status != 200 {
                        eprintln!("  a small GET has failed: {}", reply.text());
                    }
                    sleep(SMALL_REQUEST_INTERVAL);
                }
            }
            longest
        });
        let stop = Stop(&is_done);
        let result = work();
        drop(stop);
        (result, requests.join().expect("requests do not panic"))
    })
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
