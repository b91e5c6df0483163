//! No change reaches an agent before its turn.

use std::collections::BTreeSet;

use http::StatusCode;
use operator::cli::{ReplaceArgs, replace_server};
use operator::plan::Step;
use serde_json::json;

use crate::fake_kube::{Admission, BAD_LEVEL, FakeKube, PLACE, READ_ONLY, SERVER_KEY, TYPO, World};
use crate::node_agents;
use crate::perturbation::run_until;
use crate::support::cluster::{ended, has_event, revert, rounds, settle, settled, unprotected};
use crate::support::rollout::{endangered, is_rolled_back};
use crate::support::timeline::Timeline;

/// Runs `replace --delete-volume` concurrently for the first servers. Returns how many commands succeeded.
pub(crate) async fn replace_at_once(platform: &FakeKube, servers: usize) -> usize {
    platform.world().plugin_runs = true;
    let commands = (0..servers).map(async |ordinal| {
        let args = ReplaceArgs {
            cluster: Some(PLACE.1.to_owned()),
            server: ordinal.to_string(),
            delete_volume: true,
        };
        replace_server(platform.client(), PLACE.0, &args).await
    });
    let results = futures::future::join_all(commands).await;
    platform.world().plugin_runs = false;
    results.iter().flatten().count()
}

fn skip_trial(world: &mut World) {
    let metadata = &mut world.edit("consulclusters", PLACE.1)["metadata"];
    metadata["annotations"]["consulcluster.dev/skip-trial"] = json!("true");
}

