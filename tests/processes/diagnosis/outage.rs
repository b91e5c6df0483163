//! Problems of a cluster without a leader.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};

use tests::{Cluster, SERVERS, Signal, SmallDisk, copy_data, eventually};

use super::{servers, shell, status, wait_for_kinds, wait_for_problem};

const RECOVER: &str = "agent operator raft recover";

#[test]
fn a_lost_quorum_is_recovered_with_the_most_complete_log() {
    let all = ["A", "B", "C", "D", "E"];
    let mut cluster = servers(&all);
    let refusal = shell(&cluster, "A", RECOVER).failure();
    assert!(refusal.contains("needs no recovery"), "{refusal}");
    // Make C the leader. If B were the leader, it would replicate the write to A when A returns.
    cluster.make_leader("C", &all);
    cluster.wait_until_equal(&all);
    cluster["A"].kill();
    cluster.leader_among(&all[1..]);
    cluster["B"].put("/v1/kv/late", "1");
    cluster.wait_until_equal(&all[1..]);
    // Kill all three at once, because a new leader would replicate the write to A.
    for name in ["C", "D", "E"] {
        cluster[name].kill();
    }
    eventually("B knows no leader", || match cluster["B"].leader() {
        Ok(leader) if !leader.is_empty() => Err(leader),
        _ => Ok(()),
    });
    let b = cluster.address("B");
    cluster["A"].start(&["-server", "-retry-join", &b]);

    let remedy = wait_for_problem(&cluster, "B", "quorum-lost", "2 of 5 voters alive");
    assert_eq!(remedy.screen.code, Some(2));
    let screen = &remedy.screen.stdout;
    assert!(
        !screen.contains("force-leave") && !screen.contains("remove-peer"),
        "{screen}"
    );
    assert!(screen.contains("(stale)"), "{screen}");
    assert!(
        screen.contains("  2 of 5 voters alive, 3 needed\n"),
        "{screen}"
    );
    assert!(
        status(&cluster, "B").unwrap()["Servers"]
            .as_array()
            .unwrap()
            .iter()
            .all(|server| {
                server["LastIndex"].is_null() != (server["Name"] == "A" || server["Name"] == "B")
            })
    );

    let refusal = eventually("A compares the logs", || {
        let said = shell(&cluster, "A", RECOVER).failure();
        if said.contains("run this command on B") {
            Ok(said)
        } else {
            Err(said)
        }
    });
    assert!(
        !cluster["A"].data.join("raft/peers.json").exists(),
        "{refusal}"
    );

    let refusal = shell(&cluster, "B", "agent operator raft set-aside -node=B").failure();
    assert!(refusal.contains("may need this data"), "{refusal}");

    remedy.run(&cluster, 2).success();
    remedy.says(3, "restart the agent on B");
    cluster["B"].kill();
    cluster["B"].start(&["-server"]);
    cluster.wait_for_voters(&["A", "B"]);
    assert_eq!(
        cluster["A"].value("late", "consistent").as_deref(),
        Some("1")
    );
}

