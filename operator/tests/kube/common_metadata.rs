//! `spec.commonMetadata` reaches every object, and restarts nothing.

use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, PLACE, World};
use crate::image_check::{rounds, settled};
use crate::rollback::server_uids;
use crate::security::{rest, unprotected};
use crate::timeline::Timeline;

pub(crate) fn set_team(platform: &FakeKube, team: Option<&str>) {
    let common = team.map_or(
        json!({}),
        |team| json!({"labels": {"team": team}, "annotations": {"team": team}}),
    );
    platform.world().change("commonMetadata", common);
}

#[track_caller]
pub(crate) fn assert_team_of(platform: &FakeKube, plural: &str, name: &str, team: Option<&str>) {
    let world = platform.world();
    let object = world
        .get(plural, name)
        .unwrap_or_else(|| panic!("{plural}/{name} is missing"));
    for field in ["labels", "annotations"] {
        assert_eq!(
            object["metadata"][field]["team"].as_str(),
            team,
            "{field} of {plural}/{name}"
        );
    }
}

#[track_caller]
fn assert_team(platform: &FakeKube, team: Option<&str>) {
    for ((plural, name), object) in platform.world().objects.iter() {
        if ["consulclusters", "controllerrevisions"].contains(&plural.as_str()) {
            continue;
        }
        for part in object
            .pointer("/spec/template")
            .into_iter()
            .chain([&**object])
        {
            for field in ["labels", "annotations"] {
                assert_eq!(
                    part["metadata"][field]["team"].as_str(),
                    team,
                    "{field} of {plural}/{name}"
                );
            }
        }
    }
}

fn spec() -> Value {
    json!({
        "servers": 3, "clients": 1, "clientDaemonSet": true, "networkPolicy": true, "tls": {"caBundle": {}},
        "clientPods": {"storage": {"size": "1Gi"}},
    })
}

#[tokio::test]
async fn every_object_has_it_from_its_creation() {
    let platform = FakeKube::new(spec());
    set_team(&platform, Some("a"));
    let operator = platform.operator();
    for round in 0..80 {
        if round == 60 {
            platform.world().change("image", json!("agent:2"));
        }
        platform.round(&operator).await;
        assert_team(&platform, Some("a"));
    }
    assert!(platform.world().writes.contains(&"POST jobs".to_owned()));
}

#[tokio::test]
async fn it_is_added_changed_and_removed_without_a_restart() {
    let platform = settled(spec()).await;
    rest(&platform).await;
    let before = server_uids(&platform.world());
    let strategy = || {
        platform
            .world()
            .get("daemonsets", "demo-client-agent")
            .unwrap()["spec"]["updateStrategy"]["type"]
            .clone()
    };
    for team in [Some("a"), Some("b"), None] {
        set_team(&platform, team);
        rest(&platform).await;
        rounds(&platform, 3).await;
        assert_team(&platform, team);
        assert_eq!(strategy(), "OnDelete");
        platform.world().writes.clear();
        rounds(&platform, 3).await;
        assert_eq!(platform.world().writes, [""; 0]);
    }
    assert_eq!(server_uids(&platform.world()), before);

    platform.world().change("image", json!("agent:2"));
    rest(&platform).await;
    assert_eq!(strategy(), "RollingUpdate");
}

#[tokio::test]
async fn changes_during_a_rollout_restart_no_server_twice() {
    let platform = settled(json!({"servers": 3})).await;
    platform.world().change("image", json!("agent:2"));
    let mut pods = std::collections::BTreeSet::new();
    for round in 0..80 {
        // Not in every round: each change repeats a check that is running.
        if round % 7 == 0 {
            set_team(&platform, Some(&round.to_string()));
        }
        rounds(&platform, 1).await;
        pods.extend(
            server_uids(&platform.world())
                .iter()
                .filter_map(|uid| uid.as_str().map(str::to_owned)),
        );
    }
    rest(&platform).await;
    assert_team(&platform, Some("77"));
    assert_eq!(pods.len(), 6);
}

#[tokio::test]
async fn specific_labels_win_and_those_of_others_stay() {
    let own = json!({"labels": {"team": "own"}});
    let platform = settled(json!({"servers": 1, "podMetadata": own, "service": own})).await;
    let claim = ("persistentvolumeclaims", "data-demo-server-0");
    platform.world().edit(claim.0, claim.1)["metadata"]["labels"]["backup"] = json!("own");
    for team in [Some("a"), None] {
        set_team(&platform, team);
        rest(&platform).await;
        rounds(&platform, 3).await;
        for ((plural, name), key) in [
            (("pods", "demo-server-0"), "team"),
            (("services", "demo"), "team"),
            (claim, "backup"),
        ] {
            assert_eq!(
                platform.world().get(plural, name).unwrap()["metadata"]["labels"][key],
                "own",
                "{name}"
            );
        }
    }
}

