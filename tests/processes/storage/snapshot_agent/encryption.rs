//! The snapshot agent's choice of encryption, and its guarantees without a private key.

use std::os::unix::fs::FileExt as _;

use super::failures::{start, wait_for_check};
use super::*;
use crate::storage::key_pair::KeyPair;
use crate::storage::snapshot_storage::wait_for_cluster_id;

#[test]
fn without_a_choice_of_encryption_only_a_plain_series_is_continued() {
    let cluster = server();
    let agent = &cluster["A"];
    let directory = cluster.path("saved");
    let path = format!("-local-path={}", directory.display());
    let once =
        |flags: &[&str]| agent.cli(&[&["snapshot", "agent", "-interval=0", &path], flags].concat());
    let is_refused = || {
        let said = once(&[]).failure();
        assert!(said.contains("or else give -no-encryption"), "{said}");
    };
    is_refused();
    // A process that ended would leave no check to alert on.
    let mut refusing = start(agent, &[&path]);
    wait_for_check(agent, "critical", "encryption { disabled = true }");
    refusing.signal(Signal::TERM);
    refusing.wait();
    assert_eq!(snapshots(&directory), [""; 0]);

    once(&["-no-encryption"]).success();
    agent.put("/v1/kv/a", "changed");
    let mut earlier = start(agent, &[&path]);
    earlier.wait_for_line("Warning: encryption is not configured");
    wait_for_check(agent, "warning", "-no-encryption");
    earlier.signal(Signal::TERM);
    earlier.wait();
    assert_eq!(snapshots(&directory).len(), 2);

    // The data is unchanged, but its newest snapshot is plain. A flag replaces the recipients of a file.
    let [former, current] = ["former", "current"].map(|name| KeyPair::new(&cluster, name));
    let file = cluster.path("agent.hcl");
    let settings = format!(
        r#"snapshot_agent {{ encryption {{ recipients = ["{}"] }} }}"#,
        former.public
    );
    fs::write(&file, settings).expect("room");
    let file = format!("-config-file={}", file.display());
    let can_read_newest = |key: &KeyPair| {
        let newest = directory.join(snapshots(&directory).pop().expect("a snapshot"));
        let arguments = [
            "snapshot",
            "inspect",
            &key.private,
            &newest.to_string_lossy(),
        ];
        tests::run("agent", &arguments).code == Some(0)
    };
    once(&[&file, "-no-encryption=false"]).success();
    assert_eq!([&former, &current].map(can_read_newest), [true, false]);
    once(&[&file, &current.recipient]).success();
    assert_eq!([&former, &current].map(can_read_newest), [false, true]);

    // A lost setting does not turn the encryption off, although older snapshots are plain.
    is_refused();
}

#[test]
fn encrypted_snapshots_are_rotated_and_an_unchanged_state_is_skipped() {
    let [cluster, other] = [server(), server()];
    let agent = &cluster["A"];
    let key = KeyPair::new(&cluster, "key");
    let directory = cluster.path("saved");
    fs::create_dir(&directory).expect("room");
    let earlier = [0, 1, 2].map(|hours: u64| {
        let number = 10_u64.pow(18) + hours * 3_600_000_000_000;
        directory.join(format!("consul-{number}.snap"))
    });
    for (file, of) in earlier.iter().zip([&cluster, &other, &cluster]) {
        wait_for_cluster_id(&of["A"], "");
        let arguments = ["snapshot", "save", &key.recipient, &file.to_string_lossy()];
        of["A"].cli(&arguments).success();
    }
    let whole = fs::read(&earlier[2]).expect("a snapshot");
    fs::write(&earlier[2], &whole[..whole.len() - 1]).expect("room");

    let path = format!("-local-path={}", directory.display());
    let process = start(
        agent,
        &[&path, &key.recipient, "-interval=200ms", "-retain=1"],
    );
    process.wait_for_line("The state has not changed");
    wait_for_check(agent, "passing", "never deleted: 2");
    assert_eq!(
        earlier.each_ref().map(|file| file.exists()),
        [false, true, true]
    );

    // A changed byte leaves header and size intact, but the process knows the checksum of its own file.
    eventually("the damage is noticed", || {
        let newest = directory.join(snapshots(&directory).pop().expect("a snapshot"));
        // The file may just have been rotated.
        if let Ok(file) = fs::File::options().write(true).open(newest) {
            file.write_all_at(b"damage", 600).expect("room");
        }
        let is_noticed = process.count("never deleted: 3") > 0;
        is_noticed.then_some(()).ok_or(process.stderr())
    });
}
