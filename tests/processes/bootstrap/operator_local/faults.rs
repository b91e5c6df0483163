//! The operator and its agents are killed at random times, and other clusters interfere.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tests::local_cluster::{LocalCluster, condition, kill};
use tests::{Random, binary, eventually};

#[test]
fn bootstrap_continues_after_killing_the_operator_at_every_step() {
    let cluster = LocalCluster::new("{servers: 3, clients: 1}");
    let steps = |output: &str| {
        output
            .lines()
            .filter(|line| line.get(9..12) == Some("s  "))
            .count()
    };
    // Each round lets the operator make one more step than the round before.
    for round in 1.. {
        let mut up = cluster.up();
        let steady = eventually("one more step", || {
            let output = cluster.log();
            match (steps(&output) >= round, output.contains("steady:")) {
                (_, true) => Ok(true),
                (true, false) => Ok(false),
                (false, false) => Err(output),
            }
        });
        up.kill();
        if steady {
            break;
        }
        // Every second round also loses the cached state.
        if round % 2 == 0 && cluster.dir().join("demo-server-0/raft").exists() {
            let _ = fs::remove_file(cluster.dir().join("state.json"));
        }
    }

    let output = cluster.operator("up", &["--detach"]).success();
    assert!(output.contains("steady: 3 of 3"), "{output}");
    let status = cluster.wait_until_steady(3);
    assert_eq!(condition(&status, "Bootstrapped"), "True");
    assert_eq!(
        cluster.clusters_formed(),
        1,
        "exactly one cluster was formed"
    );
    cluster.operator("destroy", &["--yes"]).success();
}

#[test]
fn a_change_that_makes_a_server_exit_is_rolled_back() {
    let cluster = LocalCluster::new("{servers: 3}");
    let _up = cluster.up();
    cluster.wait_until_steady(3);
    let others = || ["demo-server-0", "demo-server-1"].map(|name| cluster.pid(name));
    let before = others();

    cluster.write("{servers: 3, extraArgs: [-no-such-flag]}");
    cluster.wait_for("the rollback", |status| {
        let message = status["message"].to_string();
        status["readyServers"] == 3
            && message.contains("rolled back")
            && message.contains("no-such-flag")
    });
    assert_eq!(others(), before);
    let table = cluster.operator("status", &[]).stdout;
    assert!(
        table.contains("rolled back; correct the cluster's file"),
        "{table}"
    );
    for text in [table, cluster.status().to_string(), cluster.log()] {
        assert!(!text.contains("kubectl"), "{text}");
    }

    let resource = std::fs::read_to_string(cluster.file()).unwrap();
    let mut resource: serde_json::Value = serde_yaml::from_str(&resource).unwrap();
    resource["metadata"]["annotations"]["consulcluster.dev/retry"] = "1".into();
    std::fs::write(cluster.file(), resource.to_string()).unwrap();
    eventually("the second try", || {
        let log = cluster.log();
        (log.matches("restart demo-server-2\n").count() >= 2)
            .then_some(())
            .ok_or(log)
    });

    cluster.write("{servers: 3}");
    cluster.wait_until_steady(3);
}

#[test]
fn a_cluster_that_was_stopped_in_a_rollout_starts_with_the_edited_spec() {
    let cluster = LocalCluster::new("{servers: 1}");
    let mut up = cluster.up();
    cluster.wait_until_steady(1);
    cluster.write("{servers: 1, extraArgs: [-no-such-flag]}");
    cluster.wait_for("the rollback", |status| {
        status["message"].to_string().contains("rolled back")
    });
    up.kill();
    cluster.operator("down", &[]).success();

    cluster.write("{servers: 1, extraArgs: [-log-level=debug]}");
    let output = cluster.operator("up", &["--detach"]).success();
    assert!(!output.contains("restart demo-server-0\n"), "{output}");
    let command = fs::read_to_string(format!("/proc/{}/cmdline", cluster.pid("demo-server-0")));
    assert!(command.unwrap().contains("-log-level=debug"));
}

