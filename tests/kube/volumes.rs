//! Full volumes, and volume expansion of a running cluster that has the same name as another application in its namespace.

use serde_json::{Value, json};
use tests::{Kube, KubeLoad, Resource, TestEnv, wait_for};

use crate::webhook;

fn spec(servers: usize, size: &str) -> Value {
    json!({"servers": servers, "storage": {"size": size}})
}

/// Creates a Service and a ServiceAccount whose names collide with those of the cluster's objects.
fn create_other_application(env: &TestEnv) {
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "c", "labels": {"app": "shop"}},
        "spec": {"selector": {"app": "shop"}, "ports": [{"port": 80}]},
    });
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "c"}});
    for (kind, object) in [
        (Resource::SERVICES, service),
        (Resource::SERVICE_ACCOUNTS, account),
    ] {
        let list = kind.list(&env.namespace);
        env.kube.create(&list, &object).expect("created");
    }
}

fn other_application(env: &TestEnv) -> [Value; 2] {
    [Resource::SERVICES, Resource::SERVICE_ACCOUNTS].map(|kind| {
        let path = kind.one(&env.namespace, "c");
        env.kube.get(&path).expect("it still exists")
    })
}

/// Waits until the condition `ObjectsApplied` is false and its message contains `part`, or lacks it if `expected` is false.
/// Returns the message.
fn wait_for_problem(env: &TestEnv, part: &str, expected: bool) -> String {
    let what = format!("ObjectsApplied mentions {part:?}: {expected}");
    wait_for(&what, || -> Result<String, String> {
        let Some(condition) = env.condition("c", "ObjectsApplied", "False") else {
            return Err("it is not False".to_owned());
        };
        let message = condition["message"].as_str().unwrap_or_default();
        let found = message.contains(part) == expected;
        found
            .then(|| message.to_owned())
            .ok_or_else(|| message.to_owned())
    })
}

/// Requested size of a server's volume, and its capacity.
fn sizes(env: &TestEnv, number: usize) -> Result<[Value; 2], String> {
    let claim = Resource::CLAIMS.one(&env.namespace, &format!("data-c-server-{number}"));
    let claim = env.kube.get(&claim).map_err(|e| e.to_string())?;
    let requests = &claim["spec"]["resources"]["requests"];
    let capacity = &claim["status"]["capacity"];
    Ok([requests, capacity].map(|sizes| sizes["storage"].clone()))
}

/// Every claim grows without a restart, and an added server gets the new size. If the storage class does not allow expansion, a
/// condition reports the API server's message, other changes continue, and the size in the spec can be reverted. Objects of
/// another application with the same name are reported, and neither changed nor deleted.
#[test]
#[ignore = "make test-all"]
fn volumes_are_expanded_without_a_restart() {
    let env = TestEnv::new("volumes");
    create_other_application(&env);
    let others = other_application(&env);
    env.apply("c", spec(1, "1Gi"));
    env.wait_ready("c");
    let text = wait_for_problem(&env, "Service c: it belongs to another application", true);
    assert!(text.contains("ServiceAccount c: it belongs to"), "{text}");

    let before = env.server_uids("c");
    let load = KubeLoad::start(&env.kube, &env.namespace, "c", 1);
    load.wait_for_progress(10);
    env.apply("c", spec(1, "2Gi"));

    let classes = env
        .kube
        .get("/apis/storage.k8s.io/v1/storageclasses")
        .expect("classes");
    let classes = classes["items"].as_array().cloned().unwrap_or_default();
    let default = classes.iter().find(|class| {
        class["metadata"]["annotations"]["storageclass.kubernetes.io/is-default-class"] == "true"
    });
    if default.is_some_and(|class| class["allowVolumeExpansion"] == true) {
        let has_grown = |number: usize| {
            wait_for("the volume has the new size", || {
                let sizes = sizes(&env, number)?;
                (sizes == ["2Gi", "2Gi"])
                    .then_some(())
                    .ok_or(format!("{sizes:?}"))
            });
        };
        has_grown(0);
        assert_eq!(env.server_uids("c"), before);
        env.apply("c", spec(3, "2Gi"));
        env.wait_ready("c");
        (1..3).for_each(has_grown);
    } else {
        let text = wait_for_problem(&env, "resize", true);
        assert!(text.contains("set storage.size back to 1Gi"), "{text}");
        assert!(env.ready_now("c") && env.condition("c", "Stalled", "False").is_some());
        let events = env.events("c").into_iter();
        let events = events.filter(|(reason, _)| reason == "VolumeCannotGrow");
        assert_eq!(events.count(), 1, "it is published once");
        env.apply("c", spec(3, "2Gi"));
        env.wait_ready("c");
        assert!(env.server_uids("c").is_superset(&before), "no restart");
        env.apply("c", spec(3, "1Gi"));
        wait_for_problem(&env, "resize", false);
        for number in 0..3 {
            let [requested, _] = sizes(&env, number).expect("a claim");
            assert_eq!(requested, "1Gi", "{number}");
        }
    }

    load.wait_for_progress(10);
    load.check(&env.kube, "c-server-0");

    let cluster = Resource::CLUSTERS.one(&env.namespace, "c");
    env.kube.delete(&cluster).expect("deleted");
    for own in [
        Resource::SERVICES.one(&env.namespace, "c-server"),
        Resource::STATEFUL_SETS.one(&env.namespace, "c-server"),
    ] {
        wait_for(&format!("{own} is deleted"), || {
            let status = env.kube.get(&own).err().map(|error| error.status);
            (status == Some(404)).then_some(()).ok_or("it still exists")
        });
    }
    assert_eq!(other_application(&env), others);
}

/// The patch that mounts a small tmpfs in place of the data volume. The test bed's volumes have no size limit.
fn small_data_volume(pod: &Value) -> Value {
    // The bootstrap replaces the pod of server 0, which would lose its tmpfs.
    if !["c-server-1", "c-server-2"]
        .map(Value::from)
        .contains(&pod["metadata"]["name"])
    {
        return json!([]);
    }
    let mut spec = pod["spec"].clone();
    let mounts = spec["containers"][0]["volumeMounts"].as_array_mut();
    for mount in mounts.into_iter().flatten() {
        if mount["name"] == "data" {
            mount["name"] = json!("small");
        }
    }
    let small = json!({"name": "small", "emptyDir": {"medium": "Memory", "sizeLimit": "24Mi"}});
    spec["volumes"].as_array_mut().expect("a list").push(small);
    json!([{"op": "replace", "path": "/spec", "value": spec}])
}

#[test]
#[ignore = "make test-all"]
fn a_cluster_with_a_majority_of_full_volumes_is_not_available() {
    let env = TestEnv::new("full");
    webhook::inject(&env, small_data_volume);
    let labels = json!({"labels": {"inject": "true"}});
    env.apply("c", json!({"servers": 3, "podMetadata": labels}));
    env.wait_ready("c");
    // Use random bytes, so that snapshots cannot compress the value.
    let value: Vec<u8> = (0..500_000).map(|_| rand::random()).collect();
    let mut number = 0;
    wait_for("the status says to grow the volumes", || {
        number += 1;
        let path = Kube::agent_path(&env.namespace, "c-server-0", &format!("/v1/kv/{number}"));
        let reply = env.kube.raw("PUT", &path, &value).map(|reply| reply.status);
        let condition = env.condition("c", "Available", "False").unwrap_or_default();
        let is_named = condition["message"]
            .to_string()
            .contains("grow the volumes");
        (is_named && !env.ready_now("c"))
            .then_some(())
            .ok_or(format!("{reply:?}, {condition}"))
    });
}
