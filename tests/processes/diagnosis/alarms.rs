//! Alarms about other clusters, copies and damaged data.

use tests::{Cluster, SERVERS, Signal, copy_data, eventually};

use super::{servers, shell, status, wait_for_kinds, wait_for_problem};
use crate::storage::state_check::tamper;

/// Waits until no problem is left. These alarms stay active for a minute after their cause is gone.
fn wait_until_healthy(cluster: &Cluster, asked: &str) {
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(300);
    loop {
        let status = status(cluster, asked).expect("a status");
        if status["Problems"][0].is_null() {
            return;
        }
        assert!(std::time::Instant::now() < deadline, "{status:#}");
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
}

#[test]
fn the_suggested_remedy_joins_a_stray_bootstrap_server_to_the_cluster() {
    let mut cluster = servers(&["A", "B"]);
    for number in 0..30 {
        cluster["A"].put("/v1/kv/kept", &number.to_string());
    }
    cluster["C"].start(&["-server", "-bootstrap"]);
    cluster["C"].wait_for_cluster_tag();
    cluster["C"].cli(&["join", &cluster.address("A")]).failure();

    let remedy = wait_for_problem(&cluster, "A", "foreign-cluster", "set-aside -node=C");
    let refusal = shell(&cluster, "B", remedy.field(3, "Command")).failure();
    assert!(refusal.contains("This agent is B, not C"), "{refusal}");
    let offline = format!(
        "agent operator raft set-aside -data-dir={}",
        cluster["B"].data.display()
    );
    assert!(
        shell(&cluster, "", &offline)
            .failure()
            .contains("is in use")
    );

    remedy.says(2, "Remove `bootstrap`");
    remedy.run(&cluster, 3).success();
    cluster["C"].wait_for_exit();
    remedy.says(4, "Start the agent on C again");
    cluster["C"].start(&["-server"]);
    cluster["C"].wait_until_up();
    remedy.run(&cluster, 5).success();
    cluster.wait_for_voters(&SERVERS);
    wait_for_kinds(&cluster, "A", &[]);
    assert_eq!(cluster["C"].value("kept", "stale").as_deref(), Some("29"));
}

#[test]
#[ignore = "make test-all"]
fn the_suggested_remedy_moves_a_client_without_servers_to_another_cluster() {
    let mut cluster = servers(&["A"]);
    cluster["B"].start(&["-server", "-bootstrap"]);
    cluster["B"].wait_for_leader();
    let b = cluster.address("B");
    cluster["D"].start(&["-retry-join", &b]);
    cluster["D"].wait_for_leader();
    cluster["B"].kill();
    wait_for_problem(&cluster, "D", "no-servers", "no server with data");
    cluster["D"].cli(&["join", &cluster.address("A")]).failure();

    let remedy = wait_for_problem(&cluster, "A", "foreign-cluster", "To move D");
    remedy.run(&cluster, 3).success();
    cluster["D"].wait_for_exit();
    cluster["D"].start(&[]);
    cluster["D"].wait_until_up();
    remedy.run(&cluster, 5).success();
    wait_for_kinds(&cluster, "A", &[]);
}

#[test]
#[ignore = "make test-all"]
fn a_first_server_that_bootstraps_again_without_its_data_is_detected_and_rejoined() {
    let mut cluster = servers(&SERVERS);
    for number in 0..30 {
        cluster["A"].put("/v1/kv/kept", &number.to_string());
    }
    cluster["A"].kill();
    std::fs::remove_dir_all(&cluster["A"].data).unwrap();
    // Freeze B and C, so that A forms its own cluster before they contact it.
    let pause = |cluster: &Cluster, signal| ["B", "C"].map(|name| cluster[name].signal(signal));
    pause(&cluster, Signal::STOP);
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_cluster_tag();
    pause(&cluster, Signal::CONT);

    wait_for_problem(&cluster, "A", "foreign-cluster", "A has probably formed");
    let remedy = wait_for_problem(&cluster, "B", "foreign-cluster", "set-aside -node=A");
    remedy.run(&cluster, 3).success();
    cluster["A"].wait_for_exit();
    cluster["A"].start(&["-server"]);
    eventually("A has the data of the cluster", || {
        match cluster["A"].http().get("/v1/kv/kept?raw&stale") {
            Ok(reply) if reply.text() == "29" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn a_client_with_acls_moves_to_a_new_cluster_without_resolving_a_token() {
    const TOKEN: &str = "11111111-1111-1111-1111-111111111111";
    let acl = |name: &str| {
        format!(
            r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ {name} = "{TOKEN}" }} }}"#
        )
    };
    let mut cluster = Cluster::new();
    let a = cluster.address("A");
    let token = format!("-token={TOKEN}");
    let server = ["-server", "-bootstrap", &acl("initial_management")];
    let client = ["-retry-join", &a, "-retry-interval=1s", &acl("agent")];

    cluster["A"].start(&server);
    cluster["D"].start(&client);
    cluster["D"].wait_for_token(TOKEN);
    let snapshot = cluster["D"].data.join("serf/local.snapshot");
    eventually("D has stored its cluster", || {
        let text = std::fs::read_to_string(&snapshot).unwrap();
        text.contains("\"cluster\"").then_some(()).ok_or(text)
    });

    cluster["D"].kill();
    cluster["A"].kill();
    std::fs::remove_dir_all(&cluster["A"].data).unwrap();
    cluster["A"].start(&server);
    cluster["A"].wait_for_token(TOKEN);
    cluster["D"].start(&client);

    let remedy = "remove `serf/local.snapshot` from its data directory";
    cluster["D"].wait_for_line(remedy);
    eventually("A prints the remedy", || {
        let status = cluster["A"].cli(&["status", &token]).stdout;
        status.contains(remedy).then_some(()).ok_or(status)
    });
    cluster["D"].kill();
    std::fs::remove_file(snapshot).unwrap();
    cluster["D"].start(&client);
    cluster["D"].wait_for_token(TOKEN);
}

#[test]
fn a_server_with_a_state_mismatch_is_repaired_from_the_leader() {
    let mut cluster = Cluster::formed();
    cluster["A"].kill();
    tamper(&cluster["A"].data);
    let b = cluster.address("B");
    cluster["A"].start(&["-server", "-retry-join", &b]);
    let remedy = wait_for_problem(&cluster, "B", "state-mismatch", "set-aside -node=A");
    remedy.run(&cluster, 1).success();
    cluster["A"].wait_for_exit();
    cluster["A"].start(&["-server", "-retry-join", &b]);
    cluster.wait_for_voters(&SERVERS);
    wait_for_kinds(&cluster, "B", &[]);
    assert_eq!(cluster["A"].value("forged", "stale"), None);
}

#[test]
#[ignore = "make test-all"]
fn a_server_with_a_diverged_history_is_repaired_from_the_leader() {
    let mut cluster = servers(&SERVERS);
    cluster.wait_until_equal(&SERVERS);
    cluster["A"].kill();
    cluster.leader_among(&["B", "C"]);
    for value in ["1", "2"] {
        cluster["B"].put("/v1/kv/given-up", value);
    }
    cluster.wait_until_equal(&["B", "C"]);
    for name in ["B", "C"] {
        cluster[name].kill();
    }

    cluster["A"].start(&["-server"]);
    eventually("A is recovered", || {
        let output = shell(&cluster, "A", "agent operator raft recover");
        (output.code == Some(0)).then_some(()).ok_or(output.stderr)
    });
    cluster["A"].kill();
    cluster["A"].start(&["-server"]);
    cluster["A"].wait_for_leader();
    let a = cluster.address("A");
    cluster["B"].start(&["-server", "-retry-join", &a]);

    wait_for_problem(&cluster, "B", "no-leader", "Resolve the diverged history");
    let remedy = wait_for_problem(&cluster, "B", "diverged-history", "-node=B");
    remedy.run(&cluster, 1).success();
    cluster["B"].wait_for_exit();
    cluster["B"].start(&["-server", "-retry-join", &a]);
    // This is the remedy that a recovery prints for a lost server.
    let offline = format!(
        "agent operator raft set-aside -data-dir={}",
        cluster["C"].data.display()
    );
    shell(&cluster, "", &offline).success();
    cluster["C"].start(&["-server", "-retry-join", &a]);
    cluster.wait_for_voters(&SERVERS);
    wait_until_healthy(&cluster, "A");
}

#[test]
#[ignore = "make test-all"]
fn stopping_the_copy_of_a_client_clears_the_duplicate_identity_alarm() {
    let mut cluster = servers(&["A"]);
    let a = cluster.address("A");
    cluster["D"].start(&["-retry-join", &a]);
    cluster["D"].wait_for_leader();
    cluster["D"].signal(Signal::STOP);
    std::fs::create_dir(&cluster["E"].data).unwrap();
    copy_data(
        &cluster["D"].data.join("node-id"),
        &cluster["E"].data.join("node-id"),
    );
    cluster["D"].signal(Signal::CONT);
    cluster["E"].start(&["-retry-join", &a]);
    wait_for_problem(&cluster, "A", "duplicate-identity", "'E'").says(1, "stop the copy");
    cluster["E"].kill();
    wait_until_healthy(&cluster, "A");
}
