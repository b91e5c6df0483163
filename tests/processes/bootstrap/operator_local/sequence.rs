//! Tests of bootstrapping a cluster from a file, and of applying changes to that file.

use std::collections::BTreeSet;

use tests::local_cluster::LocalCluster;
use tests::{eventually, run};

#[test]
#[ignore = "make test-all"]
fn killed_agents_are_restarted_and_file_changes_are_applied() {
    let cluster = LocalCluster::new("{servers: 3, clients: 1, updatePolicy: {minReadySeconds: 0}}");
    let mut up = cluster.up();
    cluster.wait_until_steady(3);
    let before = cluster.pid("demo-server-2");
    for name in ["demo-server-2", "demo-client-0"] {
        cluster.kill(name);
    }
    cluster.wait_for("the killed agents are back", |status| {
        status["readyServers"] == 3 && status["clients"] == 1 && status["phase"] == "Running"
    });
    assert_ne!(cluster.pid("demo-server-2"), before);

    cluster.write("{servers: 5, clients: 1, updatePolicy: {minReadySeconds: 0}}");
    cluster.wait_until_steady(5);
    cluster.write("{servers: 3, clients: 0, updatePolicy: {minReadySeconds: 0}}");
    cluster.wait_until_steady(3);
    eventually("three agents are left", || match cluster.agents().len() {
        3 => Ok(()),
        other => Err(format!("{other} run")),
    });

    // Agents reload some settings at once. For other settings they restart, one at a time.
    let pids = || -> BTreeSet<u32> { cluster.agents().into_iter().map(|(pid, _)| pid).collect() };
    let before = pids();
    cluster.write("{servers: 3, config: {log_level: debug}, updatePolicy: {minReadySeconds: 0}}");
    eventually("every server has the new log level", || {
        let levels = (0..3).map(|number| {
            let reply = cluster.server(number).get("/v1/agent/self");
            let reply = reply.map_err(|error| error.to_string())?;
            Ok::<_, String>(reply.json()["DebugConfig"]["Logging"]["LogLevel"].to_string())
        });
        let levels = levels.collect::<Result<Vec<_>, String>>()?;
        let all = levels.iter().all(|level| level == "\"DEBUG\"");
        all.then_some(()).ok_or(levels.join(", "))
    });
    assert_eq!(pids(), before);

    let spec = "servers: 3, config: {log_level: debug, raft_trailing_logs: 5000}, updatePolicy: {minReadySeconds: 0}";
    cluster.write(&format!("{{{spec}}}"));
    cluster.wait_for("every server has restarted", |status| {
        status["phase"] == "Running" && status["readyServers"] == 3 && pids().is_disjoint(&before)
    });

    // Hibernation stops all agents, and resuming brings back the same cluster.
    let id = cluster.status()["status"]["clusterID"].clone();
    let put = cluster.server(0).put("/v1/kv/who", "before");
    assert_eq!(put.expect("an answer").status, 200);
    cluster.write(&format!("{{{spec}, hibernate: true}}"));
    cluster.wait_for("the cluster is hibernated", |status| {
        status["phase"] == "Hibernated"
    });
    assert!(cluster.agents().is_empty());
    cluster.write(&format!("{{{spec}}}"));
    assert_eq!(cluster.wait_until_steady(3)["clusterID"], id);
    let kept = cluster.server(0).get("/v1/kv/who?raw");
    assert_eq!(kept.expect("an answer").text(), "before");

    // An invalid file changes nothing.
    cluster.write("{servers: 4}");
    eventually("the error is reported", || {
        let output = cluster.log();
        if output.contains("servers must be 1, 3, 5 or 7, got 4") {
            Ok(())
        } else {
            Err(output)
        }
    });
    assert_eq!(cluster.agents().len(), 3);
    assert_eq!(up.interrupt(), Some(0), "{}", cluster.log());
    assert!(
        cluster.agents().is_empty(),
        "without --detach no agent outlives the operator"
    );
    assert!(
        cluster.log().contains("operator local up "),
        "{}",
        cluster.log()
    );
}

#[test]
fn a_single_server_runs_without_the_bootstrap_flag_and_gives_a_warning() {
    let cluster = LocalCluster::new("{servers: 1}");
    let output = cluster.operator("up", &["--detach"]);
    assert!(
        output
            .stderr
            .contains("warning: spec.servers: one server has no fault tolerance"),
        "{output:?}"
    );
    output.success();
    assert!(
        cluster
            .agents()
            .iter()
            .all(|(_, line)| !line.contains("-bootstrap"))
    );
    assert_eq!(
        cluster
            .server(0)
            .put("/v1/kv/a", "b")
            .expect("an answer")
            .status,
        200
    );
    cluster.operator("destroy", &["--yes"]).success();
}

#[test]
#[ignore = "make test-all"]
fn up_command_without_a_spec_file_starts_three_servers_and_two_clients() {
    let cluster = LocalCluster::new("{}");
    let mut arguments = cluster.arguments("up");
    arguments.retain(|word| *word != cluster.file().display().to_string());
    arguments.push("--detach".to_owned());
    let output = run("operator", &arguments).success();
    assert!(output.contains("steady: 3 of 3 servers vote"), "{output}");
    assert_eq!(cluster.agents().len(), 5);
}
