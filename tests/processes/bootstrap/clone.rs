//! `agent clone` turns copied data directories into a new cluster that can run next to the original.

use std::fs;
use std::path::Path;
use std::process::Command;

use tests::{Agent, Cluster, Output, SERVERS, run};

/// Copies a directory with `cp -r`, and retries if a running agent renamed a file during the copy.
pub(crate) fn copy(from: &Path, to: &Path) {
    tests::eventually("the directory is copied", || {
        let copied = Command::new("cp").arg("-r").args([from, to]).status();
        if copied.expect("cp starts").success() {
            return Ok(());
        }
        fs::remove_dir_all(to).expect("a partial copy");
        Err("cp failed")
    });
}

fn clone(cluster: &Cluster, names: &[&str]) -> Output {
    let directories = names.iter().map(|name| cluster[*name].data.as_os_str());
    let arguments: Vec<_> = ["clone".as_ref()].into_iter().chain(directories).collect();
    run("agent", &arguments)
}

/// Cluster id, Raft id and node id.
fn ids(agent: &Agent) -> [String; 3] {
    let tags = agent.json("/v1/agent/self")["Member"]["Tags"].clone();
    ["cluster", "raft_id", "id"].map(|tag| tags[tag].as_str().expect("a tag").to_owned())
}

fn catalog(agent: &Agent) -> Vec<String> {
    let nodes = agent.json("/v1/catalog/nodes");
    let nodes = nodes.as_array().expect("a list").iter();
    nodes
        .map(|node| node["Node"].as_str().expect("a name").to_owned())
        .collect()
}

#[test]
fn clone_command_forms_a_new_cluster_from_the_directory_with_the_most_complete_log() {
    let mut original = Cluster::bootstrapped();
    let mut copies = Cluster::new();
    let all = ["A", "B", "C", "D"];
    let alive = all.map(|name| (name, "alive"));
    let a = original.address("A");
    original["D"].start(&["-retry-join", &a]);
    original.wait_for_members("A", &alive);
    let external = r#"{"Node": "db", "Address": "192.0.2.1"}"#;
    original["A"].put("/v1/catalog/register", external);
    original["A"].put("/v1/kv/key", "early");
    // Only the copy of B has the last write.
    for name in ["A", "C", "D"] {
        copy(&original[name].data, &copies[name].data);
    }
    original["A"].put("/v1/kv/key", "late");
    original.wait_until_equal(&SERVERS);
    copy(&original["B"].data, &copies["B"].data);

    let said = clone(&copies, &all).success();
    assert!(said.contains("/B: the only voter"), "{said}");
    copies["B"].start(&["-server"]);
    copies.wait_for_voters(&["B"]);
    assert_eq!(copies["B"].value("key", "").as_deref(), Some("late"));
    let mut nodes = catalog(&copies["B"]);
    nodes.retain(|node| node != "B");
    assert_eq!(nodes, ["db"], "only the external node is left");
    copies.wait_for_members("B", &[("B", "alive")]);

    let b = copies.address("B");
    for name in ["A", "C"] {
        copies[name].start(&["-server", "-retry-join", &b]);
    }
    copies["D"].start(&["-retry-join", &b]);
    copies.wait_for_voters(&SERVERS);
    copies.wait_for_members("D", &alive);
    copies["D"].put("/v1/kv/key", "clone");
    for name in SERVERS {
        let old = ids(&original[name]);
        let new = ids(&copies[name]);
        assert!(old.iter().zip(&new).all(|(old, new)| old != new), "{new:?}");
        let value = copies[name].value("key", "consistent");
        assert_eq!(value.as_deref(), Some("clone"));
        let log = fs::read_dir(&copies[name].data).expect("a directory");
        let kept = |entry: fs::DirEntry| entry.path().join("raft/wal").exists();
        assert!(log.flatten().any(kept), "the former data is kept");
    }
    let history = copies["B"].json("/v1/internal/ui/cluster").to_string();
    assert!(
        history.contains("B formed the cluster as a clone"),
        "{history}"
    );
    assert!(
        !history.contains(&original["B"].server_address()),
        "{history}"
    );

    original.wait_for_voters(&SERVERS);
    original.wait_for_members("A", &alive);
    let value = original["D"].value("key", "consistent");
    assert_eq!(value.as_deref(), Some("late"));
}

