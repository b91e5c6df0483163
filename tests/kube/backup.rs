//! Snapshots on a real Kubernetes cluster: to a volume claim and back, by schedule, and as the initial state of a new
//! cluster. `tests/processes/storage/snapshot_storage.rs` tests S3-compatible storage in more detail.

use std::net::UdpSocket;

use serde_json::{Value, json};
use tests::{Kube, Resource, TestEnv, wait_for};

use crate::bad_days::{run, wait_reason};
use crate::manual::shell;
use crate::s3::{self, KEY, SECRET};
use crate::webhook;

pub(crate) fn put(env: &TestEnv, pod: &str, key: &str) {
    let path = Kube::agent_path(&env.namespace, pod, &format!("/v1/kv/{key}"));
    let reply = env.kube.raw("PUT", &path, b"x").expect("an answer");
    assert_eq!((reply.status, reply.text().trim()), (200, "true"));
}

pub(crate) fn has(env: &TestEnv, pod: &str, key: &str) -> bool {
    let path = Kube::agent_path(&env.namespace, pod, &format!("/v1/kv/{key}"));
    env.kube.raw("GET", &path, b"").expect("an answer").status == 200
}

pub(crate) fn claim_destination() -> Value {
    json!({"pvc": {"claimName": "keep", "path": "consul"}})
}

/// The recipient in the samples and the manual, which the reader replaces.
pub(crate) const PLACEHOLDER: &str = "age1replacewithyourpublickey";

/// The public key in the output of `keygen`.
pub(crate) fn recipient_in(output: &str) -> String {
    let key = output.lines().find(|line| line.starts_with("age1"));
    key.expect("a public key").to_owned()
}

/// Creates a key pair, and stores the private key in this Secret. Returns the public key.
pub(crate) fn key_pair(env: &TestEnv, secret: &str) -> String {
    let commands = format!(
        "kubectl consulcluster keygen key\nkubectl create secret generic {secret} --from-file=private-key=key"
    );
    recipient_in(&shell(env, &commands))
}

#[test]
fn snapshot_on_a_pvc_can_be_restored_into_the_same_or_a_new_cluster() {
    let env = TestEnv::new("saved");
    env.apply("c", json!({"servers": 1}));
    env.wait_ready("c");
    put(&env, "c-server-0", "before");

    // The claim does not exist yet: the status says so, and the snapshot waits.
    let encryption = json!({"recipients": [key_pair(&env, "key")]});
    let spec =
        json!({"cluster": "c", "destination": claim_destination(), "encryption": encryption});
    env.make(Resource::SNAPSHOTS, "ConsulSnapshot", "now", &spec);
    wait_for("the missing claim is named", || {
        let object = env
            .kube
            .get(&Resource::SNAPSHOTS.one(&env.namespace, "now"));
        let message = object.map_err(|e| e.to_string())?["status"]["message"].to_string();
        message.contains("keep").then_some(()).ok_or(message)
    });
    env.claim("keep");
    let status = env.wait_phase_of(Resource::SNAPSHOTS, "now", "Completed");
    assert!(
        status["index"].as_i64().is_some_and(|index| index > 0),
        "{status}"
    );
    assert_eq!(
        status["sha256"].as_str().map(str::len),
        Some(64),
        "{status}"
    );
    wait_for("its job is gone", || {
        let left = env.kube.list(Resource::JOBS, &env.namespace, "").len();
        (left == 0).then_some(()).ok_or(left)
    });
    let cluster = env.get("c").expect("the cluster");
    assert_eq!(cluster["status"]["lastBackup"]["name"], "now");

    let file = status["file"].as_str().expect("a file");
    assert!(file.ends_with(".snap.age"), "{file}");

    // A misspelt Secret changes nothing, and is corrected in place.
    put(&env, "c-server-0", "after");
    let source = json!({"destination": claim_destination(), "privateKeySecret": "misspelt"});
    let spec = json!({"cluster": "c", "source": source});
    env.make(Resource::RESTORES, "ConsulRestore", "back", &spec);
    let waiting = wait_reason(&env, Resource::RESTORES, "back", "NotRestored");
    let message = waiting["status"]["message"].to_string();
    assert!(message.contains("misspelt"), "{message}");
    assert!(has(&env, "c-server-0", "after"));
    let correct = |secret: &str| {
        let patch = json!({"spec": {"source": {"privateKeySecret": secret}}});
        env.kube
            .patch(&Resource::RESTORES.one(&env.namespace, "back"), &patch)
    };
    wait_for("no attempt is running", || correct("key"));
    let restored = env.wait_phase_of(Resource::RESTORES, "back", "Completed");
    assert_eq!(restored["file"], file);
    assert!(restored["snapshotTime"].is_string(), "{restored}");
    assert!(has(&env, "c-server-0", "before") && !has(&env, "c-server-0", "after"));
    correct("other").expect_err("a finished restore can be changed");

    let spec = json!({"servers": 3, "restoreFrom": {"snapshot": "now", "privateKeySecret": "key"}});
    env.apply("d", spec);
    let cluster = env.wait_ready("d");
    assert_eq!(cluster["status"]["restored"]["phase"], "Completed");
    for number in 0..3 {
        assert!(has(&env, &format!("d-server-{number}"), "before"));
    }
}

