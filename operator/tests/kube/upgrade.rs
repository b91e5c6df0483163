//! An upgrade of the operator continues a rollout that an earlier release has stored. Each release wrote its files in `upgrade/`.

use serde_json::{Value, json};

use crate::fake_kube::{Flaw, World};
use crate::rollback::{RETRY, in_the_second_turn, server_uids};
use crate::support::cluster::annotate;
use crate::support::rollout::{edited, is_rolled_back, is_rolled_out, updated};
use crate::support::timeline::Timeline;

const ROLLOUT: &str = "consulcluster.dev/rollout";

/// Replaces the stored rollout by a record of an earlier release, with the same change and time.
fn store(world: &mut World, mut old: Value) {
    let note = &mut world.edit("statefulsets", "demo-server")["metadata"]["annotations"][ROLLOUT];
    let record: Value = serde_json::from_str(note.as_str().unwrap()).unwrap();
    let change = match old.get_mut("rollout") {
        Some(rollout) => &mut rollout["change"],
        None => &mut old["target"],
    };
    change["template"] = record["rollout"]["change"]["template"].clone();
    old["since"] = record["since"].clone();
    *note = json!(old.to_string());
}

#[tokio::test]
async fn rollout_begun_by_an_older_operator_continues_without_restarting_updated_servers() {
    assert_continues(include_str!("upgrade/0.6.0/second-turn.json")).await;
    assert_continues(include_str!("upgrade/0.7.0/second-turn.json")).await;
}

async fn assert_continues(record: &str) {
    let (platform, _) = in_the_second_turn().await;
    store(&mut platform.world(), serde_json::from_str(record).unwrap());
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
    let fields = json!({"env": Flaw::Exits(5).env()});
    let (start, mut timeline) = edited(fields).await;
    timeline.until("the rollback", 180, is_rolled_back).await;

    let trial = include_str!("upgrade/0.6.0/failed.json");
    for (record, last_words) in [
        (trial, "-no-such-flag"),
        (&trial.replace("never", "afterProbe"), "-no-such-flag"),
        (
            include_str!("upgrade/0.7.0/failed.json"),
            "Request finished",
        ),
    ] {
        let platform = start.fork();
        store(&mut platform.world(), serde_json::from_str(record).unwrap());
        let before = server_uids(&platform.world());

        let mut timeline = Timeline::new(&platform);
        let stays = |world: &World| is_rolled_back(world) && server_uids(world) == before;
        timeline.during("no restart", 200, stays).await;
        assert!(platform.world().condition("Stalled").contains(last_words));

        annotate(&platform, RETRY, "1");
        let has_restarted = |world: &World| server_uids(world) != before;
        timeline.until("the retry", 60, has_restarted).await;
    }
}
