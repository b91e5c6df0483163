//! Runs a part of the benchmark in a network namespace of its own. That requires `ip`, and either root or a kernel that allows
//! unprivileged user namespaces.

use std::process::{Command, Stdio};

use crate::cores;
use crate::table::Row;

/// The environment variable that names the part for the process inside the namespace.
const INSIDE: &str = "BENCH_INSIDE";

/// Returns the part to measure if [`run_inside`] has started this process.
pub(crate) fn part_inside() -> Option<String> {
    std::env::var(INSIDE).ok()
}

/// Runs this binary again in a new network namespace, and returns the rows that it prints. When that process ends, for any
/// reason, its agents are killed.
pub(crate) fn run_inside(part: &str) -> Vec<Row> {
    let program = std::env::current_exe().expect("this program has a path");
    let root = rustix::process::geteuid().is_root();
    let mut command = Command::new("unshare");
    if !root {
        command.args(["--user", "--map-root-user"]);
    }
    command
        .args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"])
        .arg("--")
        .arg(program)
        .env(INSIDE, part)
        .stderr(Stdio::inherit());
    let output = cores::with_all(|| command.output());
    let output = output.unwrap_or_else(|e| panic!("cannot run unshare: {e}"));
    assert!(output.status.success(), "{part}: {}", output.status);
    serde_json::from_slice(&output.stdout).expect("its last step is to print the rows")
}
