//! Watches over the leadership: says what a server without a leader waits for, and hands the leadership over when
//! nobody can connect to the leader, or its disk stalls.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::Server;
use crate::membership::formation::peer_of;
use agent_gossip::Member;
use agent_raft::codec::WireLogId;
use agent_raft::{Ineligible, RaftId, Stage, Status};

/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time without a leader after which the log says why: several elections.
const LEADERLESS_TIME_MIN: Duration = Duration::from_secs(3);

/// Interval at which the log repeats that.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// Timeout of a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// What keeps a server from having a leader, and what to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// What it is, in whole sentences.
    pub what: String,
    /// What to do.
    pub remedy: &'static str,
    /// Which kind it is.
    pub kind: ObstacleKind,
}

/// What an obstacle means for a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObstacleKind {
    /// The other servers may well have a leader, so this one must not be recovered.
    Local,
    /// Voters are not alive, and a majority of the others may not be enough: this server lacks committed entries, or a
    /// change of the configuration needs a majority of the old and of the new voters.
    Stuck,
    /// All voters are alive, and this server lacks entries up to this one. If every server does, none can be elected.
    Behind(WireLogId),
    /// A majority of the voters can elect a leader.
    Other,
}

/// What a server without a leader waits for; `None` if every voter runs, and an election should succeed.
fn obstacle(
    status: &Status,
    members: &[Arc<Member>],
    ineligible: Option<Ineligible>,
    blocked: &BTreeSet<RaftId>,
) -> Option<Obstacle> {
    let alive = members
        .iter()
        .filter(|m| m.status == agent_gossip::Status::Alive);
    let alive: BTreeSet<RaftId> = alive.filter_map(|m| Some(peer_of(m)?.0)).collect();
    let describe = |id: &RaftId| match status.peers.get(id) {
        Some(peer) => format!("{} ({})", peer.name, peer.addr),
        None => {
            let mut servers = members.iter().filter_map(|member| peer_of(member));
            let found = servers.find(|(other, _)| other == id);
            found.map_or_else(
                || format!("the server with Raft ID {id}"),
                |(_, peer)| peer.name,
            )
        }
    };
    // Then this server falls behind, too, although the others may well have a leader.
    if !blocked.is_empty() {
        let names: Vec<String> = blocked.iter().map(describe).collect();
        return Some(Obstacle {
            what: format!(
                "Servers that cannot connect to this one: {}.",
                names.join(", ")
            ),
            remedy: "Open its server port (8300 by default) in the firewall, and check the address that it advertises.",
            kind: ObstacleKind::Local,
        });
    }
    let missing: Vec<String> = status.voters.difference(&alive).map(describe).collect();
    let missing = (!missing.is_empty())
        .then(|| format!("Voters that are not alive: {}.", missing.join(", ")));
    let kind = match ineligible {
        Some(Ineligible::Superseded(_)) => ObstacleKind::Local,
        Some(Ineligible::Behind(_)) if missing.is_some() => ObstacleKind::Stuck,
        None if status.joint => ObstacleKind::Stuck,
        Some(Ineligible::Behind(committed)) => ObstacleKind::Behind(committed),
        None => ObstacleKind::Other,
    };
    let (cause, remedy) = match ineligible {
        Some(Ineligible::Superseded(by)) => (
            Some(format!(
                "This server does not start an election, because {} was recovered without it.",
                describe(&by)
            )),
            "Join it to the recovered cluster; if that refuses it, run `agent operator raft set-aside -node=NAME` on it. If it was meant to take part in the recovery, give it the same `raft/peers.json`.",
        ),
        Some(why @ Ineligible::Behind(_)) => (
            Some(format!(
                "This server does not start an election, because {why}."
            )),
            "Start a server that has these entries; if all of them are permanently lost, run `agent operator raft recover`, which writes `raft/peers.json`.",
        ),
        None => (
            None,
            "Start them, and join them if they have left; if they are permanently lost, run `agent operator raft recover`, which writes `raft/peers.json`.",
        ),
    };
    let what: Vec<String> = cause.into_iter().chain(missing).collect();
    let what = what.join(" ");
    (!what.is_empty()).then_some(Obstacle { what, remedy, kind })
}

/// Whether most voters cannot connect to this server. Its own vote cannot be asked for, so they must be a quorum without it.
fn is_unreachable(status: &Status, blocked: &BTreeSet<RaftId>) -> bool {
    blocked.intersection(&status.voters).count() > status.voters.len() / 2
}

impl Server {
    /// Why this server has no leader, if it has none and knows more than that.
    pub(crate) fn leadership_obstacle(&self) -> Option<Obstacle> {
        let consensus = &self.consensus;
        if consensus.has_active_leader() {
            return None;
        }
        if let Some(call) = self.env.disk.activity().stall() {
            return Some(Obstacle {
                what: format!("The disk of this server is stalled: {call}."),
                remedy: "Check the disk or the storage system; the server continues when it responds.",
                kind: ObstacleKind::Local,
            });
        }
        let (ineligible, blocked) = (consensus.ineligible(), consensus.blocked_servers());
        obstacle(
            &consensus.status(),
            &self.membership.servers(),
            ineligible,
            &blocked,
        )
    }
}

/// Runs for as long as the server does.
pub(crate) async fn watch_leadership(server: Arc<Server>) {
    let mut log_at = Instant::now() + LEADERLESS_TIME_MIN;
    let mut had_leader = true;
    loop {
        sleep(CHECK_INTERVAL).await;
        let has_leader = server.consensus.has_active_leader();
        if has_leader && !had_leader {
            let (server, threads) = (server.clone(), server.env.disk.wants_threads());
            let _ = agent_raft::run_blocking(threads, move || withdraw_recovery(&server)).await;
        }
        had_leader = has_leader;
        let now = Instant::now();
        match server.leadership_obstacle() {
            None => log_at = now + LEADERLESS_TIME_MIN,
            Some(Obstacle { what, remedy, .. }) if now >= log_at => {
                tracing::warn!(target: "consul", "No cluster leader. {what} {remedy}");
                log_at = now + REPEAT_INTERVAL;
            }
            Some(_) => {}
        }
        hand_over_if_unfit(&server).await;
    }
}

/// Voids a recovery that waits for the next start, which would then make a second cluster.
fn withdraw_recovery(server: &Server) {
    match agent_raft::recovery::withdraw_peers(&server.env, &server.config.data_dir.join("raft")) {
        Ok(false) => {}
        Ok(true) => {
            tracing::warn!(target: "consul", "the quorum is back: raft/peers.json was renamed, and has no effect")
        }
        Err(error) => {
            tracing::error!(target: "consul", "the quorum is back: delete raft/peers.json before the next start: {error}")
        }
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
        // While all disks stall, that is so at every check.
        Err(error) => {
            tracing::debug!(target: "consul", "failed to transfer leadership, {why}: {error}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_behind_a_firewall_is_not_told_to_recover() {
        let (status, behind) = (
            Status::of_leader(1, 1, 10),
            Some(Ineligible::Behind(WireLogId { term: 1, index: 11 })),
        );
        let remedy = |blocked: &[RaftId]| {
            let found = obstacle(&status, &[], behind, &blocked.iter().copied().collect());
            found.unwrap().remedy
        };
        assert!(remedy(&[]).contains("peers.json"));
        assert!(remedy(&[2]).starts_with("Open its server port"));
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