#[test]
#[ignore = "make test-all"]
fn jobs_have_the_settings_of_the_spec_and_complete_beside_an_injected_sidecar() {
    let env = TestEnv::new("injected");
    let pods = webhook::inject(&env, |_| {
        // The sidecar runs until its pod is deleted.
        let sidecar = webhook::container("proxy", &["-dev"]);
        json!([{"op": "add", "path": "/spec/containers/0", "value": sidecar}])
    });
    let jobs = json!({
        "labels": {"inject": "true"},
        "annotations": {"example.com/proxy": "small"},
        "env": [{"name": "HTTPS_PROXY", "value": "http://proxy:3128"}],
        "resources": {"requests": {"memory": "99Mi"}},
    });
    env.apply("c", json!({"servers": 1, "jobs": jobs}));
    env.claim("keep");
    env.wait_ready("c");
    put(&env, "c-server-0", "before");
    let complete = |resource: Resource, kind: &str, spec: Value| {
        env.make(resource, kind, "now", &spec);
        env.wait_phase_of(resource, "now", "Completed");
        let pod = pods.try_iter().last().expect("the pod has the label");
        let mut annotations = jobs["annotations"].clone();
        if kind == "ConsulRestore" {
            annotations["karpenter.sh/do-not-disrupt"] = json!("true");
            annotations["cluster-autoscaler.kubernetes.io/safe-to-evict"] = json!("false");
        }
        assert_eq!(pod["metadata"]["annotations"], annotations);
        let agent = &pod["spec"]["containers"][0];
        assert_eq!(agent["resources"], jobs["resources"]);
        let variables = agent["env"].as_array().expect("a list");
        assert!(variables.contains(&jobs["env"][0]), "{agent}");
    };
    let spec = json!({"cluster": "c", "destination": claim_destination(), "encryption": {"disabled": true}});
    complete(Resource::SNAPSHOTS, "ConsulSnapshot", spec);
    wait_for("no sidecar is left running", || {
        let left = env.kube.list(Resource::PODS, &env.namespace, "inject=true");
        left.is_empty().then_some(()).ok_or(left.len())
    });
    put(&env, "c-server-0", "after");
    let spec = json!({"cluster": "c", "source": {"snapshot": "now"}});
    complete(Resource::RESTORES, "ConsulRestore", spec);
    assert!(has(&env, "c-server-0", "before") && !has(&env, "c-server-0", "after"));
}

