//! A second server with `-bootstrap`: a user starts a pod on the volume of the next server, and it forms its own
//! cluster.

use serde_json::{Value, json};
use tests::{Kube, KubeLoad, Resource, TestEnv, wait_for};

/// The harness finds the token of a pod by its name.
const ROGUE: &str = "c-server-rogue";

/// Creates a pod like the first server's, on another volume. Its agent has no address to join, so it forms a cluster.
fn start_rogue_pod(env: &TestEnv, template: &Value) -> Value {
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        // The index label matches its arguments. The StatefulSet's labels are missing, or its controller would delete
        // the pod.
        "metadata": {"name": ROGUE, "labels": {"apps.kubernetes.io/pod-index": "1"}},
        "spec": template["spec"],
    });
    let spec = &mut pod["spec"];
    let fields = spec.as_object_mut().expect("a spec");
    for field in ["nodeName", "hostname", "subdomain"] {
        fields.remove(field);
    }
    for volume in spec["volumes"].as_array_mut().expect("volumes") {
        if volume["name"] == "data" {
            volume["persistentVolumeClaim"]["claimName"] = json!("data-c-server-1");
        }
    }
    let args = spec["containers"][0]["args"]
        .as_array_mut()
        .expect("arguments");
    args.retain(|arg| {
        arg.as_str()
            .is_some_and(|arg| !arg.starts_with("-retry-join"))
    });
    args.push(json!("-bootstrap"));
    let claim = Resource::CLAIMS.one(&env.namespace, "data-c-server-0");
    let spec = env.kube.get(&claim).expect("the first server's claim")["spec"].clone();
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data-c-server-1"},
        "spec": {"accessModes": spec["accessModes"], "resources": spec["resources"]},
    });
    let claims = Resource::CLAIMS.list(&env.namespace);
    env.kube.create(&claims, &claim).expect("a claim");
    let pods = Resource::PODS.list(&env.namespace);
    env.kube.create(&pods, &pod).expect("a pod")
}

fn value(env: &TestEnv, pod: &str, key: &str) -> Option<String> {
    let path = Kube::agent_path(&env.namespace, pod, &format!("/v1/kv/{key}?raw"));
    let reply = env.kube.raw("GET", &path, b"").expect("an answer");
    (reply.status == 200).then(|| reply.text())
}

#[test]
#[ignore = "make test-all"]
fn the_data_of_a_second_bootstrap_server_is_moved_aside_and_it_joins() {
    let env = TestEnv::new("second");
    env.apply("c", json!({"servers": 1}));
    let before = env.wait_ready("c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 1);
    load.wait_for_progress(20);

    // Pause the cluster, so that the operator does not interfere.
    env.apply("c", json!({"servers": 1, "paused": true}));
    let first = Resource::PODS.one(&env.namespace, "c-server-0");
    start_rogue_pod(&env, &env.kube.get(&first).expect("the first server"));
    wait_for("the rogue server leads its own cluster", || {
        let path = Kube::agent_path(&env.namespace, ROGUE, "/v1/kv/mine");
        let reply = env.kube.raw("PUT", &path, b"rogue");
        let reply = reply.map_err(|e| e.to_string())?;
        (reply.status == 200).then_some(()).ok_or(reply.text())
    });

    let cluster_id = |pod: &str| {
        let reply = env
            .kube
            .agent(&env.namespace, pod, "/v1/agent/self")
            .expect("it answers");
        reply["Member"]["Tags"]["cluster"].clone()
    };
    assert_ne!(
        cluster_id("c-server-0"),
        cluster_id(ROGUE),
        "there are two clusters"
    );

    let rogue = Resource::PODS.one(&env.namespace, ROGUE);
    env.kube.delete(&rogue).expect("deleted");
    wait_for("it is deleted", || match env.kube.get(&rogue) {
        Ok(_) => Err("it still exists".to_owned()),
        Err(error) if error.status == 404 => Ok(()),
        Err(error) => Err(error.to_string()),
    });

    env.apply("c", json!({"servers": 3, "paused": false}));
    let after = env.wait_ready("c");
    assert_eq!(before["status"]["clusterID"], after["status"]["clusterID"]);
    assert_eq!(after["status"]["voters"], 3, "{after:#}");
    let repaired = env.events("c").iter().any(|(reason, message)| {
        reason == "RepairSecondBootstrap" && message.contains("c-server-1")
    });
    assert!(repaired, "{:#?}", env.events("c"));

    for number in 0..3 {
        let pod = format!("c-server-{number}");
        assert_eq!(cluster_id(&pod), after["status"]["clusterID"], "{pod}");
        assert_eq!(
            value(&env, &pod, "mine"),
            None,
            "{pod}: the clusters were merged"
        );
    }
    let flagged = env.servers("c").into_iter().any(|pod| {
        let args = pod["spec"]["containers"][0]["args"].as_array().cloned();
        args.is_some_and(|args| args.contains(&json!("-bootstrap")))
    });
    assert!(!flagged, "a pod has -bootstrap");
    load.wait_for_progress(5);
    load.check(&env.kube, "c-server-1");
}
