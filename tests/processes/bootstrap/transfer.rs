//! Tests of leadership transfer.

use tests::{Cluster, SERVERS};

#[test]
fn leadership_is_transferred_only_to_a_voter_that_responds() {
    let mut cluster = Cluster::formed();
    cluster.make_leader("A", &SERVERS);
    let dead = format!("-id={}", cluster["C"].node_id());
    cluster["C"].kill();
    let mark = cluster["A"].count("transferring leadership");

    let transfer = ["operator", "raft", "transfer-leader", &dead];
    let refusal = cluster["A"].cli(&transfer).failure();
    assert!(
        refusal.contains("C does not respond, so A stays the leader"),
        "{refusal}"
    );
    let own = format!("-id={}", cluster["A"].node_id());
    let to_itself = ["operator", "raft", "transfer-leader", &own];
    let refusal = cluster["A"].cli(&to_itself).failure();
    assert!(refusal.contains("A is already the leader"), "{refusal}");
    assert_eq!(cluster["A"].count("transferring leadership"), mark);

    let output = cluster["A"].cli(&transfer[..3]);
    assert_eq!(output.stderr, "B is the leader.\n");
    assert_eq!(output.success(), "Success\n");
}