#[test]
#[ignore = "make test-all"]
fn initial_restore_reports_a_quota_that_blocks_its_job() {
    let env = TestEnv::new("restore-quota");
    env.apply("c", json!({"servers": 1}));
    env.claim("keep");
    env.wait_ready("c");
    put(&env, "c-server-0", "before");
    let spec = json!({"cluster": "c", "destination": claim_destination(), "encryption": {"disabled": true}});
    env.make(Resource::SNAPSHOTS, "ConsulSnapshot", "now", &spec);
    env.wait_phase_of(Resource::SNAPSHOTS, "now", "Completed");

    // The quota fits the operator and the servers of both clusters, but no Job.
    run(
        &env,
        "kubectl create quota pods --hard=pods=3\nkubectl wait quota/pods --for=jsonpath={.status.used.pods}=2 --timeout=10m",
    );
    let spec = json!({"servers": 1, "restoreFrom": {"snapshot": "now"}});
    env.apply("d", spec);
    wait_for("the status names the quota", || {
        let status = env.get("d").map_err(|e| e.to_string())?["status"].take();
        let message = status["restored"]["message"].to_string();
        let is_named = message.contains("exceeded quota");
        is_named.then_some(()).ok_or(status.to_string())
    });
    assert!(!env.ready_now("d"));
    run(&env, "kubectl delete quota pods");
    let cluster = env.wait_ready("d");
    assert_eq!(cluster["status"]["restored"]["phase"], "Completed");
    assert!(has(&env, "d-server-0", "before"));
}

/// The address at which pods reach this machine: the source address for packets to a node.
pub(crate) fn own_address(env: &TestEnv) -> String {
    let nodes = env.node_addresses();
    let node = nodes.first().expect("a node has an address");
    let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
    // Connecting a UDP socket sends nothing: it only selects the route.
    socket.connect((node.as_str(), 9)).expect("a route");
    socket.local_addr().expect("bound").ip().to_string()
}

fn secret(env: &TestEnv, name: &str, key: &str) {
    let object = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name},
        "stringData": {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": key},
    });
    let path = Resource::new("api/v1", "secrets").list(&env.namespace);
    env.kube.create(&path, &object).expect("a Secret");
}

#[test]
#[ignore = "make test-all"]
fn new_cluster_can_be_restored_from_a_snapshot_on_s3() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    std::fs::create_dir(folder.path().join("keep")).expect("a folder");
    let env = TestEnv::new("bucket");
    let address = own_address(&env);
    let endpoint = s3::serve(folder.path(), &format!("{address}:0"));
    secret(&env, "keys", SECRET);
    secret(&env, "wrong", "not the secret");
    env.apply("c", json!({"servers": 1}));
    env.wait_ready("c");
    put(&env, "c-server-0", "before");
    let to = |credentials: &str| {
        json!({"cluster": "c", "encryption": {"disabled": true}, "destination": {"s3": {
            "bucket": "keep", "prefix": "a", "endpoint": format!("http://{endpoint}"), "credentialsSecret": credentials,
        }}})
    };
    // A failure is reported with the storage's error message. Only one failure is tested, because each waits for its Job's
    // retries.
    env.make(
        Resource::SNAPSHOTS,
        "ConsulSnapshot",
        "refused",
        &to("wrong"),
    );
    let status = env.wait_phase_of(Resource::SNAPSHOTS, "refused", "Failed");
    let message = status["message"].as_str().unwrap_or_default();
    assert!(message.contains("SignatureDoesNotMatch"), "{status}");
    env.make(Resource::SNAPSHOTS, "ConsulSnapshot", "now", &to("keys"));
    let status = env.wait_phase_of(Resource::SNAPSHOTS, "now", "Completed");
    let location = status["location"].as_str().unwrap_or_default();
    let file = location
        .strip_prefix("s3://keep/a/")
        .unwrap_or_else(|| panic!("{status}"));
    let length = std::fs::metadata(folder.path().join("keep/a").join(file));
    assert_eq!(
        length
            .map(|file| i64::try_from(file.len()).expect("small"))
            .ok(),
        status["sizeBytes"].as_i64(),
        "{status}"
    );
    env.apply(
        "d",
        json!({"servers": 1, "restoreFrom": {"snapshot": "now"}}),
    );
    let cluster = env.wait_ready("d");
    assert_eq!(cluster["status"]["restored"]["phase"], "Completed");
    assert!(has(&env, "d-server-0", "before"));
}

