//! Tests of how `agent exec` runs a command and returns its output.

use std::fs;
use std::process::Command;

use serde_json::Value;
use tests::{Cluster, Process, binary, eventually};

/// Shell code that waits for the file `released`, with a timeout.
const UNTIL_RELEASED: &str = "for _ in $(seq 6000); do test -e released && break; sleep 0.01; done";

/// Server A, and client D, which runs commands.
fn start() -> Cluster {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    let join = format!("-retry-join={}", cluster.address("A"));
    cluster["D"].start(&[
        &join,
        "-retry-interval=1s",
        "-hcl=disable_remote_exec = false",
    ]);
    cluster["D"].wait_until_up();
    eventually("both nodes are in the catalog", || {
        let nodes = cluster["D"].get("/v1/catalog/nodes").text();
        let has_both = nodes.contains(r#""A""#) && nodes.contains(r#""D""#);
        has_both.then_some(()).ok_or(nodes)
    });
    cluster
}

/// Sends a script through A. The command waits 10 s for further responses.
fn exec(cluster: &Cluster, script: &str) -> Process {
    let file = cluster.folder().join("script");
    let script = format!("cd {}\n{script}", cluster.folder().display());
    fs::write(&file, script).expect("a file");
    let mut command = Command::new("sh");
    command.args(["-c", r#"exec "$0" exec -wait=10s -verbose "$1" - <"$2""#]);
    let address = format!("-http-addr={}", cluster["A"].http().address);
    command.arg(binary("agent")).arg(address).arg(file);
    Process::start("exec", command)
}

#[test]
fn exec_runs_a_script_without_a_shebang_and_keeps_stdout_and_stderr_in_order() {
    let cluster = start();
    let exec = exec(
        &cluster,
        "printf 1; printf 2 >&2; printf 3; printf 4 >&2; echo 5",
    );
    exec.wait_for_line("D: finished with exit code 0");
    let printed = exec.stdout();
    let lines = printed
        .lines()
        .filter_map(|line| line.strip_prefix("    D: "));
    assert_eq!(lines.collect::<String>(), "12345");
}

#[test]
fn exec_sends_heartbeats_after_the_command_has_closed_its_output() {
    let cluster = start();
    let exec = exec(&cluster, &format!("exec >/dev/null 2>&1; {UNTIL_RELEASED}"));
    exec.wait_for_line("D: heartbeat received");
    fs::write(cluster.folder().join("released"), "").expect("a file");
    exec.wait_for_line("D: finished with exit code 0");
}

#[test]
fn exec_command_finishes_even_if_uploading_its_output_fails_temporarily() {
    let cluster = start();
    let a = &cluster["A"];
    let d = &cluster["D"];
    let exec = exec(
        &cluster,
        &format!("echo started; {UNTIL_RELEASED}; echo ended"),
    );
    exec.wait_for_line("D: started");
    let address = format!("-address={}", d.http().address.ip());
    a.cli(&["operator", "limit", &address, "-rate=0"]).success();
    eventually("D is limited", || {
        let status = d.get("/v1/kv/none").status;
        (status == 429).then_some(()).ok_or(status)
    });
    fs::write(cluster.folder().join("released"), "").expect("a file");
    eventually("a write is refused", || {
        let top = a.json("/v1/operator/top");
        let mut routes = top["Routes"].as_array().into_iter().flatten();
        let is_refused =
            |row: &Value| row["Name"] == "RPC KVS.Apply" && row["Counts"]["Refused"] != 0;
        routes.any(is_refused).then_some(()).ok_or(top.to_string())
    });
    a.cli(&["operator", "limit", &address, "-remove"]).success();
    exec.wait_for_line("D: ended");
    exec.wait_for_line("D: finished with exit code 0");
}
