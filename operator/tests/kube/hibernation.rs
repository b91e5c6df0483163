//! Hibernation: all pods are removed, all volumes are kept, and the same cluster resumes.

use operator::plan::{Step, Waiting};
use serde_json::{Value, json};

use crate::fake_kube::{BAD_LEVEL, FakeKube, World};
use crate::perturbation::{run_until, with_a_fault_in_any_request};
use crate::support::cluster::{ended, settled, three, unprotected};

/// UIDs of the volume claims.
fn volumes(world: &World) -> Vec<Value> {
    let claims = world.list("persistentvolumeclaims");
    claims
        .map(|claim| claim["metadata"]["uid"].clone())
        .collect()
}

/// The StatefulSet's `whenScaled` retention policy for volume claims.
fn when_scaled(world: &World) -> Value {
    let set = world.get("statefulsets", "demo-server").unwrap();
    set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"].clone()
}

/// The spec lets Kubernetes delete the volumes of scaled-down pods. A hibernation must prevent that, at whichever request the
/// operator crashes.
#[tokio::test]
#[ignore = "make test-all"]
async fn hibernation_keeps_all_volumes_despite_a_fault_in_any_request() {
    let spec = json!({"servers": 3, "clients": 1, "storage": {"retain": {"whenScaled": "Delete"}}});
    let start = FakeKube::new(spec);
    assert!(start.settle(&start.operator()).await, "{}", start.why());
    let before = volumes(&start.world());
    let id = start.world().cluster()["status"]["clusterID"].clone();
    assert_eq!(when_scaled(&start.world()), "Delete");
    with_a_fault_in_any_request(&start, async |platform, what| {
        for (hibernate, pods, policy) in [(true, 0, "Retain"), (false, 4, "Delete")] {
            platform.world().change("hibernate", json!(hibernate));
            let is_end = |step: &Step| {
                if hibernate {
                    matches!(step, Step::Hibernated { .. })
                } else {
                    *step == Step::Steady
                }
            };
            run_until(platform, what, is_end).await;
            let world = platform.world();
            assert_eq!(volumes(&world), before, "{what}");
            assert_eq!(world.list("pods").count(), pods, "{what}");
            assert_eq!(when_scaled(&world), policy, "{what}");
        }
        ended(platform, 3, what);
        let world = platform.world();
        assert_eq!(world.cluster()["status"]["clusterID"], id, "{what}");
        assert!(world.agents.lost().is_empty(), "{what}");
    })
    .await;
}

#[tokio::test]
async fn spec_changes_made_during_hibernation_are_applied_only_after_the_servers_resume() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    assert!(platform.hibernate(&operator).await, "{}", platform.why());
    let config = |world: &World| {
        let set = world.get("statefulsets", "demo-server").unwrap();
        let mut volumes = set["spec"]["template"]["spec"]["volumes"]
            .as_array()
            .unwrap()
            .iter();
        let files = volumes
            .find(|volume| volume["name"] == "consul-revision")
            .unwrap();
        let name = files["configMap"]["name"].as_str().unwrap();
        world.get("configmaps", name).unwrap()["data"].clone()
    };
    let before = config(&platform.world());
    platform.world().writes.clear();
    for (field, value) in [
        ("image", json!("agent:2")),
        ("servers", json!(5)),
        ("config", json!({"log_level": "DEBUG"})),
        ("hibernate", json!(false)),
    ] {
        platform.round(&operator).await;
        platform.world().change(field, value);
    }
    let mut awake = false;
    for _ in 0..50 {
        awake = platform.round(&operator).await == Some(Step::EndHibernation);
        if awake {
            break;
        }
        let world = platform.world();
        let images = world.list("pods");
        let mut images = images.map(|pod| pod["spec"]["containers"][0]["image"].clone());
        assert!(images.all(|image| image == "agent:1"));
        assert!(world.list("pods").count() <= 3);
        assert_eq!(config(&world), before);
        // No image check or reload happens before the hibernation has ended.
        let mut writes = world.writes.iter();
        let early = writes.find(|write| *write == "POST jobs" || write.contains("agent/reload"));
        assert_eq!(early, None);
    }
    assert!(awake, "{}", platform.why());
    assert_eq!(platform.world().agents.voters_anywhere(), 3);
    assert!(platform.settle(&operator).await, "{}", platform.why());
    ended(&platform, 5, "changed");
    let world = platform.world();
    let mut pods = world.list("pods");
    assert!(pods.all(|pod| pod["spec"]["containers"][0]["image"] == "agent:2"));
    assert_ne!(config(&world), before);
    assert!(world.checked.contains("agent:2"));
    assert_eq!(world.used("log_level"), vec![json!("DEBUG"); 5]);
}

