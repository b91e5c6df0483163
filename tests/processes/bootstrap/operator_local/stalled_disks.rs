//! Runs the cluster of `make demo` on disks that stall.

use std::time::Duration;

use tests::local_cluster::LocalCluster;
use tests::{SlowDisk, eventually, holds, source_path};

/// Duration of the stall. It exceeds both the operator's timeout for an unresponsive agent and the watchdog's timeout for Raft.
const PAUSE: Duration = Duration::from_secs(40);

#[test]
#[ignore = "make test-all"]
fn cluster_survives_a_stall_of_all_disks_and_the_operator_changes_nothing() {
    if !tests::as_root() {
        return;
    }
    let cluster = LocalCluster::new("{}");
    let sample = std::fs::read_to_string(source_path("operator/local/demo.yaml"));
    let demo = sample
        .expect("the sample")
        .replace("name: three-servers", "name: demo");
    std::fs::write(cluster.file(), demo).expect("a writable folder");
    let _up = cluster.up();
    let before = cluster.wait_until_steady(3);
    eventually("the last step is done", || {
        let log = cluster.log();
        log.contains("steady:").then_some(()).ok_or(log)
    });
    let write = |server: u8, key: &str| {
        eventually(&format!("server {server} takes a write"), || {
            let reply = cluster
                .server(server)
                .put(&format!("/v1/kv/{key}"), "value");
            let reply = reply.map_err(|error| error.to_string())?;
            (reply.status == 200).then_some(()).ok_or(reply.text())
        });
    };
    write(0, "before");
    let agents = cluster.agents();
    assert_eq!(agents.len(), 5, "{agents:?}");

    let stalls: Vec<_> = agents
        .iter()
        .map(|(pid, _)| SlowDisk::stall(*pid))
        .collect();
    for (method, path) in [
        ("PUT", "/v1/kv/during"),
        ("POST", "/v1/operator/raft/transfer-leader"),
    ] {
        let limit = Duration::from_secs(1);
        let _ = cluster.server(0).request_within(limit, method, path, b"");
    }
    holds("the agents are live", PAUSE, || {
        (0..3).try_for_each(
            |server| match cluster.server(server).get("/v1/agent/version") {
                Ok(reply) if reply.status == 200 => Ok(()),
                other => Err(format!(
                    "{:?}\n{}",
                    other.map(|reply| reply.text()),
                    cluster.log()
                )),
            },
        )
    });
    let status = cluster.operator("status", &[]).stdout;
    assert!(status.contains("is stalled"), "{status}");
    drop(stalls);

    (0..3).for_each(|server| write(server, "after"));
    let after = cluster.wait_until_steady(3);
    assert_eq!(cluster.agents(), agents, "{}", cluster.log());
    assert!(before["clusterID"].is_string(), "{before}");
    assert_eq!(after["clusterID"], before["clusterID"]);
    assert_eq!(cluster.clusters_formed(), 1);
    let kept = cluster.server(2).get("/v1/kv/before?raw&consistent");
    assert_eq!(kept.expect("a response").text(), "value");
}
