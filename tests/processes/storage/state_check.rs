//! Servers compare their state. Identical state raises no alarm, and a server whose state differs is reported until it is
//! replaced.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use agent_env::RealDisk;
use agent_raft::snapshot::SnapshotStore;
use agent_state::{Command, KvCommand, KvOp, KvWrite, Stamped, Store};
use tests::{Agent, Cluster, Load, SERVERS, eventually, watch_until};

const VERIFY: [&str; 3] = ["operator", "raft", "verify"];

/// Waits until all three servers have been compared. Fails if a mismatch is reported meanwhile.
fn wait_until_all_agree(agent: &Agent) {
    watch_until("all servers are compared", || {
        let output = agent.cli(&VERIFY);
        assert_ne!(output.code, Some(2), "{output:?}");
        let is_complete = output.stdout.contains("compared 3 of 3 servers");
        is_complete.then_some(()).ok_or(format!("{output:?}"))
    });
}

/// Adds a key to the newest snapshot of a stopped server, with valid checksums.
pub(crate) fn tamper(data: &Path) {
    let snapshots = SnapshotStore::open(Arc::new(RealDisk), &data.join("raft/snapshots"));
    let snapshots = snapshots.expect("a directory of snapshots");
    let file = snapshots.latest().expect("a snapshot").expect("a snapshot");
    let sections: Result<Vec<_>, _> = file.read().collect();
    let mut store = Store::decode(&sections.expect("its sections").concat()).expect("a state");
    let command = Command::Kv(KvCommand {
        key: "forged".into(),
        op: KvOp::Set(KvWrite {
            value: "1".into(),
            flags: 0,
        }),
    });
    let unix_ms = 1;
    store.apply(store.last_index(), &Stamped { unix_ms, command });
    snapshots
        .save(file.meta(), [store.encode()])
        .expect("a writable directory");
}

/// One server has replayed a log of release 0.1.0, the others have received a snapshot.
#[test]
fn servers_agree_after_log_replay_snapshot_and_restore_also_under_load() {
    let mut cluster = Cluster::new();
    let release = tests::source_path("tests/data-dirs/0.1.0");
    let mut copy = std::process::Command::new("cp");
    copy.arg("-R")
        .arg(release.join("data"))
        .arg(&cluster["A"].data);
    assert!(copy.status().expect("cp runs").success());
    let a = cluster.address("A");
    cluster["A"].start(&["-server"]);
    cluster["A"].wait_until_up();
    for name in ["B", "C"] {
        cluster[name].start(&["-server", "-retry-join", &a]);
    }
    cluster["D"].start(&["-retry-join", &a]);
    cluster.wait_for_voters(&SERVERS);
    wait_until_all_agree(&cluster["D"]);

    eventually("an idle cluster writes nothing for it", || {
        let before = cluster["A"].info("raft", "last_log_index")?;
        wait_until_all_agree(&cluster["B"]);
        let after = cluster["A"].info("raft", "last_log_index")?;
        (before == after).then_some(()).ok_or(after)
    });

    let file = release.join("state.snap").display().to_string();
    cluster["A"].cli(&["snapshot", "restore", &file]).success();
    let load = Load::start(&cluster.http_clients(&SERVERS), 4, "w");
    for name in SERVERS {
        load.wait_for_progress(50);
        wait_until_all_agree(&cluster[name]);
    }
    load.stop();
    for name in SERVERS {
        assert_eq!(cluster[name].count("The state of server"), 0);
    }
}

#[test]
#[ignore = "make test-all"]
fn a_server_with_a_state_mismatch_is_reported_until_its_data_is_moved_aside() {
    const ALARM: &str = "The state of server C differs from that of the majority";
    let mut cluster = Cluster::bootstrapped();
    cluster["C"].kill();
    tamper(&cluster["C"].data);
    cluster["C"].start(&["-server"]);
    // The alarm is raised without an explicit `verify`.
    for name in SERVERS {
        cluster[name].wait_for_line(ALARM);
    }
    assert_eq!(cluster["C"].value("forged", "stale").as_deref(), Some("1"));
    assert!(cluster["A"].info("alarms", "state_mismatch.C").is_ok());
    let output = cluster["B"].cli(&VERIFY);
    assert_eq!(output.code, Some(2), "{output:?}");
    let rows: Vec<_> = output.stdout.lines().skip(1).collect();
    assert!(
        rows[..2].iter().all(|row| row.ends_with("agrees")),
        "{rows:?}"
    );
    assert!(
        rows[2].starts_with("C ") && rows[2].contains("differs in: ") && rows[2].ends_with("kv"),
        "{rows:?}"
    );
    assert!(
        output
            .stdout
            .contains("agent operator raft set-aside -node=C")
    );

    // The leader restarts while C is down, so it can learn of the mismatch only from B.
    cluster["C"].kill();
    cluster["A"].kill();
    cluster["A"].start(&["-server"]);
    cluster["A"].wait_for_line(ALARM);
    assert_eq!(cluster["B"].count("state mismatch resolved"), 0);

    let data = cluster["C"].data.clone();
    fs::rename(data.join("raft"), data.join("raft.aside")).expect("a writable directory");
    cluster["C"].start(&["-server"]);
    for name in ["A", "B"] {
        cluster[name].wait_for_line("state mismatch resolved: server C was removed");
    }
    wait_until_all_agree(&cluster["C"]);
    assert_eq!(cluster["C"].value("forged", "stale"), None);
    assert!(cluster["A"].info("alarms", "state_mismatch.C").is_err());
}
