//! An object that cannot be applied is reported, and blocks nothing else.

use operator::plan::Step;
use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, PLACE};
use crate::support::cluster::{ended, rest, settled, three, unprotected};

/// Runs until the cluster is steady, and some rounds more.
async fn settle(platform: &FakeKube) {
    let operator = platform.operator();
    assert!(platform.settle(&operator).await, "{}", platform.why());
    for _ in 0..3 {
        platform.round(&operator).await;
    }
}

fn problems(platform: &FakeKube) -> String {
    platform.world().condition("ObjectsApplied")
}

/// Asserts that the conditions show a healthy cluster.
fn serves(platform: &FakeKube) {
    for (name, status) in [
        ("Ready", "True"),
        ("Available", "True"),
        ("Stalled", "False"),
    ] {
        let said = platform.world().condition(name);
        assert!(said.starts_with(status), "{name}: {said}");
    }
}

fn published(platform: &FakeKube, reason: &str) -> usize {
    let events = platform.world().events.clone();
    events.iter().filter(|event| *event == reason).count()
}

/// Creates an object of another application.
fn store_foreign(platform: &FakeKube, plural: &str, name: &str) {
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "shop", "uid": "d", "controller": true});
    let metadata = json!({"name": name, "labels": {"app": "shop"}, "ownerReferences": [owner]});
    let object = json!({"metadata": metadata, "spec": {"replicas": 0, "maxUnavailable": 1}});
    platform.world().store(plural, name, object);
}

/// The parts of an object that the operator must leave unchanged if the object is foreign.
fn content(platform: &FakeKube, plural: &str, name: &str) -> [Value; 3] {
    let world = platform.world();
    let object = world.get(plural, name).cloned().unwrap_or_default();
    ["metadata", "spec", "data"].map(|part| object[part].clone())
}

#[tokio::test]
async fn a_volume_that_cannot_grow_blocks_nothing_else() {
    let platform = settled(three()).await;
    settle(&platform).await;
    assert!(problems(&platform).starts_with("True AllApplied"));
    platform.world().volumes_grow = false;
    platform.world().change("storage", json!({"size": "20Gi"}));
    settle(&platform).await;
    let said = problems(&platform);
    let claims = "data-demo-server-0, data-demo-server-1, data-demo-server-2: cannot grow to 20Gi";
    let start = format!("False VolumeCannotGrow: PersistentVolumeClaim {claims}");
    assert!(said.starts_with(&start), "{said}");
    assert!(said.contains("must support resize"), "{said}");
    assert!(said.ends_with("set storage.size back to 10Gi"), "{said}");
    assert_eq!(published(&platform, "VolumeCannotGrow"), 1);
    serves(&platform);
    // Servers are added and restarted as before.
    let log = json!({"log_level": "DEBUG"});
    platform.world().change("config", log);
    platform.world().change("servers", json!(5));
    settle(&platform).await;
    ended(&platform, 5, "scaled");
    serves(&platform);
    // Revert to the current size of the volumes, including those of the new servers.
    platform.world().change("storage", json!({"size": "10Gi"}));
    settle(&platform).await;
    assert!(problems(&platform).starts_with("True AllApplied"));
    platform.world().volumes_grow = true;
    platform.world().change("storage", json!({"size": "20Gi"}));
    settle(&platform).await;
    assert!(problems(&platform).starts_with("True AllApplied"));
}

#[tokio::test]
async fn a_storage_size_smaller_than_the_existing_volumes_is_reported() {
    let platform = FakeKube::new(json!({"servers": 1, "storage": {"size": "20Gi"}}));
    settle(&platform).await;
    platform.world().change("storage", json!({"size": "10Gi"}));
    platform.world().change("servers", json!(3));
    settle(&platform).await;
    ended(&platform, 3, "scaled");
    let said = problems(&platform);
    assert!(said.starts_with("False VolumeCannotShrink"), "{said}");
    assert!(said.ends_with("set storage.size to at least 20Gi"));
    serves(&platform);
}

