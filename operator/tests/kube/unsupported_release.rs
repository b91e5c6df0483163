//! A cluster of a release before 0.8.0 is told to upgrade, and only its status is written.

use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, UNSUPPORTED_RELEASE};
use crate::support::cluster::{ended, pods, rounds, settle, settled, three};

const DEFAULTS: &str = "consulcluster.dev/defaults";
const DNS_BASELINE: &str = "consulcluster.dev/dns-baseline";

/// The writes of a new operator in a few reconciles, without those of the status and of Events.
async fn writes(platform: &FakeKube) -> Vec<String> {
    platform.world().writes.clear();
    rounds(platform, 3).await;

    let mut writes = platform.world().writes.clone();
    writes.retain(|write| write != "PUT consulclusters/demo/status");
    writes
}

async fn assert_left_alone(platform: &FakeKube, cause: &str) {
    assert_eq!(writes(platform).await, [""; 0], "{cause}");
    let stalled = platform.world().condition("Stalled");
    assert!(
        stalled.starts_with(&format!("True UpgradeRequired: {cause}"))
            && stalled.contains("install operator 0.8.0"),
        "{stalled}"
    );
}

fn set_image(platform: &FakeKube, pod: &str, image: &str) {
    platform.world().edit("pods", pod)["spec"]["containers"][0]["image"] = json!(image);
}

/// Removes an annotation of a pod or a pod template.
fn remove_annotation(pod: &mut Value, key: &str) {
    let annotations = pod["metadata"]["annotations"].as_object_mut().unwrap();
    annotations.shift_remove(key).unwrap();
}

#[tokio::test]
async fn an_old_agent_stalls_the_cluster_until_it_is_upgraded() {
    let start = settled(json!({"servers": 3, "clients": 1})).await;
    for pod in ["demo-server-1", "demo-client-0"] {
        let platform = start.fork();
        set_image(&platform, pod, UNSUPPORTED_RELEASE);
        platform.world().change("servers", json!(5));
        platform.world().change("networkPolicy", json!(true));
        assert_left_alone(&platform, &format!("{pod} runs release 0.7.0")).await;

        set_image(&platform, pod, "agent:1");
        settle(&platform).await;
        assert_eq!(platform.world().cluster()["status"]["ready"], "5/5");
    }
}

#[tokio::test]
async fn a_new_cluster_with_an_old_image_is_not_told_to_downgrade_the_operator() {
    let platform = FakeKube::new(json!({"servers": 3, "image": UNSUPPORTED_RELEASE}));
    rounds(&platform, 20).await;
    let stalled = platform.world().condition("Stalled");
    assert!(stalled.contains("delete the new cluster"), "{stalled}");
    assert!(platform.world().cluster()["status"]["clusterID"].is_null());
}

#[tokio::test]
async fn the_stall_lasts_while_the_old_agents_do_not_respond() {
    let platform = settled(json!({"servers": 1})).await;
    set_image(&platform, "demo-server-0", UNSUPPORTED_RELEASE);
    platform.world().change("networkPolicy", json!(true));
    assert_left_alone(&platform, "demo-server-0 runs").await;

    platform.world().refused_path = Some(("/v1/agent/self", http::StatusCode::BAD_GATEWAY));
    assert_left_alone(&platform, "StatefulSet demo-server is from").await;
}

#[tokio::test]
async fn a_pod_without_the_files_of_its_revision_stalls_the_cluster() {
    let platform = settled(three()).await;
    {
        let mut world = platform.world();
        let volumes = &mut world.edit("pods", "demo-server-1")["spec"]["volumes"];
        let volumes = volumes.as_array_mut().unwrap();
        volumes.retain(|volume| volume["name"] != "consul-revision");
    }
    platform.world().change("networkPolicy", json!(true));
    assert_left_alone(&platform, "Pod demo-server-1 is from").await;
}

#[tokio::test]
async fn an_old_template_stalls_the_cluster_although_its_agents_are_supported() {
    let start = settled(json!({"servers": 3, "clients": 1, "clientDaemonSet": true})).await;
    for (plural, kind, name, key) in [
        ("statefulsets", "StatefulSet", "demo-server", DEFAULTS),
        ("statefulsets", "StatefulSet", "demo-server", DNS_BASELINE),
        ("statefulsets", "StatefulSet", "demo-client", DNS_BASELINE),
        ("daemonsets", "DaemonSet", "demo-client-agent", DNS_BASELINE),
    ] {
        let platform = start.fork();
        let template = platform.world().edit(plural, name)["spec"]["template"].clone();
        let mut old = template.clone();
        remove_annotation(&mut old, key);
        platform.world().edit(plural, name)["spec"]["template"] = old;
        platform.world().change("networkPolicy", json!(true));
        assert_left_alone(&platform, &format!("{kind} {name} is from")).await;

        platform.world().edit(plural, name)["spec"]["template"] = template;
        settle(&platform).await;
        let world = platform.world();
        assert!(world.get("networkpolicies", "demo-server").is_some());
    }
}

#[tokio::test]
async fn a_server_without_the_defaults_stalls_the_cluster_only_without_its_stateful_set() {
    let platform = settled(json!({"servers": 1})).await;
    remove_annotation(platform.world().edit("pods", "demo-server-0"), DEFAULTS);
    rounds(&platform, 3).await;
    assert!(platform.world().condition("Ready").starts_with("True"));

    platform.world().remove("statefulsets", "demo-server");
    platform.world().edit("pods", "demo-server-0")["metadata"]["ownerReferences"] = json!([]);
    assert_left_alone(&platform, "Pod demo-server-0 is from").await;
}

#[tokio::test]
async fn a_hibernated_cluster_wakes_unless_it_is_from_an_old_release() {
    let start = settled(three()).await;
    assert!(start.hibernate(&start.operator()).await, "{}", start.why());
    start.world().change("hibernate", json!(false));

    let old = start.fork();
    old.world().edit("consulclusters", "demo")["status"]["version"] = json!("0.7.0");
    assert_left_alone(&old, "StatefulSet demo-server is from").await;

    start.world().edit("consulclusters", "demo")["status"]["version"] = Value::Null;
    settle(&start).await;
    ended(&start, 3, "woken");
}

#[tokio::test]
async fn a_cluster_of_the_oldest_release_is_ready_without_a_write() {
    let platform = settled(json!({"servers": 3, "clients": 1})).await;
    // An earlier release may have left the configuration in the shared ConfigMap.
    platform.world().edit("configmaps", "demo-config")["data"] = json!({"agent.json": "{}"});
    let before = pods(&platform);

    assert_eq!(writes(&platform).await, [""; 0]);
    assert_eq!(pods(&platform), before);
    assert_eq!(platform.world().cluster()["status"]["version"], "0.8.0");
    assert!(platform.world().condition("Ready").starts_with("True"));
}
