//! Reconciles the Raft configuration with gossip: decides which server to add, promote or remove next. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use crate::bootstrap::raft_cluster_of;
use agent_gossip::{Member, Status};
use agent_raft::{PeerNode, RaftId};
use agent_state::Autopilot;

/// Autopilot settings for changes of the Raft configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Whether to remove failed servers if their removal increases the cluster's failure tolerance.
    pub cleanup_dead_servers: bool,
    /// Minimum number of voters that must remain after failed servers are removed; 0 for no minimum.
    pub min_quorum: u32,
    /// Maximum number of log entries that a learner may trail by and still be promoted. Consul's default: 250.
    pub max_trailing_logs: u64,
}

impl Policy {
    /// Selects the settings from the autopilot configuration.
    pub fn of(settings: &Autopilot) -> Self {
        Self {
            cleanup_dead_servers: settings.cleanup_dead_servers,
            min_quorum: settings.min_quorum,
            max_trailing_logs: settings.max_trailing_logs,
        }
    }
}

/// What the leader knows about the servers.
#[derive(Debug, Clone)]
pub struct View<'a> {
    /// The cluster that this server leads.
    pub cluster: Uuid,
    /// Own datacenter.
    pub datacenter: &'a str,
    /// Raft id of the leader.
    pub own: RaftId,
    /// The servers of the LAN pool, and the members that are Raft peers.
    pub members: &'a [std::sync::Arc<Member>],
    /// The servers of the Raft configuration.
    pub peers: &'a BTreeMap<RaftId, PeerNode>,
    /// The voters among `peers`.
    pub voters: &'a BTreeSet<RaftId>,
    /// Whether the configuration is joint, because a former leader did not finish a change.
    pub joint: bool,
    /// The leader's last log index.
    pub last_index: u64,
    /// Last log index that each other server is known to have; missing until it has answered.
    pub matched: &'a BTreeMap<RaftId, u64>,
    /// Servers that do not respond to the leader. Gossip takes seconds to notice a failure.
    pub silent: &'a BTreeSet<RaftId>,
    /// Servers that `force-leave -prune` has removed from `members`.
    pub pruned: &'a BTreeSet<RaftId>,
    /// Learners that have not been healthy for long enough to become voters.
    pub unstable: &'a BTreeSet<RaftId>,
    /// Servers whose last change was refused. They are skipped until their backoff ends.
    pub paused: &'a BTreeSet<RaftId>,
}

impl View<'_> {
    /// Whether a server trails by no more than the policy allows.
    pub fn caught_up(&self, id: RaftId, policy: &Policy) -> bool {
        let trails_to = |matched: &u64| matched.saturating_add(policy.max_trailing_logs);
        self.matched
            .get(&id)
            .is_some_and(|matched| trails_to(matched) >= self.last_index)
    }
}

/// The time since which each learner has been caught up and has responded.
#[derive(Debug, Default)]
pub(crate) struct StableLearners(BTreeMap<RaftId, Instant>);

impl StableLearners {
    /// Records the learners that are caught up at `now`, and returns those that have not been stable for `time_min`.
    pub(crate) fn unstable(
        &mut self,
        view: &View<'_>,
        policy: &Policy,
        time_min: Duration,
        now: Instant,
    ) -> BTreeSet<RaftId> {
        let ready = |id: &RaftId| !view.voters.contains(id) && view.caught_up(*id, policy);
        // Also require responses: if there are few writes, an unreachable learner would still count as caught up.
        (self.0).retain(|id, _| ready(id) && !view.silent.contains(id));
        let learners = view.peers.keys().copied().filter(ready);
        learners
            .filter(|id| now - *self.0.entry(*id).or_insert(now) < time_min)
            .collect()
    }
}

/// The next change of the Raft configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Finish the joint configuration of a former leader.
    FinishJoint,
    /// Remove a server.
    Remove {
        /// The server's Raft id.
        id: RaftId,
        /// The server's current peer record.
        node: PeerNode,
        /// Why the server is removed.
        reason: RemovalReason,
    },
    /// Update the address, name or node id of a server.
    SetAddress {
        /// The server's Raft id.
        id: RaftId,
        /// The server's new peer record.
        node: PeerNode,
    },
    /// Add a server without a vote.
    AddLearner {
        /// The server's Raft id.
        id: RaftId,
        /// The server's new peer record.
        node: PeerNode,
    },
    /// Make a learner a voter.
    Promote {
        /// The server's Raft id.
        id: RaftId,
        /// The server's current peer record.
        node: PeerNode,
    },
}

/// Why a server is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalReason {
    /// The server has left, or is leaving.
    Left,
    /// The same node, or one with the same name, has returned with an empty `raft/` directory and therefore a new Raft id.
    Replaced,
    /// The server's node now runs as a client.
    Client,
    /// The server has failed, and the cluster tolerates more failures without it.
    Failed,
}

