//! The kubectl plugin with a real API server, called as `kubectl consulcluster`.

use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tests::{Http, Process, Resource, TestEnv, binary, output_of, run_command, wait_for};

/// Token in the configuration of a cluster. It has no effect, because ACLs are off.
const TOKEN: &str = "8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11";

/// Runs a command. Returns its stdout, or only its stderr if it failed.
pub(crate) fn stdout_or_stderr(command: &mut Command) -> Result<String, String> {
    let output = output_of(command);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}

/// Runs the plugin, with a link to it on the PATH.
struct Plugin<'a> {
    env: &'a TestEnv,
    folder: tempfile::TempDir,
}

impl<'a> Plugin<'a> {
    fn in_env(env: &'a TestEnv) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        symlink(
            binary("operator"),
            folder.path().join("kubectl-consulcluster"),
        )
        .expect("a symbolic link");
        Self { env, folder }
    }

    /// `kubectl consulcluster ARGUMENTS`.
    fn command(&self, arguments: &[&str]) -> Command {
        let plugin_folder = self.folder.path().to_owned();
        let path = std::env::var_os("PATH").unwrap_or_default();
        let folders: Vec<PathBuf> = std::iter::once(plugin_folder)
            .chain(std::env::split_paths(&path))
            .collect();
        let mut command = Command::new("kubectl");
        command
            .arg("consulcluster")
            .args(arguments)
            .args(["--namespace", &self.env.namespace])
            .env("PATH", std::env::join_paths(folders).expect("folders"));
        command
    }

    /// Runs a command line in a shell that finds the plugin, and returns its stdout.
    fn shell(&self, line: &str) -> String {
        let mut shell = Command::new("sh");
        let plugin = self.command(&[]);
        let variables = plugin.get_envs();
        shell.envs(variables.filter_map(|(name, value)| Some((name, value?))));
        let output = output_of(shell.args(["-c", line]));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Waits until a command line prints a remedy that starts with `start`, and returns the line of the remedy.
    fn remedy(&self, line: &str, start: &str) -> String {
        wait_for(&format!("a remedy with {start}"), || {
            let text = self.shell(line);
            let found = text.lines().find(|line| line.trim().starts_with(start));
            found.map(str::to_owned).ok_or(text)
        })
    }

    /// Runs the plugin. Returns its stdout, or its stderr if it failed.
    fn run(&self, arguments: &[&str]) -> Result<String, String> {
        stdout_or_stderr(&mut self.command(arguments))
    }

    #[track_caller]
    fn run_ok(&self, arguments: &[&str]) -> String {
        self.run(arguments)
            .unwrap_or_else(|message| panic!("{arguments:?}: {message}"))
    }

    #[track_caller]
    fn assert_fails_with(&self, arguments: &[&str], expected: &str) {
        // On a busy machine, all servers can miss the plugin's time limit.
        let message = wait_for("a server responds", || {
            let message = self.run(arguments).expect_err("the command succeeded");
            if message.contains("check that you may use pods/proxy") {
                return Err(message);
            }
            Ok(message)
        });
        assert!(message.contains(expected), "{arguments:?}: {message}");
        assert_eq!(
            message.trim().lines().count(),
            1,
            "{arguments:?}: {message}"
        );
    }
}

