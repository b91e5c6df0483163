//! Each file of a data directory is damaged in turn. The server keeps its IDs and all writes, as the only server or as one of three.

use std::fs;

use tests::{Agent, Cluster, SERVERS, copy_data, eventually};

use super::{damaged_copies, files, write};

const FLAGS: [&str; 3] = [
    "-server",
    "-encrypt=pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=",
    "-hcl=raft_snapshot_threshold=20",
];

/// Gives the last of `servers` a service with a check, the key `early` in a snapshot, and the key `late` after it.
fn fill(cluster: &Cluster, servers: &[&str]) {
    let server = &cluster[servers[servers.len() - 1]];
    let service = r#"{"Name": "web", "Check": {"TTL": "1h"}}"#;
    let registered = server.http().put("/v1/agent/service/register", service);
    assert_eq!(registered.expect("a response").status, 200);

    write(cluster, servers, "early");
    eventually("a snapshot has the early key", || {
        write_filler(server);
        let snapshots = files(&server.data.join("raft/snapshots"));
        let mut complete = snapshots
            .iter()
            .filter(|(path, _)| path.extension() == Some("snap".as_ref()));
        let has_key = complete.any(|(_, content)| find_early_value(content).is_some());
        has_key.then_some(()).ok_or("none has")
    });
    write(cluster, servers, "late");
}

/// Writes enough log entries to reach the snapshot threshold.
fn write_filler(server: &Agent) {
    for _ in 0..20 {
        server.put("/v1/kv/filler", "1");
    }
}

fn find_early_value(content: &[u8]) -> Option<usize> {
    let value = b"value-of-early";
    content.windows(value.len()).position(|at| at == value)
}

/// Damages each file of the last of `servers`, and starts that server with `flags`.
fn damage_each_file(cluster: &mut Cluster, servers: &[&str], flags: &[&str]) {
    let name = servers[servers.len() - 1];
    fill(cluster, servers);
    let ids = |cluster: &Cluster| {
        (
            cluster[name].node_id(),
            cluster[name].info("raft", "raft_id"),
        )
    };
    let own_ids = ids(cluster);
    cluster[name].kill();
    let intact = cluster.path("intact");
    let data = cluster[name].data.clone();
    copy_data(&data, &intact);

    for (path, mut content) in files(&data) {
        println!("damaging {}", path.display());
        copy_data(&intact, &data);
        match find_early_value(&content) {
            Some(offset) => content[offset] ^= 1,
            None => content.fill(0),
        }
        fs::write(&path, content).expect("a writable file");

        cluster[name].start(flags);
        // A keyring cannot be rebuilt, because the configured key may have been rotated out.
        if path.extension() == Some("keyring".as_ref()) {
            let message = cluster[name].wait_for_exit().1.stderr();
            assert!(message.contains(&path.display().to_string()), "{message}");
            assert!(message.contains("remove it"), "{message}");
            fs::remove_file(&path).expect("a keyring");
            cluster[name].start(flags);
        }

        cluster[name].wait_for_leader();
        cluster.wait_until_equal(servers);
        for key in ["early", "late"] {
            let value = cluster[name].value(key, "stale");
            assert_eq!(value, Some(format!("value-of-{key}")));
        }
        assert_eq!(ids(cluster), own_ids);
        assert!(damaged_copies(&cluster[name]).is_empty());
        cluster[name].kill();
    }
}

#[test]
fn only_server_keeps_all_writes_whichever_file_is_damaged() {
    let mut cluster = Cluster::new();
    let flags = [&FLAGS[..], &["-bootstrap", "-hcl=raft_trailing_logs=5"]].concat();
    cluster["A"].start(&flags);
    cluster["A"].wait_until_formed();
    eventually("the server has an earlier snapshot", || {
        write_filler(&cluster["A"]);
        let snapshots = files(&cluster["A"].data.join("raft/snapshots"));
        (snapshots.len() > 1).then_some(()).ok_or("not yet")
    });
    damage_each_file(&mut cluster, &["A"], &flags);
}

#[test]
fn one_of_three_servers_keeps_its_vote_whichever_file_is_damaged() {
    let mut cluster = Cluster::new();
    let first = cluster.address("A");
    let keep_voters = "-hcl=autopilot { cleanup_dead_servers = false }";
    cluster["A"].start(&[&FLAGS[..], &["-bootstrap", keep_voters]].concat());
    cluster["A"].wait_for_leader();
    let flags = [&FLAGS[..], &["-retry-join", &first]].concat();
    cluster["B"].start(&flags);
    cluster["C"].start(&flags);
    cluster.wait_for_voters(&SERVERS);
    damage_each_file(&mut cluster, &SERVERS, &flags);
}
