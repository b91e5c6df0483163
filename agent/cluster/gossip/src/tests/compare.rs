//! Comparison of the state by digest, so that only the differing part is sent.

use std::net::IpAddr;

use super::partition::faulty_pool;
use super::*;
use crate::codec::{Digest, Exchange, FrameKind, Hello};
use crate::identity::Identity;

/// Sends `peer` a request with this digest, from a node that is not a member.
async fn request_state(peer: &Peer, digest: Option<Digest>) -> Exchange {
    let request = Exchange {
        hello: Hello {
            instance: 4711,
            identity: Identity::new(
                Uuid::from_u128(4711),
                "stranger",
                "127.0.0.1:1".parse().unwrap(),
                1,
            ),
            to: None,
            datacenter: peer.settings.pool.clone(),
        },
        entries: Vec::new(),
        event_clock: 0,
        summary: None,
        paging: None,
        events: Vec::new(),
        digest,
    };
    let env = Env::real();
    let address = peer.settings.advertise;
    let shared = &peer.gossip.shared;
    sync::exchange(&env, shared, address, FrameKind::Sync, &request)
        .await
        .expect("an answer")
}

#[tokio::test]
async fn only_the_differing_state_is_sent() {
    let peers = pool(&["A", "B", "C"]).await;
    // Their state still changes until they have all updates about each other.
    let digest = loop {
        let empty = Digest {
            states: 0,
            events: 0,
        };
        let empty = Some(empty);
        let answers = [
            request_state(&peers[0], empty).await,
            request_state(&peers[1], empty).await,
        ];
        assert!(answers.iter().all(|answer| answer.entries.len() == 3));
        let [first, second] = answers.map(|answer| answer.digest.expect("a digest"));
        if first == second {
            break first;
        }
        tokio::task::yield_now().await;
    };
    for peer in &peers[..2] {
        let same = request_state(peer, Some(digest)).await;
        assert_eq!((same.digest, same.entries.len()), (Some(digest), 0));
    }
    // A request without a digest receives the full state.
    let full = request_state(&peers[0], None).await;
    assert_eq!((full.digest, full.entries.len()), (None, 3));

    peers[0].gossip.fire(UserEvent::default()).await;
    let changed = request_state(&peers[0], Some(digest)).await;
    assert_eq!((changed.entries.len(), changed.events.len()), (0, 1));
    let other = changed.digest.expect("a digest");
    assert!(other.states == digest.states && other.events != digest.events);
}

/// B and C cannot reach each other. B learns of a change of C only by comparing its state with A's, started by A or by
/// B.
#[tokio::test]
async fn comparison_updates_both_sides_whichever_starts_it() {
    const NEVER: Duration = Duration::from_secs(24 * 60 * 60);
    const OFTEN: Duration = Duration::from_millis(50);
    for (of_a, of_b) in [(OFTEN, NEVER), (NEVER, OFTEN)] {
        let (peers, faults) = faulty_pool(&["A", "B", "C"], |settings| {
            settings.push_pull_interval = match settings.name.as_str() {
                "A" => of_a,
                "B" => of_b,
                _ => NEVER,
            };
        })
        .await;
        let ip = |n: usize| -> IpAddr { peers[n].settings.advertise.ip() };
        {
            let mut faults = faults.lock();
            faults.streams_only.insert(ip(1));
            faults.separated.insert((ip(1), ip(2)));
        }
        let tags = Tags::from([("vsn", "2")]);
        peers[2].gossip.set_tags(tags.clone()).await;
        peers[1]
            .wait_until("C has new tags", |me| {
                me.member(&peers[2]).is_some_and(|c| c.tags == tags)
            })
            .await;
    }
}
