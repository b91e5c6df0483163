//! Saving a snapshot during an outage, and restoring it into new servers.

use std::fs;
use std::time::Instant;

use tests::{Cluster, DEADLINE, LAST_RELEASE, SERVERS, eventually, released_agent};

/// Whether a server has raised its state indexes above its Raft log indexes.
fn has_index_offset(cluster: &Cluster, name: &str) -> bool {
    let formats = &cluster[name].json("/v1/agent/self")["Stats"];
    formats.to_string().contains("ft_index_offset")
}

#[test]
fn restore_into_a_new_cluster_raises_indexes_above_those_of_the_lost_cluster() {
    let mut cluster = Cluster::new();
    let file = cluster.path("state.snap").display().to_string();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();
    cluster["A"].put("/v1/kv/k", "saved");
    cluster["A"].cli(&["snapshot", "save", &file]).success();
    cluster["A"].cli(&["snapshot", "restore", &file]).success();
    assert!(!has_index_offset(&cluster, "A"));

    for (lost, new) in [("A", "B"), ("B", "C")] {
        for _ in 0..50 {
            cluster[lost].put("/v1/kv/k", "lost");
        }
        let seen = cluster[lost].get("/v1/kv/k").index();
        cluster[lost].kill();
        cluster[new].start(&["-server", "-bootstrap"]);
        cluster[new].wait_for_leader();
        cluster[new].cli(&["snapshot", "restore", &file]).success();
        assert!(has_index_offset(&cluster, new));
        let restored = cluster[new].get("/v1/kv/k?raw");
        assert!(restored.index() > seen, "{} after {seen}", restored.index());
        assert_eq!(restored.text(), "saved");

        cluster[new].kill();
        cluster[new].start(&["-server"]);
        cluster[new].wait_for_leader();
        cluster[new].put("/v1/kv/k", "later");
        let watch = format!("/v1/kv/k?raw&wait=10m&index={}", restored.index());
        let changed = cluster[new]
            .http()
            .request_within(DEADLINE, "GET", &watch, b"");
        assert_eq!(changed.expect("a response").text(), "later");
    }
}

#[test]
fn agents_resync_their_services_after_each_restore_before_the_periodic_sync() {
    let mut cluster = Cluster::new();
    let file = cluster.path("state.snap").display().to_string();
    let server = cluster.address("A");
    let first_periodic_sync = Instant::now() + agent_local::full_sync_interval(2);
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();
    cluster["B"].start(&["-retry-join", &server]);
    cluster["B"].wait_for_leader();
    let on_both = |path: &str, body: &str| {
        for name in ["A", "B"] {
            let path = format!("/v1/agent/service/{path}");
            let reply = cluster[name].http().put(&path, body).expect("a response");
            assert_eq!(reply.status, 200, "{name} {path}: {}", reply.text());
        }
    };

    let wait_for_instances = |wanted: [usize; 2]| {
        eventually("the instances of old and new", || {
            let found = ["old", "new"].map(|name| {
                let instances = cluster["A"].json(&format!("/v1/catalog/service/{name}"));
                instances.as_array().expect("a list").len()
            });
            (found == wanted).then_some(()).ok_or(format!("{found:?}"))
        });
    };

    on_both("register", r#"{"Name": "old"}"#);
    wait_for_instances([2, 0]);
    cluster["A"].cli(&["snapshot", "save", &file]).success();
    on_both("deregister/old", "");
    on_both("register", r#"{"Name": "new"}"#);
    for _ in 0..2 {
        wait_for_instances([0, 2]);
        cluster["A"].cli(&["snapshot", "restore", &file]).success();
    }
    wait_for_instances([0, 2]);
    assert!(Instant::now() < first_periodic_sync);
}

#[test]
fn server_of_the_last_release_restores_a_snapshot_that_has_an_index_offset() {
    let mut cluster = Cluster::new();
    let file = cluster.path("state.snap").display().to_string();
    for name in ["D", "E"] {
        cluster[name].start(&["-server", "-bootstrap"]);
        cluster[name].wait_for_leader();
    }
    cluster["D"].put("/v1/kv/k", "saved");
    cluster["D"].cli(&["snapshot", "save", &file]).success();
    cluster["E"].cli(&["snapshot", "restore", &file]).success();
    cluster["E"].cli(&["snapshot", "save", &file]).success();

    cluster["C"].set_program(&released_agent(LAST_RELEASE));
    cluster.form_at_once();
    cluster["A"].cli(&["snapshot", "restore", &file]).success();
    cluster.wait_until_equal(&SERVERS);
    assert_eq!(cluster["C"].value("k", "stale").as_deref(), Some("saved"));
    let [new, old, saved] = ["A", "C", "E"].map(|name| cluster[name].get("/v1/kv/k?stale").index());
    assert_eq!(old, new);
    assert!(old > saved, "{old} after {saved}");
}

#[test]
#[ignore = "make test-all"]
fn stale_snapshot_save_works_without_a_quorum_but_fails_on_a_server_without_data() {
    let mut cluster = Cluster::formed();
    let file = cluster.path("state.snap").display().to_string();
    let leader = cluster.leader_among(&SERVERS);
    let survivor = SERVERS
        .into_iter()
        .find(|name| *name != leader)
        .expect("a follower");
    // The second write persists the commit index of the first.
    for key in ["k", "next"] {
        cluster["A"].put(&format!("/v1/kv/{key}"), "saved");
        cluster.wait_until_equal(&SERVERS);
    }

    let peers = cluster[survivor].json("/v1/operator/raft/configuration?stale");
    let peers = peers["Servers"].as_array().expect("a list");
    let longest = peers.iter().map(|peer| peer["LastIndex"].as_u64()).max();
    for peer in peers.iter().filter(|peer| peer["Leader"] == true) {
        assert_eq!(Some(peer["LastIndex"].as_u64()), longest, "{peers:?}");
    }

    for name in SERVERS {
        cluster[name].kill();
    }
    cluster[survivor].start(&["-server"]);
    cluster[survivor].wait_until_up();
    let peers = cluster[survivor]
        .cli(&["operator", "raft", "list-peers", "-stale"])
        .success();
    assert_eq!(peers.matches("follower").count(), 3, "{peers}");
    cluster[survivor]
        .cli(&["snapshot", "save", "-stale", &file])
        .success();

    cluster["D"].start(&["-server"]);
    cluster["D"].wait_until_up();
    let empty = cluster.path("empty.snap");
    let save = ["snapshot", "save", "-stale", &empty.display().to_string()];
    cluster["D"].cli(&save).failure();
    assert!(fs::metadata(&empty).is_err());

    cluster["E"].start(&["-server", "-bootstrap"]);
    cluster["E"].wait_for_leader();
    cluster["E"].cli(&["snapshot", "restore", &file]).success();
    assert_eq!(cluster["E"].value("k", "").as_deref(), Some("saved"));
}
