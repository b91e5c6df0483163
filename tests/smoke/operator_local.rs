//! `operator local` performs the manual bootstrap from a file.

use std::fs;

use serde_json::json;
use tests::local_cluster::{LocalCluster, condition, path};
use tests::{Http, run};

#[test]
fn up_command_bootstraps_a_cluster_with_the_same_steps_as_a_manual_bootstrap() {
    let spec = "{servers: 3, clients: 2, config: {ui_config: {enabled: true}}}";
    let cluster = LocalCluster::new(spec);
    let output = cluster
        .block
        .with_manual_addresses(&cluster.operator("up", &["--detach"]).success());
    assert_steps_are_printed_in_order(&output);
    let agents = cluster.agents();
    assert_eq!(agents.len(), 5, "{agents:?}");
    assert!(
        agents.iter().all(|(_, line)| !line.contains("-bootstrap")),
        "{agents:?}"
    );

    let status = cluster.wait_until_steady(3);
    for name in ["Ready", "Bootstrapped", "SingleCluster", "Available"] {
        assert_eq!(condition(&status, name), "True", "{name}: {status}");
    }
    assert_eq!(
        (status["voters"].clone(), status["clients"].clone()),
        (json!(3), json!(2))
    );
    assert_plan_is_steady(&cluster);
    let names: Vec<_> = status["members"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|member| member["name"].clone())
        .collect();
    assert_eq!(names, ["demo-server-0", "demo-server-1", "demo-server-2"]);
    assert_client_write_is_on_all_servers(&cluster);

    // After `down` and `up`, it is the same cluster with the same data.
    cluster.operator("down", &[]).success();
    assert!(cluster.agents().is_empty());
    let again = cluster.operator("up", &["--detach"]).success();
    assert!(!again.contains("-server -bootstrap\n"), "{again}");
    assert_eq!(cluster.status()["status"]["clusterID"], status["clusterID"]);
    assert_eq!(
        cluster
            .server(1)
            .get("/v1/kv/who?raw")
            .expect("an answer")
            .text(),
        "a client"
    );

    let refused = cluster.operator("destroy", &[]).failure();
    assert!(refused.contains("--yes"), "{refused}");
    cluster.operator("destroy", &["--yes"]).success();
    assert!(cluster.agents().is_empty() && !cluster.dir().exists());
}

/// Checks that each step is printed in order, with its evidence.
fn assert_steps_are_printed_in_order(output: &str) {
    let mut rest = output;
    for part in [
        "reserve the bootstrap for demo-server-0",
        "start demo-server-0 on 127.0.0.1 with -server -bootstrap",
        "demo-server-0: [INFO] consul: cluster leadership acquired",
        "record the cluster id",
        "start demo-server-1 on 127.0.0.2 and demo-server-2 on 127.0.0.3 with -server, without -bootstrap",
        "join demo-server-1 to demo-server-0 at 127.0.0.1",
        "Successfully joined cluster by contacting 1 nodes.",
        "verified: raft.num_peers = 2 on demo-server-0; raft.last_log_index = ",
        "start demo-server-0 on 127.0.0.1 again, without -bootstrap",
        "start client demo-client-0 on 127.0.0.11 and demo-client-1 on 127.0.0.12",
        "steady: 3 of 3 servers vote",
        "web interface: http://127.0.0.1:8500/ui/",
        "agent members -http-addr=127.0.0.1:8500\n",
    ] {
        let at = rest
            .find(part)
            .unwrap_or_else(|| panic!("{part:?} is missing, or at the wrong position:\n{output}"));
        rest = &rest[at..];
    }
    for line in [
        "demo-server-1: [WARN] raft: EnableSingleNode disabled, and no known peers. Aborting election.",
        "demo-server-2: [WARN] raft: EnableSingleNode disabled, and no known peers. Aborting election.",
        "demo-server-0: [INFO] raft: Added peer 127.0.0.2:8300, starting replication",
        "demo-server-0: [INFO] raft: Added peer 127.0.0.3:8300, starting replication",
        "demo-server-0 leaves gracefully, to restart without -bootstrap",
    ] {
        assert!(output.contains(line), "{line:?} is missing:\n{output}");
    }
}

/// Checks that `operator plan` finds no step for the observed state.
fn assert_plan_is_steady(cluster: &LocalCluster) {
    let observed = cluster.folder.path().join("observed.yaml");
    fs::write(
        &observed,
        cluster.operator("status", &["-o", "observed"]).success(),
    )
    .expect("a writable folder");
    let file = cluster.file();
    let plan = [
        "plan",
        "-f",
        path(&file),
        "--observed",
        path(&observed),
        "--bind-base",
        &cluster.block.ip(1).to_string(),
    ];
    assert!(run("operator", &plan).success().starts_with("next: steady"));
}

/// Step 7 of the manual.
fn assert_client_write_is_on_all_servers(cluster: &LocalCluster) {
    let client = Http {
        address: cluster.block.socket(11, 8500),
    };
    assert_eq!(
        client
            .put("/v1/kv/who", "a client")
            .expect("an answer")
            .status,
        200
    );
    for number in 0..3 {
        assert_eq!(
            cluster
                .server(number)
                .get("/v1/kv/who?raw")
                .expect("an answer")
                .text(),
            "a client"
        );
    }
}
