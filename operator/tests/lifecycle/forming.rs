//! A cluster forms, scales, and adopts the volumes of an earlier resource.

use serde_json::json;

use crate::fake_kube::FakeKube;
use crate::support::cluster::{ended, settled, three};
use crate::support::deadline::assert_stalls_at_deadline;

#[tokio::test]
async fn clusters_of_every_size_form_by_the_manual_bootstrap_sequence() {
    for servers in [1, 3, 5, 7] {
        let platform = FakeKube::new(json!({"servers": servers}));
        assert!(
            platform.settle(&platform.operator()).await,
            "{:?}",
            platform.world().writes
        );
        ended(&platform, servers, "calm");
        let world = platform.world();
        let made: Vec<_> = world
            .writes
            .iter()
            .filter(|write| *write == "POST statefulsets")
            .collect();
        assert_eq!(made.len(), 1, "-bootstrap must be used only once");
    }
}

#[tokio::test]
async fn events_report_the_bootstrap_steps_in_order() {
    let platform = FakeKube::new(three());
    assert!(platform.settle(&platform.operator()).await);
    let events = platform.world().events.clone();
    let mut order = events.iter();
    for expected in [
        "BootstrapReserved",
        "StartFirstServer",
        "FirstServerStarted",
        "LeadershipAcquired",
        "ClusterRecorded",
        "StartServers",
        "ServerStarted",
        "Join",
        "ServerJoined",
        "PeerAdded",
        "ReplicationVerified",
        "RestartWithoutBootstrap",
        "Bootstrapped",
        "SetMinQuorum",
        "Ready",
    ] {
        assert!(
            order.any(|event| event == expected),
            "{expected} is missing, or out of order: {events:?}"
        );
    }
}

#[tokio::test]
async fn a_first_server_that_cannot_start_recovers_when_its_image_is_fixed() {
    let platform = FakeKube::new(json!({"servers": 3, "image": "bad"}));
    let operator = platform.operator();
    assert_stalls_at_deadline(&platform, "Stuck", "ErrImagePull").await;
    platform.world().change("image", json!("agent:2"));
    assert!(
        platform.settle(&operator).await,
        "{}",
        platform.world().condition("Stalled")
    );
    ended(&platform, 3, "fixed");
}

#[tokio::test]
async fn clients_are_started_after_the_bootstrap_and_scale_with_the_spec() {
    let platform = FakeKube::new(json!({"servers": 1, "clients": 2}));
    let operator = platform.operator();
    assert!(platform.settle(&operator).await);
    assert_eq!(platform.world().list("pods").count(), 3);
    platform.world().change("clients", json!(1));
    assert!(
        platform.settle(&operator).await,
        "{:?}",
        platform.world().writes
    );
    assert_eq!(platform.world().list("pods").count(), 2);
}

#[tokio::test]
async fn servers_scale_up_and_down_in_steps_of_two() {
    let platform = FakeKube::new(three());
    let operator = platform.operator();
    assert!(platform.settle(&operator).await);
    for servers in [5, 3, 1, 3] {
        platform.world().change("servers", json!(servers));
        assert!(
            platform.settle(&operator).await,
            "{servers}: {}",
            platform.why()
        );
        ended(&platform, servers, &format!("scaled to {servers}"));
        assert_eq!(platform.world().list("pods").count(), servers);
    }
}

/// The new resource has the same name and the old volumes, but another UID.
#[tokio::test]
async fn a_recreated_resource_adopts_its_volumes_without_a_bootstrap() {
    let platform = settled(three()).await;
    platform.world().delete_cluster();
    platform.world().events.clear();
    platform.world().make_cluster(three());
    assert!(
        platform.settle(&platform.operator()).await,
        "{}",
        platform.world().condition("Stalled")
    );
    ended(&platform, 3, "made again");
    assert!(
        !platform
            .world()
            .events
            .iter()
            .any(|event| event == "StartFirstServer"),
        "a server was started with -bootstrap again"
    );
}
