use futures::stream;
use openraft::entry::RaftEntry as _;
use tokio::time::Instant;
use uuid::Uuid;

use super::*;
use crate::epochs::store::EpochStore;
use crate::log::LogStore;
use crate::transport::fake_net::{FakeNet, Server};
use crate::types::{Entry, LogId};
use agent_env::{MemoryDisk, SeededRandom, SystemClock};

fn id(index: u64) -> Option<LogId> {
    Some(LogId::new_term_index(1, index))
}

/// A request with `entries` entries after `prev`.
fn append(prev: u64, entries: u64, commit: u64) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: id(prev),
        entries: (1..=entries)
            .map(|n| Entry::new_blank(LogId::new_term_index(1, prev + n)))
            .collect(),
        leader_commit: id(commit),
    }
}

/// Returns position, number of entries and commit index of the requests that are sent.
async fn sent(requests: Vec<AppendEntriesRequest<TypeConfig>>) -> Vec<(u64, usize, u64)> {
    let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
    coalesce_commits(stream::iter(requests))
        .map(|r| {
            (
                index(r.prev_log_id),
                r.entries.len(),
                index(r.leader_commit),
            )
        })
        .collect()
        .await
}

#[tokio::test]
async fn confirmation_is_recorded_with_the_send_time_of_its_own_request() {
    let (near, mut far) = tokio::io::duplex(1 << 16);
    let (input, requests) = mpsc::channel(4);
    let requests = futures::stream::unfold(requests, |mut requests| async {
        Some((requests.recv().await?, requests))
    });
    let (_read, write) = tokio::io::split(Box::new(near) as agent_env::BoxStream);
    let (announce, mut sent) = mpsc::channel(PIPELINE);
    let disk = Arc::new(MemoryDisk::new());
    let log = LogStore::open(disk, "/wal".as_ref(), Default::default()).unwrap();
    let writer = write_appends(Box::pin(requests), write, announce, log.reader());
    let pumped = tokio::spawn(writer);
    let mut earliest = InstantOf::<TypeConfig>::now();
    for request in [append(0, 1, 0), append(1, 0, 1)] {
        input.send(request).await.unwrap();
        read_frame(&mut far).await.unwrap().unwrap();
        let arrived = InstantOf::<TypeConfig>::now();
        let SentAppend { term, at } = sent.recv().await.unwrap();
        assert_eq!(term, 1);
        assert!(earliest <= at && at <= arrived, "time of another request");
        earliest = arrived;
    }
    drop(input);
    pumped.await.unwrap().unwrap();
}

#[tokio::test]
async fn commit_index_is_sent_with_the_next_entries() {
    let requests = vec![
        append(0, 2, 0),
        append(2, 0, 1),
        append(2, 0, 2),
        append(2, 1, 2),
    ];
    assert_eq!(sent(requests).await, [(0, 2, 0), (2, 1, 2)]);
}

#[tokio::test]
async fn commit_index_is_sent_after_the_delay_if_no_entries_follow() {
    assert_eq!(sent(vec![append(2, 0, 2)]).await, [(2, 0, 2)]);
    let pause = stream::iter([append(2, 0, 2)]).chain(stream::pending());
    let first = coalesce_commits(pause).next().await.unwrap();
    assert!(first.entries.is_empty());
}

#[tokio::test]
async fn appends_at_different_log_positions_are_not_coalesced() {
    let requests = vec![append(5, 0, 1), append(2, 1, 1), append(3, 0, 2)];
    assert_eq!(sent(requests).await, [(5, 0, 1), (2, 1, 1), (3, 0, 2)]);
}

/// The connections of a leader to another server.
fn peer(net: Arc<FakeNet>) -> Peer {
    let env = Env {
        threads: agent_env::Threads::default(),
        clock: Arc::new(SystemClock),
        net,
        disk: Arc::new(MemoryDisk::new()),
        random: Arc::new(SeededRandom::new(1)),
        process_id: 1,
    };
    let identity = Identity::open(&env, "/".as_ref(), false).unwrap();
    identity.adopt(Uuid::from_u128(1)).unwrap();
    let epochs = EpochStore::open(env.disk.clone(), "/".as_ref(), false).unwrap();
    let log = LogStore::open(env.disk.clone(), "/wal".as_ref(), Default::default()).unwrap();
    let shared = Arc::new(Shared {
        gate: Gate::new(1, Arc::new(epochs), log.reader()),
        freshness: Mutex::default(),
        telemetry: Telemetry::new(crate::telemetry::test_metrics(), env.clock.clone()),
        identity: Arc::new(identity),
        addresses: AddressBook::default(),
        versions: Arc::default(),
        votes: Pool::new(
            env.net.clone(),
            env.random.clone(),
            Arc::default(),
            Purpose::Raft,
        ),
        reconnects: Reconnects::new(env.random.clone()),
        replaced: ArcSwap::default(),
        contacts: Arc::default(),
        lease: Arc::new(Lease::new(Duration::from_millis(400))),
        timeout: Duration::from_millis(800),
        env,
    });
    let node = PeerNode {
        addr: ([127, 0, 0, 1], 1).into(),
        ..PeerNode::default()
    };
    Peer::new(shared, 2, &node)
}

