//! A server with damaged Raft data repairs it from its intact files, or heals itself if the others have a quorum. Otherwise it
//! changes nothing (safety rule 26).

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use tests::{Agent, Cluster, SERVERS, eventually, watch_until};

mod each_file;

const VERIFY: [&str; 3] = ["operator", "raft", "verify"];

const METRICS: &str = r#"-hcl=telemetry { prometheus_retention_time = "1h" }"#;

/// Three servers. C has stored the others' addresses, so it needs no `-retry-join`.
fn three_servers() -> Cluster {
    let cluster = Cluster::bootstrapped();
    eventually("C remembers the other servers", || {
        let text = fs::read_to_string(cluster["C"].data.join("serf/local.snapshot"));
        let text = text.map_err(|error| error.to_string())?;
        let is_known = |name| text.contains(&cluster.address(name));
        (is_known("A") && is_known("B")).then_some(()).ok_or(text)
    });
    cluster
}

/// Writes the key `name`, followed by more writes. Damage in the last batch of a log would look like an interrupted write.
fn write(cluster: &Cluster, servers: &[&str], name: &str) {
    let agent = &cluster[servers[0]];
    agent.put(&format!("/v1/kv/{name}"), &format!("value-of-{name}"));
    for number in 0..3 {
        agent.put("/v1/kv/later", &number.to_string());
        cluster.wait_until_equal(servers);
    }
}

/// The content of all files below a directory.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if let Ok(content) = fs::read(&path) {
            found.insert(path, content);
        }
    }
    found
}

/// Changes a byte of the value of the key `name` in the log or a snapshot. Returns the new content of that file.
fn damage_value(agent: &Agent, name: &str) -> Vec<u8> {
    let value = format!("value-of-{name}").into_bytes();
    let find = |(path, content): (PathBuf, Vec<u8>)| {
        let offset = content.windows(value.len()).position(|at| at == value)?;
        Some((path, offset as u64))
    };
    let mut all = files(&agent.data.join("raft")).into_iter().rev();
    let (path, offset) = all.find_map(find).expect("a file with the value");

    let file = OpenOptions::new().write(true).open(&path).expect("a file");
    file.write_all_at(b"V", offset).expect("a writable file");
    fs::read(path).expect("a file")
}

fn damaged_copies(agent: &Agent) -> Vec<PathBuf> {
    let entries = fs::read_dir(&agent.data).expect("a directory").flatten();
    let paths = entries.map(|entry| entry.path());
    let is_copy = |path: &PathBuf| path.to_string_lossy().contains("raft.aside-damaged-");
    paths.filter(is_copy).collect()
}

/// Starts a server that must exit without a change to its Raft data. Returns its message.
fn refused_start(agent: &mut Agent, flags: &[&str]) -> String {
    let before = files(&agent.data.join("raft"));
    agent.start(flags);
    let (code, log) = agent.wait_for_exit();

    assert_eq!(code, Some(1), "{}", log.stderr());
    assert!(files(&agent.data.join("raft")) == before, "a file changed");
    log.stderr()
}

/// Starts C, and waits until it has healed and votes.
fn heal(cluster: &mut Cluster) {
    cluster["C"].start(&["-server", METRICS]);
    cluster["C"].wait_for_line("repaired: ");
    eventually("C votes under its new Raft ID", || {
        let state = cluster["C"].info("raft", "state")?;
        (state == "Follower").then_some(()).ok_or(state)
    });
    cluster.wait_for_voters(&SERVERS);
    cluster.wait_until_equal(&SERVERS);
}

/// Waits until `status` on A, which reads the history, and the metrics of `name` show a repair.
fn wait_for_report(cluster: &Cluster, name: &str, kind: &str, text: &str) {
    eventually("status shows the repair", || {
        let output = cluster["A"].cli(&["status"]);
        let is_repair = |line: &str| line.starts_with("Repair") && line.contains(text);
        let is_shown = output.stdout.lines().any(is_repair);
        is_shown.then_some(()).ok_or(output.stdout)
    });

    let metrics = cluster[name].get("/v1/agent/metrics?format=prometheus");
    let counter = format!("consul_raft_repairs{{kind=\"{kind}\"}} 1");
    assert!(metrics.text().contains(&counter), "{}", metrics.text());
}

#[test]
fn a_server_that_starts_on_a_damaged_log_rejoins_and_keeps_the_damaged_copy() {
    let mut cluster = three_servers();
    write(&cluster, &SERVERS, "key");
    let old_id = cluster["C"].info("raft", "raft_id").expect("an ID");
    cluster["C"].kill();
    let damaged = damage_value(&cluster["C"], "key");

    let message = refused_start(&mut cluster["C"], &["-server", "-hcl=raft_self_heal=false"]);
    assert!(message.contains("corrupt log"), "{message}");
    assert!(message.contains("raft set-aside"), "{message}");

    heal(&mut cluster);
    let value = cluster["C"].value("key", "stale");
    assert_eq!(value.as_deref(), Some("value-of-key"));
    assert_ne!(cluster["C"].info("raft", "raft_id"), Ok(old_id));
    let [copy] = &damaged_copies(&cluster["C"])[..] else {
        panic!("not one copy");
    };
    assert!(files(copy).values().any(|content| *content == damaged));
    wait_for_report(&cluster, "C", "rejoined", "C set its damaged Raft data");
}

