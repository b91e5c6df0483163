//! Disaster recovery: the data survives the loss of its cluster, and the deletion of the CRDs.

use serde_json::{Value, json};
use tests::{Kube, Options, Resource, TestEnv, image, kubectl, source_path, wait_for};

use crate::backup::{PLACEHOLDER, own_address, recipient_in};
use crate::bad_days::{apply, block, nth_block, run, wait_reason};
use crate::manual::shell;
use crate::s3;
use crate::secure::{consul_objects, get_with_token, make_object, secret_value};

const BACKUP: &str = "docs/kubernetes/backup.md";
const RESTORE: &str = "docs/kubernetes/restore.md";

fn token(env: &TestEnv, cluster: &str, key: &str) -> String {
    secret_value(env, &format!("{cluster}-security"), key).expect("a token")
}

fn wait_status(env: &TestEnv, schedule: &str, pointer: &str) -> Value {
    wait_for(&format!("{schedule} has {pointer}"), || {
        let object = env
            .kube
            .get(&Resource::SCHEDULES.one(&env.namespace, schedule));
        let status = object.map_err(|e| e.to_string())?["status"].take();
        status.pointer(pointer).cloned().ok_or(status.to_string())
    })
}

/// Runs the examples of the manual, from the schedule to the new cluster.
#[test]
#[ignore = "make test-all"]
fn a_lost_cluster_is_rebuilt_from_a_tested_snapshot_as_the_manual_says() {
    let env = TestEnv::new("disaster");
    env.apply("three-servers", json!({"servers": 3}));
    let directory = tempfile::tempdir().expect("a directory");
    let buckets = directory.path().join("buckets");
    std::fs::create_dir_all(buckets.join("backups")).expect("a bucket");
    let endpoint = s3::serve(&buckets, &format!("{}:0", own_address(&env)));
    let key = directory.path().join("backup.key");
    let adapt = |text: String| {
        text.replace(
            "bucket: backups,",
            &format!("bucket: backups, endpoint: 'http://{endpoint}',"),
        )
        .replace("KEY_ID=ID", &format!("KEY_ID='{}'", s3::KEY))
        .replace("ACCESS_KEY=KEY", &format!("ACCESS_KEY='{}'", s3::SECRET))
        .replace("backup.key", &key.display().to_string())
    };
    let follow = |heading| shell(&env, &adapt(block(BACKUP, heading)));
    env.wait_ready("three-servers");
    let lost = token(&env, "three-servers", "token");
    let path = Kube::secure_path(
        &env.namespace,
        "three-servers-server-0",
        "/v1/kv/key",
        &lost,
    );
    wait_for("a key is written", || {
        let reply = env
            .kube
            .raw("PUT", &path, b"7")
            .map_err(|e| e.to_string())?;
        (reply.status == 200).then_some(()).ok_or(reply.text())
    });

    let recipient = recipient_in(&follow("Take snapshots regularly"));
    let schedule =
        adapt(nth_block(BACKUP, "Take snapshots regularly", 1)).replace(PLACEHOLDER, &recipient);
    apply(&env, &schedule.replace("0 3 * * *", "* * * * *"));
    wait_status(&env, "nightly", "/lastSuccess");
    follow("Test that snapshots can be restored");
    let tested = wait_status(&env, "nightly", "/restoreTest/lastSuccess");
    let tested = tested.as_str().expect("a name");
    let file = env.wait_phase_of(Resource::SNAPSHOTS, tested, "Completed")["file"].take();
    let yearly = json!({"spec": {"schedule": "0 0 1 1 *"}});
    let nightly = Resource::SCHEDULES.one(&env.namespace, "nightly");
    env.kube.patch(&nightly, &yearly).expect("another time");
    let listed = follow("Take a snapshot now");
    assert!(listed.contains(file.as_str().expect("a file")), "{listed}");

    env.apply("three-servers", json!({"servers": 1}));
    env.wait_ready("three-servers");
    let order = ["TakeSnapshot", "RemoveServer"].map(str::to_owned);
    env.assert_events_in_order("three-servers", &order);
    let listed = run(&env, &block(BACKUP, "Snapshots before a change"));
    assert_eq!(listed.matches(" Completed ").count(), 1, "{listed}");

    run(
        &env,
        "kubectl delete consulcluster/three-servers secret/three-servers-security",
    );
    let list = format!(
        "kubectl consulcluster list-snapshots --s3 backups/three-servers --endpoint http://{endpoint} --credentials-secret backup-keys --image {}",
        image("agent")
    );
    let listed = shell(&env, &list);
    assert!(listed.contains("three-servers-before-"), "{listed}");
    let example = nth_block(RESTORE, "Start a new cluster from a snapshot", 1);
    apply(&env, &adapt(example));
    let status = env.wait_ready("rebuilt")["status"].take();
    assert_eq!(status["restored"]["phase"], "Completed");
    let message = status["restored"]["message"].to_string();
    assert!(message.contains(".snap.age"), "{message}");
    for part in ["gossip", "tls", "acl"] {
        assert_eq!(status["security"][part], "Full", "{part}");
    }
    let get = |path: &str, key: &str| {
        let token = token(&env, "rebuilt", key);
        wait_for(&format!("{path} is read with {key}"), || {
            get_with_token(&env, "rebuilt-server-0", path, &token)
        })
    };
    assert_eq!(get("/v1/kv/key?raw", "token"), 7);
    for key in ["agent.token", "dns.token"] {
        get("/v1/acl/token/self", key);
    }
}

