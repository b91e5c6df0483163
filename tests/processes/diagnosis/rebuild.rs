//! The remedy for the loss of all servers, in a cluster with ACLs whose client keeps running.

use serde_json::Value;
use tests::{Cluster, eventually};

use super::shell;

const ROOT: &str = "0b7e3c52-8d41-4f6a-9c15-2e7a4d9b6f30";
const RECOVERY: &str = "7c1d9e84-3b52-4a07-8f6e-5d2a0c4b9e13";

/// Waits until `agent status` prints a step that contains `part`, and returns that step.
#[track_caller]
fn wait_for_step(cluster: &Cluster, asked: &str, token: &str, part: &str) -> Value {
    eventually(&format!("{asked} advises {part}"), || {
        let output = cluster[asked].cli(&["status", "-format=json", "-token", token]);
        let status: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        let problems = status["Problems"].as_array().into_iter().flatten();
        let mut steps = problems
            .flat_map(|problem| problem["Steps"].as_array())
            .flatten();
        let step = steps.find(|step| step.to_string().contains(part));
        step.cloned().ok_or(format!("{output:?}"))
    })
}

#[test]
fn lost_cluster_is_rebuilt_from_a_snapshot_while_its_client_runs() {
    let mut cluster = Cluster::new();
    let settings = format!(
        r#"-hcl=retry_interval = "1s" acl {{ enabled = true default_policy = "deny"
            tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" agent_recovery = "{RECOVERY}" }} }}"#
    );
    let [old, new, client] =
        ["A", "B", "D"].map(|name| format!("-retry-join={}", cluster.address(name)));
    let file = cluster.path("state.snap").display().to_string();
    let force_leave = |cluster: &Cluster, asked: &str| {
        let path = format!("/v1/agent/force-leave/A?prune&token={RECOVERY}");
        cluster[asked]
            .http()
            .put(&path, "")
            .expect("a response")
            .status
    };

    cluster["A"].start(&["-server", "-bootstrap", &settings]);
    cluster["D"].start(&[&old, &new, &settings]);
    cluster["D"].wait_for_token(ROOT);
    cluster["D"].put(&format!("/v1/kv/key?token={ROOT}"), "saved");
    cluster["A"]
        .cli(&["snapshot", "save", "-token", ROOT, &file])
        .success();
    assert_eq!(force_leave(&cluster, "A"), 403);

    cluster["A"].kill();
    wait_for_step(&cluster, "D", RECOVERY, "The clients can keep running");
    assert_eq!(force_leave(&cluster, "D"), 403);

    cluster["B"].start(&["-server", "-bootstrap-expect=1", &client, &settings]);
    let step = wait_for_step(&cluster, "B", RECOVERY, "force-leave");
    assert_eq!(cluster["B"].leader().as_deref(), Ok(""));
    let [node, command] = ["Node", "Command"].map(|name| step[name].as_str().expect("a string"));
    shell(
        &cluster,
        node,
        &format!("CONSUL_HTTP_TOKEN={RECOVERY} {command}"),
    )
    .success();

    cluster["B"].wait_for_token(ROOT);
    assert_eq!(force_leave(&cluster, "B"), 403);
    wait_for_step(&cluster, "B", ROOT, "agent snapshot restore");
    cluster["B"]
        .cli(&["snapshot", "restore", "-token", ROOT, &file])
        .success();
    eventually("the client reads the restored data", || {
        let reply = cluster["D"].get(&format!("/v1/kv/key?raw&token={ROOT}"));
        (reply.text() == "saved").then_some(()).ok_or(reply.text())
    });
}
