//! The operator is killed during a sync. It runs as a process here, so that SIGKILL reaches it at once.

use serde_json::{Map, Value, json};
use tests::{Process, Resource, TestEnv};

use super::{Consul, apply_service, apply_slice, env_without_operator, wait_for, wait_reason};

const SERVICES: usize = 10;
const ENDPOINTS: usize = 200;

fn operator(env: &TestEnv) -> Process {
    env.start_operator(&["--catalog-sync", "--agents", "proxy"])
}

/// The instances on the node of the sync, by ID.
fn instances(consul: &Consul<'_>) -> Result<Map<String, Value>, String> {
    let node = consul.get("/v1/catalog/node/k8s-sync")?;
    Ok(node["Services"].as_object().cloned().unwrap_or_default())
}

#[test]
#[ignore = "make test-all"]
fn killing_the_operator_turns_synced_instances_critical_but_removes_no_live_one() {
    let env = env_without_operator("sync-killed");
    let first = operator(&env);
    env.apply("c", json!({"servers": 1}));
    for name in ["web", "doomed"] {
        apply_service(&env, name, json!({}));
        apply_slice(&env, name, &[("10.1.0.1", true)]);
    }
    for number in 0..SERVICES {
        let addresses: Vec<String> = (1..=ENDPOINTS)
            .map(|host| format!("10.2.{number}.{host}"))
            .collect();
        let endpoints: Vec<(&str, bool)> = addresses.iter().map(|it| (it.as_str(), true)).collect();
        apply_service(&env, &format!("s{number}"), json!({}));
        apply_slice(&env, &format!("s{number}"), &endpoints);
    }
    let consul = Consul::of(&env);
    let selector = json!({"matchExpressions": [{"key": "consulcluster.dev/cluster", "operator": "DoesNotExist"}]});
    let sync = json!({"toConsul": {"selector": selector, "failAfterSeconds": 20}});
    env.apply("c", json!({"servers": 1, "catalogSync": sync}));

    // Instances are registered in the order of their IDs, so this one is in the first transaction.
    consul.wait_passing("doomed", &["10.1.0.1:8080"]);
    first.kill();
    let mut before = instances(&consul).expect("instances");
    println!("killed with {} instances registered", before.len());
    env.kube
        .delete(&Resource::SERVICES.one(&env.namespace, "doomed"))
        .expect("deleted");
    before.retain(|_, instance| instance["Service"] != "doomed");

    let second = operator(&env);
    consul.wait_passing("doomed", &[]);
    wait_reason(&env, "c", "Synced");
    let after = instances(&consul).expect("instances");
    assert_eq!(after.len(), SERVICES * ENDPOINTS + 1);
    // The comparison includes the indexes, so no instance was removed or changed in between.
    assert!(
        before
            .iter()
            .all(|(id, instance)| after.get(id) == Some(instance))
    );

    wait_for("the node has its check", || {
        let checks = consul.get("/v1/health/service/web")?;
        checks
            .to_string()
            .contains("Kubernetes Catalog Sync")
            .then_some(())
            .ok_or(checks.to_string())
    });
    second.kill();
    consul.wait_passing("web", &[]);
    let _third = operator(&env);
    consul.wait_passing("web", &["10.1.0.1:8080"]);
    assert_eq!(instances(&consul), Ok(after));

    // Deregister everything, as the restore of an old snapshot would.
    consul.put("/v1/catalog/deregister", json!({"Node": "k8s-sync"}));
    consul.wait_passing("web", &["10.1.0.1:8080"]);
    env.apply("c", json!({"servers": 1}));
    super::wait_field(
        &env,
        &super::SYNCS.one(&env.namespace, "c"),
        "",
        Value::Null,
    );
}