#[test]
fn plugin_commands_status_bootstrap_log_logs_and_report_describe_a_running_cluster() {
    let env = TestEnv::new("plugin-shows");
    let plugin = Plugin::in_env(&env);
    plugin.assert_fails_with(&["status"], "there is no ConsulCluster in namespace");
    let config = json!({"acl": {"tokens": {"default": TOKEN}}});
    env.apply("c", json!({"servers": 3, "config": config}));
    env.wait_ready("c");
    plugin.assert_fails_with(&["logs", "d"], "there is no ConsulCluster \"d\"");

    let leader = env.leader("c", 3).expect("there is a leader");
    let status_text = plugin.run_ok(&["status", "c"]);
    for expected in ["c-server-0", "c-server-1", "c-server-2", &leader] {
        assert!(
            status_text.contains(expected),
            "no {expected}: {status_text}"
        );
    }

    let log = plugin.run_ok(&["bootstrap-log"]);
    let last: Vec<&str> = log.lines().rev().take(2).collect();
    assert!(
        last[0].starts_with("cluster id ") && last[1].starts_with("Bootstrapped is True for "),
        "{log}"
    );
    let times: Vec<&str> = log
        .lines()
        .filter(|line| line.starts_with("20"))
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    assert!(times.len() > 3 && times.is_sorted(), "{log}");

    let all = plugin.run_ok(&["logs", "c"]);
    for number in 0..3 {
        let prefix = format!("c-server-{number}: ");
        assert!(all.lines().any(|line| line.starts_with(&prefix)), "{all}");
    }

    for server in ["2", "c-server-2"] {
        let tail = plugin.run_ok(&["logs", "c", "--server", server, "--tail", "2"]);
        assert_eq!(tail.lines().count(), 2, "{tail}");
        assert!(!tail.contains("c-server-2: "), "{tail}");
    }
    plugin.assert_fails_with(
        &["logs", "c", "--server", "9"],
        "there is no server \"9\": c-server-0, c-server-1, c-server-2",
    );
    check_report(&plugin);
}

#[test]
#[ignore = "make test-all"]
fn the_remedies_of_the_status_work_as_printed() {
    let env = TestEnv::new("plugin-remedies");
    let plugin = Plugin::in_env(&env);
    env.apply("c", json!({"servers": 3}));
    let before = env.wait_ready("c");
    let agent = |verb: &str| {
        let namespace = &env.namespace;
        format!(
            "kubectl exec c-server-0 -n {namespace} -- /bin/agent {verb} -token-file=/consul/secure/token"
        )
    };
    let status = format!("kubectl consulcluster status -n {}", env.namespace);
    let servers = env.servers("c");
    let nodes = servers.iter().map(|pod| pod["spec"]["nodeName"].as_str());
    let tolerance = u8::from(nodes.collect::<std::collections::BTreeSet<_>>().len() == 3);
    // The operator creates the agent token just before the cluster becomes Ready, and agents only use it at their next retry.
    wait_for("a diagnosis without remedies", || {
        let text = plugin.shell(&status);
        let is_sound = text.contains(&format!("failure tolerance {tolerance}"))
            && !text.contains("kubectl exec");
        is_sound.then_some(()).ok_or(text)
    });
    plugin.shell(&format!("{} -enable -reason=broken", agent("maint")));
    let checks = plugin.shell(&plugin.remedy(&status, "kubectl exec"));
    assert!(checks.contains("broken"), "{checks}");

    for number in [1, 2] {
        let claim = Resource::CLAIMS.one(&env.namespace, &format!("data-c-server-{number}"));
        env.kube.delete(&claim).expect("deleted");
    }
    for number in [1, 2] {
        env.kill_pod(&format!("c-server-{number}"));
    }

    let status = plugin.remedy(&agent("status"), "kubectl consulcluster status");
    plugin.shell(&plugin.remedy(&status, "kubectl patch"));
    let after = env.wait_ready("c");
    assert_eq!(before["status"]["clusterID"], after["status"]["clusterID"]);
}

