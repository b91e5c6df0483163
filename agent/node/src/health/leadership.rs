//! Monitors leadership. Finds out why this server cannot take part in an election. Also transfers leadership away if most voters
//! cannot connect to the leader, or if the leader's disk stalls.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::Server;
use crate::membership::formation::peer_of;
use agent_gossip::{Member, Status as MemberStatus};
use agent_raft::codec::WireLogId;
use agent_raft::{Ineligible, RaftId, Stage, Status};

/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout of a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason why a server cannot take part in an election. The diagnosis provides the remedies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// The named servers cannot connect to this server. They may have a leader nevertheless.
    Blocked(Vec<String>),
    /// The named server went through a recovery that excluded this server.
    Superseded(String),
    /// This server lacks committed entries up to this log ID. If all voters lack them, no leader can be elected.
    Behind(WireLogId),
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        const NO_ELECTION: &str = "This server does not start an election, because";
        match self {
            Self::Blocked(names) => {
                let names = names.join(", ");
                write!(f, "Servers that cannot connect to this one: {names}.")
            }
            Self::Superseded(by) => write!(f, "{NO_ELECTION} {by} was recovered without it."),
            Self::Behind(committed) => {
                write!(f, "{NO_ELECTION} {}.", Ineligible::Behind(*committed))
            }
        }
    }
}

fn obstacle(
    status: &Status,
    members: &[Arc<Member>],
    ineligible: Option<Ineligible>,
    blocked: &BTreeSet<RaftId>,
) -> Option<Obstacle> {
    // Check for blocked connections first: they also make a server fall behind, so they are the root cause.
    if !blocked.is_empty() {
        let names = blocked.iter().map(|id| describe(*id, status, members));
        return Some(Obstacle::Blocked(names.collect()));
    }
    Some(match ineligible? {
        Ineligible::Superseded(by) => Obstacle::Superseded(describe(by, status, members)),
        Ineligible::Behind(committed) => Obstacle::Behind(committed),
    })
}

/// Names a server, with its address if it is in the Raft configuration.
fn describe(id: RaftId, status: &Status, members: &[Arc<Member>]) -> String {
    if let Some(peer) = status.peers.get(&id) {
        return format!("{} ({})", peer.name, peer.addr);
    }
    let mut servers = members.iter().filter_map(|member| peer_of(member));
    match servers.find(|(other, _)| *other == id) {
        Some((_, peer)) => peer.name,
        None => format!("the server with Raft ID {id}"),
    }
}

/// Returns sentences for the log about the voters that gossip does not list as alive.
fn missing_voters(status: &Status, members: &[Arc<Member>]) -> Vec<String> {
    let mut down = Vec::new();
    let mut unknown = Vec::new();
    for &voter in &status.voters {
        let is_voter = |member: &&Arc<Member>| peer_of(member).is_some_and(|(id, _)| id == voter);
        let listed: Vec<_> = members.iter().filter(is_voter).collect();
        if listed.is_empty() {
            unknown.push(describe(voter, status, members));
        } else if listed
            .iter()
            .all(|member| member.status != MemberStatus::Alive)
        {
            down.push(describe(voter, status, members));
        }
    }

    let groups = [("are not alive", down), ("gossip does not know", unknown)];
    let groups = groups.into_iter().filter(|(_, names)| !names.is_empty());
    groups
        .map(|(state, names)| format!("Voters that {state}: {}.", names.join(", ")))
        .collect()
}

/// Whether a majority of the voters cannot connect to this server. A majority is required because those voters cannot request
/// this server's vote, and so must be able to elect a leader without it.
fn is_unreachable(status: &Status, blocked: &BTreeSet<RaftId>) -> bool {
    blocked.intersection(&status.voters).count() > status.voters.len() / 2
}

impl Server {
    /// Why this server cannot take part in an election. `None` while it has a leader.
    pub(crate) fn leadership_obstacle(&self) -> Option<Obstacle> {
        let consensus = &self.consensus;
        if consensus.has_active_leader() {
            return None;
        }
        obstacle(
            &consensus.status(),
            &self.membership.servers(),
            consensus.ineligible(),
            &consensus.blocked_servers(),
        )
    }

    /// Returns sentences that explain why this server has no leader. Uses only local knowledge, and asks no other server.
    pub(crate) fn explain_missing_leader(&self) -> Vec<String> {
        if self.consensus.has_active_leader() {
            return Vec::new();
        }
        if let Some(call) = self.env.disk.activity().stall() {
            return vec![format!("The disk of this server is stalled: {call}.")];
        }
        let obstacle = self.leadership_obstacle().map(|found| found.to_string());
        let missing = missing_voters(&self.consensus.status(), &self.membership.servers());
        obstacle.into_iter().chain(missing).collect()
    }
}

/// Periodically transfers leadership away if this server is unfit to lead. Runs until shutdown.
pub(crate) async fn watch_leadership(server: Arc<Server>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        hand_over_if_unfit(&server).await;
    }
}

async fn hand_over_if_unfit(server: &Server) {
    let status = server.consensus.status();
    let successors = status.successors();
    let why = if status.stall.is_some_and(|stall| stall.stage == Stage::Sync) {
        Stage::Sync.to_string()
    } else if is_unreachable(&status, &server.consensus.blocked_servers()) {
        let address = server.config.rpc_advertise();
        format!("the other servers cannot connect to {address}: check the firewall")
    } else {
        return;
    };
    if successors.is_empty() {
        return;
    }
    let transfer = server
        .consensus
        .transfer_leader(&successors, TRANSFER_TIMEOUT);
    match transfer.await {
        Ok(to) => {
            tracing::warn!(target: "consul", "transferred leadership, {why}: to={}", status.name_of(to));
        }
        // Log at debug level, because the transfer fails at every check while the disks of all servers are stalled.
        Err(error) => {
            tracing::debug!(target: "consul", "failed to transfer leadership, {why}: {error}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_port_takes_precedence_over_a_lagging_log_as_the_reason_for_no_election() {
        let status = Status::of_leader(1, 1, 10);
        let committed = WireLogId { term: 1, index: 11 };
        let found = |blocked: BTreeSet<RaftId>| {
            obstacle(&status, &[], Some(Ineligible::Behind(committed)), &blocked)
        };
        assert_eq!(found([].into()), Some(Obstacle::Behind(committed)));
        assert!(matches!(found([2].into()), Some(Obstacle::Blocked(_))));
    }

    #[test]
    fn leader_hands_over_only_if_a_quorum_cannot_connect_to_it() {
        let mut status = Status::of_leader(1, 1, 10);
        status.voters = [1, 2, 3].into();
        assert!(!is_unreachable(&status, &[2].into()));
        assert!(!is_unreachable(&status, &[2, 4].into()));
        assert!(is_unreachable(&status, &[2, 3].into()));
    }
}