#[tokio::test]
async fn foreign_objects_are_neither_changed_nor_deleted() {
    let platform = FakeKube::new(json!({"servers": 3, "networkPolicy": true}));
    let needed = [
        ("services", "demo"),
        ("serviceaccounts", "demo"),
        ("networkpolicies", "demo-server"),
        ("poddisruptionbudgets", "demo-server"),
    ];
    // The spec does not ask for a DaemonSet.
    let all = needed
        .into_iter()
        .chain([("daemonsets", "demo-client-agent")]);
    for (plural, name) in all.clone() {
        store_foreign(&platform, plural, name);
    }
    let now = || {
        let all = all.clone();
        all.map(|(plural, name)| content(&platform, plural, name))
            .collect::<Vec<_>>()
    };
    let before = now();
    settle(&platform).await;
    ended(&platform, 3, "beside another application");
    serves(&platform);
    let said = problems(&platform);
    assert_eq!(said.lines().count(), needed.len(), "{said}");
    for line in said.lines() {
        assert!(line.contains("belongs to Deployment shop"), "{line}");
        assert!(line.ends_with("give the cluster another name"), "{line}");
    }
    assert_eq!(published(&platform, "ForeignObject"), needed.len());
    assert_eq!(now(), before);
    // A foreign object is left alone even if it also has the cluster's labels.
    let labels = json!({"consulcluster.dev/cluster": "demo", "app.kubernetes.io/managed-by": "consul-operator"});
    for (plural, name) in all.clone() {
        platform.world().edit(plural, name)["metadata"]["labels"] = labels.clone();
    }
    let before = now();
    settle(&platform).await;
    platform.world().change("networkPolicy", json!(false));
    settle(&platform).await;
    platform.world().delete_cluster();
    assert_eq!(now(), before);
}

#[tokio::test]
async fn an_object_is_created_once_the_foreign_object_is_deleted() {
    let platform = FakeKube::new(three());
    store_foreign(&platform, "services", "demo");
    settle(&platform).await;
    platform.world().remove("services", "demo");
    settle(&platform).await;
    assert!(problems(&platform).starts_with("True AllApplied"));
    let [metadata, ..] = content(&platform, "services", "demo");
    assert_eq!(metadata["ownerReferences"][0]["kind"], "ConsulCluster");
}

/// Agents would otherwise join a foreign cluster, or start with a foreign configuration.
#[tokio::test]
async fn no_server_starts_without_an_object_that_it_needs() {
    for (plural, name) in [
        ("services", "demo-server"),
        ("configmaps", "demo-config"),
        ("statefulsets", "demo-server"),
        ("secrets", "demo-security"),
    ] {
        let platform = FakeKube::new(three());
        store_foreign(&platform, plural, name);
        let before = content(&platform, plural, name);
        let operator = platform.operator();
        for _ in 0..10 {
            platform.round(&operator).await;
        }
        {
            let world = platform.world();
            let said = world.condition("Stalled");
            let expected = format!(" {name}: it belongs to ");
            assert!(said.starts_with("True Refused"), "{plural}: {said}");
            assert!(said.contains(&expected), "{plural}: {said}");
            assert!(world.condition("ObjectsApplied").contains(&expected));
            // No claim is created, so renaming the cluster would leave nothing behind.
            assert!(world.list("persistentvolumeclaims").next().is_none());
            assert!(world.get("services", PLACE.1).is_some(), "the rest exists");
        }
        assert_eq!(content(&platform, plural, name), before, "{plural}");
        platform.world().remove(plural, name);
        settle(&platform).await;
        ended(&platform, 3, plural);
    }
}

