//! An ephemeral server has the only copy of the data in its pod, so the operator never replaces that pod.

use k8s_openapi::jiff::SignedDuration;
use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, Resizing, World};
use crate::rollback::server_uids;
use crate::security::{cluster_secret, security};
use crate::support::cluster::{annotate, ended, settled, unprotected};
use crate::support::rollout::resources;
use crate::support::timeline::Timeline;

const REMEDY: &str = "delete the ConsulCluster and create it again";
const SECURITY_REMEDY: &str = "delete the ConsulCluster and Secret demo-security";

async fn ephemeral(mut spec: Value) -> FakeKube {
    spec["ephemeral"] = json!(true);
    settled(spec).await
}

/// Reconciles for longer than any deadline, and asserts that the server keeps its pod.
async fn assert_pod_is_kept(platform: &FakeKube) {
    let before = server_uids(&platform.world());
    let keeps_pod = |world: &World| server_uids(world) == before;
    let mut timeline = Timeline::new(platform);
    timeline.during("the pod stays", 1200, keeps_pod).await;
}

fn security_message(platform: &FakeKube) -> String {
    platform.world().cluster()["status"]["security"]["message"].to_string()
}

#[tokio::test]
async fn server_keeps_its_first_pod_and_never_forms_a_second_cluster() {
    let platform = FakeKube::new(json!({"servers": 1, "ephemeral": true, "clients": 1}));
    let operator = platform.operator();
    assert!(platform.settle(&operator).await, "{}", platform.why());
    ended(&platform, 1, "the first pod");

    platform.world().crash("demo-server-0");
    assert!(platform.settle(&operator).await, "{}", platform.why());
    ended(&platform, 1, "a restart of the container");

    platform.world().terminate("demo-server-0", false);
    assert!(!platform.settle(&operator).await);
    let world = platform.world();
    assert_eq!(world.agents.formed, 1);
    let stalled = world.condition("Stalled");
    assert!(stalled.starts_with("True BootstrapDataLost"), "{stalled}");
}

#[tokio::test]
async fn change_that_needs_a_new_pod_is_refused_until_it_is_reverted() {
    let spec = json!({"servers": 1, "image": "agent:1", "resources": resources("500m", 1024)});
    let start = ephemeral(spec.clone()).await;
    start.world().resizing = Resizing::Unknown;
    for (field, value) in [
        ("image", json!("agent:2")),
        ("resources", resources("500m", 512)),
    ] {
        let platform = start.fork();
        platform.world().change(field, value);
        assert_pod_is_kept(&platform).await;
        let stalled = platform.world().condition("Stalled");
        assert!(stalled.starts_with("True Refused"), "{field}: {stalled}");
        assert!(stalled.contains(REMEDY), "{field}: {stalled}");

        platform.world().change(field, spec[field].clone());
        assert_pod_is_kept(&platform).await;
        let ready = platform.world().condition("Ready");
        assert!(ready.starts_with("True"), "{field}: {ready}");
    }
}

/// During an upgrade of Kubernetes to 1.33, one API server accepts a resize, and an older one refuses to revert it.
#[tokio::test]
async fn pod_with_resized_resources_is_not_reported_as_reverted() {
    let spec = json!({"servers": 1, "resources": resources("500m", 1024)});
    let platform = ephemeral(spec.clone()).await;
    platform.world().resizing = Resizing::Pending("Deferred");
    platform
        .world()
        .change("resources", resources("500m", 2048));
    assert_pod_is_kept(&platform).await;

    platform.world().resizing = Resizing::Unknown;
    platform
        .world()
        .change("resources", spec["resources"].clone());
    assert_pod_is_kept(&platform).await;
    let stalled = platform.world().condition("Stalled");
    assert!(stalled.starts_with("True Refused"), "{stalled}");

    platform.world().resizing = Resizing::InPlace;
    assert_pod_is_kept(&platform).await;
    let ready = platform.world().condition("Ready");
    assert!(ready.starts_with("True"), "{ready}");
}

#[tokio::test]
async fn certificates_are_renewed_while_a_change_is_refused() {
    let platform = ephemeral(json!({"servers": 1, "tls": {"certificateDays": 10}})).await;
    platform.world().change("image", json!("agent:2"));
    assert_pod_is_kept(&platform).await;
    let before = cluster_secret(&platform)["server.crt"].clone();
    assert!(!before.is_null());

    platform.world().now += SignedDuration::from_hours(9 * 24);
    assert_pod_is_kept(&platform).await;
    assert_ne!(cluster_secret(&platform)["server.crt"], before);
}

#[tokio::test]
async fn token_rotation_is_not_started() {
    let platform = ephemeral(json!({"servers": 1})).await;
    let before = cluster_secret(&platform);
    annotate(&platform, "consulcluster.dev/rotate-token", "1");
    assert_pod_is_kept(&platform).await;
    assert_eq!(cluster_secret(&platform), before);
    let message = security_message(&platform);
    assert!(message.contains(SECURITY_REMEDY), "{message}");
}

#[tokio::test]
async fn acls_are_not_turned_on_later() {
    let platform = ephemeral(unprotected(1)).await;
    platform.world().change("acl", json!({"enabled": true}));
    assert_pod_is_kept(&platform).await;
    assert_eq!(security(&platform)[2], "Disabled");
    let stalled = platform.world().condition("Stalled");
    assert!(stalled.starts_with("True Refused"), "{stalled}");
    assert!(stalled.contains(SECURITY_REMEDY), "{stalled}");

    platform.world().change("acl", json!({"enabled": false}));
    assert_pod_is_kept(&platform).await;
    let ready = platform.world().condition("Ready");
    assert!(ready.starts_with("True"), "{ready}");
    assert!(!security_message(&platform).contains(SECURITY_REMEDY));
}