impl fmt::Display for RemovalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RemovalReason::Left => "it left",
            RemovalReason::Replaced => "the node rejoined with an empty raft directory",
            RemovalReason::Client => "the node runs as a client now",
            RemovalReason::Failed => {
                "it failed, and the cluster tolerates more failures without it"
            }
        })
    }
}

/// A server as gossip describes it.
struct Server<'a> {
    member: &'a Member,
    raft_id: RaftId,
    node: PeerNode,
    cluster: Option<Uuid>,
}

fn server<'a>(member: &'a Member, datacenter: &str) -> Option<Server<'a>> {
    let tag = |name| member.tags.get(name);
    if tag("role") != Some("consul") || tag("dc") != Some(datacenter) {
        return None;
    }
    Some(Server {
        raft_id: tag("raft_id")?.parse().ok()?,
        node: PeerNode {
            node_id: member.id,
            name: member.name.clone(),
            addr: server_addr(member)?,
        },
        cluster: raft_cluster_of(member),
        member,
    })
}

/// Server RPC address of a member; `None` for clients.
pub fn server_addr(member: &Member) -> Option<SocketAddr> {
    Some(SocketAddr::new(
        member.addr.ip(),
        member.tags.get("port")?.parse().ok()?,
    ))
}

/// Decides the next change of the Raft configuration; `None` if it matches gossip.
pub fn next_change(view: &View<'_>, policy: &Policy) -> Option<Change> {
    if view.joint {
        return Some(Change::FinishJoint);
    }
    let servers: Vec<Server<'_>> = view
        .members
        .iter()
        .filter_map(|m| server(m, view.datacenter))
        .collect();
    removal_of_left(view, &servers)
        .or_else(|| removal_of_failed(view, &servers, policy))
        .or_else(|| new_address(view, &servers))
        .or_else(|| promotion(view, &servers, policy))
        .or_else(|| addition(view, &servers))
}

fn removal_of_left(view: &View<'_>, servers: &[Server<'_>]) -> Option<Change> {
    view.peers
        .iter()
        .filter(|(id, _)| **id != view.own && !view.paused.contains(id))
        .find_map(|(&id, node)| {
            let same_node = servers.iter().find(|s| s.member.id == node.node_id);
            let reason = if servers.iter().any(|s| replaces(s, id, node, view, servers)) {
                RemovalReason::Replaced
            } else if same_node.is_some_and(|s| {
                s.raft_id == id && matches!(s.member.status, Status::Left | Status::Leaving)
            }) || (view.pruned.contains(&id) && !is_alive(view, servers, id))
            {
                RemovalReason::Left
            } else if runs_as_client(view, node) && !is_alive(view, servers, id) {
                RemovalReason::Client
            } else {
                return None;
            };
            keeps_quorum(view, servers, id).then(|| Change::Remove {
                id,
                node: node.clone(),
                reason,
            })
        })
}

/// Whether a peer's node was restarted without `-server`, regardless of its current gossip status.
fn runs_as_client(view: &View<'_>, peer: &PeerNode) -> bool {
    let member = view.members.iter().find(|m| m.id == peer.node_id);
    member.is_some_and(|member| member.tags.get("role") == Some("node"))
}

/// Whether a live server replaces peer `id`. That is the case if it is the same node with a new Raft id, or if it has the name of
/// a peer that is gone. Names are unique in the pool, so the second case covers a server that lost its whole data directory,
/// including its node id.
fn replaces(
    server: &Server<'_>,
    id: RaftId,
    peer: &PeerNode,
    view: &View<'_>,
    servers: &[Server<'_>],
) -> bool {
    let namesake = server.node.name.eq_ignore_ascii_case(&peer.name)
        && server.cluster.is_none_or(|cluster| cluster == view.cluster)
        && !is_alive(view, servers, id);
    server.raft_id != id
        && server.member.status == Status::Alive
        && (server.member.id == peer.node_id || namesake)
}

/// Whether the removal of `id` can be committed and leaves a working cluster: a majority of the remaining voters must
/// be alive and respond. A removal that cannot be committed would block all later changes.
fn keeps_quorum(view: &View<'_>, servers: &[Server<'_>], id: RaftId) -> bool {
    if !view.voters.contains(&id) {
        return true;
    }
    let remaining: Vec<RaftId> = view
        .voters
        .iter()
        .copied()
        .filter(|voter| *voter != id)
        .collect();
    let alive = remaining
        .iter()
        .filter(|voter| is_alive(view, servers, **voter) && !view.silent.contains(voter))
        .count();
    !remaining.is_empty() && alive > remaining.len() / 2
}

fn is_alive(view: &View<'_>, servers: &[Server<'_>], id: RaftId) -> bool {
    id == view.own
        || servers
            .iter()
            .any(|s| s.raft_id == id && matches!(s.member.status, Status::Alive | Status::Leaving))
}