#[tokio::test]
async fn a_refused_label_is_reported_until_it_is_allowed() {
    let platform = settled(json!({"servers": 3})).await;
    rest(&platform).await;
    platform.world().forbidden = "secrets";
    set_team(&platform, Some("a"));
    rounds(&platform, 3).await;
    assert!(
        platform
            .world()
            .condition("ObjectsApplied")
            .starts_with("False Refused")
    );
    platform.world().forbidden = "";
    rest(&platform).await;
    assert_team(&platform, Some("a"));
    assert!(platform.world().condition("Ready").starts_with("True"));
}

#[tokio::test]
async fn a_template_does_not_get_metadata_that_fails_its_check() {
    let platform = settled(json!({"servers": 3})).await;
    rest(&platform).await;
    let template =
        || platform.world().get("statefulsets", "demo-server").unwrap()["spec"]["template"].clone();
    let before = template();
    let image = before["spec"]["containers"][0]["image"].as_str().unwrap();
    platform
        .world()
        .check_results
        .insert(image.to_owned(), (1, "injected".to_owned()));
    set_team(&platform, Some("a"));
    rounds(&platform, 10).await;
    assert!(platform.world().condition("Stalled").contains("injected"));
    assert_eq!(template(), before);

    platform.world().check_results.clear();
    set_team(&platform, Some("b"));
    rest(&platform).await;
    assert_eq!(template()["metadata"]["labels"]["team"], "b");
}

fn daemon(world: &World) -> &Value {
    world.get("daemonsets", "demo-client-agent").unwrap()
}

async fn wait_for_daemon(platform: &FakeKube, image: &str, strategy: &str) {
    let has_image = |world: &World| {
        daemon(world)["spec"]["template"]["spec"]["containers"][0]["image"] == image
    };
    Timeline::new(platform).until(image, 120, has_image).await;
    assert_eq!(
        daemon(&platform.world())["spec"]["updateStrategy"]["type"],
        strategy
    );
}

/// Creates a pod from the DaemonSet's template.
fn add_node_agent(platform: &FakeKube, name: &str, image: &str) {
    let mut world = platform.world();
    let mut pod = daemon(&world)["spec"]["template"].clone();
    pod["metadata"]["name"] = json!(name);
    pod["spec"]["containers"][0]["image"] = json!(image);
    world.store("pods", name, pod);
}

/// A cluster whose node agents are trying another image, after a change of the team.
async fn with_node_agents_on_trial(team: Option<&str>) -> FakeKube {
    let mut spec = unprotected(1);
    spec["clientDaemonSet"] = json!(true);
    spec["updatePolicy"] = json!({"progressDeadlineSeconds": 30});
    let platform = settled(spec).await;
    set_team(&platform, team);
    rest(&platform).await;
    rounds(&platform, 3).await;
    add_node_agent(&platform, "demo-client-untouched", "agent:1");

    platform.world().node_agents = (3, 4);
    platform.world().change("image", json!("agent:2"));
    wait_for_daemon(&platform, "agent:2", "RollingUpdate").await;
    platform
}

/// The pods of the DaemonSet that are not being deleted.
fn node_agents(platform: &FakeKube) -> Vec<String> {
    let world = platform.world();
    let staying = world
        .list("pods")
        .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    let names = staying.filter_map(|pod| {
        pod["metadata"]["name"]
            .as_str()?
            .strip_prefix("demo-client-")
    });
    names.map(str::to_owned).collect()
}

#[tokio::test]
async fn a_rollback_restarts_only_the_node_agents_of_the_trial() {
    let platform = with_node_agents_on_trial(Some("a")).await;
    add_node_agent(&platform, "demo-client-failing", "bad");
    wait_for_daemon(&platform, "agent:1", "OnDelete").await;
    rounds(&platform, 5).await;
    assert_eq!(node_agents(&platform), ["untouched"]);
    assert!(
        !daemon(&platform.world())
            .to_string()
            .contains("rolling-back")
    );

    platform.world().change("image", json!("agent:3"));
    wait_for_daemon(&platform, "agent:3", "RollingUpdate").await;
}

#[tokio::test]
async fn a_revert_with_other_metadata_replaces_ready_node_agents_one_at_a_time() {
    let platform = with_node_agents_on_trial(None).await;
    let template = daemon(&platform.world())["spec"]["template"].clone();
    set_team(&platform, Some("a"));
    platform.world().change("image", json!("agent:1"));
    wait_for_daemon(&platform, "agent:1", "OnDelete").await;

    platform.world().turn();
    for name in ["demo-client-a", "demo-client-b"] {
        let mut pod = template.clone();
        pod["metadata"]["name"] = json!(name);
        pod["status"] = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        platform.world().store("pods", name, pod);
    }
    let operator = platform.operator();
    for (ready, left) in [(3, &["a", "b", "untouched"][..]), (4, &["b", "untouched"])] {
        platform.world().edit("daemonsets", "demo-client-agent")["status"]["numberReady"] =
            json!(ready);
        for _ in 0..3 {
            let _ = operator.reconcile(PLACE.0, PLACE.1).await;
        }
        assert_eq!(node_agents(&platform), left);
    }
}
