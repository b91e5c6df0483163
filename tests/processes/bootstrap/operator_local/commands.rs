//! Tests of how the `operator local` commands find a cluster, and of their output.

use std::net::TcpListener;
use std::process::Command;

use tests::local_cluster::LocalCluster;
use tests::{Output, binary};

/// Runs `operator local` in the cluster's directory without `--dir`, as the manual does.
fn local(cluster: &LocalCluster, arguments: &[&str]) -> Output {
    let mut command = Command::new(binary("operator"));
    command.arg("local").args(arguments);
    finish(command.current_dir(cluster.folder.path()))
}

fn finish(command: &mut Command) -> Output {
    let output = command.output().expect("the program runs");
    Output {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

fn up(cluster: &LocalCluster) -> Output {
    let base = cluster.block.ip(1).to_string();
    local(
        cluster,
        &["up", "cluster.yaml", "--detach", "--bind-base", &base],
    )
}

#[test]
fn a_start_that_fails_on_a_busy_port_leaves_no_cluster_directory() {
    let cluster = LocalCluster::new("{servers: 1}");
    let _busy = TcpListener::bind(cluster.block.socket(1, 8500)).expect("a free port");

    let error = up(&cluster).failure();
    assert!(error.contains("Address already in use"), "{error}");
    assert!(!cluster.folder.path().join(".consulcluster").exists());
}

#[test]
fn local_cluster_status_shows_pids_and_up_resumes_the_cluster_after_down() {
    let cluster = LocalCluster::new("{servers: 1}");
    // Earlier releases left such a directory behind after a failed start.
    let leftover = cluster.folder.path().join(".consulcluster/other");
    std::fs::create_dir_all(&leftover).expect("a new directory");
    std::fs::write(leftover.join("lock"), "").expect("a new file");

    let started = up(&cluster).success();
    let pid = cluster.pid("demo-server-0");
    let line = format!("demo-server-0: PID {pid}, log in .consulcluster/demo/demo-server-0.log\n");
    assert!(started.contains(&line), "{started}");
    let table = local(&cluster, &["status"]).success();
    let is_row =
        |line: &str| line.starts_with("demo-server-0 ") && line.ends_with(&format!(" {pid}"));
    assert!(table.lines().any(is_row), "{table}");
    let address = format!("-http-addr={}", cluster.block.socket(1, 8500));
    let screen = tests::run("agent", &["status", &address]).stdout;
    assert!(screen.contains(&format!(", PID {pid}\n")), "{screen}");

    local(&cluster, &["down"]).success();
    let stopped = local(&cluster, &["status"]);
    assert_eq!(stopped.code, Some(2), "{stopped:?}");
    assert!(
        stopped.stdout.starts_with("demo is stopped;"),
        "{stopped:?}"
    );
    assert!(!stopped.stdout.contains("CRITICAL"), "{stopped:?}");

    let resumed = local(&cluster, &["up", "--resume", "--detach"]).success();
    assert!(resumed.contains("steady: 1 of 1"), "{resumed}");
}

#[test]
fn output_is_coloured_only_on_a_terminal_with_no_color_unset() {
    let cluster = LocalCluster::new("{servers: 1}");
    let operator = binary("operator").display().to_string();
    let agent = binary("agent").display().to_string();
    let lines = [
        format!("{operator} {} --detach", cluster.arguments("up").join(" ")),
        format!("{operator} {}", cluster.arguments("status").join(" ")),
        format!(
            "{agent} status -http-addr={}",
            cluster.block.socket(1, 8500)
        ),
    ];

    for line in &lines {
        let has_colour = |program: &str, arguments: &[&str], no_color: &str| {
            let mut command = Command::new(program);
            command.args(arguments).env("TERM", "xterm");
            let output = finish(command.env("NO_COLOR", no_color));
            assert!(output.stdout.contains("demo-server-0"), "{output:?}");
            output.stdout.contains("\x1b[0m")
        };
        let in_terminal = ["--quiet", "--command", line, "/dev/null"];
        assert!(has_colour("script", &in_terminal, ""), "{line}");
        assert!(!has_colour("script", &in_terminal, "1"), "{line}");
        assert!(!has_colour("sh", &["-c", line], ""), "{line}");
    }
}
