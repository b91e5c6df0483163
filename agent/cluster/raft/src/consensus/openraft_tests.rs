//! Behaviour of openraft that this crate relies on, and that its pre-releases lacked. Server 1 is real, and the test
//! responds for servers 2 and 3. The clock is paused.

use std::ops::Range;

use openraft::entry::RaftEntry as _;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{ChangeMembers, RaftNetworkFactory, RaftNetworkV2};
use tokio::time::{sleep, timeout};

use super::*;
use crate::epochs::store::EpochStore;
use crate::log::LogStore;
use crate::snapshot::SnapshotStore;
use crate::state_machine::{Content, Received, Snapshot};
use crate::types::{Entry, LogId, SnapshotMeta, Vote};
use agent_env::MemoryDisk;
use agent_state::Store;

const SECOND: Duration = Duration::from_secs(1);

/// How server 2 behaves. Server 3 refuses pre-votes for the leader of term 1, and never responds to anything else.
#[derive(Clone, Copy, Default)]
struct Script {
    /// Delay of the response to any request.
    latency: Duration,
    /// Additional delay of the response to a request with entries.
    sync_time: Duration,
    has_lost_log: bool,
}

struct Scripted(RaftId, watch::Receiver<Script>);

type Response<T> = Result<T, RPCError<TypeConfig>>;

impl Scripted {
    async fn receive(&self) -> Script {
        let script = *self.1.borrow();
        sleep(if self.0 == 2 {
            script.latency
        } else {
            Duration::MAX
        })
        .await;
        script
    }
}

impl RaftNetworkFactory<TypeConfig> for Scripted {
    type Network = Self;

    async fn new_client(&mut self, target: RaftId, _: &PeerNode) -> Self {
        Self(target, self.1.clone())
    }
}

