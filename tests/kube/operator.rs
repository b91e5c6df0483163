//! Leader election of the operator, and an operator outside of the cluster.

use serde_json::json;
use tests::{Options, Resource, TestEnv, Watch, wait_for};

/// On SIGTERM, as in an upgrade, the operator releases its Lease, so that the next one need not wait until it expires.
#[test]
fn a_terminated_operator_releases_its_lease() {
    let env = TestEnv::new("lease");
    let watch = Watch::start(
        env.kube.address(),
        Resource::LEASES.list(&env.namespace),
        |_| {},
    );
    let times_held = |name: &str| {
        let events = watch.events();
        let holders = events
            .iter()
            .map(|event| &event.object["spec"]["holderIdentity"]);
        holders.filter(|holder| **holder == name).count()
    };
    let operators = || -> Vec<String> {
        let pods = env.operators();
        pods.iter()
            .filter_map(|pod| pod["metadata"]["name"].as_str().map(str::to_owned))
            .collect()
    };
    let first = wait_for("the operator leads", || {
        let operators = operators();
        let leads = operators.iter().find(|name| times_held(name) > 0);
        leads.cloned().ok_or(format!("{operators:?}"))
    });
    env.kube
        .delete(&Resource::PODS.one(&env.namespace, &first))
        .expect("deleted");
    wait_for("another operator leads", || {
        let operators = operators();
        let next = operators
            .iter()
            .find(|name| **name != first && times_held(name) > 0);
        next.map(drop).ok_or(format!("{operators:?}"))
    });
    assert!(times_held("") > 0, "the Lease was not released: it expired");
    watch.stop();
}

/// An operator outside of the cluster reaches agents through the API server.
#[test]
#[ignore = "make test-all"]
fn an_operator_outside_of_the_cluster_forms_a_cluster() {
    let env = TestEnv::with(
        "outside",
        &Options {
            no_operator: true,
            ..Default::default()
        },
    );
    let operator = env.start_operator(&[]);
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    operator.kill();
}
