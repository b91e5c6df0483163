//! The state of Raft on this server, and a watch on its changes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant as _, Raft, RaftMetrics, ServerState};
use tokio::sync::watch;

use super::progress::Stall;
use super::state_machine::StateMachine;
use super::types::LogId;
use super::{PeerNode, RaftId, TypeConfig};

/// A voter counts as responding if its last response is at most this old: several heartbeats.
const RESPONSE_AGE_MAX: Duration = Duration::from_millis(500);

/// The Raft role of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Has no vote.
    Learner,
    /// Follows a leader, or waits for one.
    Follower,
    /// Has started an election.
    Candidate,
    /// Is the leader.
    Leader,
    /// Has stopped.
    Shutdown,
}

impl fmt::Display for Role {
    /// The names of Consul's `raft.state`; a learner is what Consul calls a follower without a vote.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Learner | Role::Follower => "Follower",
            Role::Candidate => "Candidate",
            Role::Leader => "Leader",
            Role::Shutdown => "Shutdown",
        })
    }
}

/// State of Raft on one server.
#[derive(Debug, Clone)]
pub struct Status {
    /// Raft id of this server.
    pub id: RaftId,
    /// Role of this server.
    pub role: Role,
    /// Current term.
    pub term: u64,
    /// The leader, as far as this server knows.
    pub leader: Option<RaftId>,
    /// Index of the last entry in the log; 0 if it is empty.
    pub last_index: u64,
    /// Term of the last entry known to be committed.
    pub last_term: u64,
    /// Term of the last entry in the log, committed or not. Together with [`Self::last_index`] it says which server's
    /// log is most complete.
    pub log_term: u64,
    /// Last index known to be committed; 0 for none.
    pub commit_index: u64,
    /// The last index that this server knows to be replicated to a quorum, even if its own log lacks that entry; 0 for none.
    pub cluster_commit_index: u64,
    /// Last index applied; 0 for none.
    pub applied_index: u64,
    /// Index and term of the newest snapshot.
    pub snapshot: Option<(u64, u64)>,
    /// Last index purged from the log.
    pub purged: Option<u64>,
    /// Servers in the configuration.
    pub peers: BTreeMap<RaftId, PeerNode>,
    /// The voters among `peers`.
    pub voters: BTreeSet<RaftId>,
    /// The voters that are neither being added nor removed. In a joint configuration, these are the voters in both sets. A server
    /// that is still being added is left out, because it cannot yet compensate for a failed voter.
    pub steady_voters: BTreeSet<RaftId>,
    /// Whether the configuration is committed.
    pub membership_committed: bool,
    /// Whether the configuration is a joint one.
    pub joint: bool,
    /// The outgoing and the incoming voters of a joint configuration. A commit needs a majority of each.
    pub joint_voters: Option<[BTreeSet<RaftId>; 2]>,
    /// Index of the entry that set the configuration.
    pub membership_index: u64,
    /// On the leader: last index known to be on each other server.
    pub matched: BTreeMap<RaftId, u64>,
    /// On the leader: term of the entry at each server's index in `matched`.
    pub matched_terms: BTreeMap<RaftId, u64>,
    /// On the leader: time since the last request that each other server has answered.
    pub contacts: BTreeMap<RaftId, Duration>,
    /// The servers that are known to accept no entries, because their disk is full.
    pub lacking_space: BTreeSet<RaftId>,
    /// On the leader: the other servers that lack committed entries, and have stopped storing any. With a stalled disk, a
    /// server still responds to heartbeats.
    pub stalled_peers: BTreeSet<RaftId>,
    /// Where writes are stuck on this server, if they are.
    pub stall: Option<Stall>,
}

impl Status {
    /// Creates the status from openraft's metrics and the last log entry. The entry is needed because the metrics lack its term.
    pub(super) fn of(metrics: &RaftMetrics<TypeConfig>, last: Option<LogId>) -> Self {
        let membership = &metrics.membership_config;
        let configs = membership.membership().get_joint_config();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        Self {
            id: metrics.id,
            role: match metrics.state {
                ServerState::Learner => Role::Learner,
                ServerState::Follower => Role::Follower,
                ServerState::Candidate => Role::Candidate,
                ServerState::Leader => Role::Leader,
                ServerState::Shutdown => Role::Shutdown,
            },
            term: metrics.current_term,
            leader: metrics.current_leader,
            last_index: metrics.last_log_index.unwrap_or(0),
            last_term: metrics.local_committed.map_or(0, |id| id.leader_id.term),
            log_term: last.map_or(0, |id| id.leader_id.term),
            commit_index: index(metrics.local_committed),
            cluster_commit_index: index(metrics.cluster_committed),
            applied_index: index(metrics.last_applied),
            snapshot: metrics.snapshot.map(|id| (id.index, id.leader_id.term)),
            purged: metrics.purged.map(|id| id.index),
            peers: membership
                .nodes()
                .map(|(id, node)| (*id, node.clone()))
                .collect(),
            voters: membership.voter_ids().collect(),
            steady_voters: membership
                .voter_ids()
                .filter(|id| configs.iter().all(|voters| voters.contains(id)))
                .collect(),
            membership_committed: membership.log_id()
                == metrics.committed_membership_config.log_id(),
            joint: configs.len() > 1,
            joint_voters: match &configs[..] {
                [outgoing, incoming] => Some([outgoing.clone(), incoming.clone()]),
                _ => None,
            },
            membership_index: index(*membership.log_id()),
            matched: metrics
                .replication
                .iter()
                .flatten()
                .filter_map(|(id, matched)| Some((*id, (*matched)?.index)))
                .collect(),
            matched_terms: metrics
                .replication
                .iter()
                .flatten()
                .filter_map(|(id, matched)| Some((*id, (*matched)?.leader_id.term)))
                .collect(),
            contacts: metrics
                .heartbeat
                .iter()
                .flatten()
                .filter_map(|(id, acked)| Some((*id, (*acked)?.elapsed())))
                .collect(),
            lacking_space: BTreeSet::new(),
            stalled_peers: BTreeSet::new(),
            stall: None,
        }
    }

