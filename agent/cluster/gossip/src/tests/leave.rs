//! Graceful leaves, forced leaves, and changes of tags.

use super::*;

#[tokio::test]
async fn graceful_leave_is_never_reported_as_failed() {
    let peers = pool(&["A", "B", "C"]).await;
    let mut events = peers[1].gossip.events();
    peers[0].gossip.announce_leaving().await;
    peers[1].wait_for_status(&peers[0], Status::Leaving).await;
    peers[0].gossip.leave().await;
    peers[0].gossip.shutdown().await;
    for peer in &peers[1..] {
        peer.wait_for_status(&peers[0], Status::Left).await;
    }
    // By the time that C is found to have failed, A has not answered several probes either.
    peers[2].gossip.shutdown().await;
    peers[1].wait_for_status(&peers[2], Status::Failed).await;
    assert_eq!(
        event_texts(&mut events),
        ["leaving A", "left A", "failed C"]
    );
}

#[tokio::test]
async fn leave_returns_after_others_know_of_it() {
    let peers = pool(&["A", "B"]).await;
    peers[0].gossip.leave().await;
    assert_eq!(peers[1].status_of(&peers[0]), Some(Status::Left));
    assert_eq!(peers[0].gossip.local().status, Status::Left);
}

#[tokio::test]
async fn last_member_can_leave() {
    let a = Peer::new("A").await;
    a.gossip.announce_leaving().await;
    a.gossip.leave().await;
    a.gossip.leave().await;
    assert_eq!(a.gossip.local().status, Status::Left);
}

#[tokio::test]
async fn member_that_left_does_not_refute_its_death() {
    let peers = pool(&["A", "B", "C"]).await;
    peers[0].gossip.leave().await;
    // A's socket stays open, and it still receives gossip about itself while B detects the failure of C.
    peers[2].gossip.shutdown().await;
    peers[1].wait_for_status(&peers[2], Status::Failed).await;
    assert_eq!(peers[1].status_of(&peers[0]), Some(Status::Left));
    let error = peers[1].join(&peers[0]).await.unwrap_err();
    assert!(matches!(error, JoinError::Refused { .. }), "{error}");
}

#[tokio::test]
async fn new_tags_reach_all_members() {
    let peers = pool(&["A", "B", "C"]).await;
    let mut tags = peers[0].gossip.local().tags.clone();
    tags.insert("cluster".to_owned(), "1".to_owned());
    peers[0].gossip.set_tags(tags.clone()).await;
    assert_eq!(peers[0].gossip.local().tags, tags);
    for peer in &peers[1..] {
        peer.wait_until("A has new tags", |me| {
            me.member(&peers[0]).unwrap().tags == tags
        })
        .await;
    }
}

#[tokio::test]
async fn an_update_keeps_a_tag_that_is_announced_at_the_same_time() {
    let a = Peer::new("A").await;
    // The runtime has one thread, so both commands are queued before the driver handles the first.
    tokio::join!(
        a.gossip.announce_tag("stopped", "1".to_owned()),
        a.gossip.update_tags(|tags| tags.insert("restore", "7")),
    );
    let tags = a.gossip.local().tags.clone();
    assert_eq!(tags.get("stopped"), Some("1"));
    assert_eq!(tags.get("restore"), Some("7"));
}

#[tokio::test]
async fn tags_too_large_for_a_datagram_reach_all_members() {
    let peers = pool(&["A", "B", "C"]).await;
    let tags = Tags::from([("long".to_owned(), "x".repeat(20_000))]);
    peers[0].gossip.set_tags(tags.clone()).await;
    for peer in &peers[1..] {
        peer.wait_until("A has new tags", |me| {
            me.member(&peers[0]).unwrap().tags == tags
        })
        .await;
    }
    // A new member learns them from another member.
    let d = Peer::new("D").await;
    d.join(&peers[2]).await.unwrap();
    assert_eq!(d.member(&peers[0]).unwrap().tags, tags);
}

#[tokio::test]
async fn tags_over_the_size_limit_are_not_set() {
    let a = Peer::new("A").await;
    let before = a.gossip.local();
    let tags = Tags::from([("long".to_owned(), "x".repeat(70_000))]);
    a.gossip.set_tags(tags).await;
    assert_eq!(a.gossip.local(), before);
}

#[tokio::test]
async fn force_leave_and_prune_apply_to_all_members() {
    let peers = pool(&["A", "B", "C"]).await;
    peers[2].gossip.shutdown().await;
    for peer in &peers[..2] {
        peer.wait_for_status(&peers[2], Status::Failed).await;
    }
    peers[0].gossip.force_leave("c", false).await.unwrap();
    for peer in &peers[..2] {
        peer.wait_for_status(&peers[2], Status::Left).await;
    }
    peers[1].gossip.force_leave("C", true).await.unwrap();
    for peer in &peers[..2] {
        peer.wait_until("C is removed", |me| me.member(&peers[2]).is_none())
            .await;
    }
    // The pruned member does not reappear through gossip. It returns only by joining again.
    let d = Peer::new("D").await;
    d.join(&peers[0]).await.unwrap();
    assert_eq!(d.member(&peers[2]), None);
    let c = peers[2].restart(|_| {}).await;
    c.join(&d).await.unwrap();
    peers[0].wait_for_status(&c, Status::Alive).await;
}

#[tokio::test]
async fn force_leave_has_no_effect_on_a_living_member() {
    let peers = pool(&["A", "B"]).await;
    let generation = |me: &Peer| me.member(&peers[1]).map(|member| member.generation);
    let before = generation(&peers[0]);
    peers[0].gossip.force_leave("B", false).await.unwrap();
    assert_eq!(peers[0].status_of(&peers[1]), Some(Status::Alive));
    peers[0]
        .wait_until("B has refuted it", |me| generation(me) > before)
        .await;
    peers[1].gossip.shutdown().await;
    peers[0].wait_for_status(&peers[1], Status::Failed).await;
    assert_eq!(
        peers[0].gossip.force_leave("zz", false).await,
        Err(NotFound("zz".to_owned()))
    );
}

#[tokio::test]
async fn failed_members_are_reaped_after_the_reconnect_timeout() {
    let short = |s: &mut Settings| s.reconnect_timeout = Duration::from_millis(500);
    let a = Peer::with("A", short).await;
    let b = Peer::with("B", short).await;
    a.join(&b).await.unwrap();
    let mut events = a.gossip.events();
    b.gossip.shutdown().await;
    a.wait_until("B is removed", |me| me.member(&b).is_none())
        .await;
    assert_eq!(event_texts(&mut events), ["failed B", "reaped B"]);
}

#[tokio::test]
async fn force_leave_applies_to_a_member_whose_failure_is_not_detected_yet() {
    let peers = pool(&["A", "B"]).await;
    peers[1].gossip.shutdown().await;
    peers[0].gossip.force_leave("B", false).await.unwrap();
    peers[0].wait_for_status(&peers[1], Status::Left).await;
}
