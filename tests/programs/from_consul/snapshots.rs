//! This agent can restore Consul's snapshots. Consul rejects this agent's snapshots and keeps its data.

use serde_json::Value;
use tests::Output;

use super::{assert_has, cli, fill};
use crate::secure::{Management, Secure};

/// Saves a snapshot of `from` and restores it into `to`, both with the Consul CLI.
fn copy_by_snapshot(from: &Secure, to: &Secure) -> Output {
    let file = from.cluster.path("saved.snap").display().to_string();
    cli(from, &from.management, &["snapshot", "save", &file]).success();
    cli(to, &to.management, &["snapshot", "restore", &file])
}

fn restore_snapshot_of_consul(management: Management) {
    let old = Secure::start_consul(management);
    let data = fill(&old);
    let mut new = Secure::start();
    copy_by_snapshot(&old, &new).success();

    new.management.clone_from(&old.management);
    assert_has(&new, &data);
    new.kill_leader();
    new.create_token("after-restore", r#"operator = "read""#);
    assert_has(&new, &data);
    let again = cli(&new, "", &["acl", "bootstrap"]).failure();
    assert!(again.contains("no longer allowed"), "{again}");
}

#[test]
#[ignore = "make test-all"]
fn restored_consul_snapshot_keeps_its_configured_management_token() {
    restore_snapshot_of_consul(Management::Configured);
}

#[test]
#[ignore = "make test-all"]
fn restored_consul_snapshot_keeps_its_bootstrap_token() {
    restore_snapshot_of_consul(Management::Bootstrapped);
}

#[test]
#[ignore = "make test-all"]
fn consul_refuses_a_snapshot_of_this_agent_and_keeps_its_data() {
    let mut old = Secure::start_consul(Management::Configured);
    let data = fill(&old);
    let error = copy_by_snapshot(&Secure::start(), &old).failure();
    assert!(error.contains("unsupported snapshot version"), "{error}");
    assert_has(&old, &data);
    // Electing a leader and committing a write shows that both remaining servers still work.
    old.kill_leader();
    old.write("PUT", "/v1/kv/afterwards", &Value::Null);
}
