//! Tests of disks that are rolled back to an earlier state, and of voters that return after a recovery that excluded them.

use std::fs;
use std::time::Duration;

use serde_json::Value;
use tests::{Cluster, SERVERS, Signal, copy_data, eventually, holds};

/// Saves the data directory of a running server.
fn save(cluster: &Cluster, name: &str) {
    cluster[name].signal(Signal::STOP);
    copy_data(&cluster[name].data, &cluster.path(&format!("{name}.saved")));
    cluster[name].signal(Signal::CONT);
}

/// Kills a server, and puts its saved data directory back.
fn roll_back(cluster: &mut Cluster, name: &str) {
    cluster[name].kill();
    copy_data(&cluster.path(&format!("{name}.saved")), &cluster[name].data);
}

/// A cluster whose servers all have the key `late`, which the saved data directories of `saved` lack.
fn cluster_with_late_write(saved: &[&str]) -> Cluster {
    let cluster = Cluster::formed();
    for name in SERVERS {
        // The saved data directory must list the other members.
        eventually("the members are saved", || {
            let path = cluster[name].data.join("serf/local.snapshot");
            let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
            let saved: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
            let members = saved["members"].as_object();
            let has_both = members.is_some_and(|members| members.len() == 2);
            has_both.then_some(()).ok_or(text)
        });
    }
    for name in saved {
        save(&cluster, name);
    }
    cluster.wait_for_voters(&SERVERS);
    cluster["A"].put("/v1/kv/late", "1");
    cluster.wait_until_equal(&SERVERS);
    // This entry makes the logs record that the previous entry is committed.
    cluster["A"].put("/v1/kv/later", "1");
    cluster.wait_until_equal(&SERVERS);
    cluster
}

