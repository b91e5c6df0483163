//! Read access to a server's Raft state and log, for simulations and tests that check Raft's safety properties.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher as _};
use std::io;
use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};
use uuid::Uuid;

use super::codec::encode_entry;
use super::identity::Identity;
use super::log::{LogCursor, LogReader};
use super::types::{Entry, LogId};
use super::{RaftId, TypeConfig};

/// Position of an entry in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position {
    /// Term in which the entry was proposed.
    pub term: u64,
    /// Log index.
    pub index: u64,
}

/// Position and hash of an entry: enough to compare the logs of two servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryDigest {
    /// Term and index of the entry.
    pub position: Position,
    /// Hash of the encoded entry.
    pub digest: u64,
}

/// Raft state of one server, as the server itself sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RaftState {
    /// Current term.
    pub term: u64,
    /// Whether the server is the leader of that term.
    pub leads: bool,
    /// Last index of the server's own log that it knows to be committed; 0 for none.
    pub committed: u64,
    /// On a leader: the last index known to be replicated to a quorum; 0 for none.
    pub replicated: u64,
    /// Last applied index; 0 for none.
    pub applied: u64,
    /// Voters of the configuration; two sets while it is a joint one.
    pub voters: Vec<BTreeSet<RaftId>>,
}

/// Changes of a server's log since the last observation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogChanges {
    /// The last purged entry.
    pub purged: Option<Position>,
    /// Whether `entries` is the whole log and replaces everything reported before.
    pub reset: bool,
    /// New entries, in order and without gaps.
    pub entries: Vec<EntryDigest>,
    /// Index of the first entry that is not on disk yet, or of the next entry if all are.
    pub written: u64,
}

/// State of one server, with the changes of its log since the last observation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observation {
    /// Raft id of the server.
    pub id: RaftId,
    /// Cluster that the server belongs to.
    pub cluster: Option<Uuid>,
    /// Current Raft state.
    pub state: RaftState,
    /// Changes of the log; `None` if there are none.
    pub log: Option<LogChanges>,
}

/// Observes one server repeatedly. An observation without changes is cheap.
pub struct Inspector {
    identity: Arc<Identity>,
    metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    reader: LogReader,
    cursor: LogCursor,
    /// Cluster and state at the last observation.
    last: Option<(Option<Uuid>, Summary)>,
}

/// The parts of [`RaftMetrics`] that a [`RaftState`] is made of, cheap to compare.
#[derive(PartialEq, Eq)]
struct Summary {
    term: u64,
    state: ServerState,
    committed: Option<LogId>,
    replicated: Option<LogId>,
    applied: Option<LogId>,
    configured: Option<LogId>,
}

impl Inspector {
    pub(super) fn new(
        identity: Arc<Identity>,
        metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
        reader: LogReader,
    ) -> Self {
        Self {
            identity,
            metrics,
            reader,
            cursor: LogCursor::default(),
            last: None,
        }
    }

    /// Returns the state if anything has changed since the last call, else `None`.
    ///
    /// # Errors
    /// The log has failed or is closed, or cannot be read.
    pub fn observe(&mut self) -> io::Result<Option<Observation>> {
        let metrics = self.metrics.borrow_watched();
        let cluster = self.identity.cluster();
        let now = (cluster, Summary::of(&metrics));
        let log = self.reader.changes_since(&mut self.cursor)?;
        if log.is_none() && self.last.as_ref() == Some(&now) {
            return Ok(None);
        }
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let configs = metrics.membership_config.membership().get_joint_config();
        let state = RaftState {
            term: metrics.current_term,
            leads: metrics.state == ServerState::Leader,
            committed: index(metrics.local_committed),
            replicated: index(metrics.cluster_committed),
            applied: index(metrics.last_applied),
            voters: configs.clone(),
        };
        self.last = Some(now);
        Ok(Some(Observation {
            id: self.identity.raft_id(),
            cluster,
            state,
            log: log.map(|changes| LogChanges {
                purged: changes.purged.as_ref().map(position),
                reset: changes.reset,
                entries: changes.entries.iter().map(entry_digest).collect(),
                written: changes.written,
            }),
        }))
    }
}

impl Summary {
    fn of(metrics: &RaftMetrics<TypeConfig>) -> Self {
        Self {
            term: metrics.current_term,
            state: metrics.state,
            committed: metrics.local_committed,
            replicated: metrics.cluster_committed,
            applied: metrics.last_applied,
            configured: *metrics.membership_config.log_id(),
        }
    }
}

fn position(id: &LogId) -> Position {
    Position {
        term: id.leader_id.term,
        index: id.index,
    }
}

fn entry_digest(entry: &Entry) -> EntryDigest {
    let mut bytes = Vec::new();
    encode_entry(entry, &mut bytes);
    let mut digest = DefaultHasher::new();
    digest.write(&bytes);
    EntryDigest {
        position: position(&entry.log_id),
        digest: digest.finish(),
    }
}
