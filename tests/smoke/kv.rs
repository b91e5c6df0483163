//! `/v1/kv` end to end: a leader, a follower and a client all answer like Consul.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{Cluster, Reply, SERVERS};

/// Starts three servers and the client agent D. Also returns the names of the leader, a follower and the client.
fn cluster_with_client() -> (Cluster, [String; 3]) {
    let mut cluster = Cluster::formed();
    let b = cluster.address("B");
    cluster["D"].start(&["-retry-join", &b]);
    cluster["D"].wait_until_up();
    cluster["D"].wait_for_leader();
    let leader = cluster.leader_among(&SERVERS);
    let follower = SERVERS
        .into_iter()
        .find(|name| *name != leader)
        .expect("three servers")
        .to_owned();
    (cluster, [leader, follower, "D".to_owned()])
}

fn entry(reply: &Reply) -> Value {
    reply.json()[0].clone()
}

#[test]
fn leader_follower_and_client_give_the_same_answers() {
    let (cluster, names) = cluster_with_client();
    for name in &names {
        let agent = &cluster[name.as_str()];
        let http = agent.http();
        let root = format!("/v1/kv/{name}");

        let absent = agent.get(&format!("{root}/absent"));
        assert_eq!((absent.status, absent.body.len()), (404, 0));
        assert!(absent.index() >= 1);

        agent.put(&format!("{root}/a?flags=42"), "hello");
        let got = agent.get(&format!("{root}/a"));
        let first = entry(&got);
        assert_eq!(first["Key"], format!("{name}/a"));
        assert_eq!(first["Value"], "aGVsbG8=");
        assert_eq!(first["Flags"], 42);
        assert_eq!(first["LockIndex"], 0);
        assert!(first.get("Session").is_none(), "{first}");
        assert_eq!(first["ModifyIndex"], got.index());
        assert_eq!(got.header("x-consul-knownleader"), Some("true"));
        assert!(got.header("x-consul-lastcontact").is_some());
        assert_eq!(got.header("content-type"), Some("application/json"));

        let raw = agent.get(&format!("{root}/a?raw"));
        assert_eq!(raw.text(), "hello");
        assert!(
            raw.header("content-type")
                .is_some_and(|t| t.starts_with("text/plain"))
        );

        for key in ["b", "dir/c", "dir/d"] {
            agent.put(&format!("{root}/{key}"), key);
        }
        let keys = agent.json(&format!("{root}/?keys&separator=/"));
        assert_eq!(
            keys,
            json!([
                format!("{name}/a"),
                format!("{name}/b"),
                format!("{name}/dir/")
            ])
        );
        let all = agent.json(&format!("{root}/?recurse"));
        assert_eq!(all.as_array().map(Vec::len), Some(4));

        // Writing the same value and flags does not change the entry.
        agent.put(&format!("{root}/a?flags=42"), "hello");
        assert_eq!(entry(&agent.get(&format!("{root}/a"))), first);

        let cas = |index: &Value| {
            http.put(&format!("{root}/a?cas={index}"), "cas")
                .expect("an answer")
                .text()
        };
        assert_eq!(cas(&json!(1)).trim(), "false");
        assert_eq!(cas(&json!(0)).trim(), "false");
        assert_eq!(cas(&first["ModifyIndex"]).trim(), "true");

        let deleted = http
            .delete(&format!("{root}/dir/?recurse"))
            .expect("an answer");
        assert_eq!(deleted.text().trim(), "true");
        let keys = agent.json(&format!("{root}/?keys"));
        assert_eq!(keys, json!([format!("{name}/a"), format!("{name}/b")]));
        assert_eq!(
            http.delete(&format!("{root}/absent"))
                .expect("an answer")
                .text()
                .trim(),
            "true"
        );
    }
    // A write through one agent is visible through every other agent.
    for reader in &names {
        for writer in &names {
            for mode in ["", "consistent"] {
                assert_eq!(
                    cluster[reader.as_str()]
                        .value(&format!("{writer}/a"), mode)
                        .as_deref(),
                    Some("cas")
                );
            }
        }
    }
}

