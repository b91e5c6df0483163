//! Pods, volumes and containers that fail during the bootstrap and afterwards.

use std::sync::Arc;

use serde_json::json;
use tests::{Invariants, Kube, KubeLoad, Resource, TestEnv, testbed, wait_for};

use crate::backup::{has, put};

/// Part of the status of a cluster whose only copy is lost.
const NO_DATA: &str = "no server holds any of its data";

/// A fault of pod 0.
#[derive(Clone, Copy)]
enum Fault {
    /// The pod is deleted, as in a node drain.
    Pod,
    /// The container is killed. The kubelet restarts it with the same arguments.
    Container,
}

impl Fault {
    fn inject(self, env: &TestEnv) {
        let pod = Resource::PODS.one(&env.namespace, "c-server-0");
        match self {
            Self::Pod => env.kube.delete(&pod).expect("deleted"),
            // Repeated, because the container may not be running at that moment.
            Self::Container => wait_for("the container is killed", || {
                testbed(&["kill", &env.namespace, "c-server-0"]).map(drop)
            }),
        }
    }
}

/// Creates a cluster with invariant checks and a write load, and waits until its bootstrap has reached `phase`.
fn start_bootstrap(name: &str, phase: &str) -> (TestEnv, Invariants, KubeLoad) {
    let env = TestEnv::new(&format!("{name}-{}", phase.to_lowercase()));
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 3);
    env.apply("c", json!({"servers": 3}));
    env.wait_phase("c", phase);
    (env, rules, load)
}

/// Injects a fault of pod 0 in `phase`: one cluster must result, and no acknowledged write may be lost.
fn survives_fault(name: &str, phase: &str, fault: Fault) {
    let (env, rules, load) = start_bootstrap(name, phase);
    fault.inject(&env);
    env.wait_ready("c");
    load.wait_for_progress(5);
    load.check(&env.kube, "c-server-0");
    rules.finish();
}

fn delete_pod_0_and_its_volume(env: &TestEnv) {
    // The claim is deleted as soon as no pod uses it.
    let claim = Resource::CLAIMS.one(&env.namespace, "data-c-server-0");
    env.kube.delete(&claim).expect("deleted");
    env.kill_pod("c-server-0");
}

/// Pod 0 loses its volume in `phase`. If there was a second voter, as in every phase after `Verifying`, no write is lost. If
/// another server has a copy, the cluster continues, after a confirmed recovery if necessary. Otherwise the operator must report
/// that manual action is needed. It must never bootstrap a second time.
fn first_server_loses_its_volume(phase: &str) {
    let (env, rules, load) = start_bootstrap("volume", phase);
    delete_pod_0_and_its_volume(&env);
    let (message, token) = wait_for("Ready, no data, or the offer of a recovery", || {
        let stalled = env.condition("c", "Stalled", "True").unwrap_or_default();
        let message = stalled["message"].to_string();
        let token = env.recovery_token("c").ok();
        let is_offered = token.as_ref().is_some_and(|token| message.contains(token));
        if env.ready_now("c") || is_offered || message.contains(NO_DATA) {
            Ok((message, token))
        } else {
            Err(message)
        }
    });
    if let Some(token) = token {
        env.apply("c", json!({"servers": 3, "recovery": {"token": token}}));
    }
    if !message.contains(NO_DATA) {
        env.wait_ready("c");
        load.wait_for_progress(5);
    }
    if message.contains(NO_DATA) || message.contains("0 of 1 voters") {
        assert_ne!(phase, "Rotating", "{message}");
    } else {
        load.check(&env.kube, "c-server-0");
    }
    rules.finish();
}

