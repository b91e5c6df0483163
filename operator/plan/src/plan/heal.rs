//! Brings servers back into the cluster: restart, repair and join.

use super::cluster_state::{ClusterState, startable};
use super::reconfigure::{outdated, report_abandoned};
use super::rollout::{check, report};
use super::stage::{Decision, NO_LEADER, Skip};
use super::step::KeepReason;
use super::{Slot, Stall, Step};
use crate::observe::{Agent, Process, RaftData, SILENCE_MAX};

/// Waits while the leader does not return its Raft configuration, so that an unreadable configuration is not taken for empty.
pub(super) fn await_raft_configuration(state: &ClusterState<'_>) -> Decision {
    state.leader.ok_or(NO_LEADER)?;
    let wait = state.unknown_voters().map(Step::Wait);
    wait.ok_or(Skip("the leader has returned its Raft configuration"))
}

/// Restarts a server of the cluster whose process is gone, without `-bootstrap`.
///
/// If there is a leader, its configuration says which servers belong to the cluster. Otherwise every server with data may be
/// needed for a quorum, including a voter that is no longer in the spec. Such a voter is also restarted if the leader lacks the
/// quorum to remove it.
pub(super) fn restart_dead(state: &ClusterState<'_>) -> Decision {
    let is_stopped = |slot: &&Slot| state.votes(slot) && state.server(slot).running().is_none();
    let stopped = state.slots().iter().filter(is_stopped).count();
    let lacks_quorum = stopped * 2 >= state.voters();
    let gone = |slot: &&Slot| {
        let agent = state.server(slot);
        let wanted = state.desired.wanted().contains(slot);
        let has_data = agent.raft_data == RaftData::Present;
        let belongs = match state.leader {
            Some(_) if wanted => state.peer(slot).is_some(),
            Some(_) => lacks_quorum && has_data && state.votes(slot),
            None => has_data && (wanted || state.votes(slot)),
        };
        belongs && startable(agent)
    };
    let slot = state.slots().iter().find(gone);
    let slot = slot.ok_or(Skip(
        "no member of the cluster is stopped and can be started",
    ))?;
    Ok(Step::RestartDead(state.launch(slot, true)))
}

/// Restarts agents whose certificate has expired. Servers are restarted one at a time. A reload is impossible, because it has to
/// be requested over TLS. The quorum check is skipped, because such a server accepts no new connections anyway.
pub(super) fn restart_expired(state: &ClusterState<'_>) -> Decision {
    if state.observed.expired.is_empty() {
        return Err(Skip(
            "no agent has an expired certificate that a restart would renew",
        ));
    }

    let has_expired = |slot: &&Slot| state.observed.expired.contains(&slot.name);
    let restarts = |slot: &Slot| {
        let agent = state.server(slot);
        let is_silent = agent.answers.is_none() && agent.stuck().is_none() && !has_expired(&slot);
        agent.is(|running| {
            running.lost.is_empty()
                && (running.stopping || (is_silent && running.uptime() < SILENCE_MAX))
        })
    };
    if state.slots().iter().any(restarts) {
        return Err(Skip("a server is starting or stopping"));
    }
    if let Some(slot) = state.slots().iter().find(has_expired) {
        return Ok(Step::replace_server(slot));
    }
    let mut clients = state.desired.client_slots.iter().filter(has_expired);
    let slot = clients.find(|slot| !state.stopping(state.client(slot), slot));
    let slot = slot.ok_or(Skip(
        "the agents with an expired certificate are stopping or not in the spec",
    ))?;
    Ok(Step::stop_client(slot))
}

/// Moves the data of an accidental second bootstrap server aside, so that it can join this cluster.
pub(super) fn repair_second_bootstrap(state: &ClusterState<'_>) -> Decision {
    let mut skip = Skip("no server belongs to another cluster");
    for slot in state.slots() {
        let Some(cluster) = state.foreign(slot) else {
            continue;
        };
        skip = match kept(state, slot) {
            Some(KeepReason::SeveralVoters) => Skip("the other cluster has several voters"),
            Some(KeepReason::NotAllowed) => Skip("spec.recovery.moveAsideSecondBootstrap is false"),
            Some(KeepReason::NoLeader) => NO_LEADER,
            None => {
                let server = slot.name.clone();
                return Ok(Step::RepairSecondBootstrap { server, cluster });
            }
        };
    }
    Err(skip)
}

