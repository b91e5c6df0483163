//! A new cluster restores the snapshot of a lost cluster that had a different management token.

use tests::{Cluster, run};

use super::{AclServer, MANAGEMENT_TOKEN};

const LOST_TOKEN: &str = "7c9e2b40-0000-4000-8000-000000000001";

/// Both clusters are formed in the same way, so their ACLs are bootstrapped at the same index.
#[test]
fn the_configured_management_token_outlives_a_restore_of_another_cluster() {
    let tokens = format!("tokens {{ initial_management = \"{LOST_TOKEN}\" }}");
    let lost = AclServer::start(Cluster::new(), &tokens);
    lost.cluster["A"].wait_for_token(LOST_TOKEN);
    let file = lost.cluster.path("lost.snap").display().to_string();
    let token = format!("-token={LOST_TOKEN}");
    let server = &lost.cluster["A"];
    server.cli(&["kv", "put", &token, "key", "kept"]).success();
    server.cli(&["snapshot", "save", &token, &file]).success();

    let mut cluster = AclServer::new().cluster;
    let address = cluster.address("A");
    let acl = "-hcl=acl { enabled = true }";
    cluster["D"].start(&["-retry-join", &address, acl]);
    cluster["D"].wait_for_token(MANAGEMENT_TOKEN);
    let token = format!("-token={MANAGEMENT_TOKEN}");
    let restore_through = |agent: &str| {
        let address = format!("-http-addr={}", cluster[agent].http().address);
        run("agent", &["snapshot", "restore", &address, &token, &file]).success();
    };
    let read = || cluster["A"].cli(&["kv", "get", &token, "key"]).success();

    // A client does not know the configured token, so the leader must detect each restore and recreate the token.
    for _ in 0..2 {
        restore_through("D");
        cluster["A"].wait_for_token(MANAGEMENT_TOKEN);
        assert_eq!(read().trim(), "kept");
    }
    // A server restores the configured token together with the state.
    restore_through("A");
    assert_eq!(read().trim(), "kept");
}
