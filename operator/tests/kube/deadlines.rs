//! A problem that may resolve on its own is a wait with a deadline. Only permanent problems stall a cluster at once.

use serde_json::json;

use crate::fake_kube::{FakeKube, Flaw, SPARE_POOL};
use crate::support::cluster::{is_stalled, settle, settled, unprotected};
use crate::support::deadline::{DEADLINE_SECONDS, assert_stalls_at_deadline};
use crate::support::timeline::Timeline;

#[tokio::test]
async fn an_unschedulable_server_stalls_a_new_cluster_only_at_the_deadline() {
    let mut spec = unprotected(1);
    spec["nodeSelector"] = json!({"pool": SPARE_POOL});
    let platform = FakeKube::new(spec);
    assert_stalls_at_deadline(&platform, "Stuck", "didn't match Pod's node affinity").await;

    platform.world().has_spare_node = true;
    settle(&platform).await;
}

#[tokio::test]
async fn a_cluster_with_a_lost_node_is_not_marked_stalled_until_the_deadline() {
    let platform = settled(unprotected(3)).await;
    platform.world().lose_node("demo-server-2");
    assert_stalls_at_deadline(&platform, "NodeLost", "has not reported").await;

    platform.world().restore_nodes();
    settle(&platform).await;
}

#[tokio::test]
async fn a_refusing_webhook_stalls_a_new_cluster_only_at_the_deadline() {
    let platform = FakeKube::new(unprotected(1));
    platform.world().forbidden = "configmaps";
    assert_stalls_at_deadline(&platform, "Refused", "admission webhook denied").await;

    platform.world().forbidden = "";
    settle(&platform).await;
}

#[tokio::test]
async fn a_webhook_that_refuses_one_object_stalls_a_steady_cluster_only_at_the_deadline() {
    let platform = settled(unprotected(1)).await;
    platform.world().forbidden = "networkpolicies";
    platform.world().change("networkPolicy", json!(true));
    assert_stalls_at_deadline(&platform, "Refused", "NetworkPolicy demo-server").await;

    platform.world().forbidden = "";
    settle(&platform).await;
    assert!(!is_stalled(&platform.world()));
}

#[tokio::test]
async fn a_crash_loop_stalls_the_cluster_before_the_deadline() {
    let mut spec = unprotected(1);
    spec["env"] = Flaw::Exits(0).env();
    let platform = FakeKube::new(spec);
    let mut timeline = Timeline::new(&platform);
    timeline
        .until("the stall", DEADLINE_SECONDS / 2, is_stalled)
        .await;

    let stalled = platform.world().condition("Stalled");
    assert!(stalled.contains("CrashLoopBackOff"), "{stalled}");
}
