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
use tests::{Kube, Resource, TestEnv, wait_for};

use crate::setting;
use crate::table::{Row, row};

/// Variables for the sizes, and their defaults. 0 skips a measurement.
const SETTINGS: [(&str, u64); 5] = [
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
fn apply_to_ready(rounds: u64) -> [Row; 2] {
    let env = TestEnv::new("bench").without_security();
    wait_for("the operator answers", || {
        let operators = env.operators();
        let name = operators
            .first()
            .and_then(|pod| pod["metadata"]["name"].as_str());
        let pod = Resource::PODS.one(&env.namespace, name.ok_or("there is no pod")?);
        match env
            .kube
            .raw("GET", &format!("{pod}:8080/proxy/metrics"), b"")
        {
            Ok(reply) if reply.status == 200 => Ok(()),
            _ => Err("no metrics"),
        }
    });
    let mut took = Vec::new();
    for round in 0..rounds {
        let name = format!("r{round}");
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
        away(&env, &name);
    }
    let slowest = took.iter().copied().fold(0.0, f64::max);
    let label = "`kubectl apply` until 3 servers are `Ready`";
    [
        row(format!("{label}, median of {rounds}"), "s").ours(took),
        row(format!("{label}, slowest of {rounds}"), "s").ours(slowest),
    ]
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