fn wait_for_late_write(cluster: &Cluster, name: &str) {
    eventually("it has the late write", || {
        match cluster[name].http().get("/v1/kv/late?stale") {
            Ok(reply) if reply.status == 200 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn no_write_is_lost_when_the_disks_of_a_majority_are_rolled_back() {
    let mut cluster = cluster_with_late_write(&["B", "C"]);
    for name in ["B", "C"] {
        roll_back(&mut cluster, name);
    }
    for name in ["B", "C"] {
        cluster[name].start(&["-server"]);
    }
    for name in SERVERS {
        wait_for_late_write(&cluster, name);
    }
}

#[test]
#[ignore = "make test-all"]
fn servers_with_rolled_back_disks_elect_no_leader_while_the_intact_server_is_frozen() {
    let mut cluster = cluster_with_late_write(&["B", "C"]);
    cluster["A"].signal(Signal::STOP);
    for name in ["B", "C"] {
        roll_back(&mut cluster, name);
    }
    for name in ["B", "C"] {
        cluster[name].start(&["-server"]);
    }
    holds("nobody is elected", Duration::from_secs(3), || {
        let elected = ["B", "C"].map(|name| cluster[name].count("leadership acquired"));
        (elected == [0, 0]).then_some(()).ok_or("somebody is")
    });
    cluster["A"].signal(Signal::CONT);
    for name in SERVERS {
        wait_for_late_write(&cluster, name);
    }
}

#[test]
#[ignore = "make test-all"]
fn a_majority_with_rolled_back_disks_catches_up_from_a_server_with_a_new_address() {
    let mut cluster = cluster_with_late_write(&["B", "C"]);
    cluster["A"].kill();
    copy_data(&cluster["A"].data, &cluster["D"].data);
    cluster["D"].start(&["-server", "-node", "A"]);
    cluster.wait_for_voters(&["B", "C", "D"]);
    cluster.make_leader("D", &["B", "C", "D"]);
    for name in ["B", "C"] {
        roll_back(&mut cluster, name);
    }
    for name in ["B", "C"] {
        cluster[name].start(&["-server"]);
    }
    for name in ["B", "C"] {
        wait_for_late_write(&cluster, name);
    }
}

#[test]
fn a_first_server_rolled_back_to_its_bootstrap_state_does_not_elect_itself() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_until_formed();
    cluster["A"].put("/v1/kv/early", "1");
    save(&cluster, "A");
    let first = cluster.address("A");
    for name in ["B", "C"] {
        cluster[name].start(&["-server", "-retry-join", &first]);
    }
    cluster.wait_for_voters(&SERVERS);
    roll_back(&mut cluster, "A");
    cluster.leader_among(&["B", "C"]);
    cluster["B"].put("/v1/kv/late", "1");

    cluster["A"].start(&["-server"]);
    wait_for_late_write(&cluster, "A");
    assert_eq!(cluster["A"].count("leadership acquired"), 0);
}

#[test]
#[ignore = "make test-all"]
fn an_undetected_rollback_of_a_majority_never_overwrites_the_intact_server() {
    let mut cluster = cluster_with_late_write(&["B", "C"]);
    cluster["A"].kill();
    for name in ["B", "C"] {
        roll_back(&mut cluster, name);
    }
    for name in ["B", "C"] {
        cluster[name].start(&[
            "-server",
            r#"-hcl=telemetry { prometheus_retention_time = "1m" }"#,
        ]);
    }
    let leader = cluster.leader_among(&["B", "C"]);
    cluster["B"].put("/v1/kv/other", "1");

    cluster["A"].start(&["-server"]);
    let said = cluster["A"].wait_for_alarm(&format!("diverged_history.{leader}"));
    assert!(said.contains("which has no leader"), "{said}");
    cluster["B"].wait_for_alarm("diverged_history.A");
    cluster["B"].wait_for_line("Server A has a Raft history that diverges from that of B");
    let metrics = cluster["B"]
        .get("/v1/agent/metrics?format=prometheus")
        .text();
    assert!(
        metrics.contains("consul_alarms_diverged_history 1"),
        "{metrics}"
    );
    let overview = cluster["B"].get("/v1/internal/ui/cluster").text();
    assert!(overview.contains("history that diverges"), "{overview}");
    assert_eq!(cluster["A"].get("/v1/agent/ready").status, 503);
    assert_eq!(cluster["B"].value("late", "consistent"), None);

    // Repair A by moving its Raft data aside.
    cluster["A"].kill();
    let data = cluster["A"].data.clone();
    fs::rename(data.join("raft"), data.join("raft.aside")).expect("A has stopped");
    cluster["A"].start(&["-server"]);
    cluster.wait_for_voters(&SERVERS);
    assert_eq!(cluster["A"].value("other", "").as_deref(), Some("1"));
}

#[test]
fn old_voters_that_return_after_a_recovery_elect_no_leader() {
    let mut cluster = cluster_with_late_write(&["A"]);
    for name in ["B", "C"] {
        cluster[name].kill();
    }
    roll_back(&mut cluster, "A");
    let peers = format!(r#"["{}"]"#, cluster["A"].server_address());
    fs::write(cluster["A"].data.join("raft/peers.json"), peers).expect("A has run");
    cluster["A"].start(&["-server"]);
    cluster.wait_for_voters(&["A"]);

    for name in ["B", "C"] {
        cluster[name].start(&["-server"]);
    }
    for name in ["B", "C"] {
        cluster[name].wait_for_line("was recovered without it");
        assert_eq!(cluster[name].count("cluster leadership acquired"), 0);
    }
    cluster["A"].put("/v1/kv/after", "1");
    assert_eq!(
        cluster["A"].voters(),
        Ok(vec![cluster["A"].server_address()])
    );
}

#[test]
#[ignore = "make test-all"]
fn server_without_a_quorum_names_the_missing_server_in_its_log_and_ready_response() {
    let mut cluster = Cluster::formed();
    for name in SERVERS {
        cluster[name].leave();
    }
    cluster["B"].start(&["-server"]);
    let line = cluster["B"].wait_for_line("The state of C is unknown").text;
    let join = format!("`agent join {}", cluster.address("C"));
    assert!(line.contains(&join), "{line}");
    let missing = format!("C ({})", cluster["C"].server_address());
    let ready = cluster["B"].get("/v1/agent/ready").text();
    assert!(ready.contains(&missing), "{ready}");
}
