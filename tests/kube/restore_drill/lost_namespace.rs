//! The namespace of the production sample is lost, and the same manifests are applied in a new one.

use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::Path;

use serde::Deserialize as _;
use serde_json::{Value, json};
use tests::{Resource, TestEnv, binary, source_path, wait_for};

use crate::backup::own_address;
use crate::bad_days::{apply, block, nth_block, run};
use crate::s3;
use crate::secure::{get_with_token, secret_value};

const NAME: &str = "production";
const APPLICATIONS: &str = "docs/kubernetes/applications.md";
const BACKUP: &str = "docs/kubernetes/backup.md";
const RESTORE: &str = "docs/kubernetes/restore.md";
const START_FROM_A_SNAPSHOT: &str = "Start a new cluster from a snapshot";

/// Adapts a text of the manual or the sample. The application runs in the cluster's namespace, because the test's operator watches
/// no other.
fn adapt(env: &TestEnv, text: &str) -> String {
    let namespace = &env.namespace;
    text.replace("three-servers", NAME)
        .replace("--like nightly", &format!("--like {NAME}"))
        .replace(".default.svc", &format!(".{namespace}.svc"))
        .replace(" --namespace shop", "")
        .replace("namespace: shop", &format!("namespace: {namespace}"))
        .replace("KEY_ID=ID", &format!("KEY_ID={}", s3::KEY))
        .replace("ACCESS_KEY=KEY", &format!("ACCESS_KEY={}", s3::SECRET))
}

/// Runs commands of the manual in the directory that holds the plugin and the private key.
fn follow(env: &TestEnv, directory: &Path, commands: &str) -> String {
    // kubectl accepts no flag before the name of a plugin.
    let plugin = format!("./kubectl-consulcluster --namespace {}", env.namespace);
    let commands = adapt(env, commands).replace("kubectl consulcluster", &plugin);
    run(env, &format!("cd '{}'\n{commands}", directory.display()))
}

/// Applies the production sample, reduced to one node, and a token for an application.
fn apply_sample(env: &TestEnv, endpoint: SocketAddr, recipient: &str, restore_from: Option<Value>) {
    let sample = std::fs::read_to_string(source_path("deploy/samples/production.yaml"));
    let sample = adapt(env, &sample.expect("the sample"));
    let mut objects: Vec<_> = serde_yaml::Deserializer::from_str(&sample)
        .map(|document| Value::deserialize(document).expect("an object"))
        .collect();

    for object in &mut objects {
        if object["kind"] == "ConsulCluster" {
            let spec = &mut object["spec"];
            spec["servers"] = json!(1);
            spec["serverPods"]["nodeSelector"] = json!({});
            if let Some(source) = &restore_from {
                spec["restoreFrom"] = source.clone();
            }
        } else if object["kind"] == "ConsulSnapshotSchedule" {
            let spec = &mut object["spec"];
            spec["destination"]["s3"]["endpoint"] = json!(format!("http://{endpoint}"));
            spec["encryption"]["recipients"] = json!([recipient]);
        }
    }
    objects.push(json!({
        "apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulACLToken", "metadata": {"name": "batch"},
        "spec": {"cluster": NAME, "description": "Nightly batch", "policies": ["read-shop"]},
    }));
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    apply(env, &format!("{list}\n"));
}

/// Runs the commands that start the manual's application, which logs in and must read `blue`.
fn assert_application_reads_its_key(env: &TestEnv, commands: &str) {
    // The manual's pod does not meet the level `restricted`.
    let namespace = &env.namespace;
    run(
        env,
        &format!(
            "kubectl label namespace {namespace} --overwrite pod-security.kubernetes.io/enforce=baseline"
        ),
    );

    let diagnosis = "kubectl get ccauth,ccpolicy,cctoken,consulrestores -o wide; kubectl logs web --all-containers";
    let output = run(
        env,
        &format!(
            "trap '[ $? = 0 ] || {{ {diagnosis}; }}' EXIT\n{}",
            adapt(env, commands)
        ),
    );
    assert!(
        output.lines().any(|line| line == "blue"),
        "in {namespace}: {output}"
    );
}

/// The value of a key of a Secret, once it exists.
fn wait_secret(env: &TestEnv, secret: &str, key: &str) -> String {
    wait_for(&format!("Secret {secret} has {key}"), || {
        secret_value(env, secret, key)
    })
}

