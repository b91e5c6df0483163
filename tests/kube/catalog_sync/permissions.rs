//! The operator's permissions, and which namespaces a sync reaches.

use serde_json::{Value, json};
use tests::{Options, Resource, TestEnv, kubectl};

use super::{Consul, SYNCS, trusting, wait_field, wait_reason};

#[test]
#[ignore = "make test-all"]
fn a_sync_reaches_other_namespaces_only_when_the_chart_allows_it() {
    let all_namespaces = vec!["--set".to_owned(), "watchNamespace=".to_owned()];
    let options = Options {
        helm: all_namespaces.clone(),
        exclusive: true,
        ..Default::default()
    };
    let env = TestEnv::with("sync-permissions", &options);
    let namespace = &env.namespace;
    let sync = json!({"toConsul": {"namespaces": ["*"]}, "toKubernetes": {"namespace": "default", "prefix": "synced-"}});
    env.apply("c", json!({"servers": 1, "catalogSync": sync}));
    let consul = Consul::of(&env);
    let cluster = Resource::CLUSTERS.one(namespace, "c");
    wait_field(
        &env,
        &cluster,
        "/status/catalogSync/reason",
        json!("SyncDisabled"),
    );
    let account = format!("--as=system:serviceaccount:{namespace}:consulcluster-operator");
    assert!(kubectl(&["get", "endpointslices", &account]).is_err());

    let enabled = ["--set".to_owned(), "catalogSync.enabled=true".to_owned()];
    env.helm("upgrade", &[&all_namespaces[..], &enabled].concat());
    assert!(
        wait_reason(&env, "c", "NamespaceNotTrusted").contains("catalogSync.trustedNamespaces")
    );
    assert_eq!(consul.get("/v1/catalog/node/k8s-sync"), Ok(Value::Null));

    let trusted = [all_namespaces, trusting(&env)].concat();
    env.helm("upgrade", &trusted);
    wait_reason(&env, "c", "Synced");
    let api_server = consul
        .get("/v1/catalog/service/kubernetes-default")
        .expect("instances");
    assert_eq!(api_server[0]["ServiceMeta"]["external-k8s-ns"], "default");
    let service = Resource::SERVICES.one("default", "synced-consul");
    assert!(env.kube.get(&service).is_ok());

    let binding = format!("consulcluster-operator-{namespace}-catalog-sync");
    kubectl(&["delete", "clusterrolebinding", &binding]).expect("deleted");
    env.kube
        .patch(
            &cluster,
            &json!({"spec": {"catalogSync": {"toConsul": {"tag": "other"}}}}),
        )
        .expect("patched");
    assert!(wait_reason(&env, "c", "MissingPermissions").contains("kube-system"));

    // Even without these permissions, deleting the cluster cleans up the synced objects.
    env.kube.delete(&cluster).expect("deleted");
    wait_field(&env, &SYNCS.one(namespace, "c"), "", Value::Null);
    assert!(env.kube.get(&service).is_err());
    let uninstall = [
        "uninstall",
        "consulcluster-operator",
        "--wait",
        "--namespace",
        namespace,
    ];
    tests::run_command(std::process::Command::new("helm").args(uninstall)).expect("uninstalled");
}