    /// Status of a leader without peers, for tests.
    pub fn of_leader(id: RaftId, term: u64, last_index: u64) -> Self {
        Self {
            id,
            role: Role::Leader,
            term,
            leader: Some(id),
            last_index,
            last_term: term,
            log_term: term,
            commit_index: last_index,
            cluster_commit_index: last_index,
            applied_index: last_index,
            snapshot: None,
            purged: None,
            peers: BTreeMap::new(),
            voters: BTreeSet::new(),
            steady_voters: BTreeSet::new(),
            membership_committed: true,
            joint: false,
            joint_voters: None,
            membership_index: 1,
            matched: BTreeMap::new(),
            matched_terms: BTreeMap::new(),
            contacts: BTreeMap::new(),
            lacking_space: BTreeSet::new(),
            stalled_peers: BTreeSet::new(),
            stall: None,
        }
    }

    /// Whether this server is the leader.
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// Whether the configuration is committed, not joint, and every server in it is a voter.
    pub fn is_settled(&self) -> bool {
        self.membership_committed && !self.joint && self.peers.len() == self.voters.len()
    }

    /// On the leader: the other voters that have answered, the one with the longest log first. Ties go to the higher id.
    pub fn successors(&self) -> Vec<RaftId> {
        let others = self.voters.iter().copied().filter(|id| *id != self.id);
        let mut others: Vec<_> = others
            .filter(|id| self.is_leader() && self.matched.contains_key(id))
            .collect();
        others.sort_unstable_by_key(|id| Reverse((self.matched[id], *id)));
        others
    }

    /// On the leader: whether `id` has the log up to `index`, and space for more.
    pub(super) fn has_entries_and_space(&self, id: RaftId, index: u64) -> bool {
        self.matched.get(&id) >= Some(&index) && !self.lacking_space.contains(&id)
    }

    fn responds(&self, id: RaftId) -> bool {
        let silence = self.contacts.get(&id);
        silence.is_some_and(|silence| *silence <= RESPONSE_AGE_MAX)
            && !self.stalled_peers.contains(&id)
    }

    /// On the leader: the other servers that have not responded to the leader's recent heartbeats or appends.
    pub fn silent_peers(&self) -> BTreeSet<RaftId> {
        let others = self.peers.keys().copied().filter(|id| *id != self.id);
        others.filter(|id| !self.responds(*id)).collect()
    }

    /// On the leader: the addresses of unresponsive peers. An address is left out if another peer responds there, because a new
    /// server can reuse the address of a dead one.
    pub fn silent_addresses(
        &self,
        address: impl Fn(RaftId) -> Option<SocketAddr>,
    ) -> Vec<SocketAddr> {
        let silent = self.silent_peers();
        let responding = self.peers.keys().filter(|id| !silent.contains(id));
        let in_use: Vec<_> = responding.copied().filter_map(&address).collect();

        let addresses = silent.into_iter().filter_map(address);
        addresses
            .filter(|address| !in_use.contains(address))
            .collect()
    }

    /// On the leader: of the peers that satisfy `matches`, the one that is most likely dead. A busy or newly added server can be
    /// unresponsive too, so unresponsive peers are ranked by their gossip status and then by the time since their last response.
    pub fn stalest_peer(
        &self,
        matches: impl Fn(&PeerNode) -> bool,
        is_alive_in_gossip: impl Fn(&PeerNode) -> bool,
    ) -> Option<(RaftId, &PeerNode)> {
        let silent = self.silent_peers();
        let peers = self.peers.iter().map(|(id, node)| (*id, node));
        peers
            .filter(|(_, node)| matches(node))
            .max_by_key(|(id, node)| {
                let silence = self.contacts.get(id).unwrap_or(&Duration::MAX);
                (
                    *id != self.id,
                    silent.contains(id),
                    !is_alive_in_gossip(node),
                    silence,
                )
            })
    }