/// Why the data of a server of another cluster is not moved aside.
fn kept(state: &ClusterState<'_>, slot: &Slot) -> Option<KeepReason> {
    let answers = state.server(slot).answers.as_ref();
    let voters = answers.map_or(0, |a| a.peers.iter().filter(|peer| peer.voter).count());
    let others = state.server(slot).raft().map_or(0, |raft| raft.num_peers);
    if others > 0 || voters > 1 {
        return Some(KeepReason::SeveralVoters);
    }
    if !state.desired.recovery.move_aside_second_bootstrap {
        return Some(KeepReason::NotAllowed);
    }
    state.leader.is_none().then_some(KeepReason::NoLeader)
}

/// Removes the stale peer of a server that lost its data directory. The server is another node now;
/// the old peer can never vote again and only counts against the quorum.
pub(super) fn remove_stale_peer(state: &ClusterState<'_>) -> Decision {
    let leader = state.leader.ok_or(NO_LEADER)?;
    let step = state.slots().iter().find_map(|slot| {
        let stale_peer = state.stale_peer(slot)?;
        let back = state.foreign(slot).is_none() && state.server(slot).running().is_some();
        back.then(|| Step::RemoveGhost {
            server: slot.name.clone(),
            id: stale_peer.node_id.clone(),
            leader: leader.slot.name.clone(),
        })
    });
    step.ok_or(Skip("no running server of this cluster has a stale peer"))
}

/// Step 3: joins every server that the leader does not see in gossip. Without a leader, the servers
/// with data join each other, so that one can be elected. Servers of another cluster are never
/// joined.
pub(super) fn join(state: &ClusterState<'_>) -> Decision {
    let stateful =
        |slot: &&Slot| state.server(slot).answers.is_some() && state.server(slot).has_state();
    let ours =
        |slot: &&Slot| state.foreign(slot).is_none() && !state.stopping(state.server(slot), slot);
    let anchor = match state.leader {
        Some(leader) => Some(leader.slot),
        None => state.slots().iter().filter(stateful).find(ours),
    };
    let (anchor, seen) = anchor
        .and_then(|slot| Some((slot, state.server(slot).answers.as_ref()?)))
        .ok_or(Skip(
            "no server with the data of this cluster can be joined",
        ))?;
    let apart = |slot: &&Slot| {
        let agent = state.server(slot);
        let needed = state.desired.wanted().contains(slot) || state.votes(slot);
        let Some(answers) = &agent.answers else {
            return false;
        };
        let ready = agent.running().is_some() && (state.leader.is_some() || stateful(slot));
        // Both directions are checked: gossip needs seconds to notice a killed agent, and a server
        // that lost its data knows no members.
        let mutual = seen.sees_alive(&slot.name) && answers.sees_alive(&anchor.name);
        *slot != anchor && needed && ready && ours(slot) && !mutual
    };
    let slot = state.slots().iter().find(apart);
    let slot = slot.ok_or(Skip("no server that could join is missing from gossip"))?;
    Ok(Step::Join {
        agent: slot.name.clone(),
        to: anchor.name.clone(),
        address: anchor.address.clone(),
    })
}

/// Problems that the operator cannot repair. Checked after everything that may heal and before
/// everything that could weaken the cluster.
pub(super) fn report_unrepairable(state: &ClusterState<'_>) -> Decision {
    for slot in state.slots() {
        let agent = state.server(slot);
        if let (Some(found), Some(expected), Some(kept)) =
            (state.foreign(slot), state.cluster, kept(state, slot))
            && (kept != KeepReason::NoLeader || !may_have_leader(state))
        {
            let server = slot.name.clone();
            return Ok(Step::Stalled(Stall::OtherCluster {
                server,
                found,
                expected,
                kept,
            }));
        }
        let wanted = state.desired.wanted().contains(slot);
        if wanted && let Some(step) = start_fails(agent, slot) {
            return Ok(step);
        }
    }

    let stuck = |slot: &Slot| {
        let mut error = state.stuck(slot)?.to_owned();
        if outdated(state, slot) {
            return None;
        }
        if let Some(step) = report::explain_stuck_server(state, &slot.name) {
            return Some(step);
        }
        if let Some(remedy) = super::damage::remedy(state, slot) {
            error = format!("{error}; {remedy}");
        }
        let agent = slot.name.clone();
        Some(Step::Stalled(Stall::Stuck { agent, error }))
    };
    // Look at broken servers first, so that a server that is merely waiting does not hide them.
    let broken = state.wanted().filter(|slot| state.server(slot).is_broken());
    if let Some(step) = broken.chain(state.wanted()).find_map(stuck) {
        // Prefer the result of a pending check, because a new image in the spec may fix the server.
        return Ok(check::result(state).unwrap_or(step));
    }

    quorum_lost(state)
        .or_else(|| report_abandoned(state))
        .or_else(|| node_lost(state))
        .ok_or(Skip("no server is known to need manual repair"))
}