/// Covers the last step of the manual bootstrap, when the server restarts without `-retry-join`.
#[test]
fn server_that_has_left_is_told_to_rejoin_and_cannot_recover_while_its_peers_run() {
    let mut cluster = Cluster::bootstrapped();
    cluster["A"].interrupt();
    cluster.wait_for_voters(&["B", "C"]);
    cluster["A"].start(&["-server"]);

    let logged = cluster["A"].wait_for_line("needs no recovery").text;
    let join = format!(
        "agent join {}:8301 {}:8301",
        cluster.address("B"),
        cluster.address("C")
    );
    assert!(logged.contains(&join), "{logged}");
    assert!(!cluster["A"].stdout().contains("raft recover"));
    let refusal = shell(&cluster, "A", RECOVER).failure();
    assert!(refusal.contains("has not joined B, C"), "{refusal}");

    // Frozen servers do not respond, but must not be treated as lost.
    for name in ["B", "C"] {
        cluster[name].signal(Signal::STOP);
    }
    let refusal = shell(&cluster, "A", RECOVER).failure();
    assert!(refusal.contains("which process listens"), "{refusal}");

    for name in ["B", "C"] {
        cluster[name].kill();
    }
    shell(&cluster, "A", RECOVER).success();
    let peers = cluster["A"].data.join("raft/peers.json");
    let written = fs::read(&peers).unwrap();

    // The leader of B and C never contacts A, so A must detect by itself that the recovery would form a second cluster.
    for name in ["B", "C"] {
        cluster[name].start(&["-server"]);
    }
    cluster["A"].wait_for_line("the quorum is back");

    // Simulate that B and C returned while A was stopped.
    cluster["A"].kill();
    fs::write(&peers, written).unwrap();
    cluster["A"].start(&["-server"]);
    cluster["A"].wait_for_line("is back with its data");

    let remedy = wait_for_problem(&cluster, "A", "no-leader", "has not joined B, C");
    remedy.run(&cluster, 1).success();
    cluster.wait_for_voters(&SERVERS);
}

/// Gossip marks such servers as failed, as it does when their gossip key and TLS settings have changed.
#[test]
fn recovery_is_refused_while_a_failed_server_still_accepts_tcp_connections() {
    let mut cluster = servers(&SERVERS);
    for name in ["B", "C"] {
        cluster[name].kill();
    }
    wait_for_problem(&cluster, "A", "quorum-lost", "recover on A");

    let listener = TcpListener::bind(cluster["B"].server_address()).expect("the port of B");
    let is_done = AtomicBool::new(false);
    let output = std::thread::scope(|scope| {
        let connections = listener.incoming();
        scope.spawn(|| {
            connections
                .take_while(|_| !is_done.load(Ordering::SeqCst))
                .for_each(drop)
        });
        let output = shell(&cluster, "A", RECOVER);
        is_done.store(true, Ordering::SeqCst);
        TcpStream::connect(cluster["B"].server_address()).expect("a last connection");
        output
    });
    let refusal = output.failure();
    assert!(refusal.contains("TLS settings"), "{refusal}");
}

/// A file-by-file backup may contain a commit record that is newer than its log.
#[test]
#[ignore = "make test-all"]
fn cluster_is_recovered_even_if_every_server_lacks_committed_entries() {
    let mut cluster = servers(&SERVERS);
    cluster["A"].put("/v1/kv/early", "1");
    cluster.wait_until_equal(&SERVERS);
    let backup = |cluster: &Cluster, name: &str| cluster.path(&format!("{name}.backup"));
    for name in SERVERS {
        cluster[name].signal(Signal::STOP);
        copy_data(&cluster[name].data, &backup(&cluster, name));
        cluster[name].signal(Signal::CONT);
    }
    for number in 0..20 {
        cluster["A"].put("/v1/kv/late", &number.to_string());
    }
    let late = cluster["A"].get("/v1/kv/late").index();
    let epochs = eventually("A records the late write", || {
        let text = fs::read_to_string(cluster["A"].data.join("raft/epochs.json")).unwrap();
        let file: serde_json::Value = serde_json::from_str(&text).unwrap();
        let mut terms = file["epochs"]["terms"].as_object().unwrap().values();
        let has_it = terms.any(|term| term["committed"][1].as_u64() >= Some(late));
        has_it.then_some(text.clone()).ok_or(text)
    });
    for name in SERVERS {
        cluster[name].kill();
        copy_data(&backup(&cluster, name), &cluster[name].data);
        fs::write(cluster[name].data.join("raft/epochs.json"), &epochs).unwrap();
    }
    let first = cluster.address("A");
    for name in SERVERS {
        cluster[name].start(&["-server", "-retry-join", &first, "-retry-interval=1s"]);
    }

    let remedy = wait_for_problem(&cluster, "B", "quorum-lost", "The missing writes are lost");
    eventually("the recovery is prepared", || {
        let output = remedy.run(&cluster, 1);
        (output.code == Some(0)).then_some(()).ok_or(output.stderr)
    });
    let survivor = remedy.field(1, "Node");
    cluster[survivor].kill();
    cluster[survivor].start(&["-server"]);
    cluster.wait_for_voters(&SERVERS);
    assert_eq!(cluster["C"].value("early", "").as_deref(), Some("1"));
}

