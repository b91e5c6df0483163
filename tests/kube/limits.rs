//! Problems that validation cannot detect. They are reported by a condition and an Event with the message of
//! Kubernetes, and the cluster continues when they are solved.

use serde_json::{Value, json};
use tests::{Resource, TestEnv, wait_for};

const QUOTAS: Resource = Resource::new("api/v1", "resourcequotas");

/// An `updatePolicy` with a short deadline, so that a wait for Kubernetes soon becomes a stall.
pub(crate) fn short_deadline() -> Value {
    json!({"progressDeadlineSeconds": 10})
}

/// Waits until the cluster is Stalled with a message that contains `part`, and checks that an Event contains it, too.
fn wait_until_stalled_with(env: &TestEnv, part: &str) {
    wait_for(&format!("Stalled, with {part:?}"), || {
        let message = match env.condition("c", "Stalled", "True") {
            Some(stalled) => stalled["message"].to_string(),
            None => "it is not Stalled".to_owned(),
        };
        message.contains(part).then_some(()).ok_or(message)
    });
    let events = env.events("c");
    let reported = events
        .iter()
        .any(|(reason, message)| reason == "Stalled" && message.contains(part));
    assert!(reported, "no Event with {part:?}: {events:#?}");
}

#[test]
fn a_missing_storage_class_is_reported() {
    let env = TestEnv::new("no-class");
    env.apply(
        "c",
        json!({"servers": 1, "storage": {"storageClassName": "no-such-class"}, "updatePolicy": short_deadline()}),
    );
    wait_until_stalled_with(&env, "no-such-class");
}

#[test]
#[ignore = "make test-all"]
fn an_exceeded_quota_is_reported_until_it_is_raised() {
    let env = TestEnv::new("quota");
    // Room for the operator and one server.
    let quota = |pods: u32| -> Value {
        json!({
            "apiVersion": "v1",
            "kind": "ResourceQuota",
            "metadata": {"name": "pods"},
            "spec": {"hard": {"pods": pods.to_string()}},
        })
    };
    let path = QUOTAS.one(&env.namespace, "pods");
    env.kube.apply(&path, &quota(2)).expect("applied");
    wait_for("the quota is active", || {
        let object = env.kube.get(&path).map_err(|e| e.to_string())?;
        let counts = object["status"]["hard"]["pods"] == "2";
        counts.then_some(()).ok_or(object["status"].to_string())
    });
    env.apply("c", json!({"servers": 3, "updatePolicy": short_deadline()}));
    wait_until_stalled_with(&env, "exceeded quota");
    env.kube.apply(&path, &quota(20)).expect("applied");
    env.wait_ready("c");
}

/// The budget allows the eviction of one server, and of the next one only after the first is a caught-up voter again.
#[test]
#[ignore = "make test-all"]
fn one_server_is_evicted_at_a_time() {
    let env = TestEnv::new("evicted");
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    let evict = |pod: &str| {
        let path = format!("{}/eviction", Resource::PODS.one(&env.namespace, pod));
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod, "namespace": env.namespace},
        });
        env.kube.create(&path, &eviction)
    };
    // The budget's controller may not have counted the pods yet.
    wait_for("the first server is evicted", || {
        evict("c-server-0").map(drop)
    });
    let rejected = evict("c-server-1").expect_err("a second eviction at the same time is rejected");
    assert_eq!(rejected.status, 429, "{rejected}");
    wait_for("the second server is evicted", || {
        evict("c-server-1").map(drop)
    });
    let voters = env
        .kube
        .agent(
            &env.namespace,
            "c-server-0",
            "/v1/operator/raft/configuration?stale",
        )
        .expect("the first server must be back before the second is evicted");
    assert_eq!(
        voters["Servers"].as_array().map(Vec::len),
        Some(3),
        "{voters}"
    );
    env.wait_ready("c");
}
