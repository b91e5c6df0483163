//! The first server restarts with `-bootstrap` but without its data: it must not form a second cluster.

use std::fs;

use tests::{Cluster, SERVERS};

/// Stops A, runs `remove` on its data directory, and restarts it with `-bootstrap`. A must join the existing cluster.
fn first_server_joins_after(remove: impl FnOnce(&std::path::Path)) {
    let mut cluster = Cluster::bootstrapped();
    cluster["A"].put("/v1/kv/before", "kept");
    cluster["A"].kill();
    cluster.leader_among(&["B", "C"]);
    remove(&cluster["A"].data);

    let b = cluster.address("B");
    let c = cluster.address("C");
    cluster["A"].start(&[
        "-server",
        "-bootstrap",
        "-retry-join",
        &b,
        "-retry-join",
        &c,
        "-retry-interval=1s",
    ]);
    cluster.wait_for_voters(&SERVERS);
    assert_eq!(cluster["A"].count("cluster leadership acquired"), 0);
    assert_eq!(cluster["A"].value("before", "").as_deref(), Some("kept"));
    let peers = cluster["B"].json("/v1/operator/raft/configuration");
    assert_eq!(
        peers["Servers"].as_array().map(Vec::len),
        Some(3),
        "the voter without data must be removed: {peers}"
    );
    for name in SERVERS {
        assert_eq!(cluster[name].count("Name conflict"), 0, "{name}");
    }
}

#[test]
fn a_first_server_without_its_data_dir_joins_the_existing_cluster() {
    first_server_joins_after(|data| fs::remove_dir_all(data).expect("A has stopped"));
}

#[test]
fn a_first_server_without_its_raft_directory_joins_the_existing_cluster() {
    first_server_joins_after(|data| {
        fs::rename(data.join("raft"), data.join("raft.aside")).expect("A has stopped");
    });
}

#[test]
#[ignore = "make test-all"]
fn a_first_server_without_data_or_join_addresses_is_rejoined_by_the_others() {
    let mut cluster = Cluster::new();
    let a = cluster.address("A");
    let flags = ["-server", "-bootstrap-expect=3"];
    cluster["A"].start(&flags);
    for name in ["B", "C"] {
        cluster[name].start(&[&flags[..], &["-retry-join", &a, "-retry-interval=1s"]].concat());
    }
    cluster.wait_for_voters(&SERVERS);
    cluster["A"].put("/v1/kv/before", "kept");
    cluster["A"].kill();
    // Prune A as `reconnect_timeout` would, so that the others have no failed member to reconnect to.
    let others = [("B", "alive"), ("C", "alive")];
    cluster.wait_for_members("B", &[("A", "failed"), others[0], others[1]]);
    cluster["B"].cli(&["force-leave", "-prune", "A"]).success();
    cluster.wait_for_members("C", &others);
    fs::remove_dir_all(&cluster["A"].data).expect("A has stopped");
    cluster["A"].start(&flags);
    cluster["A"].wait_for_leader();
    cluster.wait_for_voters(&SERVERS);
    assert_eq!(cluster["A"].value("before", "").as_deref(), Some("kept"));
}