macro_rules! fault_tests {
    ($($(#[$tier:meta])* $test:ident: $name:literal, $phase:literal, $fault:expr;)*) => {$(
        #[test]
        $(#[$tier])*
        fn $test() {
            survives_fault($name, $phase, $fault);
        }
    )*};
}

// `operator/tests/kube` injects these faults in every round of a bootstrap.
fault_tests! {
    #[ignore = "make test-all"]
    bootstrap_survives_deleting_pod_0_while_it_forms_the_cluster: "pod", "Bootstrapping", Fault::Pod;
    #[ignore = "make test-all"]
    bootstrap_survives_deleting_pod_0_while_others_start: "pod", "Expanding", Fault::Pod;
    #[ignore = "make test-all"]
    bootstrap_survives_deleting_pod_0_while_others_join: "pod", "Joining", Fault::Pod;
    #[ignore = "make test-all"]
    bootstrap_survives_deleting_pod_0_while_replication_is_verified: "pod", "Verifying", Fault::Pod;
    #[ignore = "make test-all"]
    bootstrap_survives_deleting_pod_0_while_it_is_replaced: "pod", "Rotating", Fault::Pod;
    #[ignore = "make test-all"]
    bootstrap_survives_killing_container_0_while_it_forms_the_cluster: "container", "Bootstrapping", Fault::Container;
    #[ignore = "make test-all"]
    bootstrap_survives_killing_container_0_while_others_start: "container", "Expanding", Fault::Container;
    #[ignore = "make test-all"]
    bootstrap_survives_killing_container_0_while_others_join: "container", "Joining", Fault::Container;
    #[ignore = "make test-all"]
    bootstrap_survives_killing_container_0_while_replication_is_verified: "container", "Verifying", Fault::Container;
    #[ignore = "make test-all"]
    bootstrap_survives_killing_container_0_while_it_is_replaced: "container", "Rotating", Fault::Container;
}

#[test]
#[ignore = "make test-all"]
fn losing_volume_0_while_the_cluster_forms_never_starts_a_second_bootstrap() {
    first_server_loses_its_volume("Bootstrapping");
}

#[test]
#[ignore = "make test-all"]
fn losing_volume_0_while_others_start_never_starts_a_second_bootstrap() {
    first_server_loses_its_volume("Expanding");
}

#[test]
#[ignore = "make test-all"]
fn losing_volume_0_while_others_join_never_starts_a_second_bootstrap() {
    first_server_loses_its_volume("Joining");
}

#[test]
fn losing_volume_0_while_replication_is_verified_never_starts_a_second_bootstrap() {
    first_server_loses_its_volume("Verifying");
}

#[test]
#[ignore = "make test-all"]
fn bootstrap_survives_losing_volume_0_while_pod_0_is_replaced() {
    first_server_loses_its_volume("Rotating");
}

#[test]
#[ignore = "make test-all"]
fn a_learner_continues_the_cluster_when_the_only_voter_loses_its_volume() {
    let env = TestEnv::new("only-learners");
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let autopilot = json!({"server_stabilization_time": "1h"});
    let mut spec = json!({"servers": 3, "config": {"autopilot": autopilot}});
    env.apply("c", spec.clone());
    env.wait_phase("c", "Verifying");
    put(&env, "c-server-0", "before");
    for pod in ["c-server-1", "c-server-2"] {
        wait_for(&format!("{pod} has the write"), || {
            env.kube.agent(&env.namespace, pod, "/v1/kv/before?stale")
        });
    }
    delete_pod_0_and_its_volume(&env);
    let token = wait_for("a recovery is offered", || env.recovery_token("c"));
    let stalled = env.condition("c", "Stalled", "True").unwrap_or_default();
    assert!(stalled.to_string().contains("0 of 1 voters"), "{stalled}");
    spec["recovery"] = json!({"token": token});
    env.apply("c", spec);
    let path = "/v1/operator/autopilot/configuration";
    let path = Kube::agent_path(&env.namespace, "c-server-0", path);
    let promote = br#"{"ServerStabilizationTime": "1s"}"#;
    wait_for("learners may be promoted", || {
        let reply = env.kube.raw("PUT", &path, promote);
        let is_set = reply.as_ref().is_ok_and(|reply| reply.status == 200);
        is_set.then_some(()).ok_or(format!("{reply:?}"))
    });
    env.wait_ready("c");
    assert!(has(&env, "c-server-0", "before"));
    rules.finish();
}

#[test]
fn a_cluster_survives_deleting_all_pods_at_once() {
    let env = TestEnv::new("all-pods");
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 3);
    env.apply("c", json!({"servers": 3}));
    let before = env.wait_ready("c");
    load.wait_for_progress(20);
    let uids = env.server_uids("c");
    let addresses = || -> Vec<String> {
        let address = |pod: &serde_json::Value| pod["status"]["podIP"].as_str().map(str::to_owned);
        env.servers("c").iter().filter_map(address).collect()
    };
    let old = addresses();
    for ordinal in 0..3 {
        env.kill_pod(&format!("c-server-{ordinal}"));
    }
    wait_for("three new pods are there", || {
        let now = env.server_uids("c");
        let all_new = now.len() == 3 && now.is_disjoint(&uids);
        all_new
            .then_some(())
            .ok_or(format!("{now:?} after {uids:?}"))
    });
    load.wait_for_progress(20);
    let after = env.wait_ready("c");
    assert_eq!(before["status"]["clusterID"], after["status"]["clusterID"]);
    let new = addresses();
    assert!(
        new.iter().all(|address| !old.contains(address)),
        "{new:?} after {old:?}"
    );
    load.check(&env.kube, "c-server-2");
    rules.finish();
}

#[test]
#[ignore = "make test-all"]
fn manual_changes_of_the_statefulset_are_reverted() {
    let env = TestEnv::new("hand-edit");
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 3);
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    let path = Resource::STATEFUL_SETS.one(&env.namespace, "c-server");
    let args = |object: &serde_json::Value| {
        object["spec"]["template"]["spec"]["containers"][0]["args"].clone()
    };
    let before = args(&env.kube.get(&path).expect("there is one"));
    let mut edited = before.as_array().expect("arguments").clone();
    edited.push(json!("-bootstrap"));
    let edit = json!([{
        "op": "replace",
        "path": "/spec/template/spec/containers/0/args",
        "value": edited,
    }]);
    let kube = Arc::clone(&env.kube);
    kube.json_patch(&path, &edit).expect("edited");
    wait_for("the edit is undone", || {
        let now = args(&kube.get(&path).map_err(|e| e.to_string())?);
        (now == before).then_some(()).ok_or(now.to_string())
    });
    load.wait_for_progress(5);
    load.check(&env.kube, "c-server-0");
    assert_eq!(
        rules.flagged_pod_count(),
        1,
        "the manually added flag reached a pod"
    );
    rules.finish();
}

