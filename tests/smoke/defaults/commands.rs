//! A mistyped command changes nothing.

use tests::{Cluster, run};

#[test]
fn empty_prefix_and_another_datacenter_delete_nothing() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    let agent = &cluster["A"];
    agent.wait_for_leader();

    agent.put("/v1/kv/k", "1");
    let refusal = agent.cli(&["kv", "delete", "-recurse", ""]).failure();
    assert!(refusal.contains("the prefix /"), "{refusal}");
    assert_eq!(agent.get("/v1/kv/k").status, 200);
    agent.cli(&["kv", "delete", "-recurse", "/"]).success();
    assert_eq!(agent.get("/v1/kv/k").status, 404);

    agent.cli(&["services", "register", "-name=web"]).success();
    let deregister = |datacenter| agent.cli(&["services", "deregister", datacenter, "-id=web"]);
    assert!(
        deregister("-datacenter=dc2")
            .failure()
            .contains("not in dc2")
    );
    assert_eq!(agent.get("/v1/agent/service/web").status, 200);
    assert_eq!(deregister("-datacenter=dc1").code, Some(0));
}

#[test]
fn agent_does_not_start_with_an_audit_log_that_it_cannot_open() {
    let mut cluster = Cluster::new();
    let path = cluster.folder().to_owned();
    let audit = format!("-hcl=audit {{ enabled = true sink \"s\" {{ path = {path:?} }} }}");
    cluster["A"].start(&[&audit]);
    cluster["A"].wait_for_line("cannot open the audit log");
    assert_eq!(cluster["A"].wait_for_exit().0, Some(1));
}

#[test]
fn endless_input_is_not_read_as_a_snapshot() {
    for verb in ["restore", "inspect", "decode"] {
        let refusal = run("agent", &["snapshot", verb, "/dev/zero"]).failure();
        assert!(
            refusal.contains("this is not a snapshot"),
            "{verb}: {refusal}"
        );
    }
}