#[test]
#[ignore = "make test-all"]
fn a_schedule_takes_snapshots_and_deletes_old_ones() {
    let env = TestEnv::new("nightly");
    env.apply("c", json!({"servers": 1}));
    env.claim("keep");
    let spec = json!({"cluster": "c", "schedule": "* * * * *", "destination": claim_destination(), "encryption": {"disabled": true}, "retention": {"count": 1}});
    env.make(
        Resource::SCHEDULES,
        "ConsulSnapshotSchedule",
        "often",
        &spec,
    );
    env.wait_ready("c");
    let wait_for_verified = |previous: &Value| {
        wait_for("a snapshot is verified", || {
            let object = env
                .kube
                .get(&Resource::SCHEDULES.one(&env.namespace, "often"));
            let status = object.map_err(|e| e.to_string())?["status"].clone();
            let last = &status["lastSuccess"];
            let new = last.is_string() && last != previous;
            new.then(|| last.clone()).ok_or(status.to_string())
        })
    };
    let first = wait_for_verified(&Value::Null);
    // The next one replaces it.
    wait_for_verified(&first);
    wait_for("the first one is gone", || {
        let all = env.kube.list(Resource::SNAPSHOTS, &env.namespace, "");
        let there = all
            .iter()
            .any(|snapshot| snapshot["metadata"]["name"] == first);
        (!there).then_some(()).ok_or(first.to_string())
    });
}

#[test]
fn invalid_schedules_snapshots_and_changes_are_rejected() {
    let env = TestEnv::new("refused");
    let spec = json!({"cluster": "c", "schedule": "61 * * * *", "destination": claim_destination(), "encryption": {"disabled": true}});
    env.make(
        Resource::SCHEDULES,
        "ConsulSnapshotSchedule",
        "wrong",
        &spec,
    );
    wait_for("the status says that the schedule is invalid", || {
        let object = env
            .kube
            .get(&Resource::SCHEDULES.one(&env.namespace, "wrong"));
        let message = object.map_err(|e| e.to_string())?["status"]["message"].to_string();
        message
            .contains("is not a cron expression")
            .then_some(())
            .ok_or(message)
    });
    let spec = json!({"cluster": "c", "destination": claim_destination(), "encryption": {"disabled": true}});
    env.make(Resource::SNAPSHOTS, "ConsulSnapshot", "now", &spec);
    let change = json!({"spec": {"cluster": "d"}});
    let error = env
        .kube
        .patch(&Resource::SNAPSHOTS.one(&env.namespace, "now"), &change)
        .expect_err("a change is accepted");
    assert!(error.to_string().contains("create a new one"), "{error}");
    let both = json!({"cluster": "c", "destination": {"pvc": {"claimName": "keep"}, "s3": {"bucket": "keep", "credentialsSecret": "keys"}}});
    let object = json!({
        "apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulSnapshot", "metadata": {"name": "both"}, "spec": both,
    });
    let error = env
        .kube
        .create(&Resource::SNAPSHOTS.list(&env.namespace), &object)
        .expect_err("two destinations are accepted");
    assert!(error.to_string().contains("either pvc or s3"), "{error}");

    let undecided = json!({
        "apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulSnapshotSchedule", "metadata": {"name": "undecided"},
        "spec": {"cluster": "c", "schedule": "0 3 * * *", "destination": claim_destination()},
    });
    let error = env
        .kube
        .create(&Resource::SCHEDULES.list(&env.namespace), &undecided)
        .expect_err("a schedule without a choice of encryption is accepted");
    assert!(error.to_string().contains("encryption.disabled"), "{error}");
}