#[test]
fn a_running_server_repairs_damaged_files_and_reports_a_disk_that_keeps_failing() {
    let mut cluster = Cluster::new();
    let flags = ["-server", "-bootstrap", METRICS];
    cluster["A"].start(&flags);
    cluster["A"].wait_until_formed();
    write(&cluster, &["A"], "key");
    let verify = |cluster: &Cluster| cluster["A"].cli(&VERIFY);
    assert!(verify(&cluster).success().contains("All files are intact."));

    damage_value(&cluster["A"], "key");
    let output = verify(&cluster).success();
    assert!(output.contains("A has replaced a damaged file"), "{output}");
    wait_for_report(&cluster, "A", "rewritten", "A replaced a damaged file");

    // The restart proves the repair, because no earlier snapshot covers the damage.
    cluster["A"].kill();
    cluster["A"].start(&flags);
    cluster["A"].wait_for_leader();
    let value = cluster["A"].value("key", "");
    assert_eq!(value.as_deref(), Some("value-of-key"));

    let raft = cluster["A"].data.join("raft");
    for (file, expected) in [
        ("identity.json", 0),
        ("epochs.json", 0),
        ("identity.crc32c", 0),
        ("identity.json", 2),
    ] {
        fs::write(raft.join(file), "{").expect("a writable file");
        let output = verify(&cluster);
        assert_eq!(output.code, Some(expected), "{file}: {output:?}");
        assert!(output.stdout.contains(file), "{file}: {output:?}");
    }
    let status = cluster["A"].cli(&["status"]).stdout;
    assert!(status.contains("keeps failing"), "{status}");
}

#[test]
#[ignore = "make test-all"]
fn self_healing_stops_after_two_damaged_copies_until_they_are_deleted() {
    let mut cluster = three_servers();
    for name in ["first", "second", "third"] {
        write(&cluster, &SERVERS, name);
        cluster["C"].kill();
        damage_value(&cluster["C"], name);
        if name != "third" {
            heal(&mut cluster);
        }
    }

    let message = refused_start(&mut cluster["C"], &["-server"]);
    assert!(message.contains("replace the disk"), "{message}");
    for copy in damaged_copies(&cluster["C"]) {
        assert!(message.contains(&copy.display().to_string()), "{message}");
        fs::remove_dir_all(copy).expect("a directory");
    }
    heal(&mut cluster);
}

#[test]
#[ignore = "make test-all"]
fn server_with_a_damaged_log_refuses_to_start_until_its_peers_have_a_leader() {
    let mut cluster = three_servers();
    write(&cluster, &SERVERS, "key");
    cluster["B"].kill();
    cluster["C"].kill();
    damage_value(&cluster["C"], "key");

    let message = refused_start(&mut cluster["C"], &["-server"]);
    assert!(message.contains("may be the last copy"), "{message}");

    cluster["B"].start(&["-server"]);
    heal(&mut cluster);
}

#[test]
fn damaged_server_refuses_requests_while_it_waits_for_a_leader() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_until_formed();
    write(&cluster, &["A"], "key");
    cluster["A"].kill();
    damage_value(&cluster["A"], "key");

    let absent = cluster.address("B");
    cluster["A"].start(&["-server", "-retry-join", &absent]);
    cluster["A"].wait_for_line("waits for a leader");
    let reply = cluster["A"].get("/v1/status/leader");
    assert_eq!(reply.status, 503);
    assert!(reply.text().contains("damaged"), "{}", reply.text());
}

#[test]
fn only_server_that_has_lost_its_log_says_so_and_can_start_over() {
    let mut cluster = Cluster::new();
    let server = &mut cluster["A"];
    let flags = ["-server", "-bootstrap"];
    server.start(&flags);
    server.wait_until_formed();
    server.kill();
    fs::remove_dir_all(server.data.join("raft/wal")).expect("a log");

    server.start(&flags);
    eventually("status reports the loss", || {
        let output = server.cli(&["status"]).stdout;
        let text = output.split_whitespace().collect::<Vec<_>>().join(" ");
        let is_reported = text.contains("Raft data is lost") && text.contains("raft set-aside");
        is_reported.then_some(()).ok_or(output)
    });

    server.kill();
    let directory = format!("-data-dir={}", server.data.display());
    tests::run("agent", &["operator", "raft", "set-aside", &directory]).success();
    server.start(&flags);
    server.wait_for_leader();
}

