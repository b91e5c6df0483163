//! A new ConsulCluster with a different StorageClass adopts the running servers of a deleted ConsulCluster.

use serde_json::json;
use tests::TestEnv;

use crate::bad_days::run;

#[test]
#[ignore = "make test-all"]
fn new_claims_get_the_class_of_the_spec_and_no_server_restarts() {
    let env = TestEnv::new("other-class");
    env.apply("c", json!({"servers": 1}));
    env.wait_ready("c");
    let before = env.server_uids("c");
    run(&env, "kubectl delete consulcluster c --cascade=orphan");
    env.apply(
        "c",
        json!({"servers": 1, "storage": {"storageClassName": "other"}}),
    );
    tests::wait_for("the claim template has the class", || {
        let class = run(
            &env,
            "kubectl get statefulsets -o jsonpath={..storageClassName}",
        );
        (class == "other").then_some(()).ok_or(class)
    });
    env.wait_ready("c");
    assert_eq!(env.server_uids("c"), before);
}