/// The stall for a server on an unreachable machine. The server is not replaced until the user confirms that the machine is off.
fn node_lost(state: &ClusterState<'_>) -> Option<Step> {
    state.slots().iter().find_map(|slot| {
        let mut remedy = state.server(slot).lost()?.to_owned();
        if state.observed.lost_nodes.contains_key(&slot.name) {
            remedy = format!(
                "the server is only replaced once the other servers are healthy, have a quorum, and have lost contact with it; {remedy}"
            );
        }
        let server = slot.name.clone();
        Some(Step::Stalled(Stall::NodeLost { server, remedy }))
    })
}

/// Whether a leader may still be elected: some server belongs to the cluster, or does not respond and so might belong to it.
fn may_have_leader(state: &ClusterState<'_>) -> bool {
    state
        .servers()
        .any(|agent| agent.cluster() == state.cluster || agent.is_silent())
}

/// The stall of an agent that failed to start too often.
pub(super) fn start_fails(agent: &Agent, slot: &Slot) -> Option<Step> {
    match &agent.process {
        Process::Exited(exited) if !startable(agent) => Some(Step::Stalled(Stall::StartFails {
            agent: slot.name.clone(),
            times: exited.failed_starts,
            error: exited.error.clone(),
        })),
        Process::Exited(_) | Process::Absent | Process::Running(_) => None,
    }
}

/// Handles a lost quorum: there is no leader, and too few voters have their data to elect one. The quorum only counts as lost
/// once every running server either responds or is on a lost machine.
fn quorum_lost(state: &ClusterState<'_>) -> Option<Step> {
    if state.leader.is_some() {
        return None;
    }
    let unknown = |agent: &Agent| agent.is_silent() && agent.lost().is_none();
    if state.servers().any(unknown) {
        return None;
    }
    if state.voters() == 0 {
        return node_lost(state).or_else(|| data_beyond_spec(state));
    }

    // A machine may be cut off only from the platform. If gossip still sees its server alive, that server may be the leader.
    let lives = |slot: &Slot| {
        state.server(slot).lost().is_some()
            && state
                .responses()
                .any(|answers| answers.sees_alive(&slot.name))
    };
    if state.slots().iter().any(lives) {
        return None;
    }

    let quorum = state.lost_quorum()?;
    let lost = state.slots().iter();
    let lost = lost.filter(|slot| state.server(slot).lost().is_some());
    Some(
        super::recovery::recover_quorum(state).unwrap_or_else(|offer| {
            Step::Stalled(Stall::QuorumLost {
                voters: quorum.voters,
                alive: quorum.alive,
                needed: quorum.needed(),
                offer,
                lost: lost.map(|slot| slot.name.clone()).collect(),
            })
        }),
    )
}

/// The stall for a cluster in which only servers beyond `spec.servers` have data, so that the voters are unknown.
///
/// Those servers may have left long ago, or have been dropped in a recovery. A majority of them could elect a leader that lacks
/// the latest writes, so they are only started if the spec asks for them.
fn data_beyond_spec(state: &ClusterState<'_>) -> Option<Step> {
    let has_state = |slot: &Slot| state.server(slot).has_state();
    if state.wanted().any(has_state) {
        return None;
    }
    let last = state.slots().iter().rposition(has_state)?;
    let servers = state.slots().iter().filter(|slot| has_state(slot));
    Some(Step::Stalled(Stall::DataBeyondSpec {
        servers: servers.map(|slot| slot.name.clone()).collect(),
        // Round up to an odd number, because `spec.servers` must be odd.
        count: (last + 1) | 1,
    }))
}