/// Whether the cluster accepts a token. Only the lack of an answer is retried.
fn accepts(env: &TestEnv, token: &str) -> bool {
    wait_for(
        "the server accepts or refuses a token",
        || match get_with_token(env, "production-server-0", "/v1/acl/token/self", token) {
            Ok(_) => Ok(true),
            Err(refusal) if refusal.contains("ACL not found") => Ok(false),
            Err(error) => Err(error),
        },
    )
}

#[test]
fn a_lost_namespace_is_rebuilt_with_only_the_private_key_and_the_credentials_of_the_bucket() {
    let old = TestEnv::new("lost");
    let outside = tempfile::tempdir().expect("a directory");
    let outside = outside.path();
    symlink(binary("operator"), outside.join("kubectl-consulcluster")).expect("a link");
    let buckets = tempfile::tempdir().expect("a directory");
    let bucket = buckets.path().join("backups");
    std::fs::create_dir(&bucket).expect("a bucket");
    let key_policy =
        "aws:kms arn:aws:kms:us-east-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab";
    std::fs::write(buckets.path().join("encryption"), key_policy).expect("written");
    let endpoint = s3::serve(buckets.path(), &format!("{}:0", own_address(&old)));

    let output = follow(&old, outside, &block(BACKUP, "Take snapshots regularly"));
    let recipient = output.lines().find(|line| line.starts_with("age1"));
    let recipient = recipient.unwrap_or_else(|| panic!("keygen printed no public key: {output}"));
    apply_sample(&old, endpoint, recipient, None);
    // Install the second operator while the first cluster starts.
    let new = old.beside("rebuilt");
    old.wait_ready(NAME);
    let application = block(APPLICATIONS, "Run the pod");
    assert_application_reads_its_key(&old, &application);
    let batch_token = wait_secret(&old, "batch", "token");
    let operators_tokens = ["token", "agent.token", "dns.token"]
        .map(|key| (key, wait_secret(&old, "production-security", key)));
    for (key, token) in &operators_tokens {
        assert!(
            accepts(&old, token),
            "{key} does not work in its own cluster"
        );
    }

    let listed = follow(&old, outside, &block(BACKUP, "Take a snapshot now"));
    let files: Vec<_> = std::fs::read_dir(&bucket).expect("a bucket").collect();
    assert!(!files.is_empty(), "the bucket is empty: {listed}");
    for file in files {
        let path = file.expect("a file").path();
        let content = std::fs::read(&path).expect("a snapshot");
        assert!(
            content.starts_with(b"age-encryption.org/v1\n"),
            "{} is not an age file",
            path.display()
        );
    }

    let schedule = old.kube.get(&Resource::SCHEDULES.one(&old.namespace, NAME));
    let destination = schedule.expect("the schedule")["spec"]["destination"].take();
    run(
        &old,
        &format!("kubectl delete namespace {} --wait=false", old.namespace),
    );
    wait_for("the old server is gone", || {
        let left = old.servers(NAME).len();
        (left == 0).then_some(()).ok_or(left)
    });

    follow(&new, outside, &block(RESTORE, START_FROM_A_SNAPSHOT));
    let example = nth_block(RESTORE, START_FROM_A_SNAPSHOT, 1);
    let mut example: Value = serde_yaml::from_str(&example).expect("a cluster");
    let mut source = example["spec"]["restoreFrom"].take();
    assert!(
        source["file"].is_null(),
        "the manual names a file: {source}"
    );
    source["destination"] = destination;
    apply_sample(&new, endpoint, recipient, Some(source));

    let restored = new.wait_ready(NAME)["status"]["restored"].take();
    assert_eq!(restored["phase"], "Completed", "{restored:#}");
    for (key, token) in &operators_tokens {
        assert!(
            !accepts(&new, token),
            "{key} of the lost cluster works in the restored one"
        );
    }
    assert!(
        accepts(&new, &batch_token),
        "the application's token did not survive"
    );

    let (write, start) = application.split_once('\n').expect("several commands");
    assert!(
        write.contains("kv put") && !start.contains("kv put"),
        "only the first command may write the key"
    );
    assert_application_reads_its_key(&new, start);
    assert_eq!(
        wait_secret(&new, "batch", "token"),
        batch_token,
        "the ConsulACLToken did not take over its token"
    );
}
