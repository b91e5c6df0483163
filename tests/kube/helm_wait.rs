//! `--wait` of Helm 4, which fails as soon as a resource is `Stalled`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tests::{TestEnv, cluster, holds, run_command};

use crate::ordinary_days::NodePool;
use crate::rollout::wait_reported;

/// How long the node is still missing after the operator has reported that.
const NODE_DELAY: Duration = Duration::from_secs(15);

/// Writes a chart with one cluster that needs a node of this pool.
fn write_chart(directory: &Path, pool: &NodePool) {
    let metadata = "apiVersion: v2\nname: c\nversion: 1.0.0\n";
    std::fs::write(directory.join("Chart.yaml"), metadata).expect("written");

    let object = cluster("c", json!({"servers": 1, "nodeSelector": pool.selector()}));
    let manifest = serde_yaml::to_string(&object).expect("YAML");
    std::fs::create_dir_all(directory.join("templates")).expect("a directory");
    std::fs::write(directory.join("templates/cluster.yaml"), manifest).expect("written");
}

#[test]
#[ignore = "make test-all"]
fn helm_4_wait_succeeds_when_a_node_for_the_servers_appears_late() {
    let version = run_command(Command::new("helm").args(["version", "--short"]));
    let version = version.expect("a version");
    assert!(
        version.starts_with("v4."),
        "the test bed has Helm {version}"
    );

    let env = TestEnv::new("helm-wait");
    let chart = tempfile::tempdir().expect("a directory");
    let pools = [0, 1].map(|number| NodePool::empty(&env, number));

    for (verb, pool) in ["install", "upgrade"].into_iter().zip(&pools) {
        write_chart(chart.path(), pool);
        let mut command = Command::new("helm");
        command.args([verb, "c"]).arg(chart.path());
        command.args(["--namespace", &env.namespace, "--wait", "--timeout=9m"]);

        std::thread::scope(|scope| {
            let running = scope.spawn(|| run_command(&mut command));
            wait_reported(&env, "node affinity");
            holds("the cluster is not stalled", NODE_DELAY, || {
                env.condition("c", "Stalled", "True").map_or(Ok(()), Err)
            });
            let has_waited = !running.is_finished();
            pool.add_nodes();

            let result = running.join().expect("no panic");
            assert!(has_waited && result.is_ok(), "helm {verb}: {result:?}");
        });

        let server = env.servers("c").remove(0);
        assert!(pool.is_selected_by(&server), "helm {verb} ended early");
    }
}