#[test]
fn retried_step_is_printed_only_once_and_does_not_hide_later_steps() {
    let cluster = LocalCluster::new("{servers: 1}");
    let _up = cluster.up();
    cluster.wait_until_steady(1);
    cluster.write("{servers: 1, config: {log_level: loud}}");
    eventually("the reload fails", || {
        let log = cluster.log();
        log.contains("failed, retrying").then_some(()).ok_or(log)
    });
    cluster.write("{servers: 1, clients: 1}");
    cluster.wait_for("the client runs", |status| status["clients"] == 1);
    let log = cluster.log();
    assert!(log.contains("start client demo-client-0"), "{log}");
    assert_eq!(log.matches("reload demo-server-0").count(), 1, "{log}");
}

#[test]
#[ignore = "make test-all"]
fn random_kills_lose_no_acknowledged_write() {
    const ROUNDS: usize = 60;
    let cluster = LocalCluster::new("{servers: 3, clients: 1}");
    let seed = tests::seed();

    let mut random = Random::new(seed);
    let mut up = cluster.up();
    cluster.wait_until_steady(3);
    let mut written = Vec::new();
    for round in 0..ROUNDS {
        // Sometimes the operator is killed, or all agents at once.
        let agents = cluster.agents();
        match random.below(10) {
            0 => agents.iter().for_each(|(pid, _)| kill(*pid)),
            1 => {
                up.kill();
                up = cluster.up();
            }
            _ if agents.is_empty() => {}
            _ => kill(random.pick(&agents).0),
        }
        for number in 0..3 {
            let key = format!("r{round}n{number}");
            let value = round.to_string();
            let reply = cluster.server(number).put(&format!("/v1/kv/{key}"), &value);
            if reply.is_ok_and(|reply| reply.status == 200 && reply.text() == "true") {
                written.push((key, value));
            }
        }
        if random.below(3) == 0 {
            cluster.wait_until_steady(3);
        }
    }
    cluster.wait_until_steady(3);
    assert!(!written.is_empty(), "nothing was ever acknowledged");
    for (key, value) in &written {
        let reply = cluster
            .server(0)
            .get(&format!("/v1/kv/{key}?raw&consistent"))
            .expect("an answer");
        assert_eq!(
            &reply.text(),
            value,
            "{key} was acknowledged: {}",
            cluster.log()
        );
    }
    assert_eq!(
        cluster.clusters_formed(),
        1,
        "exactly one cluster was formed"
    );
    assert_eq!(up.interrupt(), Some(0));
}

/// Starts the third server by hand with `-bootstrap`.
fn start_second_bootstrap_server(cluster: &LocalCluster, data: &Path) -> Child {
    let ip = cluster.block.ip(3).to_string();
    let mut second = Command::new(binary("agent"));
    second
        .args(["-server", "-bootstrap", "-node", "demo-server-2"])
        .args(["-bind", &ip, "-client", &ip])
        .arg("-data-dir")
        .arg(data)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    second.spawn().expect("the agent starts")
}