/// How many more voters may fail before the quorum is lost, if `alive` of `voters` are alive; `None` if it is lost
/// already.
fn tolerance(alive: usize, voters: usize) -> Option<usize> {
    alive.checked_sub(voters / 2 + 1)
}

/// Removes a failed server. A failed voter is removed only if removing all failed voters increases the failure tolerance.
///
/// A single failed voter out of three therefore stays. Two voters tolerate no failure, the same as two live voters out of three,
/// and the third may still return. Consul removes it at once, which can cost the quorum. A failed learner may always be removed.
fn removal_of_failed(view: &View<'_>, servers: &[Server<'_>], policy: &Policy) -> Option<Change> {
    if !policy.cleanup_dead_servers {
        return None;
    }
    let (failed_voters, failed_learners): (Vec<RaftId>, Vec<RaftId>) = view
        .peers
        .keys()
        .copied()
        // Skip live servers. A server that returned with a new node id is also listed as a failed member under its old id.
        .filter(|id| !is_alive(view, servers, *id))
        .filter(|id| {
            servers
                .iter()
                .any(|s| s.raft_id == *id && s.member.status == Status::Failed)
        })
        .partition(|id| view.voters.contains(id));
    let remove_one_of = |failed: &[RaftId]| {
        let id = *failed.iter().find(|id| !view.paused.contains(id))?;
        Some(Change::Remove {
            id,
            node: view.peers[&id].clone(),
            reason: RemovalReason::Failed,
        })
    };

    if let Some(change) = remove_one_of(&failed_learners) {
        return Some(change);
    }

    let voters = view.voters.len();
    let alive = voters - failed_voters.len();
    let floor = policy.min_quorum as usize;
    let safer = match (tolerance(alive, voters), tolerance(alive, alive)) {
        (Some(now), Some(then)) => then > now,
        // Without a quorum, no change can be committed.
        _ => false,
    };
    (safer && voters > floor)
        .then(|| remove_one_of(&failed_voters))
        .flatten()
}

/// Updates the record of a server that is back with another address, name or node id.
fn new_address(view: &View<'_>, servers: &[Server<'_>]) -> Option<Change> {
    servers
        .iter()
        .filter(|s| s.member.status == Status::Alive && s.cluster == Some(view.cluster))
        .filter(|s| !view.paused.contains(&s.raft_id))
        .find_map(|s| {
            let known = view.peers.get(&s.raft_id)?;
            (*known != s.node && !is_copy(s, known, servers)).then(|| Change::SetAddress {
                id: s.raft_id,
                node: s.node.clone(),
            })
        })
}

/// Whether a server has the Raft id of another live server, because its `raft/` directory is a copy. If both were accepted, their
/// records would replace each other forever.
fn is_copy(server: &Server<'_>, known: &PeerNode, servers: &[Server<'_>]) -> bool {
    server.member.id != known.node_id
        && servers.iter().any(|other| {
            other.member.id == known.node_id
                && other.raft_id == server.raft_id
                && matches!(other.member.status, Status::Alive | Status::Leaving)
        })
}

fn promotion(view: &View<'_>, servers: &[Server<'_>], policy: &Policy) -> Option<Change> {
    servers
        .iter()
        .filter(|s| s.member.status == Status::Alive && !view.paused.contains(&s.raft_id))
        .find_map(|s| {
            if view.voters.contains(&s.raft_id) {
                return None;
            }

            let node = view.peers.get(&s.raft_id)?;
            let ready = view.caught_up(s.raft_id, policy)
                && !view.silent.contains(&s.raft_id)
                && !view.unstable.contains(&s.raft_id);
            // A caught-up learner has answered an append, so it belongs to this cluster even if its gossip tag has not arrived
            // yet.
            (ready && s.cluster.is_none_or(|id| id == view.cluster)).then(|| Change::Promote {
                id: s.raft_id,
                node: node.clone(),
            })
        })
}

fn addition(view: &View<'_>, servers: &[Server<'_>]) -> Option<Change> {
    servers
        .iter()
        .filter(|s| s.member.status == Status::Alive && !view.paused.contains(&s.raft_id))
        .filter(|s| s.cluster.is_none_or(|id| id == view.cluster))
        .filter(|s| !view.peers.contains_key(&s.raft_id))
        // The same node's old Raft id must be removed first, so that each node has one vote.
        .find(|s| {
            let is_replaced = |(id, peer): (&RaftId, &PeerNode)| {
                peer.node_id == s.member.id || replaces(s, *id, peer, view, servers)
            };
            !view.peers.iter().any(is_replaced)
        })
        .map(|s| Change::AddLearner {
            id: s.raft_id,
            node: s.node.clone(),
        })
}

#[cfg(test)]
mod tests;
