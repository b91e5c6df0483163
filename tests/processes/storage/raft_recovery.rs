//! Manual recovery of servers: `raft/peers.json` and `quorum_recovery` after a permanent loss of the quorum, and `raft_set_aside`
//! for a corrupt Raft directory.

use std::fs;

use tests::{Cluster, run};

#[test]
fn peers_json_turns_one_survivor_into_a_cluster_with_all_data() {
    let mut cluster = Cluster::formed();
    for number in 0..50 {
        cluster["A"].put(&format!("/v1/kv/before/{number}"), &number.to_string());
    }
    let id = cluster["A"].node_id();
    for name in ["B", "C", "A"] {
        cluster[name].kill();
    }

    let peers = cluster["A"].data.join("raft/peers.json");
    let address = cluster["A"].server_address();
    fs::write(
        &peers,
        format!(r#"[{{"id": "{id}", "address": "{address}", "non_voter": false}}]"#),
    )
    .expect("A has a raft folder");
    cluster["A"].start(&["-server"]);
    cluster["A"].wait_for_line("found peers.json file, recovering Raft configuration...");
    cluster.wait_for_voters(&["A"]);
    assert!(!peers.exists(), "peers.json is deleted after its use");
    for number in 0..50 {
        assert_eq!(
            cluster["A"].value(&format!("before/{number}"), "consistent"),
            Some(number.to_string())
        );
    }

    // The configuration survives another restart, and the cluster can grow again.
    cluster["A"].kill();
    cluster["A"].start(&["-server"]);
    cluster.wait_for_voters(&["A"]);
    let a = cluster.address("A");
    cluster["D"].start(&["-server", "-retry-join", &a]);
    cluster.wait_for_voters(&["A", "D"]);
    assert_eq!(cluster["D"].value("before/49", "").as_deref(), Some("49"));
}

#[test]
fn an_invalid_peers_json_prevents_the_start_and_changes_nothing() {
    let mut cluster = Cluster::formed();
    cluster["A"].put("/v1/kv/kept", "yes");
    cluster["A"].kill();
    let peers = cluster["A"].data.join("raft/peers.json");
    fs::write(&peers, "[{").expect("A has a raft folder");
    cluster["A"].start(&["-server"]);
    let (code, log) = cluster["A"].wait_for_exit();
    assert_eq!(code, Some(1), "{}", log.stderr());
    assert!(log.stderr().contains("peers.json"), "{}", log.stderr());
    assert!(peers.exists(), "the file must stay for its author");

    fs::remove_file(&peers).expect("it is there");
    cluster["A"].start(&["-server"]);
    cluster.wait_for_voters(&tests::SERVERS);
    assert_eq!(cluster["A"].value("kept", "").as_deref(), Some("yes"));
}

/// A `quorum_recovery` block for the log of a running server, with `ahead` added to its last index.
fn quorum_recovery(agent: &tests::Agent, ahead: u64) -> String {
    let info = agent.json("/v1/agent/self");
    let raft = &info["Stats"]["raft"];
    let tags = &info["Member"]["Tags"];
    let text = |value: &serde_json::Value| value.as_str().expect("a text").to_owned();
    let index: u64 = text(&raft["last_log_index"]).parse().expect("a number");
    format!(
        "-hcl=quorum_recovery {{\n cluster_id = \"{}\"\n raft_id = \"{}\"\n last_log_term = {}\n last_log_index = {}\n}}",
        text(&tags["cluster"]),
        text(&raft["raft_id"]),
        text(&raft["last_log_term"]),
        index + ahead
    )
}

#[test]
fn quorum_recovery_is_applied_once_and_only_if_it_matches_the_servers_log() {
    let mut cluster = Cluster::formed();
    for number in 0..50 {
        cluster["A"].put(&format!("/v1/kv/before/{number}"), &number.to_string());
    }
    cluster.wait_until_equal(&tests::SERVERS);
    for name in ["B", "C"] {
        cluster[name].kill();
    }
    // Without a quorum there is no leader, and the log does not change.
    tests::eventually("there is no leader", || {
        match cluster["A"].info("raft", "state") {
            Ok(state) if state != "Leader" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let right = quorum_recovery(&cluster["A"], 0);
    let wrong = quorum_recovery(&cluster["A"], 1);
    cluster["A"].kill();
    cluster["A"].start(&["-server", &wrong]);
    cluster["A"].wait_for_line("not applied");
    cluster["A"].kill();

    cluster["A"].start(&["-server", &right]);
    cluster["A"].wait_for_line("applied quorum_recovery");
    cluster.wait_for_voters(&["A"]);
    for number in 0..50 {
        assert_eq!(
            cluster["A"].value(&format!("before/{number}"), "consistent"),
            Some(number.to_string())
        );
    }

    // A server that kept its log returns without further steps, and catches up.
    cluster["A"].put("/v1/kv/after", "yes");
    let a = cluster.address("A");
    cluster["B"].start(&["-server", "-retry-join", &a]);
    cluster.wait_for_voters(&["A", "B"]);
    assert_eq!(cluster["B"].value("after", "").as_deref(), Some("yes"));

    // The block is still in the configuration. It has no effect any more: B stays a voter.
    cluster["A"].kill();
    cluster["A"].start(&["-server", &right]);
    cluster["A"].wait_for_line("not applied");
    cluster.wait_for_voters(&["A", "B"]);
    assert_eq!(cluster["A"].value("after", "").as_deref(), Some("yes"));
}

#[test]
fn raft_set_aside_moves_a_corrupt_directory_and_the_server_rejoins() {
    let mut cluster = Cluster::formed();
    cluster["A"].put("/v1/kv/kept", "yes");
    cluster["C"].kill();
    let raft = cluster["C"].data.join("raft");
    fs::write(raft.join("wal/0000000001.wal"), "").expect("C has a log");
    cluster["C"].start(&["-server", "-hcl=raft_self_heal=false"]);
    let (code, log) = cluster["C"].wait_for_exit();
    assert_eq!(code, Some(1), "{}", log.stderr());
    assert!(log.stderr().contains("0000000001.wal"), "{}", log.stderr());

    let a = cluster.address("A");
    let aside = "-hcl=raft_set_aside {\n node_name = \"C\"\n token = \"t1\"\n}";
    let flags = ["-server", "-retry-join", &a, aside];
    cluster["C"].start(&flags);
    cluster.wait_for_voters(&tests::SERVERS);
    assert_eq!(cluster["C"].value("kept", "").as_deref(), Some("yes"));
    let identity = fs::read_to_string(raft.join("identity.json")).expect("a new one");

    // A token is applied only once, regardless of the number of restarts.
    cluster["C"].kill();
    cluster["C"].start(&flags);
    cluster.wait_for_voters(&tests::SERVERS);
    assert_eq!(
        fs::read_to_string(raft.join("identity.json")).expect("the same"),
        identity
    );
    let names = fs::read_dir(&cluster["C"].data)
        .expect("a folder")
        .flatten();
    let moved = names.filter(|entry| {
        entry
            .file_name()
            .to_string_lossy()
            .starts_with("raft.aside-t1-")
    });
    assert_eq!(moved.count(), 1, "moved, not deleted");
}

#[test]
fn raft_set_aside_in_a_pod_also_moves_aside_the_keyring_of_another_cluster() {
    let key = || format!("-encrypt={}", run("agent", &["keygen"]).success().trim());
    let ours = key();
    let theirs = key();
    let mut cluster = Cluster::new();
    let pod = ["POD_NAMESPACE=prod", "POD_NAME=c-server-1", "POD_NUMBER=1"];
    cluster["B"].start_through(&[&["env"], &pod[..]].concat());
    cluster["A"].start(&["-server", "-bootstrap", &ours]);
    cluster["B"].start(&["-server", "-bootstrap", &theirs]);
    cluster["B"].wait_for_leader();
    let a = cluster.address("A");
    let serf = cluster["B"].data.join("serf");
    // The second request finds the keyrings of this cluster, and moves none.
    for (token, expected) in [("t1", 2), ("t2", 0)] {
        cluster["B"].kill();
        let aside = format!("-hcl=raft_set_aside {{ node_name = \"B\" token = \"{token}\" }}");
        cluster["B"].start(&["-server", "-retry-join", &a, &ours, &aside]);
        cluster["B"].wait_until_up();
        cluster.wait_for_members("B", &[("A", "alive"), ("B", "alive")]);
        let names = fs::read_dir(&serf).expect("a directory").flatten();
        let suffix = format!(".keyring.aside-{token}-");
        let moved = names.filter(|entry| entry.file_name().to_string_lossy().contains(&suffix));
        assert_eq!(moved.count(), expected, "{token}");
    }
}