#[test]
fn directories_in_use_or_from_two_clusters_are_rejected_unchanged() {
    let mut cluster = Cluster::new();
    for name in ["A", "B"] {
        cluster[name].start(&["-server", "-bootstrap"]);
        cluster[name].wait_until_formed();
        cluster[name].put("/v1/kv/key", name);
    }
    let before = ids(&cluster["A"]);
    cluster["A"].kill();
    let said = clone(&cluster, &["A", "B"]).failure();
    assert!(said.contains("/B\" is in use by another agent"), "{said}");
    cluster["B"].kill();
    for (names, expected) in [
        (["A", "B"], "must belong to the same cluster"),
        (["A", "A"], "is given twice"),
        (["A", "C"], "is not the data directory of an agent"),
    ] {
        let said = clone(&cluster, &names).failure();
        assert!(said.contains(expected), "{said}");
    }
    cluster["A"].start(&["-server"]);
    cluster.wait_for_voters(&["A"]);
    assert_eq!(ids(&cluster["A"]), before);
}

#[test]
fn data_of_earlier_releases_can_be_cloned() {
    let releases = tests::source_path("tests/data-dirs");
    for release in fs::read_dir(releases).expect("a directory").flatten() {
        let mut cluster = Cluster::new();
        copy(&release.path().join("data"), &cluster["B"].data);
        clone(&cluster, &["B"]).success();
        cluster["B"].start(&["-server"]);
        cluster.wait_for_voters(&["B"]);
        let text = fs::read(release.path().join("contents.json")).expect("its contents");
        let expected: serde_json::Value = serde_json::from_slice(&text).expect("JSON");
        assert_ne!(expected["cluster"], ids(&cluster["B"])[0]);
        for (key, value) in expected["keys"].as_object().expect("keys") {
            assert_eq!(
                cluster["B"].value(key, "").as_deref(),
                value.as_str(),
                "{key}"
            );
        }
    }
}

#[test]
fn a_server_pod_refuses_the_data_of_another_namespace_until_it_is_cloned() {
    let mut cluster = Cluster::new();
    let server = &mut cluster["A"];
    let start_in = |server: &mut Agent, namespace: &str, flag: &str| {
        let namespace = format!("POD_NAMESPACE={namespace}");
        server.start_through(&["env", "POD_NAME=c-server-0", "POD_NUMBER=0", &namespace]);
        server.start(&["-server", flag]);
    };
    start_in(server, "prod", "-bootstrap");
    server.wait_until_formed();
    server.put("/v1/kv/key", "kept");
    server.kill();
    let id = "00000000-0000-4000-8000-000000000007";
    let order = format!(
        "-hcl=raft_clone {{\n owner = \"drill/c\"\n node_name = \"A\"\n cluster_id = \"{id}\"\n}}"
    );

    // The clone request was copied to a third namespace together with the data.
    start_in(server, "third", &order);
    let (code, log) = server.wait_for_exit();
    assert_eq!(code, Some(1));
    let expected = "this volume has the data of ConsulCluster prod/c, not of third/c";
    assert!(log.stderr().contains(expected), "{}", log.stderr());

    let mut seen = Vec::new();
    for _ in 0..2 {
        start_in(server, "drill", &order);
        server.wait_for_leader();
        assert_eq!(server.value("key", "").as_deref(), Some("kept"));
        seen.push(ids(server));
        server.kill();
    }
    assert_eq!(seen[0][0], id);
    assert_eq!(seen[0], seen[1], "it is cloned once");
}
