//! Many clusters in steady state: a real API server, a real operator, agents that are played at the HTTP boundary. The
//! pods are never scheduled; their status is written here, as a kubelet would.

mod agents;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ::tests::{Kube, Options, Process, Resource, TestEnv, find_condition, wait_for};
use serde_json::{Value, json};

use self::agents::Fleet;
use crate::table::{Goal, Row, row};
use crate::usage::{Usage, memory};

/// Largest that the operator may be, in MB.
const MEGABYTES_MAX: f64 = 60.0;
/// Most of one core that it may use, in percent.
const CORE_PERCENT_MAX: f64 = 2.0;
/// Maximum writes in a minute, besides one renewal of each `status.observedTime`.
const WRITES_MAX: f64 = 1.0;

/// Calls that change something.
const VERBS: [&str; 5] = ["POST", "PUT", "PATCH", "APPLY", "DELETE"];
/// What nobody but the operator writes here, with the subresource.
const RESOURCES: [(&str, &str); 9] = [
    ("configmaps", ""),
    ("consulclusters", ""),
    ("consulclusters", "status"),
    ("networkpolicies", ""),
    ("persistentvolumeclaims", ""),
    ("poddisruptionbudgets", ""),
    ("serviceaccounts", ""),
    ("services", ""),
    ("statefulsets", ""),
];

/// Lines of the operator's log that are printed when it wrote something.
const LINES_MAX: usize = 20;

/// Selects no node.
const NOWHERE: &str = "consulcluster.dev/bench-nowhere";

/// Time without a change after which Kubernetes counts as idle.
const SETTLE: Duration = Duration::from_secs(30);
/// Interval of the full reconciles of a steady cluster. A shorter measurement could see all of them, or none.
const CYCLE: Duration = Duration::from_secs(600);

