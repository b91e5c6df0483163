//! Members of different clusters.

use super::*;
use crate::affiliation::{CLUSTER, RESTORED_FROM, cluster_of};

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

/// The server of a cluster that has restored a snapshot of `source`.
async fn restored(name: &str, cluster: u128, source: u128) -> Peer {
    let mut tags = server_tags(cluster);
    tags.insert(RESTORED_FROM, Uuid::from_u128(source).to_string());
    Peer::with(name, |settings| settings.tags = tags).await
}

/// Kills a client and starts it again. The restarted client has not contacted any member yet.
async fn restart_client(client: &Peer) -> Peer {
    client.gossip.shutdown().await;
    let as_client = |settings: &mut Settings| settings.tags = Tags::from([("role", "node")]);
    client.restart(as_client).await
}

fn cluster_number(peer: &Peer) -> Option<u128> {
    cluster_of(&peer.gossip.local().tags).map(|cluster| cluster.as_u128())
}

async fn wait_for_names(peer: &Peer, names: &[&str]) {
    let is_reached = |me: &Peer| me.gossip.members().iter().map(|m| &m.name).eq(names);
    peer.wait_until(&format!("it lists {names:?}"), is_reached)
        .await;
}

#[tokio::test]
async fn client_that_joins_two_clusters_at_once_ends_up_in_one() {
    let a = server("A", 1).await;
    let b = server("B", 2).await;
    let client = client("C").await;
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
    let a = server("A", 1).await;
    let b = server("B", 2).await;
    let client = client("C").await;
    client.join(&a).await.unwrap();
    a.gossip.shutdown().await;
    let client = restart_client(&client).await;
    let refusal = client.join(&b).await.unwrap_err().to_string();
    assert!(refusal.contains("`agent leave` on 'C'"), "{refusal}");

    client.gossip.leave().await;
    let client = restart_client(&client).await;
    client.join(&b).await.unwrap();
    assert_eq!(
        cluster_of(&client.gossip.local().tags),
        Some(Uuid::from_u128(2))
    );
}

#[tokio::test]
async fn name_of_a_stopped_server_is_reserved_until_it_is_forced_to_leave() {
    let a = server("A", 1).await;
    let b = server("B", 1).await;
    b.join(&a).await.unwrap();
    b.gossip.shutdown().await;
    a.wait_for_status(&b, Status::Failed).await;
    let namesake = client("b").await;
    let refusal = namesake.join(&a).await.unwrap_err().to_string();
    assert!(refusal.contains("`agent force-leave B`"), "{refusal}");
    a.gossip.force_leave("B", false).await.unwrap();
    namesake.join(&a).await.unwrap();
}

#[tokio::test]
async fn restarted_client_tries_its_own_servers_before_moving_to_a_restored_cluster() {
    for is_snapshot_of_0_3 in [false, true] {
        let production = server("A", 1).await;
        let drill = restored("B", 2, 1).await;
        let client = client("C").await;
        client.join(&production).await.unwrap();
        client.gossip.shutdown().await;
        if is_snapshot_of_0_3 {
            let path = &client.settings.snapshot;
            let mut stored = snapshot::peek(&Env::real(), path).unwrap();
            stored.servers = Default::default();
            std::fs::write(path, stored.encode()).unwrap();
        }
        let client = restart_client(&client).await;
        let refusal = client.join(&drill).await.unwrap_err().to_string();
        assert_eq!(cluster_number(&client), Some(1));
        assert!(!refusal.contains("to move it"), "{refusal}");
    }
}

#[tokio::test]
async fn client_does_not_move_to_a_restored_cluster_while_its_server_may_be_frozen() {
    let production = server("A", 1).await;
    let drill = restored("B", 2, 1).await;
    let client = client("C").await;
    client.join(&production).await.unwrap();
    production.gossip.shutdown().await;
    let frozen = std::net::TcpListener::bind(production.settings.bind).unwrap();
    let client = restart_client(&client).await;
    client.join(&drill).await.unwrap_err();
    assert_eq!(cluster_number(&client), Some(1));
    drop(frozen);
    client.join(&drill).await.unwrap();
}

#[tokio::test]
async fn client_moves_only_to_a_cluster_that_was_restored_from_one_it_belonged_to() {
    let mut own = server("A", 1).await;
    let mut client = client("C").await;
    client.join(&own).await.unwrap();
    let unrelated = restored("X", 8, 9).await;
    for cluster in [2, 3] {
        own.gossip.shutdown().await;
        client = restart_client(&client).await;
        client.join(&unrelated).await.unwrap_err();
        own = restored("A", cluster, 1).await;
        client.join(&own).await.unwrap();
        assert_eq!(cluster_number(&client), Some(cluster));
        wait_for_names(&own, &["A", "C"]).await;
    }
}

#[tokio::test]
async fn server_that_returns_with_another_cluster_id_causes_a_conflict_on_both_sides() {
    let a = server("A", 1).await;
    let b = server("B", 1).await;
    b.join(&a).await.unwrap();
    b.gossip.shutdown().await;
    a.wait_for_status(&b, Status::Failed).await;
    std::fs::remove_file(&b.settings.snapshot).unwrap();
    let b = b.restart(|settings| settings.tags = server_tags(2)).await;
    wait_for_names(&a, &["A"]).await;
    for side in [&a, &b] {
        assert_eq!(side.gossip.conflicts().len(), 1);
    }
    assert_eq!(a.gossip.known_servers().await, []);
}
