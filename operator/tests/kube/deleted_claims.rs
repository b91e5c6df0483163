//! A claim that is being deleted is reported, and its pod is only stopped if the other servers can rebuild the data.

use operator::cli::{ReplaceArgs, replace_server};
use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, PLACE, World};
use crate::support::cluster::{ended, pods, settle, settled, unprotected};
use crate::support::timeline::Timeline;

/// A steady cluster in which the claims of these servers have just been deleted.
async fn with_deleted_claims(servers: usize, deleted: &[usize]) -> FakeKube {
    let platform = settled(unprotected(servers)).await;
    for ordinal in deleted {
        platform
            .world()
            .delete_claim(&format!("demo-server-{ordinal}"));
    }
    platform
}

/// Runs the plugin's `replace`. Returns its error message.
pub(crate) async fn replace(
    platform: &FakeKube,
    ordinal: usize,
    delete_volume: bool,
) -> Result<(), String> {
    let args = ReplaceArgs {
        cluster: Some(PLACE.1.to_owned()),
        server: format!("demo-server-{ordinal}"),
        delete_volume,
    };
    platform.world().plugin_runs = true;
    let result = replace_server(platform.client(), PLACE.0, &args).await;
    platform.world().plugin_runs = false;
    result.map(drop).map_err(|error| error.to_string())
}

fn edit() -> (&'static str, Value) {
    ("env", json!([{"name": "A", "value": "b"}]))
}

fn is_stalled(world: &World) -> bool {
    world.condition("Stalled").starts_with("True ClaimDeleted")
}

#[tokio::test]
async fn no_change_drain_or_command_stops_a_server_while_deleted_claims_hold_the_last_copies() {
    for (servers, deleted) in [(1, &[0][..]), (3, &[0, 1]), (3, &[0, 1, 2])] {
        let start = with_deleted_claims(servers, deleted).await;
        for (field, value) in [edit(), ("hibernate", json!(true)), ("servers", json!(1))] {
            let platform = start.fork();
            let what = format!("{field} with the claims {deleted:?} deleted");
            platform.world().change(field, value);

            let mut timeline = Timeline::new(&platform);
            timeline.until(&what, 60, is_stalled).await;
            timeline.during(&what, 700, is_stalled).await;
            for ordinal in 0..servers {
                assert!(
                    !platform.world().drain(&format!("demo-server-{ordinal}")),
                    "{what}"
                );
            }
            let refusal = replace(&platform, 0, false).await.unwrap_err();
            assert!(
                refusal.contains("kubectl patch pv pv-data-demo-server-0"),
                "{refusal}"
            );
            assert_eq!(pods(&platform), pods(&start), "{what}");
        }
    }
}

#[tokio::test]
async fn a_hibernation_waits_until_the_server_of_a_deleted_claim_is_rebuilt() {
    let platform = with_deleted_claims(3, &[1]).await;
    let running = pods(&platform);
    platform.world().change("hibernate", json!(true));

    let mut timeline = Timeline::new(&platform);
    timeline.until("the stall", 1200, is_stalled).await;
    assert_eq!(pods(&platform), running);

    replace(&platform, 1, false).await.unwrap();
    let is_hibernated = |world: &World| world.cluster()["status"]["phase"] == "Hibernated";
    timeline.until("the hibernation", 600, is_hibernated).await;
    assert_eq!(platform.world().list("persistentvolumeclaims").count(), 3);
}

#[tokio::test]
async fn deleted_claim_is_reported_at_once_even_in_a_paused_cluster() {
    let platform = with_deleted_claims(3, &[1]).await;
    platform.world().change("paused", json!(true));
    Timeline::new(&platform).round().await;

    let world = platform.world();
    let condition = world.condition("ClaimsIntact");
    assert!(
        condition.starts_with("False") && condition.contains("data-demo-server-1"),
        "{condition}"
    );
    assert!(world.events.contains(&"ClaimDeleted".to_owned()));
}

#[tokio::test]
async fn one_deleted_claim_of_three_blocks_no_rollout_drain_or_replacement() {
    let start = with_deleted_claims(3, &[1]).await;
    Timeline::new(&start).round().await;
    assert!(start.world().condition("Ready").starts_with("False"));

    for way in ["rollout", "drain", "replace"] {
        let platform = start.fork();
        match way {
            "rollout" => platform.world().change(edit().0, edit().1),
            "drain" => assert!(platform.world().drain("demo-server-1")),
            _ => replace(&platform, 1, false).await.unwrap(),
        }
        settle(&platform).await;

        ended(&platform, 3, way);
        let world = platform.world();
        assert!(world.agents.lost().is_empty(), "{way}");
        assert!(world.condition("ClaimsIntact").starts_with("True"), "{way}");
    }
}

#[tokio::test]
async fn no_intact_copy_that_a_deleted_claim_depends_on_is_given_up() {
    // The first server stays after the scale-down, and the second does not.
    for deleted in [0, 1] {
        let platform = with_deleted_claims(3, &[deleted]).await;
        let before = pods(&platform);
        let refusal = replace(&platform, 2, true).await.unwrap_err();
        let remedy = format!("--server demo-server-{deleted}");
        assert!(refusal.contains(&remedy), "{refusal}");

        platform.world().change("servers", json!(1));
        Timeline::new(&platform)
            .until("the stall", 700, is_stalled)
            .await;
        assert_eq!(pods(&platform), before);

        replace(&platform, deleted, false).await.unwrap();
        settle(&platform).await;
        ended(&platform, 1, "the scale-down");
    }
}

#[tokio::test]
async fn volume_of_a_lost_server_is_kept_while_another_claim_is_being_deleted() {
    let platform = with_deleted_claims(3, &[0]).await;
    let recovery = json!({"replaceLostServerAfterSeconds": 60});
    platform.world().change("recovery", recovery);
    platform.world().lose_node("demo-server-1");

    Timeline::new(&platform)
        .until("the stall", 300, is_stalled)
        .await;
    assert!(!platform.world().is_claim_deleted("demo-server-1"));
}

#[tokio::test]
async fn single_server_with_a_deleted_claim_is_saved_by_scaling_up() {
    let platform = with_deleted_claims(1, &[0]).await;
    let mut timeline = Timeline::new(&platform);
    timeline.until("the stall", 10, is_stalled).await;

    platform.world().change("servers", json!(3));
    let is_replaceable = |world: &World| world.condition("Reconciling").contains("replace the pod");
    timeline.until("the new servers", 300, is_replaceable).await;
    replace(&platform, 0, false).await.unwrap();
    settle(&platform).await;

    ended(&platform, 3, "the scale-up");
    assert!(platform.world().agents.lost().is_empty());
}