    /// On the leader: whether the other voters could form a quorum without this server.
    pub(super) fn has_quorum_of_successors(&self) -> bool {
        let can_continue =
            |id: &RaftId| self.responds(*id) && self.has_entries_and_space(*id, self.commit_index);
        self.successors().into_iter().filter(can_continue).count() > self.voters.len() / 2
    }

    /// The node name of a server in the configuration, or else its Raft id.
    pub fn name_of(&self, id: RaftId) -> String {
        let peer = self.peers.get(&id);
        peer.map_or_else(|| id.to_string(), |peer| peer.name.clone())
    }

    /// Voters other than this server, Consul's `num_peers`.
    pub fn other_voters(&self) -> usize {
        self.voters.iter().filter(|id| **id != self.id).count()
    }
}

/// Watches the [`Status`] for changes.
pub struct StatusWatch {
    all: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    roles: watch::Receiver<()>,
}

impl StatusWatch {
    pub(super) fn new(raft: &Raft<TypeConfig, StateMachine>, roles: &watch::Receiver<()>) -> Self {
        let mut all = raft.metrics();
        let mut roles = roles.clone();
        // A new receiver treats the current value as a change, so the first wait would return at once.
        drop(all.borrow_and_update());
        drop(roles.borrow_and_update());
        Self { all, roles }
    }

    /// Waits for any change, including new log entries. Returns `false` when Raft has stopped. Cancel safe.
    pub async fn changed(&mut self) -> bool {
        self.all.changed().await.is_ok()
    }

    /// Waits until the leader, this server's role or the configuration has changed. Returns `false` when Raft has
    /// stopped. Cancel safe.
    ///
    /// Unlike [`Self::changed`], it does not wake for new log entries, of which there are thousands per second under
    /// load.
    pub async fn roles_changed(&mut self) -> bool {
        self.roles.changed().await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader_of_three() -> Status {
        let mut status = Status::of_leader(1, 1, 9);
        status.voters = [1, 2, 3].into();
        status.matched = [(2, 9), (3, 9)].into();
        status.contacts = [(2, Duration::ZERO), (3, Duration::ZERO)].into();
        status
    }

    /// A leader with two peers at one address, and the seconds since their last responses.
    fn with_replacement(old: (RaftId, Option<u64>), new: (RaftId, Option<u64>)) -> Status {
        let mut status = Status::of_leader(1, 1, 9);
        for (name, (id, seconds)) in [("old", old), ("new", new)] {
            let node = PeerNode {
                name: name.to_owned(),
                ..PeerNode::default()
            };
            status.peers.insert(id, node);
            status
                .contacts
                .extend(seconds.map(|seconds| (id, Duration::from_secs(seconds))));
        }
        status
    }

    #[test]
    fn stalest_peer_is_the_dead_server_and_not_its_slow_replacement() {
        for (old, new) in [(2, 3), (3, 2)] {
            for (old_silence, new_silence, failed) in [
                (Some(5), Some(0), "new"),
                (Some(5), Some(1), "neither"),
                (None, Some(1), "neither"),
                (Some(5), None, "old"),
                (None, None, "old"),
            ] {
                let status = with_replacement((old, old_silence), (new, new_silence));
                let found = status.stalest_peer(|_| true, |node| node.name != failed);
                assert_eq!(found.unwrap().0, old, "{:?}", status.contacts);
            }
        }
    }

    #[test]
    fn address_counts_as_silent_only_if_no_peer_responds_at_it() {
        let address = PeerNode::default().addr;
        for (seconds, is_silent) in [(0, false), (1, true)] {
            let status = with_replacement((2, Some(5)), (3, Some(seconds)));
            let silent = status.silent_addresses(|_| Some(address));
            assert_eq!(silent.contains(&address), is_silent);
        }
    }

    #[test]
    fn successors_are_the_responding_voters_ordered_by_log_length() {
        let mut status = leader_of_three();
        status.voters.insert(4);
        status.matched = [(2, 9), (3, 8), (5, 9)].into();
        assert_eq!(status.successors(), [2, 3]);
        status.role = Role::Follower;
        assert_eq!(status.successors(), [0; 0]);
    }

    #[test]
    fn silent_lagging_full_or_stalled_voters_do_not_count_as_possible_new_leaders() {
        assert!(leader_of_three().has_quorum_of_successors());
        let changes: [fn(&mut Status); 4] = [
            |status| status.contacts.extend([(3, Duration::from_secs(1))]),
            |status| status.matched.extend([(3, 8)]),
            |status| status.lacking_space.extend([3]),
            |status| status.stalled_peers.extend([3]),
        ];
        for change in changes {
            let mut status = leader_of_three();
            change(&mut status);
            assert!(!status.has_quorum_of_successors(), "{status:?}");
        }
    }
}