#[test]
#[ignore = "make test-all"]
fn the_plugin_moves_the_leader_replaces_a_server_and_notices_a_dead_operator() {
    let env = TestEnv::new("plugin-servers");
    let plugin = Plugin::in_env(&env);
    env.apply("c", json!({"servers": 3}));
    let before = env.wait_ready("c");
    plugin.assert_fails_with(
        &["transfer-leader", "--to", "3"],
        "there is no server \"3\"",
    );
    let moved = wait_for("a transfer", || {
        plugin.run(&["transfer-leader", "--to", "2"])
    });
    assert_eq!(moved, "c-server-2 is the leader\n");
    wait_for("c-server-2 is the leader", || {
        (env.leader("c", 3).as_deref() == Some("c-server-2"))
            .then_some(())
            .ok_or("not yet")
    });

    let uids = env.server_uids("c");
    wait_for("a replacement", || {
        plugin.run(&["replace", "--server", "2", "--delete-volume"])
    });
    plugin.assert_fails_with(
        &["replace", "--server", "c-server-1"],
        "c-server-1 cannot be stopped",
    );
    env.wait_one_replaced("c", &uids);
    let id = |cluster: &Value| cluster["status"]["members"][2]["nodeID"].clone();
    wait_for("the server has a new node ID", || {
        let now = env.wait_ready("c");
        (id(&now) != id(&before)).then_some(()).ok_or(now)
    });

    let status = plugin.run_ok(&["status"]);
    assert!(
        status.contains("Burstable") && !status.contains("not running"),
        "{status}"
    );

    let scale = [
        "scale",
        "deployment",
        "--all",
        "--replicas=0",
        "-n",
        &env.namespace,
    ];
    tests::kubectl(&scale).expect("the operator is stopped");
    let status = wait_for(
        "the plugin reports that the operator is not running",
        || {
            let status = plugin.run(&["status"])?;
            if status.contains("not running since") {
                Ok(status)
            } else {
                Err(status)
            }
        },
    );
    assert!(
        status.starts_with(&format!("c in {}: unknown", env.namespace)),
        "{status}"
    );
    println!("{status}");
}

/// Collects a report on cluster `c`, which has three servers and [`TOKEN`].
fn check_report(plugin: &Plugin<'_>) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("report.tar.gz");
    let file = file.to_str().expect("the path is text");
    let printed = plugin.run_ok(&["report", "c", "--output", file, "--duration", "1s"]);
    assert_eq!(printed.trim(), file);
    let tar = |what: &str| run_command(Command::new("tar").args([what, file])).expect("an archive");
    let names = tar("-tzf");
    let text = tar("-xzOf");
    for name in [
        "/README.txt\n",
        "/status.txt\n",
        "/objects/consulclusters.yaml\n",
        "/objects/events.yaml\n",
        "/objects/nodes.yaml\n",
        "/agents/c-server-0/host.json\n",
        "/agents/c-server-1/autopilot-state.json\n",
        "/agents/c-server-2/metrics-recorded.json\n",
        "/logs/c-server-2/agent.log\n",
        "/operator/deployments.yaml\n",
        "/operator.log\n",
    ] {
        assert!(names.contains(name), "no {name}: {names}\n{text}");
    }
    assert!(text.contains("default: <redacted>"), "{text}");
    assert!(!text.contains(TOKEN), "{text}");
}

/// The servers only serve HTTPS, but the browser does not need to trust their CA.
#[test]
#[ignore = "make test-all"]
fn ui_command_switches_to_another_server_when_its_server_is_deleted() {
    let env = TestEnv::new("plugin-ui");
    let plugin = Plugin::in_env(&env);
    let config = json!({"ui_config": {"enabled": true}});
    let tls = json!({"mode": "Generated"});
    let acl = json!({"enabled": true});
    env.apply(
        "c",
        json!({"servers": 3, "config": config, "tls": tls, "acl": acl}),
    );
    env.wait_ready("c");
    let ui = Process::start("ui", plugin.command(&["ui", "c", "--no-open"]));
    let line = ui.wait_for_line("http://").text;
    let address = line.trim_start_matches("http://").trim_end_matches("/ui/");
    let address: SocketAddr = address.parse().expect("an address and a port");
    ui.wait_for_line("get secret c-security");

    let page = || {
        let reply = Http { address }.get("/ui/").map_err(|e| e.to_string())?;
        let text = reply.text();
        let names_server = reply.status == 200 && text.contains("c-server-");
        names_server.then_some(text.clone()).ok_or(text)
    };
    let first = wait_for("the page", page);
    let server = |text: &str| (0..3).find(|number| text.contains(&format!("c-server-{number}")));
    wait_for("the page of another server", || {
        let now = server(&page()?);
        if now != server(&first) {
            return Ok(());
        }
        let pod = format!("c-server-{}", now.expect("it names one"));
        let path = Resource::PODS.one(&env.namespace, &pod);
        let deleted = env.kube.delete(&path);
        Err(format!("deleting {pod}: {deleted:?}"))
    });
}

