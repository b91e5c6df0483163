//! Agents with different versions of the server protocol, or different features, in one cluster.

use agent_raft::transport::{Purpose, VersionRange, open};
use agent_state::Feature;

use super::*;
use crate::start::start_speaking;

impl Fixture {
    /// Starts node `n`, which speaks the versions from `min` to `max`.
    async fn start_speaking(&self, n: u8, (min, max): (u8, u8), more: &str) -> Node {
        let own = VersionRange::new(min, max);
        let runtime = tokio::runtime::Handle::current();
        let started = start_speaking(
            own,
            Env::real(),
            self.config(n, more),
            runtime,
            Default::default(),
        );
        started.await.unwrap()
    }

    /// The version with which `node` connects to server `n`.
    async fn version(&self, node: &Node, n: u8) -> u8 {
        let server = SocketAddr::new(self.address(n).parse().unwrap(), 8300);
        let net = &*node.inner.env.net;
        let versions = &node.membership().versions;
        let opened = open(net, server, Purpose::Call, versions, HANG).await;
        opened.unwrap().version
    }
}

fn incompatible_members(node: &Node) -> Option<String> {
    node.info()["consul"].get("incompatible_members").cloned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adjacent_releases_negotiate_a_protocol_version_and_form_one_cluster() {
    let fixture = Fixture::new();
    let a = fixture
        .start_speaking(1, (3, 4), r#", "bootstrap": true"#)
        .await;
    let b = fixture.start_speaking(2, (3, 3), "").await;
    let c = fixture.start_speaking(3, (3, 4), "").await;
    let client = fixture.start_speaking(9, (3, 4), "").await;
    for n in [2, 3, 9] {
        assert_eq!(a.join(&fixture.address(n)).await.unwrap(), 1);
    }
    voters(&a, 3).await;
    for node in [&a, &b, &c, &client] {
        until("all are known", async || node.members().len() == 4).await;
        assert_eq!(put(node, "k").await.unwrap(), Outcome::Bool(true));
        assert_eq!(incompatible_members(node), None);
    }
    for (node, server, expected) in [(&a, 3, 4), (&c, 1, 4), (&client, 1, 4), (&client, 2, 3)] {
        assert_eq!(fixture.version(node, server).await, expected);
    }
    assert_eq!(fixture.version(&b, 1).await, 3);
    for node in [client, a, b, c] {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agents_without_a_common_protocol_version_report_each_other_as_incompatible() {
    let fixture = Fixture::new();
    let server = fixture
        .start_speaking(1, (4, 4), r#", "bootstrap": true"#)
        .await;
    until("the server leads", async || status(&server).is_leader()).await;
    let quick = r#", "performance": {"rpc_hold_timeout": "50ms"}"#;
    let client = fixture.start_speaking(9, (3, 3), quick).await;
    assert_eq!(client.join(&fixture.address(1)).await.unwrap(), 1);
    for (node, other) in [(&server, "n9"), (&client, "n1")] {
        until("the other is named", async || {
            incompatible_members(node).as_deref() == Some(other)
        })
        .await;
    }
    // Nothing was written: the request was not sent.
    assert_eq!(put(&client, "k").await, Err(Error::NoLeader));
    for node in [client, server] {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_cannot_read_the_data_becomes_a_peer_only_after_its_upgrade() {
    let fixture = Fixture::new();
    let leader = fixture.start(1, r#", "bootstrap": true"#).await;
    let store = || leader.inner.server.as_ref().unwrap().shared.load();
    until("the state has a history", async || {
        store().uses(Feature::History)
    })
    .await;

    let old = fixture.start(2, "").await;
    let tag = Feature::History.tag();
    let gossip = &old.membership().lan;
    gossip
        .update_tags(move |tags| *tags = tags.iter().filter(|(name, _)| *name != tag).collect())
        .await;
    leader.join(&fixture.address(2)).await.unwrap();

    // A server that joins later shows that the leader has had the time to add the first.
    let new = fixture.start(3, "").await;
    leader.join(&fixture.address(3)).await.unwrap();
    until("the later server votes", async || {
        status(&leader).voters.contains(&status(&new).id)
    })
    .await;
    assert_eq!(status(&leader).peers.len(), 2);

    gossip.update_tags(move |tags| tags.insert(tag, "1")).await;
    voters(&leader, 3).await;
    for node in [old, new, leader] {
        node.shutdown().await;
    }
}