#[tokio::test]
async fn a_foreign_client_stateful_set_does_not_block_the_servers() {
    let platform = FakeKube::new(json!({"servers": 1, "clients": 2}));
    store_foreign(&platform, "statefulsets", "demo-client");
    let before = content(&platform, "statefulsets", "demo-client");
    settle(&platform).await;
    platform.world().change("servers", json!(3));
    settle(&platform).await;
    ended(&platform, 3, "scaled");
    serves(&platform);
    let said = problems(&platform);
    assert!(
        said.contains("StatefulSet demo-client: it belongs"),
        "{said}"
    );
    assert_eq!(published(&platform, "StartClients"), 0);
    assert_eq!(content(&platform, "statefulsets", "demo-client"), before);
    platform.world().remove("statefulsets", "demo-client");
    settle(&platform).await;
    assert_eq!(platform.world().list("pods").count(), 5);
    assert_eq!(published(&platform, "StartClients"), 1);
}

/// One reconcile changes the servers' template, and plans a second time if the clients' objects cannot be applied.
#[tokio::test]
async fn scaling_up_and_changing_the_template_at_once_starts_the_new_server() {
    for clients in [0, 1] {
        let platform = FakeKube::new(json!({"servers": 3, "clients": clients}));
        store_foreign(&platform, "statefulsets", "demo-client");
        settle(&platform).await;
        let metadata = json!({"labels": {"team": "a"}});
        platform.world().change("podMetadata", metadata);
        platform.world().change("servers", json!(5));
        let step = platform.round(&platform.operator()).await;
        let starts = matches!(step, Some(Step::StartServers(_)));
        assert!(starts, "{clients} clients: {step:?}; {}", platform.why());
        settle(&platform).await;
        ended(&platform, 5, "scaled");
    }
}

#[tokio::test]
async fn a_new_server_does_not_get_the_volume_of_another_application() {
    let platform = settled(json!({"servers": 1})).await;
    settle(&platform).await;
    store_foreign(&platform, "persistentvolumeclaims", "data-demo-server-1");
    platform.world().change("servers", json!(3));
    let operator = platform.operator();
    for _ in 0..10 {
        platform.round(&operator).await;
    }
    assert_eq!(platform.world().list("pods").count(), 1);
    let said = platform.world().condition("Stalled");
    let label = "label the claim consulcluster.dev/cluster=demo";
    assert!(said.contains("data-demo-server-1") && said.contains(label));
    let claim = "data-demo-server-1";
    platform.world().remove("persistentvolumeclaims", claim);
    settle(&platform).await;
    ended(&platform, 3, "scaled");
}

#[tokio::test]
async fn an_object_forbidden_by_a_policy_blocks_nothing_else() {
    let platform = settled(three()).await;
    settle(&platform).await;
    platform.world().forbidden = "networkpolicies";
    platform.world().change("networkPolicy", json!(true));
    platform.world().change("servers", json!(5));
    settle(&platform).await;
    assert_eq!(platform.world().agents.voters_anywhere(), 5);
    assert!(
        platform
            .world()
            .condition("Ready")
            .starts_with("False Refused: see the condition ")
    );
    let said = problems(&platform);
    let start = "False Refused: NetworkPolicy demo-server: the API server rejected it: admission";
    assert!(said.starts_with(start), "{said}");
    platform.world().forbidden = "";
    settle(&platform).await;
    serves(&platform);
    assert!(problems(&platform).starts_with("True AllApplied"));
}

/// Kubernetes garbage-collects these objects shortly after their resource is deleted.
#[tokio::test]
async fn the_operator_waits_for_garbage_collection_of_a_deleted_clusters_objects() {
    let platform = FakeKube::new(three());
    let owner = json!({"apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulCluster", "name": "demo", "uid": "before", "controller": true});
    let service = json!({"metadata": {"name": "demo", "ownerReferences": [owner]}});
    platform.world().store("services", "demo", service);
    let before = content(&platform, "services", "demo");
    let operator = platform.operator();
    for _ in 0..5 {
        assert_eq!(platform.round(&operator).await, None);
    }
    assert_eq!(content(&platform, "services", "demo"), before);
    assert!(!platform.world().condition("Stalled").starts_with("True"));
    platform.world().remove("services", "demo");
    settle(&platform).await;
    ended(&platform, 3, "after the earlier one");
}

