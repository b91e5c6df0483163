//! User events between members.

use super::*;

fn event(id: u128) -> UserEvent {
    UserEvent {
        id: Uuid::from_u128(id),
        name: "deploy".into(),
        payload: bytes::Bytes::from_static(b"v2"),
        ..UserEvent::default()
    }
}

async fn next(receiver: &mut broadcast::Receiver<Arc<UserEvent>>) -> Arc<UserEvent> {
    timeout(TEST_TIMEOUT, receiver.recv())
        .await
        .unwrap()
        .unwrap()
}

#[tokio::test]
async fn user_event_reaches_all_members_once_and_advances_their_clocks() {
    let peers = pool(&["A", "B", "C"]).await;
    let mut receivers: Vec<_> = peers.iter().map(|p| p.gossip.user_events()).collect();
    peers[0].gossip.fire(event(1)).await;
    for receiver in &mut receivers {
        let event = next(receiver).await;
        assert_eq!((event.id, event.ltime), (Uuid::from_u128(1), 1));
        assert_eq!(event.payload, "v2");
    }
    peers[2].gossip.fire(event(2)).await;
    for receiver in &mut receivers {
        let event = next(receiver).await;
        assert_eq!(
            (event.id, event.ltime),
            (Uuid::from_u128(2), 2),
            "received once"
        );
    }
    assert_eq!(peers[1].gossip.stats()["event_time"], "3");
}

#[tokio::test]
async fn new_member_receives_only_events_fired_after_its_join() {
    let peers = pool(&["A", "B"]).await;
    let mut receiver = peers[1].gossip.user_events();
    peers[0].gossip.fire(event(1)).await;
    next(&mut receiver).await;
    let late = Peer::new("C").await;
    let mut receiver = late.gossip.user_events();
    late.join(&peers[0]).await.unwrap();
    late.wait_for_status(&peers[1], Status::Alive).await;
    peers[1].gossip.fire(event(2)).await;
    assert_eq!(next(&mut receiver).await.id, Uuid::from_u128(2));
}

#[tokio::test]
async fn restarted_member_does_not_receive_an_event_again() {
    let peers = pool(&["A", "B"]).await;
    let mut receiver = peers[1].gossip.user_events();
    peers[0].gossip.fire(event(1)).await;
    next(&mut receiver).await;
    peers[1].gossip.shutdown().await;
    let b = peers[1].restart(|_| {}).await;
    let mut receiver = b.gossip.user_events();
    peers[0].join(&b).await.unwrap();
    peers[0].gossip.fire(event(2)).await;
    assert_eq!(next(&mut receiver).await.id, Uuid::from_u128(2));
}

#[tokio::test]
async fn new_member_gets_no_earlier_events_even_if_the_pool_initiates_the_join() {
    let a = Peer::new("A").await;
    let b = Peer::new("B").await;
    let mut receiver = b.gossip.user_events();
    a.gossip.fire(event(1)).await;
    a.join(&b).await.unwrap();
    a.gossip.fire(event(2)).await;
    assert_eq!(next(&mut receiver).await.id, Uuid::from_u128(2));
}
