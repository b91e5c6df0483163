//! Checks that a wait becomes a stall at its deadline.

use super::cluster::{is_stalled, rounds};
use super::timeline::Timeline;
use crate::fake_kube::{FakeKube, World};

/// The default of `updatePolicy.progressDeadlineSeconds`.
pub(crate) const DEADLINE_SECONDS: i64 = 600;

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
