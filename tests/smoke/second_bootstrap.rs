//! Two servers that are started with `-bootstrap` by mistake form two clusters, which must not merge.

use std::fs;
use std::time::Duration;

use tests::{Cluster, holds};

const CONFLICT: &str = "Two nodes are in bootstrap mode. Only one node should be in bootstrap mode, not adding Raft peer.";

#[test]
fn two_bootstrapped_servers_never_merge_and_the_documented_repair_works() {
    let mut cluster = Cluster::new();
    for name in ["A", "C"] {
        cluster[name].start(&["-server", "-bootstrap"]);
        cluster[name].wait_for_cluster_tag();
        cluster[name].put("/v1/kv/mine", name);
    }
    let refusal = cluster["A"].cli(&["join", &cluster.address("C")]).failure();
    assert!(refusal.contains("Failed to join"), "{refusal}");

    for (own, other) in [("A", "C"), ("C", "A")] {
        let line = cluster[own].wait_for_line(CONFLICT).text;
        assert!(line.contains("[ERROR]"), "{line}");
        assert!(
            line.ends_with(&format!("node_to_add={other} other={own}")),
            "{line}"
        );
    }
    holds(
        "both clusters keep one voter",
        Duration::from_secs(3),
        || {
            for name in ["A", "C"] {
                let voters = cluster[name].voters()?;
                if voters != [cluster[name].server_address()] {
                    return Err(format!("{name} has the voters {voters:?}"));
                }
            }
            Ok(())
        },
    );
    cluster.wait_for_members("A", &[("A", "alive")]);
    for name in ["A", "C"] {
        assert_eq!(cluster[name].value("mine", "").as_deref(), Some(name));
    }

    // The documented repair: stop the server, move raft/ aside, start it without `-bootstrap`, and join.
    cluster["C"].interrupt();
    let data = cluster["C"].data.clone();
    fs::rename(data.join("raft"), data.join("raft.aside")).expect("C has stopped");
    cluster["C"].start(&["-server"]);
    cluster["C"].wait_until_up();
    cluster["C"].cli(&["join", &cluster.address("A")]).success();
    cluster.wait_for_voters(&["A", "C"]);
    assert_eq!(cluster["C"].value("mine", "").as_deref(), Some("A"));
}
