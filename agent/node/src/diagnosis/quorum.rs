//! Decides whether a cluster without a leader has lost its quorum, and on which server to recover it.
//!
//! Recovering while other servers have a leader, or could elect one, forms a second cluster. So no recovery is offered if there
//! is any doubt (safety rule 27).

use std::cmp::Reverse;

use uuid::Uuid;

use super::observed::{member, quorum, status};
use crate::{ClusterObservations, Obstacle};
use agent_gossip::Status;
use agent_gossip::affiliation::CLUSTER;
use agent_leader::autopilot::ServerHealth;
use agent_leader::peers::server_addr;
use agent_types::alarm::AlarmKind;
use agent_types::diagnosis::Survivor;
use agent_types::repair::DAMAGED_TAG;

/// The number of live voters, and of all voters, in one voter set of the Raft configuration.
#[derive(Debug, Clone, Copy)]
pub(super) struct Voters {
    pub(super) alive: usize,
    pub(super) total: usize,
}

impl Voters {
    /// Counts the voters. A joint configuration needs a majority in both voter sets, so if one set lacks a quorum, that set's
    /// count is returned.
    pub(super) fn count(observed: &ClusterObservations, servers: &[ServerHealth]) -> Self {
        let count = |voters: &Vec<Uuid>| {
            let is_alive = |id: &&Uuid| {
                let mut matching = servers.iter().filter(|server| server.id == **id);
                matching.any(|server| is_up(observed, server))
            };
            Self {
                alive: voters.iter().filter(is_alive).count(),
                total: voters.len(),
            }
        };
        let sets = voter_sets(observed, servers);
        let weakest = sets.iter().map(count).min_by_key(|set| set.has_quorum());
        weakest.unwrap_or(Self { alive: 0, total: 0 })
    }

    fn has_quorum(self) -> bool {
        self.alive >= quorum(self.total)
    }
}

impl std::fmt::Display for Voters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { alive, total } = *self;
        write!(
            f,
            "{alive} of {total} voters alive, {} needed",
            quorum(total)
        )
    }
}

/// The node IDs of the voters: one set, or two in a joint configuration.
pub(super) fn voter_sets(
    observed: &ClusterObservations,
    servers: &[ServerHealth],
) -> Vec<Vec<Uuid>> {
    if let Some(sets) = &observed.joint_voters {
        return sets.to_vec();
    }
    let voters = servers.iter().filter(|server| server.voter);
    vec![voters.map(|server| server.id).collect()]
}

/// Whether a server takes part in elections, as far as this agent can tell.
pub(super) fn is_up(observed: &ClusterObservations, server: &ServerHealth) -> bool {
    status(observed, server.id).map_or(server.healthy, |status| status.last_index > 0)
}

pub(super) fn has_diverged(observed: &ClusterObservations) -> bool {
    let mut alarms = observed.alarms.iter();
    alarms.any(|(alarm, _)| alarm.kind == AlarmKind::DivergedHistory)
}

/// Whether every remaining voter lacks committed entries. In that case none of them can be elected, even if a majority is alive.
pub(super) fn is_stuck(observed: &ClusterObservations, servers: &[ServerHealth]) -> bool {
    let Some(Obstacle::Behind(committed)) = observed.obstacle else {
        return false;
    };
    let voters = voter_sets(observed, servers).concat();
    let mut logs = voters.iter().filter_map(|id| status(observed, *id));
    silent(observed).is_empty()
        && logs.all(|log| log.last_term < committed.term || log.last_index < committed.index)
}

/// Whether the quorum is lost: no leader can be elected unless more servers return or the cluster is recovered.
pub(super) fn is_lost(observed: &ClusterObservations, servers: &[ServerHealth]) -> bool {
    let has_leader =
        observed.health.is_some() || observed.statuses.iter().any(|status| status.has_leader);
    // In these cases, this agent cannot judge the state of the other servers, so it must not conclude that the quorum is lost.
    let is_cut_off = matches!(
        observed.obstacle,
        Some(Obstacle::Blocked(_) | Obstacle::Superseded(_))
    ) || !observed.unjoined.is_empty()
        || super::local::explains_missing_leader(observed)
        || has_diverged(observed);
    let can_elect = Voters::count(observed, servers).has_quorum() && !is_stuck(observed, servers);
    !has_leader && !is_cut_off && !can_elect
}

/// Names of the live servers with Raft data that have not reported their last log entry. Uses gossip, which also knows servers
/// that were added after this server's Raft configuration was written.
pub(super) fn silent(observed: &ClusterObservations) -> Vec<&str> {
    let silent = observed.members.iter().filter(|member| {
        member.status == Status::Alive
            && member.tags.contains_key(CLUSTER)
            && !member.tags.contains_key(DAMAGED_TAG)
            && status(observed, member.id).is_none()
    });
    silent.map(|member| member.name.as_str()).collect()
}

/// Chooses the server to recover on: the remaining server whose last log entry has the highest term, and then the highest index.
/// By Raft's rules, that server has every entry that any remaining server knows to be committed. Ties are broken by name, so that
/// every agent recommends the same server and two administrators do not recover different ones.
pub fn survivor(observed: &ClusterObservations, servers: &[ServerHealth]) -> Option<Survivor> {
    // The operator performs its own recovery.
    if observed.owner.is_some() || !is_lost(observed, servers) || !silent(observed).is_empty() {
        return None;
    }
    let statuses = observed.statuses.iter().filter(|own| own.last_index > 0);
    let candidates = statuses.filter_map(|own| Some((own, member(observed, own.id)?)));
    let (own, best) = candidates
        .max_by_key(|(own, member)| (own.last_term, own.last_index, Reverse(&member.name)))?;
    Some(Survivor {
        name: best.name.clone(),
        id: best.id,
        address: server_addr(best)?,
        last_term: own.last_term,
        last_index: own.last_index,
    })
}