#[test]
fn blocking_queries_wake_only_for_their_own_key() {
    let (cluster, names) = cluster_with_client();
    for name in &names {
        let agent = &cluster[name.as_str()];
        let key = format!("blocked/{name}");
        agent.put(&format!("/v1/kv/{key}"), "1");
        let index = agent.get(&format!("/v1/kv/{key}")).index();

        // Without a change, the query times out.
        let start = Instant::now();
        let same = agent.get(&format!("/v1/kv/{key}?index={index}&wait=300ms"));
        assert!(
            start.elapsed() >= Duration::from_millis(300),
            "{:?}",
            start.elapsed()
        );
        assert_eq!((same.status, same.index()), (200, index));

        // A change of another key does not wake the query. A change of its own key does, through any server.
        let http = agent.http();
        let path = format!("/v1/kv/{key}?index={index}&wait=60s");
        let waiter =
            thread::spawn(move || http.request_within(Duration::from_secs(90), "GET", &path, b""));
        cluster["A"].put(&format!("/v1/kv/beside/{name}"), "x");
        cluster["B"].put(&format!("/v1/kv/{key}"), "2");
        let woken = waiter.join().expect("no panic").expect("an answer");
        assert_eq!(entry(&woken)["Value"], "Mg==");
        assert!(woken.index() > index);

        // Deleting a key wakes a query on its prefix.
        let index = woken.index();
        let http = agent.http();
        let path = format!("/v1/kv/blocked/?recurse&index={index}&wait=60s");
        let waiter =
            thread::spawn(move || http.request_within(Duration::from_secs(90), "GET", &path, b""));
        cluster["C"]
            .http()
            .delete(&format!("/v1/kv/{key}"))
            .expect("an answer");
        let woken = waiter.join().expect("no panic").expect("an answer");
        assert!(woken.index() > index);
    }
}

/// The leader's lease is still valid and its log is applied, so only the missing quorum of responses can fail the read.
#[test]
fn leader_rejects_consistent_reads_once_its_followers_are_down() {
    let mut cluster = Cluster::formed();
    let leader = cluster.leader_among(&SERVERS);
    cluster[&leader].put("/v1/kv/known", "yes");
    let read = cluster[&leader].value("known", "consistent");
    assert_eq!(read.as_deref(), Some("yes"));
    for name in SERVERS.into_iter().filter(|name| *name != leader) {
        cluster[name].kill();
    }
    let refused = cluster[&leader].get("/v1/kv/known?consistent");
    assert_eq!(refused.status, 500, "{}", refused.text());
}

#[test]
fn without_a_quorum_only_stale_reads_are_answered() {
    let mut cluster = Cluster::formed();
    let b = cluster.address("B");
    cluster["D"].start(&["-retry-join", &b]);
    cluster["D"].wait_until_up();
    cluster["D"].wait_for_leader();
    cluster["A"].put("/v1/kv/known", "yes");
    tests::eventually("A has applied the write", || {
        cluster["A"].value("known", "stale").ok_or("not yet")
    });
    for name in ["B", "C"] {
        cluster[name].kill();
    }
    // Each request waits for a leader until `rpc_hold_timeout`, so send them at once.
    thread::scope(|scope| {
        for (name, method, path, body) in [
            ("A", "PUT", "/v1/kv/lost", "x"),
            ("D", "PUT", "/v1/kv/lost", "x"),
            ("A", "GET", "/v1/kv/known?consistent", ""),
        ] {
            let http = cluster[name].http();
            scope.spawn(move || {
                let reply = http.request(method, path, body.as_bytes());
                let reply = reply.expect("an answer");
                assert_eq!(reply.status, 500, "{name} {path}: {}", reply.text());
            });
        }
    });
    assert_eq!(cluster["A"].value("known", "stale").as_deref(), Some("yes"));

    // With one of the two servers back, there is a quorum again.
    cluster["C"].start(&["-server"]);
    tests::eventually("writes are accepted", || {
        match cluster["D"].http().put("/v1/kv/again", "x") {
            Ok(reply) if reply.status == 200 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

/// A follower answers lists from its own state, which must hold every write that the leader has acknowledged.
#[test]
fn a_follower_lists_every_write_that_the_leader_has_acknowledged() {
    let cluster = Cluster::formed();
    let leader = cluster.leader_among(&SERVERS);
    let followers: Vec<_> = SERVERS.into_iter().filter(|name| *name != leader).collect();
    for round in 0..200 {
        let key = format!("/v1/kv/list/{round:03}");
        cluster[leader.as_str()].put(&key, "x");
        let name = followers[round % followers.len()];
        let mode = ["", "&consistent"][round / followers.len() % 2];
        let listed = cluster[name].get(&format!("/v1/kv/list/?keys{mode}"));
        let keys = listed.json().as_array().map_or(0, Vec::len);
        assert_eq!(keys, round + 1, "at {name}{mode}: {}", listed.text());
        assert_eq!(listed.header("x-consul-lastcontact"), Some("0"));
    }
}