pub(super) fn measure(count: u64) -> [Row; 4] {
    let options = Options {
        no_operator: true,
        ..Default::default()
    };
    let env = TestEnv::with("fleet", &options).without_security();
    let fleet = Arc::new(Mutex::new(Fleet::default()));
    let _agents = agents::serve(Arc::clone(&fleet));
    let stop = Arc::new(AtomicBool::new(false));
    let kubelet = std::thread::spawn({
        let (kube, namespace) = (Arc::clone(&env.kube), env.namespace.clone());
        let (fleet, stop) = (Arc::clone(&fleet), Arc::clone(&stop));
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
    // On two cores, all of them can take longer than one wait allows.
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

/// Kubernetes' controllers lag by minutes after so many bootstraps, and each of their updates causes a full reconcile.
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

/// Whether two versions of a cluster's status differ in `observedTime`, and in nothing else.
fn is_renewed(before: &Value, after: &Value) -> bool {
    let mut renewed = before.clone();
    renewed["observedTime"] = after["observedTime"].clone();
    before != after && renewed == *after
}

fn ready(env: &TestEnv) -> u64 {
    let clusters = env.kube.list(Resource::CLUSTERS, &env.namespace, "");
    let is_ready = |cluster: &&Value| find_condition(cluster, "Ready")["status"] == "True";
    clusters.iter().filter(is_ready).count() as u64
}

/// What the operator uses and writes while nothing happens.
fn watch(env: &TestEnv, operator: &Process, count: u64) -> [Row; 4] {
    let clusters = || env.kube.list(Resource::CLUSTERS, &env.namespace, "");
    let clusters_before = clusters();
    let (before, used) = (writes(env), Usage::of(operator.pid()));
    let mark = operator.mark();
    std::thread::sleep(CYCLE);
    let used = Usage::of(operator.pid()) - &used;
    let mut more = writes(env);
    for (what, count) in &mut more {
        *count -= before.get(what).copied().unwrap_or_default();
    }
    more.retain(|_, count| *count > 0.0);
    let renewals = std::iter::zip(clusters_before, clusters())
        .filter(|(before, after)| is_renewed(&before["status"], &after["status"]))
        .count();
    // A renewal between a list and the metrics is only in the list.
    let others = (more.values().sum::<f64>() as usize).saturating_sub(renewals);
    let per_minute = |count: usize| count as f64 * 60.0 / CYCLE.as_secs_f64();
    let core = 100.0 * used.cpu().as_secs_f64() / CYCLE.as_secs_f64();
    let megabytes = memory(operator.pid()) as f64 / 1e6;
    if others > 0 {
        eprintln!("what it wrote: {more:?}; what it said:");
        for line in operator.lines().iter().skip(mark).take(LINES_MAX) {
            eprintln!("    {}", line.text);
        }
    }
    assert_eq!(ready(env), count, "every cluster is still Ready");
    [
        row(
            format!("operator with {count} ready clusters: memory (RSS)"),
            "MB",
        )
        .ours(megabytes)
        .goal(Goal::AtMost(MEGABYTES_MAX)),
        row("the same: CPU", "% of a core")
            .ours(core)
            .goal(Goal::AtMost(CORE_PERCENT_MAX)),
        row(
            "the same: renewals of `status.observedTime` in a minute",
            "",
        )
        .ours(per_minute(renewals)),
        row(
            "the same: other writes to the API server in a minute, except its Lease",
            "",
        )
        .ours(per_minute(others))
        .goal(Goal::AtMost(WRITES_MAX)),
    ]
}

/// Writes to everything that only the operator writes, by what they were, as the API server counted them, and its Events.
fn writes(env: &TestEnv) -> BTreeMap<String, f64> {
    let reply = env
        .kube
        .raw("GET", "/metrics", b"")
        .expect("the API server answers");
    let text = reply.text();
    let mut counted = BTreeMap::new();
    for line in text.lines() {
        let label = |name: &str| {
            let (_, rest) = line.split_once(&format!("{name}=\""))?;
            rest.split_once('"').map(|(value, _)| value)
        };
        let parts = ["verb", "resource", "subresource"].map(|name| label(name).unwrap_or_default());
        let [verb, resource, subresource] = parts;
        let own = line.starts_with("apiserver_request_total{")
            && VERBS.contains(&verb)
            && RESOURCES.contains(&(resource, subresource));
        let count = line.rsplit(' ').next().and_then(|n| n.parse::<f64>().ok());
        if let (true, Some(count)) = (own, count) {
            *counted
                .entry(parts.join(" ").trim().to_owned())
                .or_default() += count;
        }
    }
    assert!(
        !counted.is_empty(),
        "these are no metrics of an API server that an operator has written to"
    );
    let events = env.kube.list(Resource::EVENTS, &env.namespace, "");
    let ours = |event: &&Value| event["involvedObject"]["kind"] == "ConsulCluster";
    let told = |event: &Value| {
        let series = event["series"]["count"].as_f64();
        series.or(event["count"].as_f64()).unwrap_or(1.0)
    };
    let told = events.iter().filter(ours).map(told).sum();
    counted.insert("Events".to_owned(), told);
    counted
}

/// What a kubelet does: pods without an address get one, and run.
fn start_pods(kube: &Kube, namespace: &str, fleet: &Mutex<Fleet>) {
    let pods = kube.list(Resource::PODS, namespace, "");
    let mut running = HashMap::new();
    // The scheduler would write its condition again if a patch dropped it, so a pod starts once it has one.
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
    let new = agents::locked(fleet).follow(running);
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
            // It was deleted meanwhile; its successor is seen the next time.
            Err(refused) if refused.status == 404 => {}
            Err(refused) => panic!("{path}: {refused}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_changes_only_the_time() {
        let status = |time, leader| json!({"observedTime": time, "leader": leader});
        assert!(is_renewed(&status(1, "a"), &status(2, "a")));
        assert!(!is_renewed(&status(1, "a"), &status(1, "a")));
        assert!(!is_renewed(&status(1, "a"), &status(2, "b")));
    }
}
