//! Followers that miss purged log entries get a snapshot, while writes continue.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use tests::{Agent, Cluster, Http, Load, SERVERS, eventually};

/// Settings that take a snapshot after a few writes and keep only a short trailing log.
const FREQUENT_SNAPSHOTS: &str = r#"{"raft_snapshot_threshold": 200, "raft_trailing_logs": 10}"#;

/// Starts a cluster with [`FREQUENT_SNAPSHOTS`]. Also returns the path of the servers' configuration file.
fn cluster_with_frequent_snapshots() -> (Cluster, String) {
    let mut cluster = Cluster::formed();
    let config = cluster.path("snapshots.json");
    fs::write(&config, FREQUENT_SNAPSHOTS).expect("a writable folder");
    let config = config.display().to_string();
    for name in SERVERS {
        cluster[name].kill();
        cluster[name].start(&["-server", "-config-file", &config]);
    }
    cluster.wait_for_voters(&SERVERS);
    (cluster, config)
}

#[test]
fn a_follower_that_missed_purged_entries_catches_up_with_a_snapshot() {
    let (mut cluster, config) = cluster_with_frequent_snapshots();
    let flags = ["-server", "-config-file", &config];
    cluster["B"].kill();
    let load = Load::start(&cluster.http_clients(&["A", "C"]), 8, "w");
    let stopped_at = cluster["A"]
        .info("raft", "last_log_index")
        .expect("an answer");
    let stopped_at: u64 = stopped_at.parse().expect("a number");
    // Wait until the logs of A and C begin after B's last entry.
    for name in ["A", "C"] {
        eventually(&format!("{name} takes snapshots"), || {
            let index = cluster[name].info("raft", "last_snapshot_index")?;
            let index: u64 = index.parse().map_err(|_| index.clone())?;
            if index > stopped_at + 400 {
                Ok(())
            } else {
                Err(index.to_string())
            }
        });
    }

    cluster["B"].start(&flags);
    eventually("B has a snapshot", || {
        let index = cluster["B"].info("raft", "last_snapshot_index")?;
        let index: u64 = index.parse().map_err(|_| index.clone())?;
        if index > stopped_at + 100 {
            Ok(())
        } else {
            Err(index.to_string())
        }
    });

    load.wait_for_progress(200);
    let written = load.stop();
    cluster.wait_until_equal(&SERVERS);
    written.check(cluster["B"].http(), "w", "stale");

    // B also has everything on its disk.
    cluster["B"].kill();
    cluster["B"].start(&flags);
    cluster.wait_for_voters(&SERVERS);
    cluster.wait_until_equal(&SERVERS);
    written.check(cluster["B"].http(), "w", "stale");
}

#[test]
#[ignore = "make test-all"]
fn a_leader_replaces_a_damaged_snapshot_that_a_follower_needs() {
    let (mut cluster, config) = cluster_with_frequent_snapshots();
    let flags = ["-server", "-config-file", &config];
    cluster["B"].kill();
    // Make C a follower, because a follower purges its log right after a snapshot. A leader waits while it tries to send the
    // entries to B.
    cluster.make_leader("A", &["A", "C"]);
    // Write enough for one snapshot, but not for a second.
    for key in 0..250 {
        cluster["A"].put(&format!("/v1/kv/{key}"), "1");
    }
    eventually("C has that snapshot", || {
        let index = cluster["C"].info("raft", "last_snapshot_index")?;
        let is_late = index.parse().is_ok_and(|index: u64| index >= 200);
        is_late.then_some(()).ok_or(index)
    });

    for file in fs::read_dir(cluster["C"].data.join("raft/snapshots")).expect("a directory") {
        let path = file.expect("an entry").path();
        let mut bytes = fs::read(&path).expect("a readable file");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0xff;
        fs::write(&path, bytes).expect("a writable file");
    }

    cluster.make_leader("C", &["A", "C"]);
    cluster["B"].start(&flags);
    cluster["C"].wait_for_line("replacing a snapshot that cannot be read");
    cluster.wait_until_equal(&SERVERS);
    assert_eq!(cluster["B"].value("249", "stale").as_deref(), Some("1"));
}

/// Load balancers and rolling updates rely on a ready server not serving stale state.
#[test]
#[ignore = "make test-all"]
fn a_restarted_follower_is_ready_only_when_it_has_almost_caught_up() {
    let mut cluster = Cluster::formed();
    cluster["B"].kill();
    let load = Load::start(&cluster.http_clients(&["A", "C"]), 32, "w");
    load.wait_for_progress(12_000);
    load.stop();
    let index = |cluster: &Cluster, name: &str, of: &str| -> Result<u64, String> {
        let index = cluster[name].info("raft", of)?;
        index.parse().map_err(|_| index)
    };
    let written = index(&cluster, "A", "commit_index").expect("an answer");
    cluster["B"].start(&["-server"]);
    let ready = eventually("B is ready", || {
        match cluster["B"].http().get("/v1/agent/ready") {
            Ok(reply) if reply.status == 200 => Ok(index(&cluster, "B", "applied_index")),
            Ok(reply) => Err(reply.text()),
            Err(error) => Err(error.to_string()),
        }
    });
    let applied = ready.expect("an answer");
    assert!(
        applied + 1024 >= written,
        "ready with {applied} of {written} entries"
    );
}

