//! Volumes that were restored from another namespace or name.

use operator::plan::{Stall, Step};
use serde_json::{Value, json};

use crate::fake_kube::FakeKube;
use crate::perturbation::{run_until, with_a_fault_in_any_request};
use crate::support::cluster::{ended, settled, three};

const OWNER: &str = "consulcluster.dev/owner";

fn owner(platform: &FakeKube, number: usize) -> Value {
    let world = platform.world();
    let name = format!("data-demo-server-{number}");
    world.get("persistentvolumeclaims", &name).unwrap()["metadata"]["annotations"][OWNER].clone()
}

/// A running cluster whose claims name that owner, or none.
async fn running_with_owner(owner: Option<&str>) -> FakeKube {
    let platform = settled(three()).await;
    for number in 0..3 {
        let mut world = platform.world();
        let name = format!("data-demo-server-{number}");
        let notes = &mut world.edit("persistentvolumeclaims", &name)["metadata"]["annotations"];
        let notes = notes.as_object_mut().unwrap();
        assert_eq!(notes.remove(OWNER), Some(json!("prod/demo")));
        notes.extend(owner.map(|owner| (OWNER.to_owned(), json!(owner))));
    }
    platform
}

/// Runs until the operator offers a clone and a move, and no pod is left. Returns their codes.
async fn codes(platform: &FakeKube, expected: &str) -> (String, String) {
    let operator = platform.operator();
    for _ in 0..20 {
        if let Some(Step::Stalled(Stall::ForeignVolumes {
            from,
            clone_code,
            move_code,
            ..
        })) = platform.round(&operator).await
            && platform.world().list("pods").next().is_none()
        {
            assert_eq!(from, expected);
            return (clone_code, move_code);
        }
    }
    panic!("nothing is offered: {}", platform.why());
}

#[tokio::test]
async fn moving_a_cluster_with_restored_volumes_completes_despite_a_fault_in_any_request() {
    let start = running_with_owner(Some("old/demo")).await;
    let id = start.world().cluster()["status"]["clusterID"].clone();
    let (_, code) = codes(&start, "old/demo").await;
    assert_eq!(owner(&start, 0), "old/demo");
    start.world().change("recovery", json!({"token": code}));
    with_a_fault_in_any_request(&start, async |platform, what| {
        run_until(platform, what, |step| *step == Step::Steady).await;
        ended(platform, 3, what);
        assert_eq!(platform.world().cluster()["status"]["clusterID"], id);
        assert!((0..3).all(|number| owner(platform, number) == "prod/demo"));
        let config = platform.world().get("configmaps", "demo-config").cloned();
        assert!(config.unwrap()["data"]["moved"].is_null(), "{what}");
    })
    .await;
}

#[tokio::test]
async fn a_clone_gets_a_new_cluster_id_and_survives_spec_changes() {
    let platform = running_with_owner(Some("old/demo")).await;
    let old = platform.world().cluster()["status"]["clusterID"].clone();
    let (code, _) = codes(&platform, "old/demo").await;
    let recovery = json!({"token": code, "survivor": "demo-server-1"});
    platform.world().change("recovery", recovery);
    let operator = platform.operator();
    platform.round(&operator).await;
    platform
        .world()
        .change("config", json!({"log_level": "DEBUG"}));
    platform.round(&operator).await;
    let world = platform.world();
    let status = &world.cluster()["status"];
    assert_ne!(status["clusterID"], old);
    let files = &world.get("configmaps", "demo-config").unwrap()["data"];
    assert!(
        world
            .list("configmaps")
            .any(|map| map.to_string().contains("DEBUG"))
    );
    let order: Value = serde_json::from_str(files["clone.json"].as_str().unwrap()).unwrap();
    let expected = json!({"owner": "prod/demo", "node_name": "demo-server-1", "cluster_id": status["clusterID"]});
    assert_eq!(order["raft_clone"], expected);
}

#[tokio::test]
async fn owner_is_recorded_on_existing_claims_without_restarting_servers() {
    let platform = running_with_owner(None).await;
    platform.world().writes.clear();
    assert!(platform.settle(&platform.operator()).await);
    assert_eq!(owner(&platform, 2), "prod/demo");
    let writes = platform.world().writes.clone();
    assert!(
        writes
            .iter()
            .all(|write| write.contains("persistentvolumeclaims") || write.ends_with("/status")),
        "{writes:?}"
    );
}

#[tokio::test]
async fn unowned_claims_with_the_id_of_an_older_cluster_are_treated_as_foreign() {
    let platform = running_with_owner(None).await;
    {
        let mut world = platform.world();
        let mut original = world.cluster().clone();
        original["metadata"] = json!({"namespace": "old", "name": "first", "creationTimestamp": "2020-01-01T00:00:00Z"});
        world.delete_cluster();
        world.objects.retain(|plural, _| plural != "pods");
        world.make_cluster(three());
        world.edit("consulclusters", "demo")["metadata"]["creationTimestamp"] =
            json!("2026-01-01T00:00:00Z");
        world.objects.insert("consulclusters", "first", original);
    }
    codes(&platform, "old/first").await;
}