#[tokio::test(start_paused = true)]
async fn leader_connects_to_a_dead_server_less_than_ten_times_a_second() {
    for server in [Server::Down, Server::Refusing] {
        let net = Arc::new(FakeNet::new(server, Duration::ZERO));
        let mut peer = peer(net.clone());
        let started = tokio::time::Instant::now();
        while started.elapsed() < Duration::from_secs(1) {
            // openraft tries again at once.
            let option = RPCOption::new(Duration::from_millis(60));
            let opened = peer.stream_append(stream::iter([append(0, 0, 0)]), option);
            assert!(opened.await.is_err());
        }
        let attempts = net.attempts();
        assert!((2..10).contains(&attempts), "{server:?}: {attempts}");
    }
}

/// openraft does not purge entries while it is sending them, and only a failure tells it that sending has stopped.
#[tokio::test(start_paused = true)]
async fn append_streams_to_a_dead_server_fail_instead_of_hanging_in_the_reconnect_backoff() {
    let server = peer(Arc::new(FakeNet::new(Server::Down, Duration::ZERO))).server;
    let node = PeerNode {
        addr: server.configured,
        ..PeerNode::default()
    };
    let streams = (0..3).map(|_| async {
        let mut peer = Peer::new(server.shared.clone(), server.target, &node);
        let started = Instant::now();
        while started.elapsed() < Duration::from_secs(30) {
            let option = RPCOption::new(Duration::from_millis(60));
            let opened = peer.stream_append(stream::empty(), option);
            let opened = tokio::time::timeout(Duration::from_secs(2), opened).await;
            assert!(opened.expect("the attempt ends").is_err());
        }
    });
    futures::future::join_all(streams).await;
}

#[tokio::test(start_paused = true)]
async fn replaced_connection_ends_the_stream_of_appends_without_an_error() {
    let net = Arc::new(FakeNet::new(Server::Admitting, Duration::ZERO));
    let mut peer = peer(net.clone());
    let shared = peer.server.shared.clone();
    let option = || RPCOption::new(Duration::from_millis(60));

    let mut answers = peer.stream_append(stream::empty(), option()).await.unwrap();
    assert!(answers.next().await.is_none());
    drop(answers);
    let waiting = peer.stream_append(stream::pending(), option());
    let mut answers = waiting.await.unwrap();
    assert_eq!(net.attempts(), 1, "the connection is used again");

    shared.replace_connections();
    assert!(answers.next().await.is_none());
    drop(answers);
    drop(peer.stream_append(stream::empty(), option()).await.unwrap());
    assert_eq!(net.attempts(), 2);
}

#[tokio::test(start_paused = true)]
async fn heartbeat_timeout_is_longer_than_the_heartbeat_interval() {
    let net = Arc::new(FakeNet::new(Server::Admitting, Duration::from_millis(50)));
    let mut factory = Factory(peer(net).server.shared);
    let interval = Duration::from_millis(60);
    let mut peer = factory.new_heartbeat_client(2, &PeerNode::default()).await;
    let started = Instant::now();
    let heartbeat = peer.append_entries(append(0, 0, 0), RPCOption::new(interval));
    assert!(heartbeat.await.is_err());
    let waited = started.elapsed().as_millis();
    assert!((250..300).contains(&waited), "{waited} ms");
}

#[tokio::test(start_paused = true)]
async fn sending_a_transfer_or_vote_request_invalidates_the_lease_of_the_ending_term() {
    let mut peer = peer(Arc::new(FakeNet::new(Server::Down, Duration::ZERO)));
    let lease = peer.server.shared.lease.clone();
    let option = || RPCOption::new(Duration::from_millis(60));

    let transfer = TransferLeaderRequest::new(Vote::new_committed(3, 1), 2, None);
    assert!(peer.transfer_leader(transfer, option()).await.is_err());
    assert!(lease.is_waived(3) && !lease.is_waived(4));

    let campaign = VoteRequest {
        vote: Vote::new(5, 1),
        last_log_id: None,
        leadership_transfer_from: None,
    };
    assert!(peer.vote(campaign, option()).await.is_err());
    assert!(lease.is_waived(4) && !lease.is_waived(5));
}