#[test]
fn single_server_with_a_damaged_log_refuses_to_start_but_is_recoverable_up_to_the_damage() {
    let mut cluster = Cluster::new();
    let flags = ["-server", "-bootstrap"];
    cluster["A"].start(&flags);
    cluster["A"].wait_until_formed();
    let id = cluster["A"].node_id();

    // The repair of a running server takes a snapshot.
    write(&cluster, &["A"], "early");
    damage_value(&cluster["A"], "early");
    cluster["A"].cli(&VERIFY).success();
    write(&cluster, &["A"], "middle");
    write(&cluster, &["A"], "late");
    cluster["A"].kill();
    damage_value(&cluster["A"], "late");
    let message = refused_start(&mut cluster["A"], &flags);
    assert!(message.contains("docs/operate/recovery.md"), "{message}");

    let raft = cluster["A"].data.join("raft");
    let address = cluster["A"].server_address();
    let peers = format!(r#"[{{"id": "{id}", "address": "{address}", "non_voter": false}}]"#);
    fs::write(raft.join("peers.json"), peers).expect("a writable directory");
    cluster["A"].start(&flags);
    cluster["A"].wait_for_leader();
    for key in ["early", "middle"] {
        assert_eq!(cluster["A"].value(key, ""), Some(format!("value-of-{key}")));
    }
    cluster["A"].put("/v1/kv/after", "1");
}

#[test]
#[ignore = "make test-all"]
fn leader_with_an_unreadable_log_sends_a_snapshot_even_after_repeated_disk_errors() {
    let mut cluster = three_servers();
    cluster["C"].kill();
    for _ in 0..3 {
        let file = cluster["A"].data.join("raft/identity.crc32c");
        fs::write(file, "0").expect("a writable file");
        cluster["A"].cli(&VERIFY).success();
    }
    write(&cluster, &["A", "B"], "key");
    // Write more than the log cache holds.
    for _ in 0..10 {
        cluster["A"].put("/v1/kv/large", &"x".repeat(400_000));
    }
    damage_value(&cluster["A"], "key");

    cluster["B"].kill();
    cluster["C"].start(&["-server"]);
    cluster["A"].wait_for_line("replacing a log segment");
    cluster.wait_until_equal(&["A", "C"]);
    let value = cluster["C"].value("key", "stale");
    assert_eq!(value.as_deref(), Some("value-of-key"));
}

#[test]
#[ignore = "make test-all"]
fn a_leader_replaces_a_lost_snapshot_that_a_follower_needs() {
    let mut cluster = three_servers();

    // The repair takes a snapshot, and purges the entries that C lacks.
    cluster["C"].kill();
    write(&cluster, &["A", "B"], "late");
    damage_value(&cluster["A"], "late");
    cluster["A"].cli(&VERIFY).success();
    for path in files(&cluster["A"].data.join("raft/snapshots")).keys() {
        fs::remove_file(path).expect("a snapshot");
    }

    // The leader opens the snapshot for each attempt to reach C.
    cluster["A"].wait_for_line("replacing a snapshot");
    cluster["C"].start(&["-server"]);
    cluster.wait_until_equal(&SERVERS);
}

#[test]
#[ignore = "make test-all"]
fn the_survivor_of_a_lost_quorum_repairs_its_files_before_the_recovery() {
    let mut cluster = three_servers();
    write(&cluster, &SERVERS, "key");
    cluster["A"].kill();
    cluster["B"].kill();
    damage_value(&cluster["C"], "key");

    cluster["C"].wait_for_line("repaired: ");
    watch_until("the recovery is prepared", || {
        let output = cluster["C"].cli(&["operator", "raft", "recover"]);
        if output.code != Some(0) {
            return Err(output.stderr);
        }
        assert!(!output.stdout.contains("most complete"), "{output:?}");
        assert!(output.stdout.contains("later writes: A, B"), "{output:?}");
        Ok(())
    });
    cluster["C"].kill();
    cluster["C"].start(&["-server"]);
    cluster.wait_for_voters(&["C"]);
    let value = cluster["C"].value("key", "");
    assert_eq!(value.as_deref(), Some("value-of-key"));
}

#[test]
#[ignore = "make test-all"]
fn self_healing_keeps_a_symlinked_raft_directory_on_its_own_disk() {
    let mut cluster = three_servers();
    write(&cluster, &SERVERS, "key");
    cluster["C"].kill();
    damage_value(&cluster["C"], "key");
    let link = cluster["C"].data.join("raft");
    let target = cluster.path("fast-disk");
    fs::rename(&link, &target).expect("a directory");
    std::os::unix::fs::symlink(&target, &link).expect("a link");

    heal(&mut cluster);
    assert_eq!(fs::read_link(&link).expect("a link"), target);
    assert_eq!(cluster["C"].count("fast-disk.aside-damaged-"), 1);
}
