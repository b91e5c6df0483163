//! Measures many clusters in steady state, with a real API server, a real operator, and agents that are mocked at the HTTP level.
//! The pods are never scheduled; the benchmark writes their status in place of a kubelet.

mod agents;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tests::{Kube, Options, Process, Resource, TestEnv, find_condition, wait_for};

use self::agents::Fleet;
use crate::table::{Row, row};
use crate::usage::{CpuMark, memory};

/// A node selector label that matches no node.
const NOWHERE: &str = "consulcluster.dev/bench-nowhere";

/// Time without a change after which Kubernetes counts as idle.
const SETTLE: Duration = Duration::from_secs(30);
/// Interval of the full reconciles of a steady cluster. A shorter measurement could see all of them, or none.
const CYCLE: Duration = Duration::from_secs(600);

pub(super) fn measure(count: u64) -> [Row; 2] {
    let options = Options {
        no_operator: true,
        ..Default::default()
    };
    let env = TestEnv::with("fleet", &options).without_security();
    let fleet = Arc::new(Mutex::new(Fleet::default()));
    let _agents = agents::serve(Arc::clone(&fleet));
    let stop = Arc::new(AtomicBool::new(false));
    let kubelet = std::thread::spawn({
        let kube = Arc::clone(&env.kube);
        let namespace = env.namespace.clone();
        let fleet = Arc::clone(&fleet);
        let stop = Arc::clone(&stop);
        move || {
            while !stop.load(Ordering::Relaxed) {
                start_pods(&kube, &namespace, &fleet);
                std::thread::sleep(Duration::from_secs(1));
            }
        }
    });

    let operator = env.start_operator(&[
        "--agents",
        "direct",
        "--leader-elect",
        "--lease-namespace",
        &env.namespace,
    ]);
    for number in 0..count {
        let spec = json!({"servers": 3, "nodeSelector": {NOWHERE: "true"}});
        env.apply(&format!("f{number}"), spec);
    }
    // Wait step by step, because on two cores all clusters together can take longer than the timeout of one wait.
    let mut done = 0;
    while done < count {
        done = wait_for("another cluster is Ready", || {
            let ready = ready(&env);
            (ready > done)
                .then_some(ready)
                .ok_or(format!("{ready} of {count}"))
        });
    }

    stop.store(true, Ordering::Relaxed);
    kubelet.join().expect("the pods were started");
    wait_until_idle(&env);
    let rows = watch(&env, &operator, count);
    operator.kill();
    rows
}

/// Waits until the objects stop changing. The Kubernetes controllers lag by minutes after this many bootstraps, and each of their
/// updates causes a full reconcile.
fn wait_until_idle(env: &TestEnv) {
    let objects = || {
        [Resource::PODS, Resource::STATEFUL_SETS, Resource::BUDGETS]
            .map(|resource| env.kube.list(resource, &env.namespace, ""))
    };
    wait_for("Kubernetes is idle", || {
        let before = objects();
        std::thread::sleep(SETTLE);
        (objects() == before).then_some(()).ok_or("objects change")
    });
}

fn ready(env: &TestEnv) -> u64 {
    let clusters = env.kube.list(Resource::CLUSTERS, &env.namespace, "");
    let is_ready = |cluster: &&Value| find_condition(cluster, "Ready")["status"] == "True";
    clusters.iter().filter(is_ready).count() as u64
}

/// Measures the operator's memory and CPU while the clusters are idle.
fn watch(env: &TestEnv, operator: &Process, count: u64) -> [Row; 2] {
    let mark = CpuMark::of(operator.pid());
    std::thread::sleep(CYCLE);
    let percent = 100.0 * mark.used_since().div_duration_f64(CYCLE);
    let megabytes = memory(operator.pid()) as f64 / 1e6;
    assert_eq!(ready(env), count, "every cluster is still Ready");

    let subject = format!("the operator with {count} clusters at rest");
    [
        row(format!("memory of {subject}"), "MB").ours(megabytes),
        row(format!("CPU of {subject}"), "% of a core").ours(percent),
    ]
}

/// Simulates a kubelet: gives each new pod an address and marks it as running.
fn start_pods(kube: &Kube, namespace: &str, fleet: &Mutex<Fleet>) {
    let pods = kube.list(Resource::PODS, namespace, "");
    let mut running = HashMap::new();
    // Start a pod only once it has the `PodScheduled` condition, and keep that condition in the patch. Otherwise the scheduler
    // would write it again.
    let mut scheduled = HashMap::new();
    for pod in &pods {
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        let uid = pod["metadata"]["uid"].as_str().unwrap_or_default();
        let condition = find_condition(pod, "PodScheduled");
        if let Some(member) = agents::Member::of(pod)
            && !condition.is_null()
        {
            scheduled.insert(name, condition);
            running.insert(uid.to_owned(), (name.to_owned(), member));
        }
    }

    let new = fleet.lock().follow(running);
    for (name, address) in new {
        let state = json!({"running": {"startedAt": "2026-01-01T00:00:00Z"}});
        let container = json!({
            "name": "agent", "image": "agent", "imageID": "", "ready": true, "started": true, "restartCount": 0,
            "state": state,
        });
        let condition = |name: &str| json!({"type": name, "status": "True"});
        let status = json!({"status": {
            "phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "containerStatuses": [container],
            "conditions": [scheduled[name.as_str()], condition("Ready"), condition("ContainersReady")],
        }});
        let path = format!("{}/status", Resource::PODS.one(namespace, &name));
        match kube.patch(&path, &status) {
            Ok(_) => {}
            // The pod was deleted in the meantime. The next call handles its replacement.
            Err(refused) if refused.status == 404 => {}
            Err(refused) => panic!("{path}: {refused}"),
        }
    }
}
