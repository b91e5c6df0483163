//! A cluster of a release before 0.7.0 is told to upgrade, and only its status is written.

use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, UNSUPPORTED_RELEASE, World};
use crate::support::cluster::{ended, pods, rounds, settle, settled, three};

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
            && stalled.contains("install operator 0.7.0"),
        "{stalled}"
    );
}

/// The pod spec of a pod or a workload.
fn pod_spec<'a>(world: &'a mut World, plural: &str, name: &str) -> &'a mut Value {
    let spec = &mut world.edit(plural, name)["spec"];
    if plural == "pods" {
        return spec;
    }
    &mut spec["template"]["spec"]
}

fn set_image(platform: &FakeKube, pod: &str, image: &str) {
    pod_spec(&mut platform.world(), "pods", pod)["containers"][0]["image"] = json!(image);
}

#[tokio::test]
async fn an_old_agent_stalls_the_cluster_until_it_is_upgraded() {
    let start = settled(json!({"servers": 3, "clients": 1})).await;
    for pod in ["demo-server-1", "demo-client-0"] {
        let platform = start.fork();
        set_image(&platform, pod, UNSUPPORTED_RELEASE);
        platform.world().change("servers", json!(5));
        platform.world().change("networkPolicy", json!(true));
        assert_left_alone(&platform, &format!("{pod} runs release 0.6.0")).await;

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
async fn a_pod_or_template_without_the_files_of_its_revision_stalls_the_cluster() {
    let start = settled(json!({"servers": 3, "clientDaemonSet": true})).await;
    for (plural, kind, name) in [
        ("pods", "Pod", "demo-server-1"),
        ("statefulsets", "StatefulSet", "demo-server"),
        ("daemonsets", "DaemonSet", "demo-client-agent"),
    ] {
        let platform = start.fork();
        let volumes = pod_spec(&mut platform.world(), plural, name)["volumes"].take();
        let mut old = volumes.as_array().unwrap().clone();
        old.retain(|volume| volume["name"] != "consul-revision");
        pod_spec(&mut platform.world(), plural, name)["volumes"] = json!(old);
        platform.world().change("networkPolicy", json!(true));
        assert_left_alone(&platform, &format!("{kind} {name} is from")).await;

        pod_spec(&mut platform.world(), plural, name)["volumes"] = volumes;
        settle(&platform).await;
        assert!(
            platform
                .world()
                .get("networkpolicies", "demo-server")
                .is_some()
        );
    }
}

#[tokio::test]
async fn a_hibernated_cluster_wakes_unless_it_is_from_an_old_release() {
    let start = settled(three()).await;
    assert!(start.hibernate(&start.operator()).await, "{}", start.why());
    start.world().change("hibernate", json!(false));
    let forget_selector = |platform: &FakeKube| {
        pod_spec(&mut platform.world(), "statefulsets", "demo-server")["nodeSelector"] = json!({});
    };
    let forget_version = |platform: &FakeKube| {
        platform.world().edit("consulclusters", "demo")["status"]["version"] = Value::Null;
    };

    let old = start.fork();
    forget_selector(&old);
    forget_version(&old);
    assert_left_alone(&old, "StatefulSet demo-server is from").await;

    // Operator 0.7.0 keeps no version, and an older template may have an image of 0.7.0.
    let edits: [&dyn Fn(&FakeKube); 2] = [&forget_version, &forget_selector];
    for edit in edits {
        let platform = start.fork();
        edit(&platform);
        settle(&platform).await;
        ended(&platform, 3, "woken");
    }
}

#[tokio::test]
async fn a_cluster_of_release_0_7_0_is_ready_without_a_write() {
    let platform = settled(json!({"servers": 3, "clients": 1})).await;
    // That release also wrote the configuration to the shared ConfigMap.
    platform.world().edit("configmaps", "demo-config")["data"] = json!({"agent.json": "{}"});
    let before = pods(&platform);

    assert_eq!(writes(&platform).await, [""; 0]);
    assert_eq!(pods(&platform), before);
    assert_eq!(platform.world().cluster()["status"]["version"], "0.7.0");
    assert!(platform.world().condition("Ready").starts_with("True"));
}
