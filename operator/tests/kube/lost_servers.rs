//! With `spec.recovery.replaceLostServerAfterSeconds`, a server on a lost node is replaced, and only then.

use serde_json::{Value, json};

use crate::fake_kube::{CUTS, FakeKube, World};
use crate::support::cluster::{ended, settled, unprotected};
use crate::support::timeline::Timeline;

const LOST: &str = "demo-server-1";

/// Time limit for a lost server to be replaced and ready: 40 s for the node controller, 60 s from the spec, and a start.
const REPLACEMENT_SECONDS: i64 = 200;

async fn cluster(servers: usize) -> FakeKube {
    let mut spec = unprotected(servers);
    spec["recovery"] = json!({"replaceLostServerAfterSeconds": 60});
    spec["updatePolicy"] = json!({"progressDeadlineSeconds": 120});
    settled(spec).await
}

fn claim_uid(world: &World) -> Value {
    let claim = world.get("persistentvolumeclaims", &format!("data-{LOST}"));
    claim.map_or(Value::Null, |claim| claim["metadata"]["uid"].clone())
}

fn records(world: &World) -> &Value {
    &world.cluster()["status"]["replacedServers"]
}

fn is_stalled(world: &World) -> bool {
    world.condition("Stalled").starts_with("True")
}

/// Runs until the cluster is ready again. It must never be stalled.
async fn await_replacement(platform: &FakeKube) {
    let is_replaced = |world: &World| {
        assert!(!is_stalled(world), "{}", world.condition("Stalled"));
        !records(world).is_null() && world.condition("Ready").starts_with("True")
    };
    Timeline::new(platform)
        .until("the replacement", REPLACEMENT_SECONDS, is_replaced)
        .await;

    ended(platform, 3, "the replacement");
    assert!(platform.world().agents.lost().is_empty());
}

/// Runs until the cluster is stalled, and returns the condition. No server must be replaced.
async fn await_stall(platform: &FakeKube) -> String {
    let before = claim_uid(&platform.world());
    Timeline::new(platform)
        .until("the stall", 500, is_stalled)
        .await;

    let world = platform.world();
    assert!(records(&world).is_null());
    assert_eq!(claim_uid(&world), before);
    world.condition("Stalled")
}

#[tokio::test]
async fn local_volume_of_a_lost_server_is_discarded_after_the_replacement_delay() {
    let platform = cluster(3).await;
    let before = claim_uid(&platform.world());
    platform.world().lose_node(LOST);

    let counts_down = |world: &World| {
        let progress = world.condition("Reconciling");
        progress.starts_with("True") && progress.contains("is replaced within 1 min")
    };
    Timeline::new(&platform)
        .until("the countdown", 90, counts_down)
        .await;
    assert_eq!(claim_uid(&platform.world()), before);
    await_replacement(&platform).await;

    let world = platform.world();
    assert_ne!(claim_uid(&world), before);
    assert_eq!(records(&world)[0]["node"], "node-server-1");
    assert_eq!(
        records(&world)[0]["discardedVolume"],
        "pv-data-demo-server-1"
    );
    assert!(world.events.contains(&"ReplaceLostServer".to_owned()));
}

#[tokio::test]
async fn volume_of_a_lost_server_is_kept_if_it_can_move_to_another_node() {
    let platform = cluster(3).await;
    let before = claim_uid(&platform.world());
    platform.world().nodes.volumes_move = true;
    platform.world().lose_node(LOST);
    await_replacement(&platform).await;

    let world = platform.world();
    assert_eq!(claim_uid(&world), before);
    assert!(records(&world)[0]["discardedVolume"].is_null());
}

#[tokio::test]
async fn server_on_a_deleted_node_is_replaced_only_after_the_replacement_delay() {
    let platform = cluster(3).await;
    platform.world().skip(300);
    platform.world().delete_node(LOST);

    Timeline::new(&platform)
        .during("the wait", 40, |world| records(world).is_null())
        .await;
    await_replacement(&platform).await;
}