impl RaftNetworkV2<TypeConfig> for Scripted {
    type SnapshotData = Snapshot;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Response<AppendResult<TypeConfig>> {
        let script = self.receive().await;
        let last = request.entries.last().map(|entry| entry.log_id);
        if last.is_some() {
            sleep(if script.has_lost_log {
                Duration::MAX
            } else {
                script.sync_time
            })
            .await;
        }
        Ok(match request.prev_log_id {
            Some(log_id) if script.has_lost_log => {
                Err(AppendError::Conflict { log_id, hint: None })
            }
            previous => Ok(last.or(previous)),
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Response<VoteResponse<TypeConfig>> {
        self.receive().await;
        Ok(VoteResponse::new(request.vote, None, true))
    }

    async fn pre_vote(
        &mut self,
        _: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Response<VoteResponse<TypeConfig>> {
        if self.0 == 2 {
            self.receive().await;
        }
        Ok(VoteResponse::new(
            Vote::new_committed(1, 3),
            None,
            self.0 == 2,
        ))
    }

    async fn full_snapshot(
        &mut self,
        _: Vote,
        _: SnapshotOf<TypeConfig, Snapshot>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        unreachable!("the leader purges nothing")
    }
}

/// A request of server 3, the leader of term 1. The entry at index 0 is the configuration.
pub(super) fn append(indexes: Range<u64>) -> AppendEntriesRequest<TypeConfig> {
    let id = |index| LogId::new_term_index(1, index);
    let voters = || openraft::Membership::new_with_defaults(vec![[1, 2, 3].into()], []);
    let entry = |index| match index {
        0 => Entry::new_membership(id(0), voters()),
        _ => Entry::new_blank(id(index)),
    };
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 3),
        prev_log_id: indexes.start.checked_sub(1).map(id),
        entries: indexes.map(entry).collect(),
        leader_commit: None,
    }
}

struct Fixture {
    raft: Raft<TypeConfig, StateMachine>,
    disk: MemoryDisk,
    snapshots: Arc<SnapshotStore>,
    script: watch::Sender<Script>,
}

impl Fixture {
    /// A follower of server 3 with one entry, which does not campaign.
    async fn follower() -> Self {
        let disk = MemoryDisk::new();
        let shared_disk = || Arc::new(disk.clone());
        let snapshots =
            Arc::new(SnapshotStore::open(shared_disk(), "/snapshots".as_ref()).unwrap());
        let log = LogStore::open(shared_disk(), "/wal".as_ref(), Default::default()).unwrap();
        let epochs = EpochStore::open(shared_disk(), "/".as_ref(), false).unwrap();
        let store = Arc::new(SharedStore::new(Store::default()));
        let machine = StateMachine::new(store, snapshots.clone(), Arc::new(epochs), 1);
        let (script, scripted) = watch::channel(Script {
            latency: SECOND / 100,
            ..Script::default()
        });
        let config = Config {
            notification_channel_size: Some(1),
            state_machine_channel_size: Some(1),
            ..config(Options::with_multiplier(5), false)
        };
        let raft = Raft::new(1, config.into(), Scripted(1, scripted), log, machine)
            .await
            .unwrap();
        raft.append_entries(append(0..1)).await.unwrap().unwrap();
        Self {
            raft,
            disk,
            snapshots,
            script,
        }
    }

    async fn lead(&self) {
        self.raft.runtime_config().elect(true);
        let wait = self.raft.wait(Some(SECOND * 60));
        wait.metrics(leads_with_own_entry, "it leads")
            .await
            .unwrap();
    }

    async fn install_snapshot(&self, index: u64) {
        let meta = SnapshotMeta {
            last_log_id: Some(LogId::new_term_index(1, index)),
            last_membership: (*self.raft.metrics().borrow().membership_config).clone(),
        };
        let writer = self.snapshots.writer(&snapshot::Meta {
            last_log_id: meta.last_log_id.map(Into::into),
            ..Default::default()
        });
        let received = Received {
            staged: writer.unwrap().stage().unwrap(),
            store: Store::default(),
        };
        let snapshot = Snapshot {
            meta: (&meta).into(),
            content: Content::Received(Box::new(received)),
        };
        let snapshot = SnapshotOf::<TypeConfig, _> { meta, snapshot };
        self.raft
            .install_full_snapshot(Vote::new_committed(1, 3), snapshot)
            .await
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn election_succeeds_although_a_rejected_pre_vote_names_the_previous_leader() {
    Fixture::follower().await.lead().await;
}

#[tokio::test(start_paused = true)]
async fn leader_is_elected_and_confirmed_despite_slow_vote_and_heartbeat_responses() {
    let server = Fixture::follower().await;
    server
        .script
        .send_modify(|script| script.latency = SECOND / 4);
    server.lead().await;
    sleep(SECOND * 5).await;
    let confirmed = server.raft.metrics().borrow().last_quorum_acked.unwrap();
    assert!(confirmed.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn full_queues_do_not_deadlock_raft_after_a_slow_vote_sync() {
    let server = Fixture::follower().await;
    server.disk.set_sync_suspended(true);
    assert!(timeout(SECOND * 30, server.lead()).await.is_err());
    server.disk.set_sync_suspended(false);
    server.lead().await;
}

#[tokio::test(start_paused = true)]
async fn follower_acknowledgement_does_not_count_after_the_follower_loses_its_log() {
    for has_lost_log in [false, true] {
        let server = Fixture::follower().await;
        server.lead().await;
        server
            .script
            .send_modify(|script| script.sync_time = SECOND);
        let no_change = ChangeMembers::AddVoterIds([].into());
        let mut write = std::pin::pin!(server.raft.change_membership(no_change, false));
        assert!(timeout(SECOND / 2, &mut write).await.is_err());
        server
            .script
            .send_modify(|script| script.has_lost_log = has_lost_log);
        assert_eq!(timeout(SECOND * 5, write).await.is_err(), has_lost_log);
    }
}

#[tokio::test(start_paused = true)]
async fn snapshot_is_acknowledged_only_after_the_log_entries_that_it_covers_are_synced() {
    let server = Fixture::follower().await;
    server.disk.set_sync_suspended(true);
    let request = AppendEntriesRequest {
        leader_commit: Some(LogId::new_term_index(1, 5)),
        ..append(1..9)
    };
    assert!(
        timeout(SECOND, server.raft.append_entries(request))
            .await
            .is_err()
    );
    let mut installed = std::pin::pin!(server.install_snapshot(3));
    assert!(timeout(SECOND, &mut installed).await.is_err());
    server.disk.set_sync_suspended(false);
    installed.await;
}

#[tokio::test(start_paused = true)]
async fn entries_after_concurrent_snapshots_are_kept_and_applied() {
    let server = Fixture::follower().await;
    server.disk.set_sync_latency(SECOND / 10);
    server
        .raft
        .append_entries(append(1..9))
        .await
        .unwrap()
        .unwrap();
    let request = AppendEntriesRequest {
        leader_commit: Some(LogId::new_term_index(1, 9)),
        ..append(9..10)
    };
    let commit = async {
        sleep(SECOND / 20).await;
        server.raft.append_entries(request).await.unwrap().unwrap()
    };
    tokio::join!(
        server.install_snapshot(3),
        server.install_snapshot(5),
        commit
    );
    let wait = server.raft.wait(Some(SECOND * 60));
    wait.applied_index(Some(9), "all are applied")
        .await
        .unwrap();
}

/// The other voters have shorter logs, and need the vote of the voter that is being removed.
#[tokio::test(start_paused = true)]
async fn voter_campaigns_until_its_removal_is_committed() {
    let server = Fixture::follower().await;
    let entry = |index, sets| {
        let voters = openraft::Membership::new_with_defaults(sets, []);
        Entry::new_membership(LogId::new_term_index(1, index), voters)
    };
    let request = AppendEntriesRequest {
        entries: vec![
            entry(1, vec![[1, 2, 3].into(), [2].into()]),
            entry(2, vec![[2].into()]),
        ],
        leader_commit: Some(LogId::new_term_index(1, 1)),
        ..append(1..3)
    };
    server.raft.append_entries(request).await.unwrap().unwrap();
    server.lead().await;
}