/// The remaining follower still receives heartbeats from the leader.
#[test]
#[ignore = "make test-all"]
fn a_lost_quorum_is_recovered_when_the_leader_and_a_follower_remain() {
    let all = ["A", "B", "C", "D", "E"];
    let mut cluster = servers(&all);
    cluster.make_leader("B", &all);
    cluster["B"].put("/v1/kv/a", "1");
    cluster.wait_until_equal(&all);
    for name in ["C", "D", "E"] {
        cluster[name].kill();
    }
    wait_for_problem(&cluster, "B", "quorum-lost", "recover on A");
    let remedy = wait_for_problem(&cluster, "A", "quorum-lost", "recover on A");
    assert_eq!(cluster["A"].leader().as_deref(), Ok(""));

    remedy.run(&cluster, 2).success();
    cluster["A"].kill();
    cluster["A"].start(&["-server"]);
    cluster.wait_for_voters(&["A", "B"]);
    assert_eq!(cluster["B"].value("a", "consistent").as_deref(), Some("1"));
}

#[test]
#[ignore = "make test-all"]
fn a_prepared_recovery_is_cancelled_when_the_quorum_returns() {
    // A is the leader, and keeps that role without a quorum.
    let mut cluster = Cluster::bootstrapped();
    cluster.wait_until_equal(&SERVERS);
    let a = cluster.address("A");
    cluster["D"].start(&["-retry-join", &a]);
    cluster["D"].wait_for_leader();
    for name in ["B", "C"] {
        cluster[name].kill();
    }
    wait_for_problem(&cluster, "A", "quorum-lost", "recover on A");
    // A client reports the same problem as a server.
    let remedy = wait_for_problem(&cluster, "D", "quorum-lost", "recover on A");
    remedy.run(&cluster, 2).success();
    let peers = cluster["A"].data.join("raft/peers.json");
    let written = std::fs::read(&peers).unwrap();

    remedy.says(1, &format!("Start B ({}), C", cluster.address("B")));
    for name in ["B", "C"] {
        cluster[name].start(&["-server", "-retry-join", &a]);
    }
    wait_for_kinds(&cluster, "D", &["bootstrap-flag"]);
    cluster["A"].wait_for_line("the quorum is back");
    assert!(!peers.exists());

    // Simulate that all servers were killed before A noticed the quorum. Only A's log then shows that `peers.json` is outdated.
    cluster["A"].put("/v1/kv/later", "1");
    cluster.wait_until_equal(&SERVERS);
    for name in SERVERS {
        cluster[name].kill();
    }
    std::fs::write(&peers, written).unwrap();
    cluster["A"].start(&["-server"]);
    cluster["A"].wait_for_line("it was written for a log that ends at");
    for name in ["B", "C"] {
        cluster[name].start(&["-server", "-retry-join", &a]);
    }
    cluster.wait_for_voters(&SERVERS);
}

