//! The chart and the plain manifest with an operator for all namespaces.
//!
//! This test must run alone. Tests start in alphabetical order, so with this module name it only waits for the quick tests of
//! `admission.rs`.

use std::process::Command;

use serde_json::json;
use tests::{Options, Resource, TestEnv, kubectl, run_command, wait_for};

use crate::bad_days::{block, run};
use crate::chart::{install_manifest, permissions_of};

/// The chart is installed for all namespaces, tested, upgraded and uninstalled, which keeps the resource and its cluster. Then
/// the operator is installed from the plain manifest, and finally handed over to Helm.
#[test]
fn the_chart_installs_upgrades_and_uninstalls() {
    let env = TestEnv::with(
        "chart",
        &Options {
            exclusive: true,
            no_operator: true,
            ..Default::default()
        },
    );
    let follow = |heading: &str| {
        let commands = block("docs/kubernetes/installation.md", heading);
        run(
            &env,
            &commands.replace("consulcluster-system", &env.namespace),
        );
    };
    follow("Who owns the CRDs");
    let all_namespaces = |more: &str| -> Vec<String> {
        let values = format!("watchNamespace=,crds.install=true{more}");
        ["--set", &values, "--wait", "--timeout", "10m"]
            .map(str::to_owned)
            .to_vec()
    };
    env.helm("install", &all_namespaces(""));
    run_command(Command::new("helm").args([
        "test",
        "consulcluster-operator",
        "--timeout",
        "10m",
        "--namespace",
        &env.namespace,
    ]))
    .unwrap_or_else(|message| panic!("helm test: {message}"));
    for (role, verb) in [("view", "list"), ("edit", "create"), ("admin", "create")] {
        wait_for(&format!("{role} includes the custom resources"), || {
            let path = format!("/apis/rbac.authorization.k8s.io/v1/clusterroles/{role}");
            let found = env.kube.get(&path).expect("a role of Kubernetes");
            let mut rules = found["rules"].as_array().into_iter().flatten();
            let wanted = format!("{verb} consulcluster.dev/consulrestores null");
            let is_granted = rules.any(|rule| permissions_of(rule).contains(&wanted));
            is_granted.then_some(()).ok_or(found["rules"].to_string())
        });
    }
    env.apply("c", json!({"servers": 1}));
    let before = env.wait_ready("c");
    let uids = env.server_uids("c");

    env.helm(
        "upgrade",
        &all_namespaces(",replicas=2,podDisruptionBudget.enabled=true"),
    );
    assert_eq!(env.operators().len(), 2);
    env.wait_ready("c");
    assert_eq!(
        env.server_uids("c"),
        uids,
        "an upgrade of the operator restarts no server"
    );

    let uninstall = || {
        let arguments = [
            "uninstall",
            "consulcluster-operator",
            "--wait",
            "--namespace",
            &env.namespace,
        ];
        run_command(Command::new("helm").args(arguments))
            .unwrap_or_else(|message| panic!("helm uninstall: {message}"));
    };
    uninstall();
    wait_for("the operator is gone", || {
        let left = env
            .kube
            .list(Resource::DEPLOYMENTS, &env.namespace, "")
            .len();
        (left == 0).then_some(()).ok_or(left)
    });
    let after = env.get("c").expect("the resource and the cluster are kept");
    assert_eq!(before["metadata"]["uid"], after["metadata"]["uid"]);
    assert_eq!(
        env.server_uids("c"),
        uids,
        "the servers keep running without an operator"
    );

    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("install.yaml");
    std::fs::write(&file, install_manifest(&env.namespace)).expect("written");
    let file = file.to_str().expect("text");
    // Client-side and server-side apply both work, in any order and repeatedly.
    for kind in ["true", "true", "false", "false", "true"] {
        kubectl(&["apply", &format!("--server-side={kind}"), "-f", file])
            .unwrap_or_else(|message| panic!("--server-side={kind}: {message}"));
    }
    let deployment = "deployment/consulcluster-operator";
    kubectl(&[
        "rollout",
        "status",
        deployment,
        "--timeout=10m",
        "--namespace",
        &env.namespace,
    ])
    .unwrap_or_else(|message| panic!("{deployment}: {message}"));
    // Give the new operator a change to reconcile.
    env.apply("c", json!({"servers": 1, "clients": 1}));
    env.wait_ready("c");
    assert_eq!(
        env.server_uids("c"),
        uids,
        "the operator restarts no server"
    );

    follow("Switch to Helm");
    let mut arguments = all_namespaces("");
    let version = run_command(Command::new("helm").args(["version", "--short"]));
    if !version.expect("a version").starts_with("v3.") {
        // The manual names these flags for Helm 4.
        arguments.extend(["--server-side=true", "--force-conflicts"].map(str::to_owned));
    }
    env.helm("install", &arguments);
    assert_eq!(env.server_uids("c"), uids, "Helm restarts no server");
    // Uninstall, because the roles are cluster-scoped and the chart of another test would refuse to replace them.
    uninstall();
}
