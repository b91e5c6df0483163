//! The stall of a server with a damaged file names a remedy that needs no shell in the agent's image.

use crate::deleted_claims::replace;
use crate::fake_kube::{FakeKube, World};
use crate::support::cluster::{ended, settle, settled, unprotected};
use crate::support::timeline::Timeline;

/// Damages the data of the first server, and returns the condition `Stalled`.
async fn damage(platform: &FakeKube) -> String {
    platform.world().agents.corrupt("demo-server-0");
    let is_stalled = |world: &World| world.condition("Stalled").starts_with("True");
    Timeline::new(platform)
        .until("the stall", 300, is_stalled)
        .await;
    platform.world().condition("Stalled")
}

#[tokio::test]
async fn server_with_a_damaged_file_is_rebuilt_by_the_command_in_its_stall() {
    let platform = settled(unprotected(3)).await;
    let stall = damage(&platform).await;
    assert!(
        stall.contains("--server demo-server-0 --delete-volume"),
        "{stall}"
    );

    replace(&platform, 0, true).await.unwrap();
    settle(&platform).await;
    ended(&platform, 3, "the replacement");
}

#[tokio::test]
async fn only_server_is_never_told_to_delete_its_volume() {
    let stall = damage(&settled(unprotected(1)).await).await;
    assert!(stall.contains("debug demo-server-0"), "{stall}");
    assert!(!stall.contains("--delete-volume"), "{stall}");
}
