//! The operator on a real Kubernetes: how long it takes from `kubectl apply` to Ready, what planned changes and a restore
//! take, and what two hundred clusters cost while nothing happens. Needs a KUBECONFIG: `BENCH=kube make bench` makes a cluster for it.
//!
//! `BENCH_KUBE_ROUNDS` (default 20) is how many clusters are formed one after the other, `BENCH_FLEET` (default 200) how
//! many are looked after, `BENCH_CHANGES` (default 3) how often each planned change is made,
//! `BENCH_RESTORE_KEYS` (default 1,000,000) how large the restored state is, and
//! `BENCH_SYNC_SERVICES` (default 2,000) how many Services the catalog sync registers. With 0 that part is left out.

mod catalog_sync;
mod changes;
mod fleet;

use std::time::{Duration, Instant};

use serde_json::json;
use tests::{Kube, Resource, TestEnv, kubectl, wait_for};

use crate::setting;
use crate::table::{Goal, Row, row};

/// Longest that any of the rounds may take, in seconds.
const READY_SECONDS_MAX: f64 = 12.0;
/// Longest that the operator's own waits may be in a round, in seconds.
const WAIT_SECONDS_MAX: f64 = 1.0;

/// Variables for the sizes, and their defaults. 0 skips a measurement.
pub(crate) const SETTINGS: [(&str, u64); 5] = [
    ("BENCH_KUBE_ROUNDS", 20),
    ("BENCH_FLEET", 200),
    ("BENCH_CHANGES", 3),
    ("BENCH_RESTORE_KEYS", 1_000_000),
    ("BENCH_SYNC_SERVICES", 2_000),
];

pub(crate) fn measure() -> Vec<Row> {
    let [rounds, clusters, changes, keys, services] =
        SETTINGS.map(|(name, default)| setting(name, default));
    let keys = usize::try_from(keys).expect("a number of keys");
    let mut rows = Vec::new();
    if rounds > 0 {
        rows.extend(apply_to_ready(rounds));
    }
    if changes > 0 {
        rows.extend(changes::measure(changes));
    }
    if keys > 0 {
        rows.extend(changes::restore(keys));
    }
    if clusters > 0 {
        rows.extend(fleet::measure(clusters));
    }
    // Last, because Kubernetes is busy for a while with deleting its Services.
    if services > 0 {
        rows.extend(catalog_sync::measure(services));
    }
    rows
}

/// One cluster of three servers after the other, the restart of the first server included.
fn apply_to_ready(rounds: u64) -> [Row; 4] {
    let env = TestEnv::new("bench").without_security();
    let operator = wait_for("the operator answers", || {
        let operators = env.operators();
        let name = operators
            .first()
            .and_then(|pod| pod["metadata"]["name"].as_str().map(str::to_owned));
        let name = name.ok_or("there is no pod")?;
        waited(&env, &name).map(|_| name)
    });
    let (mut took, mut waits) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        let name = format!("r{round}");
        let before = waited(&env, &operator).expect("the operator answers");
        let start = Instant::now();
        env.apply(&name, json!({"servers": 3}));
        while !env.ready_now(&name) {
            assert!(
                start.elapsed() < tests::KUBE_DEADLINE,
                "round {round} never becomes Ready"
            );
            std::thread::sleep(Duration::from_millis(20));
        }
        took.push(start.elapsed().as_secs_f64());
        waits.push(waited(&env, &operator).expect("the operator answers") - before);
        if took.last().is_some_and(|took| *took > READY_SECONDS_MAX) {
            tell_events(&env, &name);
        }
        away(&env, &name);
    }
    let longest = |of: &[f64]| of.iter().copied().fold(0.0, f64::max);
    let (worst, worst_wait) = (longest(&took), longest(&waits));
    [
        row(
            format!("`kubectl apply` until `Ready`, 3 servers, median of {rounds}"),
            "s",
        )
        .ours(took),
        row("the same: longest", "s")
            .ours(worst)
            .goal(Goal::AtMost(READY_SECONDS_MAX)),
        row("of that, waits of the operator itself, median", "s").ours(waits),
        row("the same: longest", "s")
            .ours(worst_wait)
            .goal(Goal::AtMost(WAIT_SECONDS_MAX)),
    ]
}

/// Where the time of a round went: the Events of everything that was made for it, in order.
fn tell_events(env: &TestEnv, name: &str) {
    let columns = "custom-columns=AT:.metadata.creationTimestamp,OBJECT:.involvedObject.name,REASON:.reason,NOTE:.message";
    let order = "--sort-by=.metadata.creationTimestamp";
    let events = kubectl(&["-n", &env.namespace, "get", "events", order, "-o", columns]);
    let events = events.expect("the Events");
    let pod = format!("{name}-");
    for line in events.lines() {
        let object = line.split_whitespace().nth(1).unwrap_or_default();
        if object == name || object.trim_start_matches("data-").starts_with(&pod) {
            eprintln!("{line}");
        }
    }
}

/// Seconds that this operator let pass, as its metrics tell.
fn waited(env: &TestEnv, operator: &str) -> Result<f64, String> {
    let path = format!(
        "/api/v1/namespaces/{}/pods/{operator}:8080/proxy/metrics",
        env.namespace
    );
    let reply = env.kube.raw("GET", &path, b"").map_err(|e| e.to_string())?;
    let text = reply.text();
    metric(&text, "operator_wait_seconds_total ").ok_or(text)
}

/// The number behind a name that begins a line of Prometheus' text.
fn metric(text: &str, name: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line?.trim().parse().ok()
}

/// Takes the cluster away with its volumes, so that the next one has the machine for itself.
fn away(env: &TestEnv, name: &str) {
    let delete = |kube: &Kube, path: &str| kube.delete(path).expect("deleted");
    delete(&env.kube, &Resource::CLUSTERS.one(&env.namespace, name));
    wait_for("the servers are gone", || {
        let left = env.servers(name).len();
        (left == 0).then_some(()).ok_or(left)
    });
    for ordinal in 0..3 {
        let claim = format!("data-{name}-server-{ordinal}");
        delete(&env.kube, &Resource::CLAIMS.one(&env.namespace, &claim));
    }
}
