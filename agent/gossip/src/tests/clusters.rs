//! Members of different clusters.

use super::*;
use crate::affiliation::{CLUSTER, cluster_of};

fn server_tags(cluster: u128) -> Tags {
    let cluster = Uuid::from_u128(cluster).to_string();
    Tags::from([("role", "consul"), (CLUSTER, &cluster)])
}

async fn server(name: &str, cluster: u128) -> Peer {
    Peer::with(name, |settings| settings.tags = server_tags(cluster)).await
}

async fn client(name: &str) -> Peer {
    Peer::with(name, |settings| {
        settings.tags = Tags::from([("role", "node")])
    })
    .await
}

async fn wait_for_names(peer: &Peer, names: &[&str]) {
    let is_reached = |me: &Peer| me.gossip.members().iter().map(|m| &m.name).eq(names);
    peer.wait_until(&format!("it lists {names:?}"), is_reached)
        .await;
}

#[tokio::test]
async fn client_that_joins_two_clusters_at_once_ends_up_in_one() {
    let (a, b, client) = (
        server("A", 1).await,
        server("B", 2).await,
        client("C").await,
    );
    let joined = tokio::join!(client.join(&a), client.join(&b));
    let (own, other) = match joined {
        (Ok(_), Err(_)) => (&a, &b),
        (Err(_), Ok(_)) => (&b, &a),
        both => panic!("{both:?}"),
    };
    wait_for_names(other, &[&other.settings.name]).await;
    for peer in [own, &client] {
        wait_for_names(peer, &[&own.settings.name, "C"]).await;
    }
}

#[tokio::test]
async fn pool_splits_when_two_clusters_are_formed_in_it() {
    let peers = pool(&["A", "B"]).await;
    tokio::join!(
        peers[0].gossip.set_tags(server_tags(1)),
        peers[1].gossip.set_tags(server_tags(2))
    );
    wait_for_names(&peers[0], &["A"]).await;
    wait_for_names(&peers[1], &["B"]).await;
}

#[tokio::test]
async fn client_belongs_to_its_cluster_until_it_leaves() {
    let (a, b, client) = (
        server("A", 1).await,
        server("B", 2).await,
        client("C").await,
    );
    client.join(&a).await.unwrap();
    client.gossip.shutdown().await;
    let as_client = |settings: &mut Settings| settings.tags = Tags::from([("role", "node")]);
    let client = client.restart(as_client).await;
    let refusal = client.join(&b).await.unwrap_err().to_string();
    assert!(refusal.contains("`agent leave` on 'C'"), "{refusal}");

    client.gossip.leave().await;
    client.gossip.shutdown().await;
    let client = client.restart(as_client).await;
    client.join(&b).await.unwrap();
    assert_eq!(
        cluster_of(&client.gossip.local().tags),
        Some(Uuid::from_u128(2))
    );
}

#[tokio::test]
async fn name_of_a_stopped_server_is_reserved_until_it_is_forced_to_leave() {
    let (a, b) = (server("A", 1).await, server("B", 1).await);
    b.join(&a).await.unwrap();
    b.gossip.shutdown().await;
    a.wait_for_status(&b, Status::Failed).await;
    let namesake = client("b").await;
    let refusal = namesake.join(&a).await.unwrap_err().to_string();
    assert!(refusal.contains("`agent force-leave B`"), "{refusal}");
    a.gossip.force_leave("B", false).await.unwrap();
    namesake.join(&a).await.unwrap();
}
