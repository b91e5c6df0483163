//! Faults of a disk that leave an intact copy of every write (safety rule 26).

use std::path::Path;

use agent_env::{Disk as _, Keep, Random as _};

use crate::cluster::Cluster;
use crate::scenarios::{SERVERS, SHORT_LOG, form, seconds};

/// A sync of the only server's log fails. The restarted server acknowledges more writes, which survive a power loss.
pub(crate) fn restart_after_failed_sync(seed: u64) -> u64 {
    let mut cluster = Cluster::new(seed, 1);
    form(&mut cluster, &[1], "");

    // A large batch fills pages that no later write touches. The sync of another file may fail first.
    cluster.allow_failure(1, true);
    let client = cluster.client(1);
    cluster.spawn(1, async move {
        let value = "x".repeat(20_000);
        loop {
            let _ = client
                .kv_put("large", value.clone(), &Default::default())
                .await;
        }
    });
    cluster.run(seconds(1) / 10);
    while cluster.is_running(1) {
        cluster.disk(1).fail_next_sync();
        cluster.run(seconds(1) / 100);
    }
    cluster.allow_failure(1, false);

    cluster.restart(1);
    cluster.wait_for_writes(1);
    cluster.crash(1, Keep::Nothing);
    cluster.restart(1);
    cluster.wait_for_writes(1);
    cluster.finish(&[1])
}

/// The only server starts although each file that can be rebuilt is damaged in turn, and so is a record that its snapshot covers.
pub(crate) fn only_server_is_damaged(seed: u64) -> u64 {
    let mut cluster = Cluster::new(seed, 1);
    form(&mut cluster, &[1], SHORT_LOG);
    cluster.wait_until("the server has a snapshot", |cluster| {
        let names = cluster.disk(1).read_dir(Path::new("/data/raft/snapshots"));
        let is_complete = |name: &std::ffi::OsString| name.to_string_lossy().ends_with(".snap");
        let has_one = names.is_ok_and(|names| names.iter().any(is_complete));
        has_one.then_some(()).ok_or_else(|| "none".to_owned())
    });

    let early_record = 512 + cluster.random.below(1000);
    for (file, offset) in [
        ("raft/wal/0000000001.wal", early_record),
        ("raft/identity.json", 0),
        ("raft/identity.crc32c", 0),
        ("raft/epochs.json", 0),
        ("node-id", 0),
    ] {
        cluster.crash(1, Keep::Nothing);
        let damaged = cluster
            .disk(1)
            .corrupt(&Path::new("/data").join(file), offset);
        damaged.expect("the server has this file");
        cluster.restart(1);
        cluster.wait_for_writes(1);
    }
    cluster.finish(&[1])
}

/// The leader's disk is so full that it cannot even store a vote. The server forwards writes to its successor.
pub(crate) fn copy_on_write_disk_is_full(seed: u64) -> u64 {
    let mut cluster = Cluster::new(seed, 3);
    form(&mut cluster, &SERVERS, "");
    let full = cluster.leader().expect("a formed cluster has a leader");
    let disk = cluster.disk(full);
    disk.set_copy_on_write();
    disk.set_capacity(Some(0));
    cluster.wait_until("another server leads", |cluster| match cluster.leader() {
        Some(leader) if leader != full => Ok(()),
        leader => Err(format!("{leader:?}")),
    });

    cluster.run(seconds(2));
    let client = cluster.client(full);
    let write = async move { client.kv_put("forwarded", "1", &Default::default()).await };
    let written = cluster.complete(full, seconds(60), write);
    assert!(
        written.is_ok(),
        "the full server forwards no write: {written:?}"
    );

    disk.set_capacity(None);
    cluster.wait_for_voters(&SERVERS);
    cluster.finish(&SERVERS)
}
