//! Tests of `agent status`. Each test causes a problem, follows the printed remedy, and checks that the problem disappears.

mod alarms;
mod certificates;
mod command_line;
mod datacenters;
mod outage;
mod rebuild;
mod secured;
mod servers;

use std::process::Command;

use serde_json::Value;
use tests::{Cluster, Output, binary, eventually};

/// A problem as `agent status` reports it.
struct Remedy {
    problem: Value,
    /// The human-readable output of `agent status`.
    screen: Output,
}

fn status(cluster: &Cluster, asked: &str) -> Result<Value, String> {
    let output = cluster[asked].cli(&["status", "-format=json"]);
    serde_json::from_str(&output.stdout).map_err(|_| format!("{output:?}"))
}

/// Waits for a problem of this kind that contains `part`.
#[track_caller]
fn wait_for_problem(cluster: &Cluster, asked: &str, kind: &str, part: &str) -> Remedy {
    eventually(&format!("{asked} reports {kind} with {part:?}"), || {
        let status = status(cluster, asked)?;
        let mut problems = status["Problems"].as_array().expect("a list").iter();
        let problem =
            problems.find(|problem| problem["Kind"] == kind && problem.to_string().contains(part));
        let problem = problem.ok_or(format!("{status:#}"))?.clone();
        let screen = cluster[asked].cli(&["status"]);
        let mut steps = problem["Steps"].as_array().expect("a list").iter();
        let is_shown = |text: &Value| screen.stdout.contains(text.as_str().expect("a string"));
        if steps.all(|step| is_shown(&step["Text"]) && is_shown(&step["Command"])) {
            Ok(Remedy { problem, screen })
        } else {
            Err(format!("{screen:?}"))
        }
    })
}

/// Waits until the problems are of exactly these kinds.
#[track_caller]
fn wait_for_kinds(cluster: &Cluster, asked: &str, kinds: &[&str]) {
    eventually(&format!("{asked} reports {kinds:?}"), || {
        let status = status(cluster, asked)?;
        let problems = status["Problems"].as_array().expect("a list").iter();
        let found: Vec<_> = problems.map(|problem| &problem["Kind"]).collect();
        (found == kinds.iter().collect::<Vec<_>>())
            .then_some(())
            .ok_or(format!("{status:#}"))
    });
}

/// Runs a command line in a shell as if on the machine of `node`, where the default address is that of the node's agent.
fn shell(cluster: &Cluster, node: &str, line: &str) -> Output {
    let programs = binary("agent").parent().expect("a directory").to_owned();
    let address = match node {
        "" => cluster["H"].http().address,
        node => cluster[node].http().address,
    };
    let output = Command::new("/bin/sh")
        .args(["-c", line])
        .env("PATH", programs)
        .env("CONSUL_HTTP_ADDR", address.to_string())
        .output()
        .expect("sh runs");
    Output {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

impl Remedy {
    fn field(&self, number: usize, name: &str) -> &str {
        let found = self.problem["Steps"][number - 1][name].as_str();
        found.unwrap_or_else(|| panic!("no step {number} in {}", self.problem))
    }

    /// Runs the command of a step on the node that the step names.
    #[track_caller]
    fn run(&self, cluster: &Cluster, number: usize) -> Output {
        let command = self.field(number, "Command");
        assert_ne!(command, "", "{}", self.problem);
        shell(cluster, self.field(number, "Node"), command)
    }

    /// Checks that the text of a step contains `part`, which describes what the test does next.
    #[track_caller]
    fn says(&self, number: usize, part: &str) {
        assert!(
            self.field(number, "Text").contains(part),
            "{}",
            self.problem
        );
    }

    /// Extracts the `retry_join` setting from the text of a step, and returns it as a flag.
    fn retry_join(&self, number: usize) -> String {
        let mut code = self.field(number, "Text").split('`');
        let setting = code.find(|code| code.starts_with("retry_join = "));
        format!("-hcl={}", setting.expect("the setting"))
    }
}

#[track_caller]
fn put(cluster: &Cluster, path: &str, body: &str) {
    let reply = cluster["A"].http().put(path, body).expect("a response");
    assert_eq!(reply.status, 200, "{}", reply.text());
}

/// Starts servers that form a cluster and keep failed servers in the Raft configuration.
fn servers(names: &[&str]) -> Cluster {
    let mut cluster = Cluster::new();
    let expect = format!("-bootstrap-expect={}", names.len());
    let first = cluster.address(names[0]);
    for name in names {
        let keep = "-hcl=autopilot { cleanup_dead_servers = false }";
        cluster[*name].start(&[
            "-server",
            &expect,
            keep,
            "-retry-join",
            &first,
            "-retry-interval=1s",
        ]);
    }
    cluster.wait_for_voters(names);
    cluster
}
