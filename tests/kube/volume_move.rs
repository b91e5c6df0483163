//! Tests the manual's procedure for moving a cluster's volumes to another StorageClass.

use serde_json::json;
use tests::{KubeLoad, TestEnv, cluster, wait_for};

use crate::bad_days::{block, run};
use crate::manual::shell;
use crate::secure::secret_value;

const NAME: &str = "three-servers";

#[test]
#[ignore = "make test-all"]
fn the_servers_move_to_another_storage_class_and_lose_no_write() {
    let env = TestEnv::new("volume-move");
    let classes = "/apis/storage.k8s.io/v1/storageclasses";
    let fast = format!("{classes}/fast");
    let mut class = env
        .kube
        .get(&format!("{classes}/standard"))
        .expect("the default class");
    class["metadata"] = json!({"name": "fast"});
    env.kube.apply(&fast, &class).expect("a second class");

    // With this policy, an ordinary deletion of the resource would also delete the volumes and the Secret.
    let mut spec = json!({"servers": 3, "storage": {"retain": {"whenDeleted": "Delete"}}});
    env.apply(NAME, spec.clone());
    let identity = || {
        let id = env.wait_ready(NAME)["status"]["clusterID"].take();
        (id, secret_value(&env, "three-servers-security", "token"))
    };
    let before = identity();
    let load = KubeLoad::start(&env.kube, &env.namespace, NAME, 3);
    load.wait_for_progress(5);

    spec["storage"]["storageClassName"] = json!("fast");
    let manifest = cluster(NAME, spec);
    let commands = block(
        "docs/kubernetes/maintenance.md",
        "Move to another StorageClass",
    );
    shell(
        &env,
        &format!("echo '{manifest}' >cluster.yaml\n{commands}"),
    );

    wait_for("all claims have the class", || {
        let found = run(&env, "kubectl get pvc -o jsonpath={..storageClassName}");
        (found == "fast fast fast").then_some(()).ok_or(found)
    });
    env.wait_pods_ready(NAME, 3);
    assert_eq!(identity(), before);
    load.wait_for_progress(5);
    load.check(&env.kube, "three-servers-server-2");
    env.kube.delete(&fast).expect("deleted");
}