#[test]
#[ignore = "make test-all"]
fn a_restore_test_of_a_missing_file_fails() {
    let env = TestEnv::new("untested");
    env.apply("c", json!({"servers": 1}));
    env.claim("keep");
    let destination = json!({"pvc": {"claimName": "keep"}});
    let spec = json!({"cluster": "c", "schedule": "0 0 1 1 *", "destination": destination, "encryption": {"disabled": true}, "restoreTest": {}});
    env.make(
        Resource::SCHEDULES,
        "ConsulSnapshotSchedule",
        "yearly",
        &spec,
    );
    let schedule = env
        .kube
        .get(&Resource::SCHEDULES.one(&env.namespace, "yearly"));
    // Create a ConsulSnapshot as a backup tool would restore it: with its result, but without its file.
    let result = json!({"phase": "Completed", "file": "lost-12345678.snap"});
    let metadata = json!({
        "name": "lost",
        "labels": {"consulcluster.dev/schedule": "yearly", "consulcluster.dev/schedule-uid": schedule.expect("a schedule")["metadata"]["uid"]},
        "annotations": {"consulcluster.dev/result": result.to_string()},
    });
    env.wait_ready("c");
    let snapshot = json!({
        "apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulSnapshot", "metadata": metadata,
        "spec": {"cluster": "c", "destination": destination},
    });
    let snapshots = Resource::SNAPSHOTS.list(&env.namespace);
    env.kube.create(&snapshots, &snapshot).expect("a snapshot");
    let failed = wait_reason(&env, Resource::SCHEDULES, "yearly", "RestoreTestFailed");
    let message = failed["status"]["message"].to_string();
    assert!(message.contains("lost-12345678.snap"), "{message}");
}

/// Installs the CRDs again for the other tests, also after a failure.
struct Reinstall<'a>(&'a TestEnv);

impl Drop for Reinstall<'_> {
    fn drop(&mut self) {
        // Earlier tests leave resources whose operators are gone.
        let page = std::fs::read_to_string(source_path("docs/kubernetes/installation.md"));
        let page = page.expect("a page");
        let mut blocks = page.split("```sh kubernetes\n");
        let removal = blocks.find(|block| block.starts_with("for kind in"));
        let (commands, _) = removal
            .and_then(|block| block.split_once("```"))
            .expect("a block");
        // Ignore errors, because the commands fail for a kind that is already deleted.
        run(self.0, &format!("set +e\n{commands}true"));
        let crds = source_path("crds");
        let crds = crds.to_str().expect("text");
        run(
            self.0,
            &format!("kubectl delete --ignore-not-found crd {DELETED}"),
        );
        kubectl(&["apply", "--server-side", "--force-conflicts", "-k", crds]).expect("CRDs");
    }
}

/// The CRDs whose resources have finalizers. `kubectl delete -k crds` deletes the ConsulCluster CRD after them.
const DELETED: &str = "consulaclpolicies.consulcluster.dev consulacltokens.consulcluster.dev \
    consulconfigentries.consulcluster.dev consulcatalogsyncs.consulcluster.dev";

#[test]
#[ignore = "make test-all"]
fn deleting_the_crds_deletes_nothing_in_consul() {
    let options = Options {
        exclusive: true,
        helm: ["--set", "catalogSync.enabled=true"]
            .map(str::to_owned)
            .into(),
        ..Options::default()
    };
    let env = TestEnv::with("no-crds", &options);
    env.apply("c", json!({"servers": 1}));
    env.wait_ready("c");
    let intention = json!({"Sources": [{"Name": "web", "Action": "allow"}]});
    let objects = [
        (
            "consulaclpolicies",
            "ConsulACLPolicy",
            json!({"cluster": "c", "rules": ""}),
        ),
        (
            "consulacltokens",
            "ConsulACLToken",
            json!({"cluster": "c", "policies": ["db"]}),
        ),
        (
            "consulconfigentries",
            "ConsulConfigEntry",
            json!({"cluster": "c", "kind": "service-intentions", "entry": intention}),
        ),
    ];
    for (plural, kind, spec) in &objects {
        make_object(&env, consul_objects(plural), kind, "db", spec);
    }
    let syncs = consul_objects("consulcatalogsyncs");
    env.make(
        syncs,
        "ConsulCatalogSync",
        "db",
        &json!({"cluster": "c", "toConsul": {}}),
    );
    let own = secret_value(&env, "db", "token").expect("a token");
    let management = token(&env, "c", "token");
    let get = |path: &str, token: &str| get_with_token(&env, "c-server-0", path, token);
    let synced = format!("/v1/catalog/service/c-{}", env.namespace);
    let has_instance = || get(&synced, &management).is_ok_and(|all| all[0].is_object());
    wait_for("a Service is synced", || {
        has_instance().then_some(()).ok_or("it is not")
    });

    let _reinstall = Reinstall(&env);
    run(&env, &format!("kubectl delete --wait=false crd {DELETED}"));
    for resource in objects
        .map(|(plural, ..)| consul_objects(plural))
        .into_iter()
        .chain([syncs])
    {
        let path = resource.one(&env.namespace, "db");
        wait_for(&format!("{path} is gone"), || match env.kube.get(&path) {
            Err(error) if error.status == 404 => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
    get("/v1/acl/token/self", &own).expect("the token stays");
    get("/v1/acl/policy/name/db", &management).expect("the policy stays");
    get("/v1/config/service-intentions/db", &management).expect("the intention stays");
    assert!(has_instance());
}