#[test]
#[ignore = "make test-all"]
fn server_without_raft_data_does_not_block_recovery_of_a_cluster_with_acls() {
    let mut cluster = Cluster::new();
    let acl = r#"-hcl=acl { enabled = true default_policy = "deny" tokens { initial_management = "root" default = "root" } }"#;
    for name in SERVERS {
        cluster[name].set_common_flags(&[acl]);
    }
    let a = cluster.address("A");
    for name in SERVERS {
        cluster[name].start(&[
            "-server",
            "-bootstrap-expect=3",
            "-retry-join",
            &a,
            "-retry-interval=1s",
        ]);
    }
    for name in SERVERS {
        wait_for_kinds(&cluster, name, &[]);
    }
    for name in ["B", "C"] {
        cluster[name].kill();
    }
    // Wait until A has stepped down. As the leader, it would begin to replace B.
    wait_for_problem(&cluster, "A", "quorum-lost", "1 of 3");
    std::fs::remove_dir_all(cluster["B"].data.join("raft")).unwrap();
    cluster["B"].start(&["-server", "-retry-join", &a]);
    wait_for_problem(&cluster, "A", "quorum-lost", "without their Raft data");
    wait_for_problem(&cluster, "A", "quorum-lost", "recover on A")
        .run(&cluster, 3)
        .success();
    cluster["A"].kill();
    cluster["A"].start(&["-server"]);
    cluster.wait_for_voters(&["A", "B"]);
}

#[test]
#[ignore = "make test-all"]
fn agents_without_a_cluster_report_what_they_are_waiting_for() {
    let mut cluster = Cluster::new();
    cluster["D"].start(&[]);
    wait_for_problem(&cluster, "D", "no-servers", "knows no server").says(1, "`agent join`");
    cluster["A"].start(&["-server"]);
    cluster["A"].wait_until_up();
    cluster["D"].cli(&["join", &cluster.address("A")]).success();
    let remedy = wait_for_problem(&cluster, "D", "no-servers", "no cluster yet: A");
    remedy.says(1, "restart one server with `-bootstrap`");
    cluster["A"].kill();
    let d = cluster.address("D");
    cluster["A"].start(&["-server", "-bootstrap", "-retry-join", &d]);
    wait_for_kinds(&cluster, "D", &[]);

    cluster["A"].kill();
    wait_for_problem(&cluster, "D", "no-servers", "no server with data").says(1, "Start A again");
    cluster["A"].start(&["-server", "-retry-join", &d]);
    wait_for_kinds(&cluster, "D", &[]);
}

#[test]
fn a_server_with_a_full_disk_is_unhealthy_until_there_is_space() {
    if !tests::as_root() {
        return;
    }
    let mut cluster = Cluster::new();
    let disk = SmallDisk::mount(&cluster["C"].data, 64);
    cluster.form();
    disk.fill();
    let value = "x".repeat(300_000);
    eventually("the disk of C is full", || {
        let _ = cluster["A"].http().put("/v1/kv/large", &value);
        let said = cluster["C"].info("raft", "disk_full")?;
        if said == "true" { Ok(()) } else { Err(said) }
    });
    let remedy = wait_for_problem(&cluster, "A", "server-unhealthy", "Server C");
    let there = remedy.run(&cluster, 1);
    assert!(
        there.stdout.contains("On C, free up disk space"),
        "{there:?}"
    );
    disk.free_space();
    wait_for_kinds(&cluster, "C", &[]);
    cluster["C"].kill();
}

#[test]
fn status_endpoints_of_a_client_fail_only_while_no_server_responds() {
    let codes = |cluster: &Cluster| {
        ["leader", "peers"].map(|name| cluster["D"].get(&format!("/v1/status/{name}")).status)
    };
    let mut cluster = Cluster::new();
    cluster["D"].start(&[]);
    cluster["D"].wait_until_up();
    assert_eq!(codes(&cluster), [500, 500]);

    cluster["A"].start(&["-server"]);
    cluster["A"].wait_until_up();
    cluster["D"].cli(&["join", &cluster.address("A")]).success();
    assert_eq!(codes(&cluster), [200, 200]);
    assert_eq!(cluster["D"].leader().as_deref(), Ok(""));

    cluster["A"].kill();
    assert_eq!(codes(&cluster), [500, 500]);
}
