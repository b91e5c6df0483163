//! Datacenters that are unreachable, and a primary that is rebuilt.

use std::fs;

use tests::{Cluster, eventually};

use super::{wait_for_kinds, wait_for_problem};

const KIND: &str = "datacenter-unreachable";

/// Starts A as the only server of the primary datacenter, and B as the only server of a secondary.
fn federation() -> Cluster {
    let mut cluster = Cluster::new();
    let fast = r#"-hcl=primary_datacenter = "dc1"
        retry_interval_wan = "1s"
        gossip_wan { probe_interval = "300ms" probe_timeout = "200ms" gossip_interval = "100ms" }"#;
    let join = format!("-retry-join-wan={}", cluster.address("A"));
    cluster["A"].start(&["-server", "-bootstrap", fast]);
    cluster["A"].wait_for_leader();
    cluster["A"].put("/v1/kv/whose", "former");
    cluster["B"].start(&["-server", "-bootstrap", "-datacenter=dc2", &join, fast]);
    wait_until_b_reads(&cluster, "former");
    cluster
}

fn wait_until_b_reads(cluster: &Cluster, value: &str) {
    eventually(&format!("dc2 reads {value} in dc1"), || match cluster["B"]
        .http()
        .get("/v1/kv/whose?raw&dc=dc1")
    {
        Ok(reply) if reply.text() == value => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

fn rebuild_primary(cluster: &mut Cluster) {
    cluster["A"].kill();
    wait_for_problem(cluster, "B", KIND, "all its servers have failed: A.dc1");
    fs::remove_dir_all(&cluster["A"].data).expect("A has stopped");
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();
    cluster["A"].put("/v1/kv/whose", "new");
}

#[test]
#[ignore = "make test-all"]
fn a_secondary_rejoins_a_rebuilt_primary_after_a_restore_or_the_suggested_remedy() {
    let mut cluster = federation();
    let file = cluster.path("dc1.snap").display().to_string();
    cluster["A"].cli(&["snapshot", "save", &file]).success();

    rebuild_primary(&mut cluster);
    wait_for_problem(&cluster, "B", KIND, "A new cluster").says(1, "Restore a snapshot");
    cluster["A"].cli(&["snapshot", "restore", &file]).success();
    wait_until_b_reads(&cluster, "former");
    wait_for_kinds(&cluster, "B", &[]);

    rebuild_primary(&mut cluster);
    let remedy = wait_for_problem(&cluster, "B", KIND, "A new cluster");
    remedy.run(&cluster, 2).success();
    wait_until_b_reads(&cluster, "new");
    wait_for_kinds(&cluster, "B", &[]);
}

#[test]
fn the_suggested_remedy_removes_a_dead_secondary_datacenter() {
    let mut cluster = federation();
    cluster["B"].kill();
    let remedy = wait_for_problem(&cluster, "A", KIND, "Datacenter dc2");
    remedy.run(&cluster, 3).success();
    wait_for_kinds(&cluster, "A", &[]);
}