#[tokio::test]
async fn replacement_delay_restarts_when_the_other_servers_return_from_an_outage() {
    let platform = cluster(3).await;
    for pod in ["demo-server-0", LOST, "demo-server-2"] {
        platform.world().lose_node(pod);
    }
    platform.world().skip(300);
    platform.world().restore_node("demo-server-0");
    platform.world().restore_node("demo-server-2");

    let mut timeline = Timeline::new(&platform);
    timeline
        .until("the replacement", 200, |world| !records(world).is_null())
        .await;
    assert!(timeline.seconds() >= 60, "{}", timeline.story());
}

#[tokio::test]
async fn lost_server_is_replaced_even_during_a_scale_up() {
    let platform = cluster(3).await;
    platform.world().lose_node(LOST);
    platform.world().change("servers", json!(5));
    Timeline::new(&platform)
        .until("the replacement", 200, |world| !records(world).is_null())
        .await;
}

#[tokio::test]
async fn server_is_not_replaced_if_its_node_returns_within_the_replacement_delay() {
    let platform = cluster(3).await;
    let before = claim_uid(&platform.world());
    platform.world().lose_node(LOST);

    let is_kept = |world: &World| records(world).is_null() && claim_uid(world) == before;
    let mut timeline = Timeline::new(&platform);
    timeline.during("the outage", 60, is_kept).await;
    platform.world().restore_nodes();
    timeline.during("the return", 150, is_kept).await;
    ended(&platform, 3, "the return");
}

#[tokio::test]
async fn no_lost_server_is_replaced_unless_the_spec_enables_replacement() {
    let platform = cluster(3).await;
    platform.world().change("recovery", json!({}));
    platform.world().lose_node(LOST);
    assert!(await_stall(&platform).await.contains("NodeLost"));
}

#[tokio::test]
async fn lost_server_is_replaced_only_once_the_other_servers_are_healthy() {
    let platform = cluster(5).await;
    platform.world().lose_node(LOST);
    platform.world().agents.corrupt("demo-server-3");
    await_stall(&platform).await;
    let mut timeline = Timeline::new(&platform);
    timeline
        .during("the wait", 150, |world| records(world).is_null())
        .await;

    platform.world().agents.heal("demo-server-3");
    timeline
        .until("the replacement", 200, |world| !records(world).is_null())
        .await;
}

#[tokio::test]
async fn lost_server_is_replaced_only_once_most_nodes_are_back() {
    let platform = cluster(3).await;
    platform.world().nodes.other_lost = 4;
    platform.world().lose_node(LOST);
    assert!(await_stall(&platform).await.contains("while most nodes"));

    platform.world().nodes.other_lost = 3;
    Timeline::new(&platform)
        .until("the replacement", 60, |world| !records(world).is_null())
        .await;
}

#[tokio::test]
async fn missing_permission_to_read_nodes_is_reported_instead_of_replacing_the_server() {
    for resource in ["nodes", "persistentvolumes"] {
        let platform = cluster(3).await;
        platform.world().forbidden = resource;
        platform.world().lose_node(LOST);
        assert!(await_stall(&platform).await.contains("readNodes"));
    }
}

#[tokio::test]
async fn interrupted_replacement_is_completed_if_the_node_returns() {
    let platform = cluster(3).await;
    let before = claim_uid(&platform.world());
    platform.world().lose_node(LOST);
    platform.world().nodes.refuses_forced_deletions = true;
    let mut timeline = Timeline::new(&platform);
    timeline
        .until("the record", 200, |world| !records(world).is_null())
        .await;

    platform.world().restore_nodes();
    let has_new_volume = |world: &World| {
        ![&before, &Value::Null].contains(&&claim_uid(world))
            && world.condition("Ready").starts_with("True")
    };
    timeline.until("the new volume", 300, has_new_volume).await;
}

#[tokio::test]
async fn interrupted_replacement_is_completed_and_recorded_once() {
    let waiting = cluster(3).await;
    waiting.world().lose_node(LOST);
    waiting.world().skip(110);

    for (writes, cut) in (0..4).flat_map(|writes| CUTS.map(|cut| (writes, cut))) {
        let platform = waiting.fork();
        platform.world().cut = Some((writes, cut));
        await_replacement(&platform).await;

        let world = platform.world();
        let count = records(&world).as_array().unwrap().len();
        assert_eq!(count, 1, "{cut:?} after {writes} writes");
    }
}
