//! Encrypted gossip: agents without a key cannot join, keys are rotated under load, and a running cluster can be encrypted.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use tests::{Cluster, SERVERS, run};

const AGENTS: [&str; 4] = ["A", "B", "C", "D"];

fn key() -> String {
    run("agent", &["keygen"]).success().trim().to_owned()
}

/// Three servers and the client agent D, with these settings in a file.
fn start_cluster(settings: &str) -> Cluster {
    let mut cluster = Cluster::new();
    let file = cluster.path("gossip.hcl");
    fs::write(&file, settings).expect("room");
    let a = cluster.address("A");
    for name in AGENTS {
        start(&mut cluster, name, &a);
    }
    cluster.wait_for_voters(&SERVERS);
    wait_for_all(&cluster);
    cluster
}

fn start(cluster: &mut Cluster, name: &str, join: &str) {
    let file = cluster.path("gossip.hcl").display().to_string();
    let role: &[&str] = match name {
        "D" => &[],
        _ => &["-server", "-bootstrap-expect", "3"],
    };
    let flags = ["-config-file", &file, "-retry-join", join];
    cluster[name].start(&[role, &flags].concat());
    cluster[name].wait_until_up();
}

fn wait_for_all(cluster: &Cluster) {
    let all = AGENTS.map(|name| (name, "alive"));
    for name in AGENTS {
        cluster.wait_for_members(name, &all);
    }
}

/// The keyrings of all pools, as one agent reports them.
fn keyrings(cluster: &Cluster, agent: &str) -> Vec<Value> {
    let reply = cluster[agent].http().get("/v1/operator/keyring");
    let reply = reply.expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json().as_array().cloned().expect("a list")
}

#[test]
fn keys_are_rotated_under_load_without_losing_a_member() {
    let old = key();
    let new = key();
    let cluster = start_cluster(&format!("encrypt = \"{old}\""));
    let found = keyrings(&cluster, "A");
    assert_eq!(found.len(), 2, "{found:?}");
    assert_eq!(
        (&found[0]["WAN"], &found[0]["NumNodes"]),
        (&true.into(), &3.into())
    );
    assert_eq!(
        (&found[1]["WAN"], &found[1]["NumNodes"]),
        (&false.into(), &4.into())
    );
    assert_eq!(found[1]["Keys"][&old], 4);

    let done = AtomicBool::new(false);
    let marks = AGENTS.map(|name| cluster[name].mark());
    let http = cluster["D"].http();
    let written = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut written = 0_u64;
            while !done.load(Ordering::Relaxed) {
                let reply = http
                    .put(&format!("/v1/kv/{written}"), "x")
                    .expect("an answer");
                assert_eq!((reply.status, reply.text().as_str()), (200, "true"));
                written += 1;
            }
            written
        });
        let verb = |flag: &str| cluster["D"].cli(&["keyring", flag]);
        let early = verb(&format!("-use={new}")).failure();
        assert!(early.contains("install it first"), "{early}");
        verb(&format!("-install={new}")).success();
        let primary = verb(&format!("-remove={old}")).failure();
        assert!(
            primary.contains("Removing the primary key is not allowed"),
            "{primary}"
        );
        verb(&format!("-use={new}")).success();
        verb(&format!("-remove={old}")).success();
        let listed = verb("-list").success();
        assert!(
            listed.contains(&format!("dc1 (LAN):\n  {new} [4/4]")),
            "{listed}"
        );
        assert!(!listed.contains(&old), "{listed}");
        // An event shows that gossip works with the new key.
        cluster["B"].cli(&["event", "-name=after"]).success();
        tests::eventually("the event arrives", || {
            let events = cluster["D"].http().get("/v1/event/list?name=after");
            match events.map_err(|e| e.to_string())?.text() {
                none if none == "[]" => Err(none),
                _ => Ok(()),
            }
        });
        done.store(true, Ordering::Relaxed);
        writer.join().expect("no panic")
    });

    assert!(written > 0);
    for (name, mark) in AGENTS.into_iter().zip(marks) {
        let lines = cluster[name].lines();
        let failed = lines[mark..]
            .iter()
            .find(|line| line.text.contains("EventMemberFailed"));
        assert!(failed.is_none(), "{name}: {failed:?}");
        let keyring = fs::read_to_string(cluster[name].data.join("serf/local.keyring"));
        assert_eq!(
            keyring.expect("the keyring is saved"),
            format!("[\n  \"{new}\"\n]")
        );
    }
}

#[test]
fn agents_with_another_key_or_none_cannot_join_and_both_sides_log_why() {
    let ours = key();
    let theirs = key();
    let mut cluster = start_cluster(&format!("encrypt = \"{ours}\""));
    let a = cluster.address("A");
    for (name, flags) in [("E", vec!["-encrypt", theirs.as_str()]), ("F", vec![])] {
        cluster[name].start(&flags);
        cluster[name].wait_until_up();
        let output = cluster[name].cli(&["join", &a]).failure();
        assert!(output.contains("closed"), "{output}");
    }
    cluster["A"].wait_for_line("No installed keys could decrypt the message");
    cluster["A"].wait_for_line("is not encrypted, but encrypt_verify_incoming requires");
    // A join in the other direction fails as well.
    let e = cluster.address("E");
    cluster["A"].cli(&["join", &e]).failure();
    let f = cluster.address("F");
    cluster["A"].cli(&["join", &f]).failure();
    cluster["F"].wait_for_line("is encrypted, and this node has no gossip key");
    wait_for_all(&cluster);
    let info = cluster["A"].cli(&["info"]).success();
    assert!(info.contains("encrypted = true"), "{info}");

    let keyring = cluster["D"].data.join("serf/local.keyring");
    cluster["D"].interrupt();
    fs::write(&keyring, "[\"half").expect("room");
    let file = cluster.path("gossip.hcl").display().to_string();
    cluster["D"].start(&["-config-file", &file]);
    let (code, log) = cluster["D"].wait_for_exit();
    assert_eq!(code, Some(1));
    let stderr = log.stderr();
    assert!(stderr.contains("local.keyring cannot be read"), "{stderr}");
}

#[test]
fn a_running_cluster_is_encrypted_one_agent_at_a_time() {
    let mut cluster = start_cluster("");
    let refused = cluster["A"].cli(&["keyring", "-list"]).failure();
    assert!(
        refused.contains("B: Keyring is empty") && !refused.contains("protocol"),
        "{refused}"
    );
    assert!(refused.contains("encryption not enabled"), "{refused}");
    let key = key();
    for (incoming, outgoing) in [(false, false), (false, true), (true, true)] {
        let settings = format!(
            "encrypt = \"{key}\"\nencrypt_verify_incoming = {incoming}\nencrypt_verify_outgoing = {outgoing}"
        );
        fs::write(cluster.path("gossip.hcl"), settings).expect("room");
        for name in AGENTS {
            let other = if name == "A" { "B" } else { "A" };
            let join = cluster.address(other);
            cluster[name].kill();
            start(&mut cluster, name, &join);
            wait_for_all(&cluster);
            cluster.wait_for_voters(&SERVERS);
        }
    }
    assert_eq!(keyrings(&cluster, "B")[1]["Keys"][&key], 4);
}