/// Number of keys. Their total size is much larger than the log cache.
const KEYS: usize = 50_000;

/// Operations in one transaction.
const BATCH: usize = 64;

/// Writes every key, with a value that contains the round.
fn fill(server: Http, round: usize) {
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                loop {
                    let first = next.fetch_add(BATCH, Ordering::Relaxed);
                    if first >= KEYS {
                        break;
                    }
                    let keys = first..KEYS.min(first + BATCH);
                    // A string of digits is valid base64.
                    let set = |key| {
                        format!(
                            r#"{{"KV": {{"Verb": "set", "Key": "m/{key}", "Value": "{round:04}{key:060}"}}}}"#
                        )
                    };
                    let operations: Vec<String> = keys.map(set).collect();
                    let body = format!("[{}]", operations.join(","));
                    let reply = server.put("/v1/txn", body).expect("an answer");
                    assert_eq!(reply.status, 200, "{}", reply.text());
                }
            });
        }
    });
}

/// All keys of [`fill`] in a server's own state, with their indexes and flags.
fn content(server: &Agent) -> String {
    let reply = server.get("/v1/kv/m/?recurse&stale");
    reply.text()
}

fn index(server: &Agent, of: &str) -> u64 {
    let index = server.info("raft", of).expect("an answer");
    index.parse().expect("a number")
}

/// Total size of the files in a directory.
fn bytes_in(folder: &Path) -> u64 {
    let files = fs::read_dir(folder).expect("readable");
    files
        .map(|file| {
            file.and_then(|file| file.metadata())
                .expect("readable")
                .len()
        })
        .sum()
}

/// Bytes that a process has read from files since its start, excluding sockets.
fn bytes_read(server: &Agent) -> u64 {
    let text = fs::read_to_string(format!("/proc/{}/io", server.pid())).expect("it runs");
    let read = text.lines().find_map(|line| line.strip_prefix("rchar: "));
    read.expect("a line of that name")
        .parse()
        .expect("a number")
}

/// Compares the contents of a snapshot key by key. The cost of a restart must not depend on the number of past writes.
#[test]
#[ignore = "make test-all"]
fn large_state_is_restored_on_restart_by_reading_only_the_snapshot_and_the_log() {
    let (mut cluster, config) = cluster_with_frequent_snapshots();
    let flags = ["-server", "-config-file", &config];
    cluster["B"].kill();
    let leader = cluster.leader_among(&["A", "C"]);
    let stopped_at = index(&cluster[&leader], "last_log_index");
    for round in 0..4 {
        fill(cluster[&leader].http(), round);
    }
    let written = index(&cluster[&leader], "last_log_index");
    for name in ["A", "C"] {
        eventually(&format!("{name} has taken snapshots"), || {
            match index(&cluster[name], "last_snapshot_index") {
                index if index > (stopped_at + written) / 2 => Ok(()),
                index => Err(index),
            }
        });
    }

    cluster["B"].start(&flags);
    cluster.wait_until_equal(&SERVERS);
    assert!(
        index(&cluster["B"], "last_snapshot_index") > stopped_at,
        "B caught up from the log, without a snapshot"
    );
    let expected = content(&cluster[&leader]);
    assert_eq!(expected.matches("\"Key\"").count(), KEYS);
    // Avoid `assert_eq`, which would print the whole state on a mismatch.
    for name in SERVERS {
        assert!(
            content(&cluster[name]) == expected,
            "{name} has other contents"
        );
    }

    cluster["B"].kill();
    let raft = cluster["B"].data.join("raft");
    let snapshots = bytes_in(&raft.join("snapshots"));
    let log = bytes_in(&raft.join("wal"));
    cluster["B"].start(&flags);
    cluster.wait_until_equal(&SERVERS);
    let read = bytes_read(&cluster["B"]);
    // The snapshot and the log are read twice: first to find damage before Raft starts, and then to be applied. The last MiB is
    // for the node id, the gossip snapshot and the program's libraries.
    let most = 2 * snapshots + 2 * log + (1 << 20);
    assert!(
        read <= most,
        "{read} bytes read, with {snapshots} in snapshots and {log} in the log"
    );
    assert!(
        content(&cluster["B"]) == expected,
        "the restart changed the state"
    );
    println!("{read} bytes read, with {snapshots} in snapshots and {log} in the log");
}
