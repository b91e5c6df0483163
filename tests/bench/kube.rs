//! Measures the operator on a real Kubernetes cluster: the time from `kubectl apply` to Ready, the duration of planned changes
//! and of a restore, and the cost of two hundred idle clusters. Requires a KUBECONFIG; `BENCH=kube make bench` creates a
//! Kubernetes cluster for it.
//!
//! `BENCH_KUBE_ROUNDS` (default 20) is the number of clusters that are created sequentially, `BENCH_FLEET` (default 200) the
//! number of idle clusters, `BENCH_CHANGES` (default 3) the repetitions of each planned change, `BENCH_RESTORE_KEYS` (default
//! 1,000,000) the size of the restored state, and `BENCH_SYNC_SERVICES` (default 2,000) the number of Services that catalog sync
//! registers. A value of 0 skips that measurement.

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
    // Runs last, because deleting its Services keeps Kubernetes busy for a while.
    if services > 0 {
        rows.extend(catalog_sync::measure(services));
    }
    rows
}

/// Creates three-server clusters sequentially, and measures the time until each is Ready. That includes the restart of the first
/// server.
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
        delete_cluster(&env, &name);
    }

    let slowest = took.iter().copied().fold(0.0, f64::max);
    let label = "`kubectl apply` until 3 servers are `Ready`";
    [
        row(format!("{label}, median of {rounds}"), "s").ours(took),
        row(format!("{label}, slowest of {rounds}"), "s").ours(slowest),
    ]
}

/// Deletes the cluster and its volumes, so that it does not compete with the next one for the machine.
fn delete_cluster(env: &TestEnv, name: &str) {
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
