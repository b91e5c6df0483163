//! Safety rules 3 and 10: two clusters with the same datacenter name come into contact.

use tests::{Cluster, SERVERS, eventually, watch_until};

/// Starts a single-server cluster, and sets its key `whose` to the server's name.
fn start_alone(cluster: &mut Cluster, name: &str, flags: &[&str]) {
    cluster[name].start(&[&["-server", "-bootstrap"], flags].concat());
    cluster[name].wait_for_cluster_tag();
    cluster[name].put("/v1/kv/whose", name);
}

fn wait_until_it_reads(cluster: &Cluster, name: &str, key: &str, value: &str) {
    eventually(&format!("{name} reads {value}"), || {
        match cluster[name].http().get(&format!("/v1/kv/{key}?raw")) {
            Ok(reply) if reply.text() == value => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn joining_two_clusters_fails_with_an_error_that_names_the_probably_accidental_one() {
    let mut cluster = Cluster::formed();
    for _ in 0..20 {
        cluster["A"].put("/v1/kv/whose", "ours");
    }
    start_alone(&mut cluster, "D", &[]);
    let joined = cluster["D"].cli(&["join", &cluster.address("B")]);
    assert_eq!(joined.code, Some(1), "{joined:?}");
    let said = [
        format!("{}{}", joined.stdout, joined.stderr),
        cluster["D"].wait_for_alarm("foreign_cluster.B"),
        cluster["B"]
            .wait_for_line("belongs to another cluster, not adding Raft peer")
            .text,
    ];
    let ids = ["B", "D"].map(|name| cluster[name].info("consul", "cluster_id").expect("an id"));
    for text in said {
        assert!(ids.iter().all(|id| text.contains(id)), "{text}");
        assert!(text.contains("(voters: 3, log index: "), "{text}");
        assert!(
            text.contains("the cluster of 'D' is probably the stray one"),
            "{text}"
        );
    }
    cluster.wait_for_members("B", &SERVERS.map(|name| (name, "alive")));
    cluster.wait_for_members("D", &[("D", "alive")]);
    cluster.wait_for_voters(&SERVERS);
    assert_eq!(cluster["B"].value("whose", "").as_deref(), Some("ours"));
    assert_eq!(cluster["D"].value("whose", "").as_deref(), Some("D"));
}

#[test]
fn client_refuses_a_new_cluster_until_its_old_clusters_snapshot_is_restored_there() {
    let mut cluster = Cluster::new();
    start_alone(&mut cluster, "A", &[]);
    cluster["A"].put("/v1/kv/whose", "first");
    let join = format!("-retry-join={}", cluster.address("A"));
    let quick = r#"-hcl=performance { rpc_hold_timeout = "200ms" }"#;
    cluster["D"].start(&[&join, "-retry-interval=1s", quick]);
    wait_until_it_reads(&cluster, "D", "whose", "first");
    let file = cluster.path("saved.snap").display().to_string();
    cluster["A"].cli(&["snapshot", "save", &file]).success();

    // Another cluster gets the address of the client's server.
    cluster["A"].kill();
    cluster["A"].data = cluster.path("other");
    start_alone(&mut cluster, "A", &[]);
    watch_until("the client reports the other cluster", || {
        let read = cluster["D"].get("/v1/kv/whose?raw");
        assert_eq!(read.status, 500, "{}", read.text());
        cluster["D"].info("alarms", "foreign_cluster.A")
    });

    cluster["A"].cli(&["snapshot", "restore", &file]).success();
    wait_until_it_reads(&cluster, "D", "whose", "first");
    cluster.wait_for_members("A", &[("A", "alive"), ("D", "alive")]);
}

#[test]
fn the_wan_pool_rejects_a_second_cluster_with_the_same_datacenter_name() {
    let mut cluster = Cluster::new();
    start_alone(&mut cluster, "A", &[]);
    start_alone(&mut cluster, "B", &[]);
    start_alone(&mut cluster, "C", &["-datacenter=dc2"]);
    let join = |name: &str| cluster[name].cli(&["join", "-wan", &cluster.address("C")]);
    join("A").success();
    let refused = join("B");
    assert!(
        format!("{refused:?}").contains("Two clusters never merge"),
        "{refused:?}"
    );
    let members = cluster["C"].json("/v1/agent/members?wan=1");
    assert_eq!(members.as_array().map(Vec::len), Some(2), "{members}");
}