#[test]
#[ignore = "make test-all"]
fn operator_rejoins_a_server_that_has_bootstrapped_its_own_cluster() {
    let cluster = LocalCluster::new("{servers: 3}");
    cluster.operator("up", &["--detach"]).success();
    let id = cluster.status()["status"]["clusterID"].clone();

    // The third server is replaced by one that forms its own cluster.
    cluster.kill("demo-server-2");
    let data = cluster.dir().join("demo-server-2");
    let raft = data.join("raft");
    eventually("the server has exited", || {
        if cluster.agents().len() == 2 {
            Ok(())
        } else {
            Err("still running")
        }
    });
    fs::remove_dir_all(&data).expect("its data can be removed");
    let mut second = start_second_bootstrap_server(&cluster, &data);
    eventually("it leads a cluster of its own", || {
        // The killed server's addresses may still be in use for a moment.
        if second.try_wait().expect("a child").is_some() {
            second = start_second_bootstrap_server(&cluster, &data);
        }
        let identity = fs::read_to_string(raft.join("identity.json")).unwrap_or_default();
        let reply = cluster
            .server(2)
            .get("/v1/status/leader")
            .map(|reply| reply.text())
            .unwrap_or_default();
        if reply.contains(":8300") && identity.contains("cluster_id") {
            Ok(())
        } else {
            Err(format!("{reply} {identity}"))
        }
    });

    let status = cluster.status()["status"].clone();
    assert_eq!(
        (
            condition(&status, "SingleCluster"),
            condition(&status, "Ready")
        ),
        ("False", "False"),
        "{status}"
    );

    let mut up = cluster.up();
    let status = cluster.wait_until_steady(3);
    let output = cluster.log();
    assert!(
        output.contains("second bootstrap server: stop demo-server-2"),
        "{output}"
    );
    assert_eq!(status["clusterID"], id);

    let names = fs::read_dir(&data)
        .expect("a folder")
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned());
    let aside: Vec<_> = names
        .filter(|name| name.starts_with("raft.aside-20"))
        .collect();
    assert_eq!(aside.len(), 1, "moved aside, not deleted: {aside:?}");
    assert!(
        cluster
            .agents()
            .iter()
            .all(|(_, line)| !line.contains("-bootstrap"))
    );
    let _ = second.wait();
    up.interrupt();
}

#[test]
fn join_by_a_server_of_another_cluster_raises_an_alarm_and_the_cluster_stays_ready() {
    let cluster = LocalCluster::new("{servers: 3}");
    let _up = cluster.up();
    cluster.wait_until_steady(3);
    let mut foreign = tests::Agent::new(
        "stranger",
        cluster.block.ip(9),
        &cluster.folder.path().join("stranger"),
    );
    foreign.start(&["-server", "-bootstrap"]);
    foreign.wait_for_cluster_tag();
    let path = format!("/v1/agent/join/{}", cluster.block.ip(1));
    let reply = foreign.http().put(&path, "").expect("an answer");
    assert_eq!(reply.status, 500);
    let alarm = "ForeignCluster stranger: ";
    let status = cluster.wait_for("the foreign server is reported", |status| {
        status["conditions"].to_string().contains(alarm) && condition(status, "Ready") == "True"
    });
    assert_eq!(condition(&status, "Consistent"), "True", "{status}");
    assert_eq!(status["voters"], 3, "the foreign server was not added");
    let table = cluster.operator("status", &[]).success();
    assert!(table.contains(&format!("alarm: {alarm}")), "{table}");
}

#[test]
#[ignore = "make test-all"]
fn status_reports_a_stalled_cluster_and_its_suggested_command_repairs_it() {
    let cluster = LocalCluster::new("{servers: 3}");
    cluster.operator("up", &["--detach"]).success();
    let table = cluster.operator("status", &[]).success();
    assert!(
        table.contains("3 of 3 voters alive, 2 needed; failure tolerance"),
        "{table}"
    );
    assert!(table.contains("services     1: 1 passing"), "{table}");

    let pid = cluster.pid("demo-server-1").to_string();
    let killed = std::process::Command::new("kill")
        .args(["-9", &pid])
        .status();
    assert!(killed.expect("kill runs").success());
    let status = cluster.wait_for("the loss is noticed", |status| status["phase"] != "Running");
    assert_eq!(status["phase"], "Stalled", "{status}");
    let output = cluster.operator("status", &[]);
    assert_eq!(output.code, Some(2), "{output:?}");
    let mut lines = output.stdout.lines();
    let remedy = lines
        .find(|line| line.contains("local up"))
        .expect("a remedy");
    let ran = std::process::Command::new("sh")
        .args(["-c", remedy])
        .output();
    assert!(ran.expect("sh runs").status.success(), "{remedy}");
    cluster.wait_until_steady(3);
}
