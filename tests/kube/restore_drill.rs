//! Restore drills: the volumes of a running cluster are copied into other namespaces, and a lost namespace is rebuilt.

mod lost_namespace;

use std::process::Command;

use serde_json::{Value, json};
use tests::{Kube, KubeLoad, Resource, TestEnv, wait_for};

use crate::backup::{has, put};
use crate::bad_days::{nth_block, run};

/// Returns the node of a claim's volume, and the volume's directory on that node.
fn volume(env: &TestEnv, claim: &str) -> (String, String) {
    wait_for(&format!("{claim} has a volume"), || -> Result<_, String> {
        let claim = env.kube.get(&Resource::CLAIMS.one(&env.namespace, claim));
        let claim = claim.map_err(|e| e.to_string())?;
        let name = claim["spec"]["volumeName"].as_str().ok_or("not bound")?;
        let volume = env.kube.get(&format!("/api/v1/persistentvolumes/{name}"));
        let spec = volume.map_err(|e| e.to_string())?["spec"].clone();
        let path = spec["local"]["path"].as_str();
        let path = path.or(spec["hostPath"]["path"].as_str());
        let node = &claim["metadata"]["annotations"][SELECTED_NODE];
        let text = |value: Option<&str>| value.expect("a local volume").to_owned();
        Ok((text(node.as_str()), text(path)))
    })
}

/// Annotation of a claim that makes the provisioner create its volume on that node.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// Returns a copy of an object, as a backup tool would restore it into another namespace.
fn restored(from: &TestEnv, kind: Resource, name: &str) -> Value {
    let mut object = from.kube.get(&kind.one(&from.namespace, name)).expect(name);
    let mut notes = object["metadata"]["annotations"].clone();
    if let Some(notes) = notes.as_object_mut() {
        notes.retain(|key, _| key.starts_with("consulcluster.dev/"));
    }
    let labels = object["metadata"]["labels"].clone();
    object["metadata"] = json!({"name": name, "labels": labels, "annotations": notes});
    object.as_object_mut().expect("an object").remove("status");
    object
}

/// Creates a claim, and copies the files of the original's claim with that name into its volume.
fn restore_volume(from: &TestEnv, to: &TestEnv, mut claim: Value) {
    let name = claim["metadata"]["name"]
        .as_str()
        .expect("a name")
        .to_owned();
    let (node, source) = volume(from, &name);
    claim["metadata"]["annotations"][SELECTED_NODE] = json!(node);
    let spec = claim["spec"].as_object_mut().expect("a spec");
    spec.remove("volumeName");
    let claims = Resource::CLAIMS.list(&to.namespace);
    to.kube.create(&claims, &claim).expect("a claim");
    copy_files(&node, &source, &volume(to, &name).1);
}

/// Replaces the files of a volume with those of another one on the same node.
fn copy_files(node: &str, source: &str, target: &str) {
    let script = r#"find "$1" -mindepth 1 -delete && cp -a "$0/." "$1""#;
    let copy = ["sh", "-c", script, source, target].map(str::to_owned);
    // The nodes of kind are containers.
    let on_node = ["docker", "exec", node].map(str::to_owned);
    let words = if std::path::Path::new(source).exists() {
        copy.to_vec()
    } else {
        [on_node.as_slice(), &copy].concat()
    };
    // Retry, because a running server may rename a file while `cp` reads its directory.
    wait_for("the files are copied", || {
        let status = Command::new(&words[0]).args(&words[1..]).status();
        let status = status.expect("it starts");
        status.success().then_some(()).ok_or(status)
    });
}

fn request(env: &TestEnv, method: &str, body: &str) -> String {
    let path = Kube::agent_path(&env.namespace, "c-server-0", "/v1/kv/key?raw&consistent");
    // Retry, because a busy machine can briefly leave the cluster without a leader.
    wait_for("the request is answered", || {
        match env.kube.raw(method, &path, body.as_bytes()) {
            Ok(reply) if reply.status == 200 => Ok(reply.text()),
            Ok(reply) => Err(reply.text()),
            Err(error) => Err(error.to_string()),
        }
    })
}

/// Creates the resource, confirms the clone that its status offers, and returns the cluster ID.
fn confirm_clone(original: &TestEnv, drill: &TestEnv, mut spec: Value) -> Value {
    drill.apply("c", spec.clone());
    let code = wait_for("a clone is offered", || drill.recovery_token("c"));
    let stalled = drill.condition("c", "Stalled", "True").expect("stalled");
    assert_eq!(stalled["reason"], "ForeignVolumes");
    let owner = format!("data of ConsulCluster {}/c,", original.namespace);
    assert!(stalled["message"].to_string().contains(&owner), "{stalled}");
    spec["recovery"] = json!({"token": code});
    drill.apply("c", spec);
    let id = drill.wait_ready("c")["status"]["clusterID"].clone();
    assert_eq!(request(drill, "GET", ""), "original");
    request(drill, "PUT", "clone");
    id
}

