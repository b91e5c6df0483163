//! Runs the manual's commands for the sample `three-servers` as they are printed, one task after another.

use serde_json::Value;
use tests::{Invariants, KubeLoad, TestEnv, binary, source_path};

use crate::bad_days::{block, run};

const NAME: &str = "three-servers";
const MAINTENANCE: &str = "docs/operate/maintenance.md";

/// Runs the first block of a section, in a directory that has the samples.
fn follow(env: &TestEnv, page: &str, heading: &str) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    let script = format!(
        r#"cd '{}' && ln -s '{}' deploy
REGISTRY=localhost VERSION=other
kubectl() {{
    if [ "$1" = consulcluster ]; then set -- '{}' kubectl "${{@:2}}"; else set -- command kubectl "$@"; fi
    "${{@:1:2}}" --namespace {} "${{@:3}}"
}}
{}"#,
        directory.path().display(),
        source_path("deploy").display(),
        binary("operator").display(),
        env.namespace,
        block(page, heading)
    );
    run(env, &script)
}

fn id(cluster: &Value) -> &Value {
    &cluster["status"]["clusterID"]
}

#[test]
#[ignore = "make test-all"]
fn the_tasks_of_the_manual_work_as_printed() {
    let env = TestEnv::new("manual");
    let rules = Invariants::watch(&env.kube, &env.namespace, NAME);
    follow(&env, "docs/kubernetes/cluster.md", "Create a cluster");
    let formed = env.wait_ready(NAME);
    let members = follow(&env, "docs/kubernetes/cluster.md", "Use the cluster");
    assert_eq!(members.matches(" alive ").count(), 5, "{members}");
    let load = KubeLoad::start(&env.kube, &env.namespace, NAME, 3);
    for (heading, restarts) in [
        ("Upgrade the agents", true),
        ("Add or remove servers", false),
        ("Restart the servers", true),
        ("Pause the operator", false),
        ("Hibernate a cluster", true),
    ] {
        env.wait_pods_ready(NAME, 3);
        let before = env.server_uids(NAME);
        follow(&env, MAINTENANCE, heading);
        assert_eq!(id(&env.wait_ready(NAME)), id(&formed), "{heading}");
        let kept = env.server_uids(NAME).intersection(&before).count();
        assert_eq!(kept, if restarts { 0 } else { 3 }, "{heading}");
        load.wait_for_progress(5);
    }
    let before = env.server_uids(NAME);
    let replace = "Replace a server that lost its volume";
    follow(&env, "docs/operate/recovery.md", replace);
    env.wait_one_replaced(NAME, &before);
    load.check(&env.kube, "three-servers-server-2");
    rules.finish();
    let left = follow(&env, MAINTENANCE, "Delete a cluster");
    assert!(left.contains("data-three-servers-server-0"), "{left}");
    assert!(left.contains("three-servers-security"), "{left}");
}