#[tokio::test]
async fn two_unchecked_bad_edits_in_a_row_do_not_reach_two_servers() {
    let start = settled(unprotected(3)).await;
    start
        .world()
        .change("updatePolicy", json!({"checkImage": false}));
    let live = json!({"log_level": BAD_LEVEL});
    let restart = json!({TYPO: 1});
    for mistakes in [[&restart, &live], [&live, &restart]] {
        let platform = start.fork();
        // Kill the highest ordinal, so that another server is the first to reload.
        platform.world().agents.kill("demo-server-2");
        for mistake in mistakes {
            platform.world().change("config", mistake.clone());
            for _ in 0..12 {
                rounds(&platform, 1).await;
                let ordinals = endangered(&platform.world(), "demo-server");
                assert!(ordinals.len() <= 1, "{mistake}: {ordinals:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_check_runs_where_a_limit_range_refuses_small_pods() {
    let platform = settled(unprotected(1)).await;
    platform.world().admission = Admission::MinimumCpu;
    platform.world().change("config", json!({TYPO: 1}));
    rounds(&platform, 10).await;
    assert!(
        platform.world().condition("Stalled").contains(TYPO),
        "{}",
        platform.why()
    );
    assert_eq!(endangered(&platform.world(), "demo-server"), [0; 0]);
}

#[tokio::test]
async fn server_only_config_key_breaks_at_most_one_client() {
    let mut spec = unprotected(1);
    spec["clients"] = json!(3);
    let platform = settled(spec).await;
    platform.world().change("config", json!({SERVER_KEY: {}}));
    rounds(&platform, 10).await;
    assert!(
        platform
            .world()
            .condition("Stalled")
            .contains("for clients: "),
        "{}",
        platform.why()
    );
    assert_eq!(endangered(&platform.world(), "demo-client"), [0; 0]);

    platform
        .world()
        .change("updatePolicy", json!({"checkImage": false}));
    let is_undone = |world: &World| {
        assert!(matches!(endangered(world, "demo-client")[..], [] | [2]));
        is_rolled_back(world)
    };
    Timeline::new(&platform)
        .until("the rollback", 180, is_undone)
        .await;
}

#[tokio::test]
async fn a_change_is_applied_to_servers_that_no_longer_start_with_the_last_good_revision() {
    let start = settled(unprotected(3)).await;
    for (field, remedy) in [("image", json!("agent:2")), ("openshift", json!(true))] {
        let platform = start.fork();
        match field {
            "image" => platform.world().bad_image = "agent:1".to_owned(),
            _ => platform.world().is_openshift = true,
        }
        (0..3).for_each(|ordinal| {
            platform
                .world()
                .terminate(&format!("demo-server-{ordinal}"), false)
        });
        rounds(&platform, 5).await;
        platform.world().change(field, remedy);
        settle(&platform).await;
        ended(&platform, 3, field);
    }
}

#[tokio::test]
async fn an_operator_that_may_not_patch_the_stateful_set_status_rolls_out_with_a_warning() {
    let platform = settled(unprotected(1)).await;
    platform.world().forbidden = "statefulsets/status";
    platform.world().change("image", json!("agent:2"));
    settle(&platform).await;
    assert!(has_event(&platform, "UnguardedRollout"));
}

#[tokio::test]
async fn only_one_of_three_concurrent_replace_commands_deletes_a_volume() {
    let platform = settled(unprotected(3)).await;
    assert_eq!(replace_at_once(&platform, 3).await, 1);
    settle(&platform).await;
    ended(&platform, 3, "replaced");
}

#[tokio::test]
async fn a_leader_that_denies_the_leadership_transfer_is_evicted_anyway() {
    let platform = settled(unprotected(3)).await;
    platform.world().refused_path =
        Some(("/v1/operator/raft/transfer-leader", StatusCode::FORBIDDEN));
    platform.world().change("image", json!("agent:2"));
    settle(&platform).await;
    ended(&platform, 3, "without a transfer");
}

#[tokio::test]
async fn server_is_not_replaced_while_raft_configuration_requests_are_rate_limited() {
    let platform = settled(unprotected(3)).await;
    platform.world().refused_path = Some((
        "/v1/operator/raft/configuration",
        StatusCode::TOO_MANY_REQUESTS,
    ));
    rounds(&platform, 1).await;
    let said = platform.world().condition("Available");
    assert_eq!(said, "Unknown NoAnswer: see the condition Reconciling");
    let said = platform.world().condition("Reconciling");
    assert!(said.contains("429"), "{said}");
    assert_eq!(platform.world().cluster()["status"]["voters"], 3);
    assert_eq!(replace_at_once(&platform, 1).await, 0);
}

#[tokio::test]
async fn recreated_pod_keeps_the_old_image_until_the_rollout_reaches_it() {
    let platform = settled(unprotected(3)).await;
    let next_image = |ordinal| {
        let world = platform.world();
        world.next_pod("demo-server", ordinal)["spec"]["containers"][0]["image"].take()
    };
    platform.world().change("image", json!("agent:2"));
    run_until(&platform, "the second turn", |_| next_image(1) == "agent:2").await;
    assert_eq!([0, 2].map(next_image), ["agent:1", "agent:2"]);
    skip_trial(&mut platform.world());
    rounds(&platform, 1).await;
    assert_eq!(next_image(0), "agent:2");
}

#[tokio::test]
async fn failed_template_is_not_applied_to_a_second_server_even_if_that_server_is_down() {
    let platform = settled(unprotected(3)).await;
    platform
        .world()
        .change("config", json!({"log_file": READ_ONLY}));
    rounds(&platform, 15).await;
    platform.world().agents.corrupt("demo-server-0");
    let is_spared = |world: &World| matches!(endangered(world, "demo-server")[..], [] | [2]);
    Timeline::new(&platform)
        .during("no second trial", 60, is_spared)
        .await;
    assert_eq!(endangered(&platform.world(), "demo-server"), [0; 0]);
}

#[tokio::test]
async fn losing_the_stateful_set_status_during_a_rollout_updates_no_further_server() {
    let platform = settled(unprotected(3)).await;
    // The trial lasts while the pod waits for its image.
    platform
        .world()
        .change("updatePolicy", json!({"checkImage": false}));
    platform.world().change("image", json!("bad"));
    rounds(&platform, 15).await;
    platform.world().edit("statefulsets", "demo-server")["status"].take();
    rounds(&platform, 3).await;
    assert_eq!(endangered(&platform.world(), "demo-server"), [2]);
    assert!(!has_event(&platform, "UnguardedRollout"));

    platform.world().edit("statefulsets", "demo-server")["status"].take();
    rounds(&platform, 3).await;
    assert!(has_event(&platform, "UnguardedRollout"));
}

#[tokio::test]
async fn pods_scaled_to_0_around_a_bad_rollout_come_back_with_the_previous_template() {
    let mut spec = unprotected(3);
    spec["clients"] = json!(2);
    spec["updatePolicy"] = json!({"checkImage": false});
    let start = settled(spec).await;
    for (set, rounds_before, reached_max) in [
        ("demo-server", 0, 1),
        ("demo-server", 8, 1),
        ("demo-client", 8, 0),
    ] {
        let platform = start.fork();
        platform.world().change("image", json!("bad"));
        rounds(&platform, rounds_before).await;
        platform.world().edit("statefulsets", set)["spec"]["replicas"] = json!(0);
        (0..3).for_each(|_| platform.world().turn());
        rounds(&platform, 15).await;
        let world = platform.world();
        assert!(
            world.agents.runs(&format!("{set}-0")),
            "{set} {rounds_before}"
        );
        // A server that waits for its image is rolled back at once if others are down.
        assert!(
            endangered(&world, set).len() <= reached_max,
            "{set} {rounds_before}"
        );
    }
}

#[tokio::test]
async fn manual_template_edit_during_a_rollout_stops_no_second_server() {
    let platform = settled(unprotected(3)).await;
    platform.world().change("image", json!("agent:2"));
    run_until(&platform, "the first turn", |step| {
        matches!(step, Step::ReplaceServer { .. })
    })
    .await;
    platform
        .world()
        .change("updatePolicy", json!({"pauseBefore": "Updating"}));
    rounds(&platform, 12).await;
    platform.world().terminate("demo-server-0", false);
    rounds(&platform, 1).await;

    let mut world = platform.world();
    let template = &mut world.edit("statefulsets", "demo-server")["spec"]["template"];
    template["metadata"]["annotations"]["edited"] = json!("by hand");
    world.turn();
    let pod = world
        .get("pods", "demo-server-2")
        .expect("the pod must not be deleted");
    assert_eq!(pod["spec"]["containers"][0]["image"], "agent:2");
    assert!(pod["metadata"]["deletionTimestamp"].is_null());
}

#[tokio::test]
async fn repairing_one_server_does_not_update_another_that_is_being_deleted() {
    let platform = settled(unprotected(3)).await;
    platform.world().agents.corrupt("demo-server-0");
    platform.world().kubelet_delay = 12;
    platform.world().terminate("demo-server-1", false);
    platform
        .world()
        .change("config", json!({"log_file": READ_ONLY}));
    let mut reached = BTreeSet::new();
    for _ in 0..40 {
        rounds(&platform, 1).await;
        let world = platform.world();
        reached.extend((0..3).filter(|ordinal| {
            let pod = world.get("pods", &format!("demo-server-{ordinal}"));
            pod.is_some_and(|pod| !world.would_start(pod))
        }));
    }
    assert_eq!(reached, BTreeSet::from([0]));
    let ordinals = endangered(&platform.world(), "demo-server");
    assert!(matches!(ordinals[..], [] | [0]), "{ordinals:?}");
}

#[tokio::test]
async fn a_change_stalls_while_the_stateful_set_is_missing_until_it_is_reverted_or_forced() {
    let platform = settled(unprotected(1)).await;
    platform.world().remove("statefulsets", "demo-server");
    platform
        .world()
        .change("config", json!({"enable_debug": true}));
    rounds(&platform, 3).await;
    let said = platform.world().condition("Stalled");
    assert!(said.contains("skip-trial=true"), "{said}");

    let reverted = platform.fork();
    revert(&mut reverted.world(), "config");
    skip_trial(&mut platform.world());
    for platform in [platform, reverted] {
        settle(&platform).await;
        assert_eq!(platform.world().list("statefulsets").count(), 1);
    }
}

#[tokio::test]
async fn a_very_large_configuration_still_fits_in_a_config_map() {
    let platform = settled(unprotected(1)).await;
    let services = json!([{"name": "web", "tags": ["x".repeat(150_000)]}]);
    platform
        .world()
        .change("config", json!({"services": services}));
    settle(&platform).await;
    let world = platform.world();
    assert_eq!(world.used("services"), [services]);
    assert!(
        world
            .list("configmaps")
            .all(|map| map.to_string().len() < 1 << 20)
    );
}

#[tokio::test]
async fn the_daemon_set_is_rolled_back_when_a_pod_fails_with_the_new_template() {
    let mut spec = unprotected(1);
    spec["clientDaemonSet"] = json!(true);
    let platform = settled(spec).await;
    let next_pod = || {
        let mut world = platform.world();
        let mut pod = world.edit("daemonsets", "demo-client-agent")["spec"]["template"].clone();
        pod["metadata"]["name"] = json!("demo-client-worker");
        pod
    };
    platform.world().node_agents = (2, 3);
    platform.world().admission = Admission::FullQuota;
    platform.world().change("config", json!({SERVER_KEY: {}}));
    settle(&platform).await;
    let failing = next_pod();
    platform
        .world()
        .store("pods", "demo-client-worker", failing);
    rounds(&platform, 8).await;
    let former = next_pod();
    assert!(platform.world().would_start(&former));
    let said = platform.world().condition("Stalled");
    assert!(
        said.starts_with("True RolledBack")
            && said.contains("demo-client-worker")
            && said.contains(SERVER_KEY),
        "{said}"
    );

    platform
        .world()
        .change("config", json!({"enable_debug": true}));
    settle(&platform).await;
    assert_ne!(next_pod()["metadata"], former["metadata"]);
    platform.world().remove("pods", "demo-client-worker");
    platform.world().node_agents = (3, 3);
    rounds(&platform, 4).await;
    let world = platform.world();
    let set = world.get("daemonsets", "demo-client-agent").unwrap();
    assert_eq!(set["spec"]["updateStrategy"]["type"], "RollingUpdate");
    assert_eq!(world.list("configmaps").count(), 3);
}

#[tokio::test]
async fn a_daemon_set_whose_template_is_too_large_for_an_annotation_is_still_updated() {
    let mut spec = unprotected(1);
    spec["clientDaemonSet"] = json!(true);
    spec["env"] = json!([{"name": "LARGE", "value": "x".repeat(256 << 10)}]);
    let platform = settled(spec).await;
    platform.world().node_agents = (3, 3);
    platform.world().change("image", json!("agent:2"));
    let is_updated = |world: &World| {
        let set = world.get("daemonsets", "demo-client-agent").unwrap();
        assert!(set["metadata"]["annotations"].to_string().len() < 256 << 10);
        node_agents::template_image(world) == "agent:2"
    };
    Timeline::new(&platform)
        .until("the update", 120, is_updated)
        .await;
}