/// The image check is disabled for the missing image. The corrected image is checked, and then rolled out to all servers.
#[test]
#[ignore = "make test-all"]
fn a_missing_image_stops_the_update_at_the_first_server() {
    let env = TestEnv::new("bad-image");
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 3);
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    env.apply(
        "c",
        json!({
            "servers": 3,
            "image": "localhost/agent:no-such-tag",
            "updatePolicy": {"checkImage": false},
        }),
    );
    wait_for("a server waits for the image", || {
        let reconciling = env
            .condition("c", "Reconciling", "True")
            .unwrap_or_default();
        let text = reconciling["message"].to_string();
        text.contains("no-such-tag").then_some(()).ok_or(text)
    });
    let waiting = |pod: &serde_json::Value| {
        pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"].is_string()
    };
    let pods = env.servers("c");
    assert_eq!(
        pods.iter().filter(|pod| waiting(pod)).count(),
        1,
        "exactly one server was updated: {pods:#?}"
    );
    load.wait_for_progress(20);
    let other = "localhost/agent:other";
    env.apply("c", json!({"servers": 3, "image": other}));
    env.wait_ready("c");
    let has_other = |pod: &serde_json::Value| pod["spec"]["containers"][0]["image"] == other;
    assert!(env.servers("c").iter().all(has_other));
    let events = env.events("c");
    let is_check = |(reason, _): &&(String, String)| reason == "CheckImage";
    assert_eq!(events.iter().filter(is_check).count(), 1, "{events:#?}");
    load.check(&env.kube, "c-server-0");
    rules.finish();
}
