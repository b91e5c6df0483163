//! Third-party clients against three servers and a client agent.
//!
//! Each client is built from its registry at a pinned version, or comes from Debian. A test fails if the tool that builds
//! its client is missing: none is skipped silently. The tests read the requests of a client from the logs of the agents,
//! and compare them with the compatibility page.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use tests::{Cluster, SERVERS};

mod compatibility;
mod consul_api;
mod consul_suite;
mod curl;
mod dig;
mod prometheus;
mod protected;
mod python_suite;
mod requests;
mod scripts;

/// Runs a command, which must succeed, and returns its stdout.
#[track_caller]
fn run(command: &mut Command) -> String {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}:\n{text}{errors}");
    text
}

/// The directory with the source of a client.
fn source(language: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("clients")
        .join(language)
}

/// Starts three servers and the client agent D, all of which log every request.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    for name in ["A", "B", "C", "D", "E", "F"] {
        cluster[name].set_common_flags(&["-log-level", "debug"]);
    }
    cluster.form();
    let b = cluster.address("B");
    cluster["D"].start(&["-retry-join", &b]);
    cluster["D"].wait_until_up();
    cluster["D"].wait_for_leader();
    cluster
}

/// HTTP addresses of a leader, a follower and the client agent: each handles requests in a different way.
fn addresses(cluster: &Cluster) -> [SocketAddr; 3] {
    let leader = cluster.leader_among(&SERVERS);
    let follower = SERVERS.into_iter().find(|name| *name != leader);
    let names = [leader.as_str(), follower.expect("three servers"), "D"];
    names.map(|name| cluster[name].http().address)
}

/// Checks the output of a client: every line must end with `: ok`.
#[track_caller]
fn assert_ok(output: &str) {
    let is_ok = output.lines().all(|line| line.ends_with(": ok"));
    assert!(is_ok && !output.is_empty(), "{output}");
}

/// A command for a program from a Debian package, which must be installed.
#[track_caller]
fn tool(name: &str, package: &str) -> Command {
    let found = std::env::var_os("PATH")
        .is_some_and(|path| std::env::split_paths(&path).any(|folder| folder.join(name).is_file()));
    assert!(
        found,
        "{name} is missing: install it with `apt-get install {package}`"
    );
    Command::new(name)
}
