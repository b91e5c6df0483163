//! An upgrade of the operator continues a rollout that release 0.6.0 has stored. That release wrote the files in `upgrade/`.

use serde_json::{Value, json};

use crate::fake_kube::{Flaw, World};
use crate::rollback::{
    RETRY, edited, in_the_second_turn, is_rolled_back, is_rolled_out, server_uids, updated,
};
use crate::security::annotate;
use crate::timeline::Timeline;

const ROLLOUT: &str = "consulcluster.dev/rollout";

/// Replaces the stored rollout by a trial of release 0.6.0 with the same change and time.
fn store_trial(world: &mut World, mut trial: Value) {
    let note = &mut world.edit("statefulsets", "demo-server")["metadata"]["annotations"][ROLLOUT];
    let record: Value = serde_json::from_str(note.as_str().unwrap()).unwrap();
    trial["target"]["template"] = record["rollout"]["change"]["template"].clone();
    trial["since"] = record["since"].clone();
    *note = json!(trial.to_string());
}

#[tokio::test]
async fn rollout_begun_by_an_older_operator_continues_without_restarting_updated_servers() {
    let (platform, _) = in_the_second_turn().await;
    let trial = serde_json::from_str(include_str!("upgrade/second-turn.json")).unwrap();
    store_trial(&mut platform.world(), trial);
    let before = server_uids(&platform.world());
    let failing = platform.fork();

    let mut timeline = Timeline::new(&platform);
    timeline.until("the rollout", 180, is_rolled_out).await;
    assert_eq!(updated(&platform.world()), 3);
    assert_eq!(server_uids(&platform.world())[1..], before[1..]);
    assert!(
        !timeline.story().contains("demo-server-2"),
        "demo-server-2 had already passed its trial"
    );

    failing.world().crash("demo-server-2");
    let is_back = |world: &World| is_rolled_back(world) && updated(world) == 0;
    Timeline::new(&failing)
        .until("the rollback", 180, is_back)
        .await;
}

#[tokio::test]
async fn rollout_that_failed_under_an_older_operator_restarts_nothing_until_a_retry() {
    let (start, mut timeline) = edited(json!({"env": Flaw::Exits(5).env()})).await;
    timeline.until("the rollback", 180, is_rolled_back).await;

    for retry in ["never", "afterProbe"] {
        let platform = start.fork();
        let mut trial: Value = serde_json::from_str(include_str!("upgrade/failed.json")).unwrap();
        trial["failure"]["retry"] = json!(retry);
        store_trial(&mut platform.world(), trial);
        let before = server_uids(&platform.world());

        let mut timeline = Timeline::new(&platform);
        let stays = |world: &World| is_rolled_back(world) && server_uids(world) == before;
        timeline.during("no restart", 200, stays).await;
        assert!(
            platform
                .world()
                .condition("Stalled")
                .contains("-no-such-flag")
        );

        annotate(&platform, RETRY, "1");
        let has_restarted = |world: &World| server_uids(world) != before;
        timeline.until("the retry", 60, has_restarted).await;
    }
}
