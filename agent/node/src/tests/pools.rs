//! Operations that concern the LAN and the WAN pool.

use super::*;

const SECONDARY: &str = r#", "datacenter": "dc2", "primary_datacenter": "dc1""#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_leave_also_removes_a_server_from_the_wan_pool() {
    let fixture = Fixture::new();
    let fast = r#", "gossip_wan": {"probe_interval": "60ms"}"#;
    let a = fixture.start(1, fast).await;
    let b = fixture.start(2, fast).await;
    a.join(&fixture.address(2)).await.unwrap();
    until("b is in the WAN pool", async || {
        a.membership().wan_members().len() == 2
    })
    .await;
    b.shutdown().await;
    a.membership().force_leave("n2", true).await.unwrap();
    until("b is removed", async || {
        a.membership().wan_members().len() == 1
    })
    .await;
    a.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_has_not_joined_refuses_an_event() {
    let fixture = Fixture::new();
    let client = fixture.start(9, "").await;
    let fired = client.fire(agent_gossip::UserEvent::default()).await;
    assert_eq!(fired, Err(Error::NoServers));
    client.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keyring_list_includes_the_wan_pool_even_on_a_server_outside_that_pool() {
    let fixture = Fixture::new();
    let a = fixture.start(1, "").await;
    let b = fixture.start(2, r#", "ports": {"serf_wan": -1}"#).await;
    b.join(&fixture.address(1)).await.unwrap();
    let pools = b
        .keyring(agent_gossip::KeyringOp::List, false)
        .await
        .unwrap();
    assert!(pools.iter().any(|pool| pool.wan));
    tokio::join!(a.shutdown(), b.shutdown());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_learns_the_primary_datacenter_from_its_servers() {
    let fixture = Fixture::new();
    let server = fixture.start(1, SECONDARY).await;
    let client = fixture.start(9, r#", "datacenter": "dc2""#).await;
    client.join(&fixture.address(1)).await.unwrap();
    assert_eq!(
        client.membership().announced_primary().as_deref(),
        Some("dc1")
    );
    tokio::join!(server.shutdown(), client.shutdown());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_secondary_does_not_join_a_rebuilt_primary() {
    let fixture = Fixture::new();
    let joins = |n| {
        format!(
            r#"{SECONDARY}, "retry_join_wan": ["{}"]"#,
            fixture.address(n)
        )
    };
    let former = fixture.start(1, r#", "bootstrap": true"#).await;
    let secondary = fixture.start(2, &joins(1)).await;
    until("the primary's cluster is known", async || {
        let members = secondary.membership().wan_members();
        members
            .iter()
            .any(|member| agent_gossip::affiliation::cluster_of(&member.tags).is_some())
    })
    .await;
    tokio::join!(former.shutdown(), secondary.shutdown());
    drop(secondary);

    let rebuilt = fixture.start(3, r#", "bootstrap": true"#).await;
    let secondary = fixture.start(2, &joins(3)).await;
    until("the new primary is reported", async || {
        assert_eq!(rebuilt.membership().wan_members().len(), 1);
        let unreachable = secondary.membership().unreachable_datacenters();
        unreachable
            .iter()
            .any(|datacenter| datacenter.replacement.is_some())
    })
    .await;
    tokio::join!(rebuilt.shutdown(), secondary.shutdown());
}
