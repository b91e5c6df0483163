//! Scaling down, with a kubelet that restarts exited containers and learns of deletions late.

use serde_json::json;

use crate::support::cluster::{ended, settle, settled, three};

#[tokio::test]
async fn a_server_removed_by_a_scale_down_does_not_rejoin_as_a_voter() {
    let platform = settled(three()).await;
    platform.world().kubelet_delay = 8;
    platform.world().retry_join = true;
    platform.world().change("servers", json!(1));
    let operator = platform.operator();
    let mut voters = 3;
    for _ in 0..50 {
        platform.round(&operator).await;
        let now = platform.world().agents.voters_anywhere();
        assert!((1..=voters).contains(&now), "{voters} voters, then {now}");
        voters = now;
    }
    ended(&platform, 1, "scaled down");
}

#[tokio::test]
async fn a_removed_voter_that_the_quorum_needs_is_started_again() {
    let platform = settled(three()).await;
    {
        let mut world = platform.world();
        world.agents.has_stale_leaders = true;
        let leader = world.cluster()["status"]["leader"]
            .as_str()
            .unwrap()
            .to_owned();
        world.agents.tell_transfer(&leader, "demo-server-0");
        world.change("servers", json!(1));
        world.agents.tell_leave("demo-server-2");
        world.edit("statefulsets", "demo-server")["spec"]["replicas"] = json!(1);
    }
    settle(&platform).await;
    ended(&platform, 1, "repaired");
}
