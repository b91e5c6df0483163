//! Recovery on one machine: all addresses change, the quorum is lost, or data cannot be read.

use std::fs;

use serde_json::Value;
use tests::local_cluster::LocalCluster;
use tests::{Http, eventually};

fn message(status: &Value) -> String {
    let conditions = status["conditions"].as_array().expect("conditions");
    let stalled = conditions
        .iter()
        .find(|condition| condition["type"] == "Stalled");
    let text = |key: &str| {
        stalled
            .and_then(|found| found[key].as_str())
            .unwrap_or_default()
    };
    format!("{}: {}", text("reason"), text("message"))
}

fn put(server: &Http, key: &str, value: &str) {
    eventually(key, || match server.put(&format!("/v1/kv/{key}"), value) {
        Ok(reply) if reply.text() == "true" => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

fn check(server: &Http, key: &str, value: &str) {
    eventually(key, || {
        match server.get(&format!("/v1/kv/{key}?raw&consistent")) {
            Ok(reply) if reply.text() == value => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn a_cluster_keeps_its_identity_when_all_addresses_change() {
    let cluster = LocalCluster::new("{servers: 3}");
    let up = cluster.operator("up", &["--detach"]).success();
    assert!(up.contains("steady: 3 of 3"), "{up}");
    put(&cluster.server(0), "before", "1");
    let id = cluster.status()["status"]["clusterID"].clone();
    // Running agents keep their addresses.
    let other = cluster.block.ip(41).to_string();
    let arguments = |verb: &str| {
        let mut arguments = cluster.arguments(verb);
        if let Some(at) = arguments.iter().position(|word| word == "--bind-base") {
            arguments[at + 1].clone_from(&other);
        }
        arguments.push("--detach".to_owned());
        arguments
    };
    let error = tests::run("operator", &arguments("up")).failure();
    assert!(error.contains("until `operator local down`"), "{error}");

    cluster.operator("down", &[]).success();
    let up = tests::run("operator", &arguments("up")).success();
    assert!(up.contains("steady: 3 of 3"), "{up}");
    let status = cluster.status()["status"].clone();
    assert_eq!(status["clusterID"], id, "{status}");
    for number in 0..3 {
        let address = cluster.block.socket(41 + number, 8500);
        check(&Http { address }, "before", "1");
    }
    assert_eq!(cluster.clusters_formed(), 1);
}

#[test]
fn a_lost_quorum_is_recovered_with_the_token_from_the_stalled_condition() {
    let cluster = LocalCluster::new("{servers: 3}");
    let mut up = cluster.up();
    let id = cluster.wait_until_steady(3)["clusterID"].clone();
    put(&cluster.server(0), "before", "1");
    assert_eq!(up.interrupt(), Some(0));
    for number in [1, 2] {
        fs::remove_dir_all(cluster.dir().join(format!("demo-server-{number}"))).expect("stopped");
    }

    let _up = cluster.up();
    let status = cluster.wait_for("the lost quorum is reported", |status| {
        message(status).starts_with("QuorumLost: 1 of 3 voters")
    });
    let text = message(&status);
    let token = text
        .split("\"token\":\"")
        .nth(1)
        .and_then(|rest| rest.split('"').next());
    let token = token.unwrap_or_else(|| panic!("no token in {text}"));
    assert!(
        text.contains("demo-server-0, which has the longest"),
        "{text}"
    );

    cluster.write("{servers: 3, recovery: {token: not-the-token}}");
    cluster.wait_for("a wrong token does nothing", |status| {
        message(status).starts_with("QuorumLost")
    });

    cluster.write(&format!("{{servers: 3, recovery: {{token: \"{token}\"}}}}"));
    let status = cluster.wait_until_steady(3);
    assert_eq!(status["clusterID"], id, "{status}");
    for number in 0..3 {
        check(&cluster.server(number), "before", "1");
    }

    let output = cluster.log();
    assert!(
        output.contains("demo-server-0 continues as the only voter"),
        "{output}"
    );
    let names = fs::read_dir(cluster.dir().join("demo-server-0/raft"))
        .expect("a folder")
        .flatten();
    let applied = names.filter(|entry| {
        entry
            .file_name()
            .to_string_lossy()
            .starts_with("peers.json.applied-")
    });
    assert_eq!(applied.count(), 1, "applied once");
    assert_eq!(cluster.clusters_formed(), 1);
}

#[test]
#[ignore = "make test-all"]
fn without_self_healing_unreadable_data_is_moved_aside_only_on_request() {
    let cluster = LocalCluster::new("{servers: 3, config: {raft_self_heal: false}}");
    let mut up = cluster.up();
    cluster.wait_until_steady(3);
    put(&cluster.server(0), "before", "1");
    assert_eq!(up.interrupt(), Some(0));
    let raft = cluster.dir().join("demo-server-2/raft");
    fs::write(raft.join("wal/0000000001.wal"), "").expect("stopped");

    // The operator names the file and stops. It moves nothing without a request.
    let output = cluster.operator("up", &["--detach"]).failure();
    assert!(output.contains("demo-server-2 exited 3 times"), "{output}");
    assert!(output.contains("0000000001.wal"), "{output}");
    assert!(raft.exists());
    cluster.write(
        "{servers: 3, config: {raft_self_heal: false}, recovery: {moveAside: {server: demo-server-2, token: first}}}",
    );
    let _up = cluster.up();
    cluster.wait_until_steady(3);
    check(&cluster.server(2), "before", "1");
    let names = fs::read_dir(cluster.dir().join("demo-server-2"))
        .expect("a folder")
        .flatten();
    let moved = names.filter(|entry| {
        entry
            .file_name()
            .to_string_lossy()
            .starts_with("raft.aside-first@")
    });
    assert_eq!(moved.count(), 1, "moved, not deleted");
}
