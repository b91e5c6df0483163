//! Pools that count as large from three members on: samples, pages, and the limits of what is remembered.

use foca::State;

use super::partition::{faulty_pool, wait_until_all_alive};
use super::*;
use crate::codec::{Digest, Entry, Exchange};
use crate::identity::Identity;
use crate::pages::{Page, Paging};
use crate::record::{Intent, Record};

const HOUR: Duration = Duration::from_secs(60 * 60);

/// Enough members to fill more than one page.
const NAMES: [&str; 10] = ["A", "B", "C", "D", "E", "F", "G", "H", "I", "J"];

/// Makes the pool count as large, with samples of 1 member, pages of 8, and 32 spare entries. Only A is a server.
fn large(settings: &mut Settings) {
    settings.large_pool = 2;
    settings.push_pull_interval = Duration::from_millis(120);
    if settings.name != "A" {
        settings.tags = Tags::from([("role", "node")]);
    }
}

fn entry(number: u128, state: State) -> Entry {
    let identity = Identity::new(
        Uuid::from_u128(number),
        &format!("other-{number}"),
        ([127, 0, 0, 1], 1).into(),
        1,
    );
    Entry {
        record: Some(Record {
            generation: 1,
            version: 0,
            tags: Tags::new(),
        }),
        ..Entry::of(foca::Member::new(identity, 0, state))
    }
}

/// Sends `peer` a request with these entries, from a node that is not a member.
async fn request(
    peer: &Peer,
    kind: FrameKind,
    entries: Vec<Entry>,
    paging: Option<Paging>,
) -> Exchange {
    let mut request = empty_request(peer);
    request.entries = entries;
    let request = paging.into_iter().fold(request, Exchange::with_paging);
    send(peer, kind, request).await
}

fn empty_request(peer: &Peer) -> Exchange {
    let sender = entry(4711, State::Alive).member.id().clone();
    Exchange::new(1, sender, None, &peer.settings.pool)
}

async fn send(peer: &Peer, kind: FrameKind, request: Exchange) -> Exchange {
    let env = Env::real();
    let address = peer.settings.advertise;
    let answer = sync::exchange(&env, &peer.gossip.shared, address, kind, &request).await;
    answer.expect("an answer")
}

async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn join_of_a_large_pool_returns_a_partial_member_list() {
    let (peers, _) = faulty_pool(&NAMES, large).await;
    let new = request(&peers[1], FrameKind::Join, Vec::new(), Some(Paging::Offer)).await;
    let names = Vec::from_iter(new.entries.iter().map(|entry| &*entry.member.id().name));
    assert!(names.len() <= 3 && names.contains(&"A"), "{names:?}");
    assert_eq!(new.paging, Some(Paging::Partial));
}

#[tokio::test]
async fn paged_sync_requests_only_the_entries_that_the_responder_lacks() {
    let peer = Peer::with("A", large).await;
    let states = 0;
    let events = 0;
    let comparison = Exchange {
        digest: Some(Digest { states, events }),
        ..empty_request(&peer)
    };
    // The digest of a list with one entry is the hash of that entry.
    let own = send(&peer, FrameKind::Sync, comparison.clone())
        .await
        .digest;
    let page = |hashes| {
        let first = Uuid::nil();
        let last = Uuid::max();
        Paging::Page(Page {
            first,
            last,
            hashes,
        })
    };
    let request = comparison.with_paging(page(vec![own.unwrap().states, 7]));
    let response = send(&peer, FrameKind::Sync, request).await;
    assert_eq!(response.paging, Some(page(vec![7])));
}

#[tokio::test]
async fn a_new_member_fetches_the_whole_list_without_the_periodic_comparison() {
    let seed = Peer::with("A", large).await;
    request(&seed, FrameKind::Push, dead(20), None).await;
    let new = Peer::with("B", |settings| {
        large(settings);
        settings.push_pull_interval = Duration::from_secs(24 * 60 * 60);
    })
    .await;
    new.join(&seed).await.unwrap();
    let knows_all = |me: &Peer| me.gossip.member_list().count(Status::Failed) == 20;
    new.wait_until("it lists all", knows_all).await;
}

/// Entries of `count` dead members. A member of a large pool does not gossip such a large batch.
fn dead(count: u128) -> Vec<Entry> {
    Vec::from_iter((1..=count).map(|number| entry(number, State::Down)))
}

