//! The first server restarts with `-bootstrap` but without its data: it must not form a second cluster.

use std::fs;

use tests::{Cluster, SERVERS};

/// Stops A, runs `remove` on its data folder, and starts it with `-bootstrap`. It must join the existing cluster.
fn first_server_joins_after(remove: impl FnOnce(&std::path::Path)) {
    let mut cluster = Cluster::bootstrapped();
    cluster["A"].put("/v1/kv/before", "kept");
    cluster["A"].kill();
    cluster.leader_among(&["B", "C"]);
    remove(&cluster["A"].data);

    let (b, c) = (cluster.address("B"), cluster.address("C"));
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
}

#[test]
fn a_first_server_without_its_data_dir_joins_the_existing_cluster() {
    first_server_joins_after(|data| fs::remove_dir_all(data).expect("A has stopped"));
}

#[test]
fn a_first_server_without_its_raft_folder_joins_the_existing_cluster() {
    first_server_joins_after(|data| {
        fs::rename(data.join("raft"), data.join("raft.aside")).expect("A has stopped");
    });
}
