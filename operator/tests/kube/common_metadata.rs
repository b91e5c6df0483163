//! `spec.commonMetadata` reaches every object, and restarts nothing.

use serde_json::{Value, json};

use crate::fake_kube::FakeKube;
use crate::rollback::server_uids;
use crate::support::cluster::{rest, rounds, settled};
use crate::support::metadata::{assert_team_of, set_team};

#[track_caller]
fn assert_team(platform: &FakeKube, team: Option<&str>) {
    for (plural, name, object) in platform.world().objects.iter() {
        if ["consulclusters", "controllerrevisions"].contains(&plural) {
            continue;
        }
        for part in object
            .pointer("/spec/template")
            .into_iter()
            .chain([&***object])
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

/// Asserts that all pods have the update revision. Otherwise the alert `KubeStatefulSetUpdateNotRolledOut` fires.
#[track_caller]
fn assert_counted_as_updated(platform: &FakeKube) {
    let world = platform.world();
    for pod in ["demo-server-0", "demo-server-2", "demo-client-0"] {
        let (set, _) = pod.rsplit_once('-').unwrap();
        assert_eq!(
            world.get("pods", pod).unwrap()["metadata"]["labels"]["controller-revision-hash"],
            world.get("statefulsets", set).unwrap()["status"]["updateRevision"],
            "{pod}"
        );
    }
}

fn spec() -> Value {
    json!({
        "servers": 3, "clients": 1, "clientDaemonSet": true, "networkPolicy": true, "tls": {"caBundle": {}},
        "clientPods": {"storage": {"size": "1Gi"}},
    })
}

#[tokio::test]
async fn every_object_is_created_with_the_common_metadata() {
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
async fn common_metadata_added_before_any_pod_exists_is_removed_after_an_operator_restart() {
    let platform = FakeKube::new(json!({"servers": 1}));
    set_team(&platform, Some("a"));
    platform.round(&platform.operator()).await;
    assert_team_of(&platform, "serviceaccounts", "demo", Some("a"));
    assert_eq!(platform.world().list("pods").count(), 0);

    set_team(&platform, None);
    assert!(platform.settle(&platform.operator()).await);
    assert_team(&platform, None);
}

#[tokio::test]
async fn common_metadata_is_added_changed_and_removed_without_a_restart() {
    let platform = settled(spec()).await;
    rest(&platform).await;
    let before = server_uids(&platform.world());
    for team in [Some("a"), Some("b"), None] {
        set_team(&platform, team);
        rest(&platform).await;
        rounds(&platform, 3).await;
        assert_team(&platform, team);
        assert_counted_as_updated(&platform);
        platform.world().writes.clear();
        rounds(&platform, 3).await;
        assert_eq!(platform.world().writes, [""; 0]);
    }
    assert_eq!(server_uids(&platform.world()), before);
}

#[tokio::test]
async fn common_metadata_changes_during_a_rollout_restart_no_server_twice() {
    let platform = settled(json!({"servers": 3})).await;
    platform.world().change("image", json!("agent:2"));
    let mut pods = std::collections::BTreeSet::new();
    for round in 0..80 {
        // Change it only every few rounds, because each change restarts a running check.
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
async fn common_labels_override_neither_pod_and_service_labels_nor_manually_set_ones() {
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
async fn common_metadata_that_fails_its_check_is_not_added_to_the_pod_template() {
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