/// Running agents that reject a setting keep the old value, but none of them would start with the new one.
#[tokio::test]
async fn cluster_does_not_hibernate_while_its_agents_reject_a_setting() {
    let platform = settled(unprotected(3)).await;
    let operator = platform.operator();
    let config = json!({"log_level": BAD_LEVEL});
    platform.world().change("config", config);
    platform.world().change("hibernate", json!(true));
    for _ in 0..20 {
        platform.round(&operator).await;
    }
    assert_eq!(platform.world().agents.running(), 3);
    let said = platform.world().condition("Stalled");
    assert!(said.contains("Invalid log level"), "{said}");
    let config = json!({"log_level": "INFO"});
    platform.world().change("config", config);
    assert!(platform.hibernate(&operator).await, "{}", platform.why());
}

#[tokio::test]
async fn a_hibernated_cluster_reports_problems_and_leaves_foreign_objects_alone() {
    let mut spec = unprotected(1);
    (spec["clients"], spec["clientDaemonSet"]) = (json!(1), json!(true));
    let platform = FakeKube::new(spec);
    let metadata = json!({"name": "demo-client-agent", "labels": {"app": "shop"}});
    let foreign = json!({"metadata": metadata, "spec": {}});
    let set = "demo-client-agent";
    platform.world().store("daemonsets", set, foreign);
    let operator = platform.operator();
    assert!(platform.settle(&operator).await, "{}", platform.why());
    platform.world().volumes_grow = false;
    platform.world().change("storage", json!({"size": "20Gi"}));
    assert!(platform.hibernate(&operator).await, "{}", platform.why());
    let world = platform.world();
    assert!(world.get("daemonsets", set).is_some());
    let said = world.condition("ObjectsApplied");
    assert!(said.starts_with("False VolumeCannotGrow"), "{said}");
    assert!(world.condition("Ready").starts_with("False Hibernated"));
}

#[tokio::test]
async fn a_running_snapshot_is_completed_before_the_cluster_hibernates() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    let snapshot = json!({
        "apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulSnapshot", "metadata": {"name": "now"},
        "spec": {"cluster": "demo", "destination": {"pvc": {"claimName": "keep"}}}, "status": {"phase": "Running"},
    });
    platform.world().store("consulsnapshots", "now", snapshot);
    platform.world().change("hibernate", json!(true));
    let waits = Step::Wait(Waiting::Backup("ConsulSnapshot now".into()));
    for _ in 0..5 {
        assert_eq!(platform.round(&operator).await, Some(waits.clone()));
    }
    let ready = platform.world().condition("Ready");
    assert!(ready.starts_with("False Hibernating: "), "{ready}");
    platform.world().edit("consulsnapshots", "now")["status"]["phase"] = json!("Completed");
    assert!(platform.hibernate(&operator).await, "{}", platform.why());
    for round in 0..10 {
        if round == 3 {
            platform.world().writes.clear();
        }
        platform.round(&operator).await;
    }
    let world = platform.world();
    assert!(world.writes.is_empty(), "{:?}", world.writes);
    assert_eq!(world.cluster()["status"]["phase"], "Hibernated");
    for name in ["Ready", "Available"] {
        let said = world.condition(name);
        assert!(said.starts_with("False Hibernated: "), "{name}: {said}");
        assert!(said.contains("set spec.hibernate to false"), "{said}");
    }
    assert!(world.condition("Stalled").starts_with("False"));
    assert!(world.condition("Bootstrapped").starts_with("True"));
    // There is no warning, because the user requested the hibernation.
    assert!(!world.events.contains(&"Unavailable".to_owned()));
}
