//! The status and the Events: `Ready` means that the cluster matches the spec.

use serde_json::{Value, json};

use crate::fake_kube::{Cut, FakeKube};
use crate::support::cluster::{ended, rounds, settle, settled, three, unprotected};

fn is_ready(platform: &FakeKube) -> bool {
    platform.world().condition("Ready").starts_with("True")
}

fn count(platform: &FakeKube, reason: &str) -> usize {
    let world = platform.world();
    world.events.iter().filter(|event| *event == reason).count()
}

#[tokio::test]
async fn a_cluster_is_not_ready_between_the_stages_of_tls() {
    let platform = settled(unprotected(1)).await;
    platform.world().change("tls", json!({"mode": "Generated"}));
    let operator = platform.operator();
    for _ in 0..150 {
        platform.round(&operator).await;
        if is_ready(&platform) {
            let world = platform.world();
            let pod = world.get("pods", "demo-server-0").unwrap();
            assert!(pod.to_string().contains("tls-full"), "{pod}");
            return;
        }
    }
    panic!("{}", platform.why());
}

#[tokio::test]
async fn a_cluster_with_node_agents_stays_ready_while_nodes_come_and_go() {
    let platform = FakeKube::new(json!({"servers": 1, "clientDaemonSet": true}));
    platform.world().node_agents = (0, 3);
    settle(&platform).await;
    let said = platform.world().condition("Ready");
    assert!(
        said.starts_with("False") && said.contains("0 of 3 agents"),
        "{said}"
    );
    for (agents, ready) in [
        ((2, 3), false),
        ((3, 3), true),
        ((3, 4), true),
        ((0, 4), false),
    ] {
        platform.world().node_agents = agents;
        rounds(&platform, 2).await;
        assert_eq!(is_ready(&platform), ready, "{agents:?}");
    }
}

#[tokio::test]
async fn the_phase_is_healing_after_an_outage_but_not_during_a_planned_restart() {
    let platform = settled(three()).await;
    platform
        .world()
        .change("podMetadata", json!({"labels": {"team": "a"}}));
    let operator = platform.operator();
    for _ in 0..60 {
        platform.round(&operator).await;
        let phase = platform.world().cluster()["status"]["phase"].clone();
        assert!(
            phase == "Updating" || phase == "Running",
            "{}",
            platform.why()
        );
    }
    platform.world().agents.kill_all();
    rounds(&platform, 1).await;
    assert_eq!(platform.world().cluster()["status"]["phase"], "Healing");
    settle(&platform).await;
    assert_eq!(count(&platform, "Bootstrapped"), 1);
}

#[tokio::test]
async fn the_first_oom_kill_is_reported_as_an_event_and_in_the_status() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    let ended = json!({"exitCode": 137, "reason": "OOMKilled", "finishedAt": platform.world().now});
    for _ in 0..3 {
        platform.world().edit("pods", "demo-server-1")["status"]["containerStatuses"][0]["lastState"] =
            json!({"terminated": ended});
        platform.round(&operator).await;
    }
    assert_eq!(count(&platform, "OutOfMemory"), 1);
    let message = platform.world().cluster()["status"]["message"].to_string();
    assert!(
        message.contains("demo-server-1 ran out of memory"),
        "{message}"
    );
}

#[tokio::test]
async fn agents_with_an_expired_certificate_are_restarted_one_server_at_a_time() {
    let platform = settled(json!({"servers": 3, "clients": 1})).await;
    let uid = |pod: &Value| pod["metadata"]["uid"].to_string();
    platform.world().expire_certificates();
    let operator = platform.operator();
    for _ in 0..40 {
        platform.round(&operator).await;
        let world = platform.world();
        let running = (0..3).filter(|n| world.agents.runs(&format!("demo-server-{n}")));
        assert!(running.count() >= 2);
    }
    let world = platform.world();
    assert!(
        world
            .list("pods")
            .all(|pod| !world.expired.contains(&uid(pod)))
    );
    drop(world);
    ended(&platform, 3, "restarted");
}

#[tokio::test]
async fn spec_change_is_not_reported_ready_until_a_conflicting_write_has_been_retried() {
    let platform = settled(unprotected(1)).await;
    settle(&platform).await;
    platform
        .world()
        .change("service", json!({"labels": {"team": "a"}}));
    platform.world().cut = Some((0, Cut::Conflict));
    for is_applied in [false, true] {
        rounds(&platform, 1).await;
        let cluster = platform.world().cluster().clone();
        let is_current =
            cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"];
        assert_eq!(
            is_current && is_ready(&platform),
            is_applied,
            "{}",
            platform.why()
        );
    }
}
