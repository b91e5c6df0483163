//! Runs the manual's commands and samples as they are printed, one task after another.

use serde_json::{Value, json};
use tests::{Invariants, KubeLoad, Options, Resource, TestEnv, binary, source_path, wait_for};

use crate::backup::{has, key_pair, put};
use crate::bad_days::{apply, block, nth_block, run, wait_reason};
use crate::secure::secret_value;

const NAME: &str = "three-servers";
const SERVER: &str = "three-servers-server-0";
const UPDATES: &str = "docs/kubernetes/updates.md";
const MAINTENANCE: &str = "docs/kubernetes/maintenance.md";
const BACKUP: &str = "docs/kubernetes/backup.md";
const RESTORE: &str = "docs/kubernetes/restore.md";
const RESOURCES: &str = "docs/kubernetes/consul-resources.md";

/// Runs the first block of a section.
fn follow(env: &TestEnv, page: &str, heading: &str) -> String {
    shell(env, &block(page, heading))
}

/// Runs commands in a directory that has the chart and a copy of the samples. The test's namespace takes the place of
/// the reader's.
pub(crate) fn shell(env: &TestEnv, commands: &str) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    let namespace = &env.namespace;
    let commands = commands
        .replace("consulcluster-system", namespace)
        .replace("namespace default", &format!("namespace {namespace}"))
        .replace("{default}", &format!("{{{namespace}}}"));
    let script = format!(
        r#"cd '{}' && cp -r '{}' deploy && ln -s '{}' charts
REGISTRY=localhost VERSION=other
kubectl() {{
    if [ "$1" = consulcluster ]; then set -- '{}' kubectl "${{@:2}}"; else set -- command kubectl "$@"; fi
    "${{@:1:2}}" --namespace {namespace} "${{@:3}}"
}}
{commands}"#,
        directory.path().display(),
        source_path("deploy").display(),
        source_path("charts").display(),
        binary("operator").display(),
    );
    run(env, &script)
}

fn id(cluster: &Value) -> &Value {
    &cluster["status"]["clusterID"]
}

#[test]
#[ignore = "make test-all"]
fn the_tasks_in_the_manual_work_as_documented() {
    let env = TestEnv::new("manual");
    let rules = Invariants::watch(&env.kube, &env.namespace, NAME);
    follow(&env, "docs/kubernetes/cluster.md", "Create a cluster");
    let formed = env.wait_ready(NAME);
    let members = follow(&env, "docs/kubernetes/cluster.md", "Use the cluster");
    assert_eq!(members.matches(" alive ").count(), 5, "{members}");
    let load = KubeLoad::start(&env.kube, &env.namespace, NAME, 3);
    for (page, heading, restarts) in [
        (UPDATES, "Upgrade the agents", true),
        (MAINTENANCE, "Add or remove servers", false),
        (MAINTENANCE, "Restart the servers", true),
        (MAINTENANCE, "Pause the operator", false),
        (MAINTENANCE, "Grow the volumes", false),
        (MAINTENANCE, "Hibernate a cluster", true),
    ] {
        env.wait_pods_ready(NAME, 3);
        let before = env.server_uids(NAME);
        follow(&env, page, heading);
        assert_eq!(id(&env.wait_ready(NAME)), id(&formed), "{heading}");
        let kept = env.server_uids(NAME).intersection(&before).count();
        assert_eq!(kept, if restarts { 0 } else { 3 }, "{heading}");
        load.wait_for_progress(5);
    }
    let before = env.server_uids(NAME);
    let replace = "Replace a faulty volume";
    follow(&env, "docs/kubernetes/recovery.md", replace);
    env.wait_one_replaced(NAME, &before);
    load.check(&env.kube, "three-servers-server-2");
    rules.finish();
    let left = follow(&env, MAINTENANCE, "Delete a cluster");
    assert!(left.contains("data-three-servers-server-0"), "{left}");
    assert!(left.contains("three-servers-security"), "{left}");
    let deleted = shell(&env, &nth_block(MAINTENANCE, "Delete a cluster", 1));
    assert!(deleted.contains("three-servers-security"), "{deleted}");
}

