//! A problem that may resolve on its own is a wait with a deadline. Only permanent problems stall a cluster at once.

use serde_json::json;

use crate::fake_kube::{FakeKube, Flaw, SPARE_POOL, World};
use crate::image_check::{rounds, settle, settled};
use crate::security::unprotected;
use crate::timeline::Timeline;

/// The default of `updatePolicy.progressDeadlineSeconds`.
const DEADLINE_SECONDS: i64 = 600;

fn is_stalled(world: &World) -> bool {
    world.condition("Stalled").starts_with("True")
}

/// Checks that `kubectl get` shows the reason of a stall, and `kubectl describe` a long message only once.
fn assert_summarized(status: &serde_json::Value, reason: &str) {
    assert_eq!(status["reason"], reason);

    let conditions = status["conditions"].as_array().unwrap();
    let stalled = conditions.iter().find(|found| found["type"] == "Stalled");
    let message = stalled.unwrap()["message"].to_string();
    if message.len() > 150 {
        let copies = status
            .to_string()
            .matches(message.trim_matches('"'))
            .count();
        assert_eq!(copies, 1, "{status:#}");
    }
}

/// Checks that the cluster names this cause and waits, and that it is stalled with this reason after the deadline.
pub(crate) async fn assert_stalls_at_deadline(platform: &FakeKube, reason: &str, cause: &str) {
    let mut timeline = Timeline::new(platform);
    let names_cause = |world: &World| world.condition("Reconciling").contains(cause);
    timeline.until("the cause", 120, names_cause).await;
    let waiting = platform.world().condition("Reconciling");
    assert!(waiting.starts_with("True Waiting"), "{waiting}");
    assert!(waiting.contains("if this lasts until 20"), "{waiting}");
    assert_eq!(platform.world().cluster()["status"]["reason"], reason);

    timeline.skip(400);
    timeline.round().await;
    assert!(!is_stalled(&platform.world()), "{}", timeline.story());
    assert_eq!(platform.world().condition("Reconciling"), waiting);
    assert!(!platform.world().events.contains(&"Stalled".to_owned()));

    timeline.skip(usize::try_from(DEADLINE_SECONDS).unwrap() - 400);
    timeline.round().await;
    let stalled = platform.world().condition("Stalled");
    assert!(stalled.starts_with(&format!("True {reason}")), "{stalled}");
    assert!(stalled.contains(cause), "{stalled}");
    assert_summarized(&platform.world().cluster()["status"], reason);
    assert!(platform.world().events.contains(&"Stalled".to_owned()));

    // A new operator does not start the deadline again.
    rounds(platform, 1).await;
    assert_eq!(platform.world().condition("Stalled"), stalled);
}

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
