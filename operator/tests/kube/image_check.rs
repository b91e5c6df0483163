//! A new image is checked before the first server is updated to it.

use operator::plan::Step;
use serde_json::{Value, json};

use crate::fake_kube::World;
use crate::perturbation::{run_until, with_a_fault_in_any_request};
use crate::support::cluster::{ended, rounds, settle, settled, three};
use crate::support::images::{all_have, checks, images, jobs};
use crate::support::timeline::Timeline;

#[tokio::test]
async fn a_refused_image_reaches_no_server_and_blocks_no_other_change() {
    let platform = settled(three()).await;
    platform.world().change("image", json!("bad"));
    // This alone would restart the servers.
    let config = json!({"enable_debug": true});
    platform.world().change("config", config);
    let is_stalled = |world: &World| world.condition("Stalled").starts_with("True");
    let mut timeline = Timeline::new(&platform);
    timeline.until("the deadline", 700, is_stalled).await;
    assert!(timeline.seconds() >= 600, "{}", timeline.story());
    let said = platform.world().condition("Stalled");
    let expected = "True ImageRefused: the servers keep agent:1 and are not updated to bad: ErrImagePull: not found";
    assert!(said.starts_with(expected), "{said}");
    assert!(platform.world().condition("Available").starts_with("True"));
    assert_eq!(
        checks(&platform),
        1,
        "one check covers both the configuration and the image"
    );
    // A server that dies comes back with the old image, and others are added.
    platform.world().terminate("demo-server-1", false);
    platform.world().change("servers", json!(5));
    rounds(&platform, 100).await;
    assert_eq!(images(&platform), ["agent:1"; 5]);
    assert_eq!(platform.world().agents.voters_anywhere(), 5);
    // Revert the spec.
    platform.world().change("image", json!("agent:1"));
    settle(&platform).await;
    ended(&platform, 5, "taken back");
    assert_eq!(jobs(&platform), 0);
    assert!(all_have(&platform, "agent:1"));
}

#[tokio::test]
async fn new_image_is_refused_if_its_agent_fails_validation_or_lacks_a_data_format() {
    let platform = settled(three()).await;
    let formats = json!({"Release": "9.0.0", "Formats": {"raft_log": "2"}}).to_string();
    let config = "Config validation failed: /consul/config/agent.json:2:3: invalid config key x";
    let results = [
        ("picky", 1, config, config),
        (
            "newer",
            0,
            formats.as_str(),
            "demo-server-0 uses version 1 of raft_log",
        ),
        (
            "older",
            0,
            r#"{"Release": "0.7.0", "Formats": {"raft_log": "1"}}"#,
            "needs an agent of release 0.8.0 or later",
        ),
        ("hello", 0, "Hello!", "its entrypoint is not the agent"),
    ];
    for (image, code, said, why) in results {
        platform.world().change_image(image, code, said);
        rounds(&platform, 10).await;
        let stalled = platform.world().condition("Stalled");
        assert!(stalled.contains(why), "{image}: {stalled}");
        assert!(all_have(&platform, "agent:1"), "{image}");
    }

    platform.world().change("image", json!("agent:2"));
    settle(&platform).await;
    assert!(all_have(&platform, "agent:2"));
    assert_eq!(jobs(&platform), 0);
}

#[tokio::test]
async fn the_daemon_set_gets_a_new_image_only_after_all_servers_have_it() {
    let platform = settled(json!({"servers": 3, "clientDaemonSet": true})).await;
    let image = || {
        let world = platform.world();
        let set = world.get("daemonsets", "demo-client-agent").unwrap();
        set["spec"]["template"]["spec"]["containers"][0]["image"].clone()
    };
    platform.world().change("image", json!("agent:2"));
    while !all_have(&platform, "agent:2") {
        assert_eq!(image(), "agent:1");
        rounds(&platform, 1).await;
    }
    settle(&platform).await;
    assert_eq!(image(), "agent:2");
}

#[tokio::test]
async fn reverting_the_image_stops_no_server_until_the_old_image_passes_its_check() {
    let platform = settled(json!({"servers": 3, "image": "agent:1"})).await;
    platform.world().change("image", json!("agent:2"));
    while !images(&platform).contains(&"agent:2".to_owned()) {
        rounds(&platform, 1).await;
    }
    rounds(&platform, 2).await;

    platform.world().bad_image = "agent:1".to_owned();
    platform.world().change("image", json!("agent:1"));
    rounds(&platform, 15).await;
    assert_eq!(images(&platform), ["agent:1", "agent:1", "agent:2"]);
    assert!(
        platform.why().contains("ErrImagePull"),
        "{}",
        platform.why()
    );

    platform.world().bad_image = "bad".to_owned();
    settle(&platform).await;
    ended(&platform, 3, "taken back");
    assert!(all_have(&platform, "agent:1"));
}

/// A check that cannot run is no evidence against the image, and upgrades must remain possible.
#[tokio::test]
async fn servers_are_updated_unchecked_if_the_check_is_forbidden_or_disabled() {
    let platform = settled(three()).await;
    platform.world().forbidden = "jobs";
    platform.world().change("image", json!("agent:2"));
    settle(&platform).await;
    ended(&platform, 3, "without Jobs");
    assert!(all_have(&platform, "agent:2"));
    platform.world().forbidden = "";
    let policy = json!({"checkImage": false});
    platform.world().change("updatePolicy", policy);
    platform.world().change("image", json!("agent:3"));
    settle(&platform).await;
    assert!(all_have(&platform, "agent:3"));
    assert_eq!(jobs(&platform), 0);
}

#[tokio::test]
async fn a_check_whose_pod_was_deleted_is_repeated() {
    let platform = settled(three()).await;
    platform.world().change("image", json!("agent:2"));
    rounds(&platform, 1).await;
    {
        let mut world = platform.world();
        let name = |pod: &Value| pod["metadata"]["name"].as_str().unwrap().to_owned();
        let pods: Vec<String> = world.list("pods").map(name).collect();
        let check = pods.iter().find(|pod| pod.contains("-image-")).unwrap();
        world.terminate(check, false);
    }
    settle(&platform).await;
    assert!(all_have(&platform, "agent:2"));
    assert_eq!(jobs(&platform), 0);
}

#[tokio::test]
#[ignore = "make test-all"]
async fn an_image_change_has_the_same_result_despite_a_fault_in_any_request() {
    let start = settled(three()).await;
    start.world().change("image", json!("agent:2"));
    with_a_fault_in_any_request(&start, async |platform, what| {
        let is_end = |step: &Step| {
            let is_checked = platform.world().checked.contains("agent:2");
            assert!(is_checked || all_have(platform, "agent:1"), "{what}");
            *step == Step::Steady && all_have(platform, "agent:2") && jobs(platform) == 0
        };
        run_until(platform, what, is_end).await;
        ended(platform, 3, what);
    })
    .await;
}