/// This happens after `kubectl delete --cascade=orphan`, or when a backup tool has restored the objects.
#[tokio::test]
async fn objects_that_lost_their_owner_are_adopted() {
    let platform = settled(three()).await;
    settle(&platform).await;
    let orphans = [("services", "demo"), ("configmaps", "demo-config")];
    for (plural, name) in orphans {
        platform.world().edit(plural, name)["metadata"]["ownerReferences"] = Value::Null;
    }
    platform.world().delete_cluster();
    platform.world().make_cluster(three());
    settle(&platform).await;
    ended(&platform, 3, "adopted");
    let uid = platform.world().cluster()["metadata"]["uid"].clone();
    for (plural, name) in orphans {
        let [metadata, ..] = content(&platform, plural, name);
        assert_eq!(metadata["ownerReferences"][0]["uid"], uid, "{name}");
    }
}

/// An apply alone would leave the port from the creation of the Service.
#[tokio::test]
async fn a_port_that_is_no_longer_served_is_removed_from_the_services() {
    let platform = settled(unprotected(3)).await;
    settle(&platform).await;
    let ports = |name: &str| {
        let [_, spec, _] = content(&platform, "services", name);
        let ports = spec["ports"].as_array().cloned().unwrap_or_default();
        let numbers = ports.iter().filter_map(|port| port["port"].as_u64());
        numbers.collect::<Vec<_>>()
    };
    assert_eq!(ports("demo"), [8500_u64]);
    platform.world().change("tls", json!({"mode": "Generated"}));
    rest(&platform).await;
    assert_eq!(ports("demo"), [8501_u64]);
    assert_eq!(ports("demo-server"), [8501_u64, 8300, 8301, 8301]);
}

#[tokio::test]
async fn the_remedy_for_an_unbound_claim_recreates_it_with_the_new_storage_class() {
    let platform = settled(json!({"servers": 3, "storage": {"storageClassName": "typo"}})).await;
    rest(&platform).await;
    let pod = "demo-server-0";
    let claim = "data-demo-server-0";
    {
        // As after a move to the class "typo", and the creation of a resource with a working class.
        let mut world = platform.world();
        world.agents.kill(pod);
        world.edit("pods", pod)["spec"]["containers"][0]["image"] = json!("bad");
        let pending = world.edit("persistentvolumeclaims", claim);
        pending["status"] = json!({"phase": "Pending"});
        pending["spec"]["volumeName"] = json!(null);
        pending["metadata"]["annotations"] = json!({});
        pending["metadata"]["labels"][operator_api::names::CLUSTER_UID] = json!("earlier");
        world.change("storage", json!({"storageClassName": "fast"}));
    }
    platform.round(&platform.operator()).await;
    let said = problems(&platform);
    let remedy = format!(
        "delete statefulset demo-server --cascade=orphan && kubectl --namespace prod delete pvc/{claim} pod/{pod}"
    );
    assert!(said.contains(&remedy), "{said}");

    for (plural, name) in [
        ("statefulsets", "demo-server"),
        ("persistentvolumeclaims", claim),
        ("pods", pod),
    ] {
        platform.world().remove(plural, name);
    }
    platform.world().agents.kill(pod);
    platform.world().agents.lose(pod);
    settle(&platform).await;
    serves(&platform);
    let world = platform.world();
    assert_eq!(
        world.get("persistentvolumeclaims", claim).unwrap()["spec"]["storageClassName"],
        "fast"
    );
}

#[tokio::test]
async fn the_status_stays_current_while_supporting_objects_cannot_be_read() {
    let platform = settled(unprotected(3)).await;
    {
        let mut world = platform.world();
        world.unreadable = "networkpolicies";
        world.agents.kill("demo-server-1");
    }
    assert_eq!(platform.round(&platform.operator()).await, None);
    assert_eq!(platform.world().cluster()["status"]["ready"], "2/3");

    platform.world().unreadable = "";
    settle(&platform).await;
}