/// Two members. Only the second compares, in rounds that are one to two hours apart.
async fn passive_and_active(large_pool_of_active: usize) -> (Peer, Peer) {
    let comparing_every = |interval, large_pool| {
        move |settings: &mut Settings| {
            settings.large_pool = large_pool;
            settings.push_pull_interval = interval;
            settings.probe_interval = HOUR * 1000;
        }
    };
    let passive = Peer::with("A", comparing_every(HOUR * 1000, 8)).await;
    let active = Peer::with("B", comparing_every(HOUR * 6, large_pool_of_active)).await;
    // Skip the first periodic comparison. The second is due only after the test has ended.
    skip(HOUR * 6).await;
    (passive, active)
}

async fn one_round_spreads(from: &Peer, to: &Peer, count: u128) {
    request(from, FrameKind::Push, dead(count), None).await;
    skip(HOUR * 2).await;
    let knows_all = |me: &Peer| me.gossip.member_list().count(Status::Failed) == count as usize;
    to.wait_until("it lists all", knows_all).await;
}

#[tokio::test]
async fn extra_comparisons_continue_after_a_round_that_finds_no_changes() {
    let (passive, active) = passive_and_active(8).await;
    for peer in [&passive, &active] {
        request(peer, FrameKind::Push, dead(10), None).await;
    }
    active.join(&passive).await.unwrap();
    one_round_spreads(&active, &passive, 30).await;
    one_round_spreads(&passive, &active, 50).await;
}

#[tokio::test]
async fn mass_departure_triggers_comparisons_that_find_missed_deaths() {
    // The active member's pool counts as small, so that no exchange starts a round.
    let (passive, active) = passive_and_active(64).await;
    active.join(&passive).await.unwrap();
    for (state, intent) in [(State::Alive, None), (State::Down, Some((1, Intent::Left)))] {
        let entries = (101..=109).map(|number| Entry {
            intent,
            ..entry(number, state)
        });
        for peer in [&passive, &active] {
            request(peer, FrameKind::Push, entries.clone().collect(), None).await;
        }
    }
    one_round_spreads(&passive, &active, 20).await;
    one_round_spreads(&passive, &active, 30).await;
}

#[tokio::test]
async fn large_pool_recovers_from_a_partition_and_from_a_restart_of_all_members() {
    let (peers, faults) = faulty_pool(&NAMES, large).await;
    let cut_off = peers[6..].iter().map(|peer| peer.settings.advertise.ip());
    faults.lock().isolated.extend(cut_off);
    peers[0].wait_for_status(&peers[9], Status::Failed).await;
    peers[9].wait_for_status(&peers[0], Status::Failed).await;
    faults.lock().isolated.clear();
    wait_until_all_alive(&peers).await;

    let mut restarted = Vec::new();
    for peer in &peers {
        peer.gossip.shutdown().await;
    }
    for peer in &peers {
        let stored = snapshot::peek(&Env::real(), &peer.settings.snapshot).unwrap();
        assert_eq!(stored.members.len(), 2, "{}", peer.settings.name);
        restarted.push(peer.restart(|_| {}).await);
    }
    for peer in &restarted {
        assert!(peer.gossip.rejoin().await > 0);
    }
    wait_until_all_alive(&restarted).await;
}

#[tokio::test]
async fn oldest_dead_members_are_evicted_and_not_learnt_again() {
    let peer = Peer::with("A", large).await;
    let dead = |number: u128| Entry {
        down_for: Duration::from_secs(number as u64 + 60),
        ..entry(number, State::Down)
    };
    request(&peer, FrameKind::Push, (1..=40).map(dead).collect(), None).await;
    let listed = |me: &Peer| me.gossip.member_list().count(Status::Failed);
    assert_eq!(listed(&peer), 40);
    skip(Duration::from_secs(30)).await;
    peer.wait_until("the surplus is gone", |me| listed(me) == 32)
        .await;
    request(&peer, FrameKind::Push, vec![dead(40)], None).await;
    let list = peer.gossip.member_list();
    let is_listed = [32, 33, 40].map(|number| list.get(Uuid::from_u128(number)).is_some());
    assert_eq!(is_listed, [true, false, false]);
}
