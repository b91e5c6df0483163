//! Replication of config entries, and changes of the primary datacenter.

use super::*;
use agent_rpc::{Replicated, ReplicationProblem};
use agent_state::{ConfigEntry, ConfigEntryCommand, RestoreCommand, Store};

const KIND: &str = "service-defaults";

async fn leader(fixture: &Fixture, n: u8, datacenter: &str, primary: &str) -> Node {
    leader_with(fixture, n, datacenter, primary, "").await
}

async fn leader_with(
    fixture: &Fixture,
    n: u8,
    datacenter: &str,
    primary: &str,
    more: &str,
) -> Node {
    let more = format!(
        r#", "bootstrap": true, "datacenter": "{datacenter}", "primary_datacenter": "{primary}" {more}"#
    );
    let node = fixture.start(n, &more).await;
    until("it has a cluster", async || {
        state(&node).cluster_id().is_some()
    })
    .await;
    node
}

fn state(node: &Node) -> Store {
    Store::clone(&node.inner.server.as_ref().unwrap().shared.load())
}

async fn write(node: &Node, name: &str) -> Result<Outcome, Error> {
    let entry = Box::new(ConfigEntry {
        kind: KIND.to_owned(),
        name: name.to_owned(),
        json: format!(r#"{{"Kind":"{KIND}","Name":"{name}"}}"#).into(),
        ..ConfigEntry::default()
    });
    node.write(Command::CheckedEntry(ConfigEntryCommand::Set {
        entry,
        cas: None,
    }))
    .await
}

async fn restore(node: &Node, saved: &Store) {
    let id = uuid::Uuid::nil();
    let bytes = saved.without_history().encode();
    let crc32c = crc32c::crc32c(&bytes);
    let bytes = bytes.into();
    for step in [
        RestoreCommand::Part {
            id,
            number: 0,
            bytes,
        },
        RestoreCommand::Commit {
            id,
            parts: 1,
            crc32c,
        },
    ] {
        assert_eq!(node.write(Command::Restore(step)).await, Ok(Outcome::Done));
    }
}

async fn replicates(primary: &Node, secondary: &Node, name: &str) {
    write(primary, name).await.unwrap();
    until(name, async || state(secondary).entry(KIND, name).is_some()).await;
}

/// Lets node 1 replicate the entry `old` and its CA to node 2, stops both, and returns their states.
async fn former_federation(fixture: &Fixture) -> (Store, Store) {
    let (primary, secondary) = tokio::join!(
        leader(fixture, 1, "dc1", "dc1"),
        leader(fixture, 2, "dc2", "dc1")
    );
    primary
        .membership()
        .join_wan(&fixture.address(2))
        .await
        .unwrap();
    replicates(&primary, &secondary, "old").await;
    until("the CA follows", async || {
        state(&secondary).ca_config().is_some()
    })
    .await;
    let states = (state(&primary), state(&secondary));
    tokio::join!(primary.shutdown(), secondary.shutdown());
    states
}

/// Waits until a secondary reports a new primary for this data. It must keep the entry `old` meanwhile.
async fn until_paused(secondary: &Node, paused: &[Replicated]) {
    until("the new primary is reported", async || {
        let problems = secondary
            .observe_cluster(&agent_acl::Permissions::unrestricted())
            .await
            .unwrap()
            .replication;
        assert!(state(secondary).entry(KIND, "old").is_some());
        let is_paused =
            |data| matches!(problems.get(data), Some(ReplicationProblem::NewPrimary(_)));
        paused.iter().all(is_paused)
    })
    .await;
}

/// Starts an empty primary that joins node `n`, and waits until that node has paused its replication.
async fn rebuild(fixture: &Fixture, n: u8, secondary: &Node) -> Node {
    let rebuilt = leader(fixture, 3, "dc1", "dc1").await;
    let before = state(secondary);
    rebuilt
        .membership()
        .join_wan(&fixture.address(n))
        .await
        .unwrap();
    let paused = [Replicated::ConfigEntries, Replicated::CertificateAuthority];
    until_paused(secondary, &paused).await;
    assert_eq!(state(secondary).ca_index(), before.ca_index());
    rebuilt
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secondary_replicates_from_a_rebuilt_primary_only_after_the_primary_is_restored() {
    let fixture = Fixture::new();
    let (saved, own) = former_federation(&fixture).await;
    let loaded = Store::decode(&own.encode()).unwrap();
    assert_eq!(
        loaded.primary().unwrap().clusters,
        [saved.cluster_id().unwrap()]
    );
    let secondary = leader(&fixture, 2, "dc2", "dc1").await;
    put(&secondary, "the log is applied").await.unwrap();
    let rebuilt = rebuild(&fixture, 2, &secondary).await;
    restore(&rebuilt, &saved).await;
    replicates(&rebuilt, &secondary, "new").await;
    assert!(state(&secondary).entry(KIND, "old").is_some());
    tokio::join!(rebuilt.shutdown(), secondary.shutdown());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_secondary_keeps_its_data_until_a_new_primary_is_accepted() {
    let fixture = Fixture::new();
    let (_, saved) = former_federation(&fixture).await;
    let secondary = leader(&fixture, 4, "dc2", "dc1").await;
    restore(&secondary, &saved).await;
    let rebuilt = rebuild(&fixture, 4, &secondary).await;
    secondary.route().accept_primary().await.unwrap();
    replicates(&rebuilt, &secondary, "new").await;
    assert!(state(&secondary).entry(KIND, "old").is_none());
    tokio::join!(rebuilt.shutdown(), secondary.shutdown());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_secondary_recognizes_its_primary_by_acls_ca_roots_or_config_entries() {
    const SECRET: &str = "5c0b8a3c-5f0f-4a0e-9d7f-6d1b1f0c6e11";
    let without_mesh = format!(
        r#", "connect": {{"enabled": false}}, "acl": {{"enabled": true, "enable_token_replication": true,
            "tokens": {{"initial_management": "{SECRET}", "replication": "{SECRET}"}}}}"#
    );
    let fixed_domain = format!(r#", "connect": {{"ca_config": {{"cluster_id": "{SECRET}"}}}}"#);
    let only_entries = r#", "connect": {"enabled": false}"#;
    for more in [&without_mesh, &fixed_domain, only_entries] {
        eprintln!("configuration: {more}");
        let is_set_up = |node: &Node| {
            more == only_entries
                || state(node).acl().is_in_use()
                || state(node).ca_config().is_some()
        };
        let fixture = Fixture::new();
        let pair = async |first: u8, saved: Option<&Store>| {
            let (primary, secondary) = tokio::join!(
                leader_with(&fixture, first, "dc1", "dc1", more),
                leader_with(&fixture, first + 1, "dc2", "dc1", more)
            );
            if let Some(saved) = saved {
                restore(&secondary, saved).await;
            }
            until("the primary is set up", async || is_set_up(&primary)).await;
            let address = fixture.address(first + 1);
            primary.membership().join_wan(&address).await.unwrap();
            (primary, secondary)
        };
        let (primary, secondary) = pair(1, None).await;
        replicates(&primary, &secondary, "old").await;
        until("the ACLs or the CA follow", async || is_set_up(&secondary)).await;
        let saved = state(&primary);
        let own = state(&secondary);
        tokio::join!(primary.shutdown(), secondary.shutdown());

        let (rebuilt, secondary) = pair(3, Some(&own)).await;
        until_paused(&secondary, &[Replicated::ConfigEntries]).await;
        restore(&rebuilt, &saved).await;
        replicates(&rebuilt, &secondary, "new").await;
        assert!(state(&secondary).entry(KIND, "old").is_some());
        tokio::join!(rebuilt.shutdown(), secondary.shutdown());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_secondary_without_a_mesh_does_not_replicate_entries_from_a_rebuilt_primary() {
    let fixture = Fixture::new();
    let (_, saved) = former_federation(&fixture).await;
    let without_mesh = r#", "connect": {"enabled": false}"#;
    let (rebuilt, secondary) = tokio::join!(
        leader_with(&fixture, 3, "dc1", "dc1", without_mesh),
        leader_with(&fixture, 4, "dc2", "dc2", without_mesh)
    );
    // The secondary is first started as its own primary, as if `primary_datacenter` had been forgotten.
    until("it has recorded itself", async || {
        state(&secondary).primary().is_some()
    })
    .await;
    secondary.shutdown().await;
    drop(secondary);
    let secondary = leader_with(&fixture, 4, "dc2", "dc1", without_mesh).await;
    restore(&secondary, &saved).await;
    let address = fixture.address(4);
    rebuilt.membership().join_wan(&address).await.unwrap();
    until_paused(&secondary, &[Replicated::ConfigEntries]).await;
    tokio::join!(rebuilt.shutdown(), secondary.shutdown());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn datacenter_without_a_mesh_becomes_a_secondary_without_running_accept_primary() {
    let fixture = Fixture::new();
    let without_mesh = r#", "connect": {"enabled": false}"#;
    let (primary, independent) = tokio::join!(
        leader_with(&fixture, 1, "dc1", "dc1", without_mesh),
        leader_with(&fixture, 2, "dc2", "dc2", without_mesh)
    );
    write(&independent, "own").await.unwrap();
    until("it has recorded itself as the primary", async || {
        state(&independent).primary().is_some()
    })
    .await;
    independent.shutdown().await;
    drop(independent);

    let secondary = leader_with(&fixture, 2, "dc2", "dc1", without_mesh).await;
    let address = fixture.address(2);
    primary.membership().join_wan(&address).await.unwrap();
    replicates(&primary, &secondary, "new").await;
    tokio::join!(primary.shutdown(), secondary.shutdown());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secondary_replicates_from_a_promoted_datacenter_without_running_accept_primary() {
    let fixture = Fixture::new();
    former_federation(&fixture).await;
    let (promoted, secondary) = tokio::join!(
        leader(&fixture, 3, "dc3", "dc3"),
        leader(&fixture, 2, "dc2", "dc3")
    );
    promoted
        .membership()
        .join_wan(&fixture.address(2))
        .await
        .unwrap();
    replicates(&promoted, &secondary, "new").await;
    tokio::join!(promoted.shutdown(), secondary.shutdown());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_without_primary_datacenter_cannot_write_config_entries_in_a_secondary() {
    let fixture = Fixture::new();
    let server = leader(&fixture, 1, "dc2", "dc1").await;
    let client = fixture.start(9, r#", "datacenter": "dc2""#).await;
    assert_eq!(client.membership().announced_primary(), None);
    client.join(&fixture.address(1)).await.unwrap();
    let refusal = write(&client, "web").await.unwrap_err().to_string();
    assert!(
        refusal.contains(r#"primary_datacenter = "dc1""#),
        "{refusal}"
    );
    tokio::join!(server.shutdown(), client.shutdown());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_limit_in_the_primary_does_not_hold_up_replication() {
    let fixture = Fixture::new();
    let limited = r#", "bootstrap": true, "limits": {"request_limits": {"mode": "enforcing", "read_rate": 0}}"#;
    let (primary, secondary) =
        tokio::join!(fixture.start(1, limited), leader(&fixture, 2, "dc2", "dc1"));
    primary
        .membership()
        .join_wan(&fixture.address(2))
        .await
        .unwrap();
    replicates(&primary, &secondary, "web").await;
    tokio::join!(primary.shutdown(), secondary.shutdown());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secondary_datacenter_does_not_write_its_bootstrap_config_entries() {
    let fixture = Fixture::new();
    let more = r#", "bootstrap": true, "primary_datacenter": "dc9",
        "config_entries": {"bootstrap": [{"kind": "service-defaults", "name": "web"}]}"#;
    let node = fixture.start(1, more).await;
    until("the leader has done its setup", async || {
        state(&node).counts().service_instances > 0
    })
    .await;
    put(&node, "later").await.unwrap();
    assert!(state(&node).entry(KIND, "web").is_none());
    node.shutdown().await;
}