#[test]
#[ignore = "make test-all"]
fn resources_backups_rotations_and_a_migration_work_as_printed() {
    let env = TestEnv::new("manual-data");
    follow(
        &env,
        RESOURCES,
        "Config entries and ACLs as Kubernetes resources",
    );
    env.wait_ready(NAME);
    for heading in [
        "Config entries and intentions",
        "Policies, roles and tokens",
    ] {
        apply(&env, &block(RESOURCES, heading));
    }
    run(
        &env,
        "kubectl wait --for=condition=Synced --timeout=10m ccentry/deny-by-default cctoken/billing",
    );

    put(&env, SERVER, "before");
    env.claim("backups");
    let recipient = key_pair(&env, "key");
    let commands = block(BACKUP, "Other destinations");
    shell(&env, &format!("RECIPIENT={recipient}\n{commands}"));
    let snapshots = env.kube.list(Resource::SNAPSHOTS, &env.namespace, "");
    let snapshot = snapshots[0]["metadata"]["name"].as_str().expect("a name");
    env.wait_phase_of(Resource::SNAPSHOTS, snapshot, "Completed");
    put(&env, SERVER, "after");
    let restore = block(RESTORE, "Restore into a running cluster");
    apply(
        &env,
        &restore.replace(
            "nightly-20261123-020000}",
            &format!("{snapshot}, privateKeySecret: key}}"),
        ),
    );
    env.wait_phase_of(Resource::RESTORES, "after-the-accident", "Completed");
    assert!(has(&env, SERVER, "before") && !has(&env, SERVER, "after"));

    let files = r#"for pair in token:old-token 'ca\.crt:old-ca.pem'; do
    kubectl get secret three-servers-security -o "jsonpath={.data.${pair%:*}}" | base64 -d >"${pair#*:}"
done
sed -i s/consul.example.com/three-servers/ deploy/samples/from-consul.yaml
"#;
    shell(
        &env,
        &(files.to_owned() + &block("docs/start/migration.md", "On Kubernetes")),
    );
    assert!(has(&env, "from-consul-server-0", "before"));
    run(&env, "kubectl delete consulcluster from-consul");

    let keys = ["gossip.key", "server.crt"];
    let value = |key| secret_value(&env, "three-servers-security", key);
    let before = keys.map(value);
    follow(
        &env,
        "docs/kubernetes/security.md",
        "Rotate keys and certificates",
    );
    for (key, before) in keys.into_iter().zip(before) {
        wait_for(&format!("{key} is replaced"), || {
            (value(key) != before).then_some(()).ok_or("not yet")
        });
    }
    env.wait_ready(NAME);
}

/// The servers of `hybrid` need three nodes for their host ports.
#[test]
#[ignore = "make test-all"]
fn tasks_that_concern_nodes_and_other_namespaces_work_as_printed() {
    let options = Options {
        helm: ["--set", "watchNamespace="].map(str::to_owned).to_vec(),
        exclusive: true,
        ..Default::default()
    };
    let env = TestEnv::with("manual-nodes", &options);
    let delete = |name: &str| {
        run(
            &env,
            &format!("kubectl delete consulcluster {name} --cascade=foreground"),
        )
    };
    env.apply(NAME, json!({"servers": 3}));
    env.wait_ready(NAME);
    env.wait_pods_ready(NAME, 3);
    let before = env.server_uids(NAME);
    follow(&env, MAINTENANCE, "Drain a node");
    env.wait_one_replaced(NAME, &before);
    delete(NAME);

    // The nodes of the provider `bare` share their files.
    let directory = tempfile::tempdir().expect("a directory");
    let nodes = env.kube.get("/api/v1/nodes").expect("nodes");
    let one_node = format!(
        "sed -i 's,/var/lib/consulcluster,{},' deploy/samples/node-agents.yaml
echo '  nodeSelector: {{kubernetes.io/hostname: {}}}' >>deploy/samples/node-agents.yaml\n",
        directory.path().display(),
        nodes["items"][0]["metadata"]["name"],
    );
    shell(
        &env,
        &(one_node + &block("docs/kubernetes/client-agents.md", "Run client agents")),
    );
    env.wait_ready("node-agents");
    delete("node-agents");

    // `external/machines.rs` starts an agent with such files.
    let ssh = r#"ssh() { [ "$3" != sh ] || cat; }"#;
    let join = block(
        "docs/kubernetes/virtual-machines.md",
        "Join virtual machines to a cluster on Kubernetes",
    );
    let script = shell(&env, &format!("{ssh}\n{join}"));
    assert!(script.contains("put agent.json"), "{script}");
    delete("hybrid");

    follow(&env, "docs/kubernetes/catalog-sync.md", "Turn it on");
    env.wait_ready("synced");
    let syncs = crate::secure::consul_objects("consulcatalogsyncs");
    wait_reason(&env, syncs, "synced", "Synced");
    delete("synced");
    run(
        &env,
        "kubectl wait consulcatalogsync/synced --for=delete --timeout=10m",
    );
    // Uninstall, because the roles are cluster-scoped and the chart of another test would refuse to replace them.
    shell(
        &env,
        &block("docs/kubernetes/installation.md", "Uninstall the operator"),
    );
}

#[test]
#[ignore = "make test-all"]
fn data_on_a_deleted_claim_is_saved_as_documented() {
    let env = TestEnv::new("deleted-claim");
    env.apply(NAME, json!({"servers": 1}));
    env.wait_ready(NAME);
    put(&env, SERVER, "before");
    let before = env.server_uids(NAME);

    run(
        &env,
        &format!("kubectl delete pvc data-{SERVER} --wait=false"),
    );
    wait_reason(&env, Resource::CLUSTERS, NAME, "ClaimDeleted");
    let heading = "A claim was deleted by mistake";
    follow(&env, "docs/kubernetes/recovery.md", heading);

    env.wait_ready(NAME);
    assert_ne!(env.server_uids(NAME), before);
    assert!(has(&env, SERVER, "before"));
}