#[test]
#[ignore = "make test-all"]
fn restored_volumes_are_refused_until_they_are_confirmed_as_a_clone() {
    let original = TestEnv::new("original");
    original.apply("c", json!({"servers": 3}));
    let whole = original.beside("drill");
    let bare = original.beside("bare");
    let id = original.wait_ready("c")["status"]["clusterID"].clone();
    request(&original, "PUT", "original");
    let pods = original.server_uids("c");

    // Restore as Velero does, including the StatefulSet, whose pods start before the operator manages them.
    let claim = |number: usize| {
        let name = format!("data-c-server-{number}");
        restored(&original, Resource::CLAIMS, &name)
    };
    (0..3).for_each(|number| restore_volume(&original, &whole, claim(number)));
    // Restore as from a volume snapshot: only the files on the volume identify the original cluster.
    let mut plain = claim(0);
    plain["metadata"] = json!({"name": "data-c-server-0"});
    restore_volume(&original, &bare, plain);
    let load = KubeLoad::start(&original.kube, &original.namespace, "c", 3);
    let secret = restored(&original, Resource::SECRETS, "c-security");
    let secrets = Resource::SECRETS.list(&bare.namespace);
    bare.kube.create(&secrets, &secret).expect("a Secret");
    let files = original.kube.list(
        Resource::CONFIG_MAPS,
        &original.namespace,
        "consulcluster.dev/role",
    );
    let files = files[0]["metadata"]["name"].as_str().expect("a name");
    for (kind, name) in [
        (Resource::SECRETS, "c-security"),
        (Resource::SECRETS, "c-server-secure"),
        (Resource::SERVICE_ACCOUNTS, "c"),
        (Resource::CONFIG_MAPS, "c-config"),
        (Resource::CONFIG_MAPS, files),
        (Resource::STATEFUL_SETS, "c-server"),
    ] {
        let object = restored(&original, kind, name);
        let list = kind.list(&whole.namespace);
        whole.kube.create(&list, &object).expect(name);
    }
    let refusal = format!("not of {}/c", whole.namespace);
    wait_for("all three agents refuse their data", || {
        let mut pods = whole.servers("c");
        pods.retain(|pod| pod["status"].to_string().contains(&refusal));
        (pods.len() == 3).then_some(()).ok_or(pods.len())
    });

    let first = confirm_clone(&original, &whole, json!({"servers": 3}));
    let second = confirm_clone(&original, &bare, json!({"servers": 1}));
    assert!(first != id && second != id && first != second);

    assert_eq!(request(&original, "GET", ""), "original");
    assert_eq!(original.wait_ready("c")["status"]["clusterID"], id);
    assert_eq!(original.server_uids("c"), pods);
    let addresses = |list: &Value, pointer: &str| {
        let all = list.as_array().expect("a list").iter();
        let mut all: Vec<_> = all
            .map(|entry| entry.pointer(pointer).map(Value::to_string))
            .collect();
        all.sort();
        all
    };
    for env in [&original, &whole] {
        let members = env
            .kube
            .agent(&env.namespace, "c-server-0", "/v1/agent/members");
        assert_eq!(
            addresses(&members.expect("an answer"), "/Addr"),
            addresses(&json!(env.servers("c")), "/status/podIP"),
            "each cluster knows its own pods, and no others"
        );
    }
    load.wait_for_progress(5);
    load.check(&original.kube, "c-server-1");
}

/// The foreign data on the volume includes the gossip keyring of the other cluster.
#[test]
#[ignore = "make test-all"]
fn the_data_of_another_cluster_is_set_aside_as_the_manual_says() {
    const NAME: &str = "three-servers";
    let env = TestEnv::new("aside");
    env.apply(NAME, json!({"servers": 3}));
    let id = env.wait_ready(NAME)["status"]["clusterID"].take();
    put(&env, "three-servers-server-0", "own");
    let (node, target) = volume(&env, "data-three-servers-server-2");
    let selector = json!({"kubernetes.io/hostname": node});
    env.apply("other", json!({"servers": 1, "nodeSelector": selector}));
    env.wait_ready("other");
    put(&env, "other-server-0", "foreign");
    run(
        &env,
        "kubectl delete consulcluster other --cascade=foreground",
    );
    env.apply(NAME, json!({"servers": 3, "hibernate": true}));
    wait_for("no server runs", || {
        let left = env.servers(NAME).len();
        (left == 0).then_some(()).ok_or(left)
    });
    copy_files(&node, &volume(&env, "data-other-server-0").1, &target);
    env.apply(NAME, json!({"servers": 3}));
    env.wait_condition(NAME, "Stalled", "True");
    for number in 0..2 {
        run(
            &env,
            &nth_block("docs/kubernetes/recovery.md", "Set data aside", number),
        );
        assert_eq!(env.wait_ready(NAME)["status"]["clusterID"], id);
    }
    let server = "three-servers-server-2";
    assert!(has(&env, server, "own") && !has(&env, server, "foreign"));
}
