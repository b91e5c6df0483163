//! Batching of proposals and of read-index requests.
//!
//! Requests that arrive at about the same time go to openraft's thread as one message. A message costs more than the
//! work that Raft does for it, and each message that finds Raft idle becomes a log entry with its own sync and its own
//! round of appends.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::RaftError;
use openraft::raft::linearizable_read::LinearizerOption;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::confirmation::DirectConfirmation;
use super::error::{Error, stopped, write_error};
use super::state_machine::StateMachine;
use super::telemetry::Telemetry;
use super::{Payload, TypeConfig};
use agent_state::Outcome;

mod queue;

pub(crate) use queue::yield_while_growing;
pub use queue::{BatchQueue, Batcher};

/// Maximum number of proposal batches in flight. With two, one batch can be collected and checked while the other is synced.
const PROPOSAL_BATCHES_MAX: usize = 2;

/// Maximum number of leadership checks in flight. A read can only use a check that starts after the read arrived, so all reads
/// that arrive during one check share the next.
const READ_INDEX_BATCHES_MAX: usize = 1;

type Answer<T> = oneshot::Sender<Result<T, Error>>;

/// The conditions that must hold until a proposal is applied, even if its caller no longer waits.
pub struct Precondition {
    /// The term in which the command was prepared. The command is not proposed in any other term.
    pub term: u64,
    /// The caller's locks. They are released when the command is applied, or can no longer be applied in this term.
    pub locks: Box<dyn Send + Sync>,
}

type Proposal = (Bytes, (Answer<Outcome>, Option<Box<Precondition>>));

/// Sends proposals to Raft in batches.
pub(super) struct ProposalBatcher {
    raft: Raft<TypeConfig, StateMachine>,
    queue: BatchQueue<Proposal>,
    telemetry: Arc<Telemetry>,
}

impl ProposalBatcher {
    pub(super) fn new(
        raft: Raft<TypeConfig, StateMachine>,
        telemetry: Arc<Telemetry>,
    ) -> Arc<Self> {
        Arc::new(Self {
            raft,
            queue: BatchQueue::new(PROPOSAL_BATCHES_MAX),
            telemetry,
        })
    }

    /// Adds an encoded command to the next batch. The receiver gets its outcome once it is committed and applied on this server.
    pub(super) fn enqueue(
        self: &Arc<Self>,
        command: Bytes,
        precondition: Option<Box<Precondition>>,
    ) -> oneshot::Receiver<Result<Outcome, Error>> {
        let (answer, outcome) = oneshot::channel();
        let bytes = command.len();
        self.add((command, (answer, precondition)), bytes);
        outcome
    }
}

impl Batcher for ProposalBatcher {
    type Request = Proposal;

    fn queue(&self) -> &BatchQueue<Self::Request> {
        &self.queue
    }

    fn is_abandoned((_, (answer, _)): &Self::Request) -> bool {
        answer.is_closed()
    }

    async fn run_batch(&self, mut batch: Vec<Self::Request>) {
        let term = || self.raft.metrics().borrow_watched().current_term;
        let is_outdated = |(_, (_, precondition)): &mut Proposal| {
            precondition
                .as_ref()
                .is_some_and(|decided| decided.term != term())
        };
        for (_, (answer, _)) in batch.extract_if(.., is_outdated) {
            let _ = answer.send(Err(Error::NotLeader));
        }
        if batch.is_empty() {
            return;
        }

        let (commands, answers): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let commands = commands.into_iter().map(Payload);
        let started = Instant::now();
        let written = self.raft.client_write_many(commands, Default::default());
        let mut results = match written.await {
            Ok(results) => results.fuse(),
            Err(fatal) => {
                let error = stopped(&fatal);
                for (answer, _precondition) in answers {
                    // Ignore send errors, here and below: the caller may have been dropped.
                    let _ = answer.send(Err(error.clone()));
                }
                return;
            }
        };
        let mut committed = 0;
        for (answer, _precondition) in answers {
            let result = match results.next().await {
                Some(Ok(result)) => result
                    .map(|written| written.response)
                    .map_err(|error| write_error(RaftError::APIError(error))),
                Some(Err(fatal)) => Err(stopped(&fatal)),
                // After the first failed result, the stream ends: the outcome of the rest is unknown.
                None => Err(Error::Unknown),
            };
            committed += usize::from(result.is_ok());
            let _ = answer.send(result);
        }
        self.telemetry.record_commit(committed, started.elapsed());
    }
}

/// Confirms leadership with a quorum for linearizable reads, many reads at a time.
pub(super) struct ReadIndexBatcher {
    raft: Raft<TypeConfig, StateMachine>,
    direct: DirectConfirmation,
    queue: BatchQueue<Answer<()>>,
}

impl ReadIndexBatcher {
    pub(super) fn new(
        raft: Raft<TypeConfig, StateMachine>,
        direct: DirectConfirmation,
    ) -> Arc<Self> {
        Arc::new(Self {
            raft,
            direct,
            queue: BatchQueue::new(READ_INDEX_BATCHES_MAX),
        })
    }

    /// Returns once a quorum has confirmed, after this call began, that this server is the leader, and its state
    /// machine holds every write that was acknowledged before the call.
    pub(super) async fn confirm(self: &Arc<Self>) -> Result<(), Error> {
        let (answer, confirmed) = oneshot::channel();
        self.add(answer, 0);
        confirmed.await.unwrap_or(Err(Error::Unknown))
    }

    async fn linearize(&self) -> Result<(), Error> {
        if self.direct.confirm().await {
            return Ok(());
        }
        let option = LinearizerOption::new(Some(Duration::ZERO), true);
        match self.raft.ensure_linearizable(option).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(_)) => Err(Error::NotLeader),
            Err(RaftError::Fatal(fatal)) => Err(stopped(&fatal)),
        }
    }
}

impl Batcher for ReadIndexBatcher {
    type Request = Answer<()>;

    fn queue(&self) -> &BatchQueue<Self::Request> {
        &self.queue
    }

    fn is_abandoned(reader: &Self::Request) -> bool {
        reader.is_closed()
    }

    async fn run_batch(&self, readers: Vec<Self::Request>) {
        let confirmed = self.linearize().await;
        for reader in readers {
            // The reader may have been dropped.
            let _ = reader.send(confirmed.clone());
        }
    }
}