#[test]
#[ignore = "make test-all"]
fn the_plugin_takes_snapshots_pauses_and_restarts() {
    let env = TestEnv::new("plugin-changes");
    let plugin = Plugin::in_env(&env);
    env.apply("c", json!({"servers": 1}));
    env.wait_ready("c");
    let spec = |field: &str| -> Value { env.get("c").expect("it is there")["spec"][field].clone() };

    plugin.assert_fails_with(&["ui"], "is disabled; to enable it");
    plugin.assert_fails_with(&["snapshot"], "no destination");
    plugin.assert_fails_with(
        &["snapshot", "--like", "nightly"],
        "there is no ConsulSnapshotSchedule \"nightly\"",
    );
    env.claim("keep");
    plugin.assert_fails_with(&["snapshot", "--pvc", "keep"], "--no-encryption");
    let message = plugin.run_ok(&["snapshot", "c", "--pvc", "keep/by-hand", "--no-encryption"]);
    let made = env.kube.list(Resource::SNAPSHOTS, &env.namespace, "");
    assert_eq!(made.len(), 1, "{message}");
    let status = &made[0]["status"];
    assert_eq!(status["phase"], "Completed", "{status}");
    let location = status["location"].as_str().expect("a location");
    assert!(
        location.contains("by-hand") && message.trim().ends_with(location),
        "{message}"
    );
    let listed = plugin.run_ok(&["list-snapshots", "--pvc", "keep/by-hand"]);
    assert!(
        listed.contains(status["file"].as_str().expect("a file")),
        "{listed}"
    );
    plugin.assert_fails_with(
        &["list-snapshots", "--pvc", "misspelt"],
        "there is no PersistentVolumeClaim",
    );

    assert!(
        plugin
            .run_ok(&["pause"])
            .contains("paused: the operator observes only")
    );
    assert!(plugin.run_ok(&["pause", "c"]).contains("already paused"));
    assert_eq!(spec("paused"), true);
    for verb in ["restart", "hibernate", "wake"] {
        plugin.assert_fails_with(&[verb], "is paused; run");
    }
    assert!(plugin.run_ok(&["resume"]).contains("resumed"));
    assert!(plugin.run_ok(&["resume"]).contains("not paused"));
    assert_ne!(spec("paused"), true);

    let before = env.server_uids("c");
    assert!(plugin.run_ok(&["restart"]).contains("one at a time"));
    env.wait_replaced("c", &before);
    let restarted_at = wait_for("the annotation", || {
        let annotation =
            spec("podMetadata")["annotations"]["consulcluster.dev/restarted-at"].clone();
        annotation
            .as_str()
            .map(str::to_owned)
            .ok_or(annotation.to_string())
    });
    assert!(
        restarted_at.starts_with("20") && restarted_at.ends_with('Z'),
        "{restarted_at}"
    );

    assert!(plugin.run_ok(&["wake"]).contains("not hibernated"));
    assert!(plugin.run_ok(&["hibernate"]).contains("data is kept"));
    assert_eq!(spec("hibernate"), true);
    plugin.assert_fails_with(&["restart"], "is hibernated; run");
    assert!(plugin.run_ok(&["wake"]).contains("waking up"));
    assert_ne!(spec("hibernate"), true);
}
