//! Computes the status of a `ConsulCluster` from the observed state and the chosen step. Pure.

pub mod alarms;
mod conditions;
mod placement;
mod summary;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::observe::{Answers, BootstrapState, GossipStatus, Observed, RaftRole};
use crate::plan::{ClusterState, Desired, Slot, Stall, Step, Waiting};
use operator_api::crd::{
    BootstrapRecord, ConsulCluster, ConsulClusterStatus, Copied, Foreign, JobPhase, LostServer,
    MemberRole, MemberStatus, Phase,
};
use operator_api::k8s::non_empty;

pub use conditions::{add_deadline, add_problems, deletion_protected};
pub use summary::summarize;

/// The status for this observation and step.
///
/// The previous status provides the transition times of the conditions, and the cluster ID, which
/// never changes.
pub fn status(
    cluster: &ConsulCluster,
    desired: &Desired,
    observed: &Observed,
    step: &Step,
    now: Timestamp,
) -> ConsulClusterStatus {
    let state = ClusterState::new(desired, observed);
    let before = cluster.status.clone().unwrap_or_default();
    let generation = cluster.metadata.generation;
    let (alarms, mut remedies) = alarms::alarms(&state);
    if let Step::Stalled(stall) = step {
        remedies.splice(..0, stall.remedy());
    }
    let conditions =
        conditions::conditions(&state, step, &alarms, &before.conditions, now, generation);

    let wanted = desired.wanted();
    let ready = wanted.iter().filter(|slot| state.caught_up(slot)).count();
    let exists = |slot: &&Slot| observed.servers.get(&slot.name).is_some_and(exists);
    let recorded = match &observed.bootstrap {
        BootstrapState::Done(id) => Some(id.to_string()),
        BootstrapState::Open | BootstrapState::Reserved(_) => None,
    };
    let reserved = match &observed.bootstrap {
        BootstrapState::Reserved(name) => Some(BootstrapRecord {
            name: name.clone(),
            ..BootstrapRecord::default()
        }),
        BootstrapState::Open | BootstrapState::Done(_) => None,
    };

    ConsulClusterStatus {
        observed_generation: generation,
        phase: Some(continued(before.phase, phase(&state, step), &state, step)),
        message: Some(step.describe(observed)),
        cluster_id: before.cluster_id.or(recorded),
        bootstrap_server: before.bootstrap_server.or(reserved),
        servers: count(desired.server_slots.iter().filter(exists).count()),
        ready_servers: count(ready),
        ready: Some(match state.unknown_voters() {
            Some(_) => format!("?/{}", desired.servers),
            None => format!("{ready}/{}", desired.servers),
        }),
        voters: state
            .unknown_voters()
            .map_or(count(state.voters()), |_| before.voters),
        failure_tolerance: placement::failure_tolerance(&state).map(count),
        clients: count(members(&state)),
        leader: state.leader.map(|leader| leader.slot.name.clone()),
        // Keep the last known version while no server responds, as during a hibernation.
        version: version(&state).or(before.version),
        last_log_index: state.leader.map(|leader| index(leader.raft.last_log_index)),
        flagged: state.flagged().map(|slot| slot.name.clone()),
        members: desired
            .server_slots
            .iter()
            .filter_map(|slot| member(&state, slot))
            .collect(),
        foreign: foreign(&state),
        alarms,
        remedies,
        lost_servers: lost_servers(observed),
        conditions,
        ..before
    }
}

fn lost_servers(observed: &Observed) -> Vec<LostServer> {
    let lost_nodes = observed.lost_nodes.iter();
    lost_nodes
        .map(|(server, lost)| LostServer {
            server: server.clone(),
            node: lost.node.clone(),
            since: Time(lost.since),
        })
        .collect()
}

fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

fn index(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Whether the server has a process or data.
fn exists(agent: &crate::observe::Agent) -> bool {
    agent.running().is_some() || agent.raft_data != crate::observe::RaftData::Absent
}

/// Number of running clients that the leader sees alive.
fn members(state: &ClusterState<'_>) -> usize {
    let Some(leader) = state.leader else { return 0 };
    let alive = |slot: &&Slot| {
        state.client(slot).running().is_some() && leader.answers.sees_alive(&slot.name)
    };
    state.desired.client_slots.iter().filter(alive).count()
}

/// Oldest version that a server runs.
fn version(state: &ClusterState<'_>) -> Option<String> {
    let versions = state.responses().map(|answers| &answers.version);
    versions
        .filter(|version| !version.is_empty())
        .min_by_key(|version| crate::plan::release::numbers(version))
        .cloned()
}

fn member(state: &ClusterState<'_>, slot: &Slot) -> Option<MemberStatus> {
    let agent = state.observed.servers.get(&slot.name)?;
    if !exists(agent) {
        return None;
    }
    let answers = agent.answers.as_ref();
    let revision = agent.running().map(|running| running.revision.clone());
    let location = state.observed.placement.0.get(&slot.name);
    Some(MemberStatus {
        name: slot.name.clone(),
        node_id: answers.and_then(|answers| non_empty(&answers.node_id)),
        address: Some(slot.address.clone()),
        pod: None,
        pod_uid: None,
        node: location.map(|location| location.node.clone()),
        zone: location.and_then(|location| location.zone.clone()),
        role: role(state, slot),
        last_log_index: agent.raft().map(|raft| index(raft.last_log_index)),
        bootstrap_flag: agent.flagged(),
        revision: revision.filter(|revision| !revision.is_empty()),
        cluster_id: agent.cluster().map(|id| id.to_string()),
    })
}

fn role(state: &ClusterState<'_>, slot: &Slot) -> Option<MemberRole> {
    let agent = state.server(slot);
    let raft = agent.raft()?;
    Some(if state.foreign(slot).is_some() {
        MemberRole::Foreign
    } else if raft.role == RaftRole::Leader
        && state.leader.is_some_and(|leader| leader.slot == slot)
    {
        MemberRole::Leader
    } else {
        match state.peer(slot) {
            Some(peer) if peer.voter => MemberRole::Voter,
            Some(_) => MemberRole::Learner,
            None => MemberRole::Left,
        }
    })
}

/// Servers in the gossip pool that belong to other clusters. Servers of this resource are excluded, because `members` lists them.
fn foreign(state: &ClusterState<'_>) -> Vec<Foreign> {
    let Some(cluster) = state.cluster else {
        return Vec::new();
    };
    let is_ours = |answers: &&Answers| answers.cluster == Some(cluster);
    let mut foreign: Vec<Foreign> = state
        .responses()
        .filter(is_ours)
        .flat_map(|answers| &answers.members)
        .filter(|member| member.server && member.status == GossipStatus::Alive)
        .filter(|member| member.cluster.is_some_and(|id| id != cluster))
        .filter(|member| !state.has_slot(&member.name))
        .map(|member| Foreign {
            name: member.name.clone(),
            address: member.address.clone(),
            cluster_id: member.cluster.map(|id| id.to_string()),
        })
        .collect();

    foreign.sort_by(|a, b| a.name.cmp(&b.name));
    foreign.dedup_by(|a, b| a.name == b.name);
    foreign
}

/// Whether any server may have data of a cluster.
fn has_data(state: &ClusterState<'_>) -> bool {
    let present = |slot: &Slot| state.server(slot).raft_data == crate::observe::RaftData::Present;
    state.slots().iter().any(present)
}

/// Keeps the previous phase, such as `Updating` or `Scaling`, while the operator waits for a server that it has stopped or
/// started for that change. The phase would otherwise be `Healing`. Only applies while there is a leader.
fn continued(before: Option<Phase>, now: Phase, state: &ClusterState<'_>, step: &Step) -> Phase {
    // A scale-up with a retained volume also uses `StartAgain`, which would otherwise show as `Rotating`.
    if matches!(step, Step::StartAgain(_))
        && matches!(before, Some(Phase::Running | Phase::Scaling))
    {
        return Phase::Scaling;
    }
    let awaits_server = now == Phase::Healing
        && matches!(step, Step::Wait(_) | Step::Join { .. })
        && state.leader.is_some();
    match before {
        Some(planned @ (Phase::Rotating | Phase::Updating | Phase::Scaling)) if awaits_server => {
            planned
        }
        _ => now,
    }
}

/// The phase that corresponds to the step.
fn phase(state: &ClusterState<'_>, step: &Step) -> Phase {
    let forming =
        state.leader.is_none() && !matches!(state.observed.bootstrap, BootstrapState::Done(_));
    let flagged = state.flagged().is_some();
    let rests = matches!(
        step,
        Step::Stalled(_)
            | Step::StopCopies { .. }
            | Step::Wait(Waiting::Paused | Waiting::PausedBefore(_))
    );
    if state.observed.hibernation.is_some() && !state.desired.hibernate && !rests {
        return Phase::Waking;
    }
    match step {
        Step::Reserve { .. } => Phase::Preparing,
        Step::StartFirst(_) | Step::Record { .. } | Step::StopUnformed { .. } => {
            Phase::Bootstrapping
        }
        Step::StartServers(_) if flagged => Phase::Expanding,
        Step::Join { .. } if flagged => Phase::Joining,
        Step::RestartFirstWithoutBootstrap { .. } | Step::StartAgain(_) => Phase::Rotating,
        Step::StartClients(_) | Step::SetMinQuorum { .. } | Step::StartCopy { .. } => {
            Phase::Settling
        }
        Step::RepairSecondBootstrap { .. } | Step::RemoveGhost { .. } | Step::MoveAside { .. } => {
            Phase::Repairing
        }
        Step::StopCopies { .. } | Step::CloneVolumes { .. } | Step::MoveVolumes { .. } => {
            Phase::Adopting
        }
        Step::RecoverQuorum(_) | Step::ReplaceLostServer { .. } => Phase::Healing,
        Step::TakeSnapshot { .. } | Step::Wait(Waiting::Snapshot { .. }) => Phase::Updating,
        Step::StartServers(_) | Step::RemoveServer { .. } | Step::ForgetServer { .. } => {
            Phase::Scaling
        }
        Step::CheckImage { .. }
        | Step::CheckConfig { .. }
        | Step::CheckRollback { .. }
        | Step::ReplaceServer { .. }
        | Step::TransferLeader { .. }
        | Step::Resize { .. }
        | Step::Reload { .. }
        | Step::StopClient { .. } => Phase::Updating,
        Step::StopClients | Step::Hibernate { .. } => Phase::Hibernating,
        Step::Hibernated { .. } => Phase::Hibernated,
        Step::EndHibernation => Phase::Waking,
        Step::RestartDead(_) if forming => Phase::Adopting,
        Step::RestartDead(_) | Step::Join { .. } => Phase::Healing,
        Step::Steady => Phase::Running,
        Step::Stalled(_) => Phase::Stalled,
        Step::Wait(waiting) => match waiting {
            Waiting::Paused | Waiting::PausedBefore(_) => Phase::Paused,
            Waiting::FlagInGossip { .. } | Waiting::Member(_) | Waiting::Copy { .. } => {
                Phase::Settling
            }
            Waiting::Federation(_) => Phase::Settling,
            Waiting::Blocked(stall) => match **stall {
                Stall::CopyFailed { .. } => Phase::Settling,
                Stall::RequestFailed { .. } if forming => Phase::Preparing,
                _ if forming && !flagged && has_data(state) => Phase::Adopting,
                _ if forming => Phase::Bootstrapping,
                _ if flagged => Phase::Expanding,
                Stall::Stuck { .. } | Stall::NodeLost { .. } => Phase::Healing,
                _ => Phase::Updating,
            },
            Waiting::Address(_) if forming => Phase::Preparing,
            Waiting::Address(_) => Phase::Updating,
            Waiting::Death(_) => Phase::Scaling,
            Waiting::Replacement { .. } => Phase::Healing,
            Waiting::Backup(_) | Waiting::Hibernation(_) => Phase::Hibernating,
            Waiting::Unsafe(_) if !flagged => Phase::Updating,
            Waiting::ImageCheck(_)
            | Waiting::ConfigCheck
            | Waiting::Trial { .. }
            | Waiting::RollbackCheck(_)
            | Waiting::Retry(_)
            | Waiting::Resize { .. }
            | Waiting::Security
            | Waiting::NodeAgents(_)
            | Waiting::DaemonSet { .. } => Phase::Updating,
            Waiting::Leader | Waiting::Answer(_) if forming && !flagged && has_data(state) => {
                Phase::Adopting
            }
            Waiting::Token { .. } if flagged => Phase::Bootstrapping,
            Waiting::Leader | Waiting::Answer(_) if forming => Phase::Bootstrapping,
            Waiting::Answer(_) | Waiting::Peer(_) if flagged => Phase::Joining,
            Waiting::Voters { .. } | Waiting::Replication { .. } | Waiting::NotReady { .. }
                if flagged =>
            {
                Phase::Verifying
            }
            Waiting::Exit(_) if flagged => Phase::Rotating,
            _ => Phase::Healing,
        },
    }
}

/// The record of a completed data copy. While it exists, nothing is copied again.
pub fn completed_copy(status: Option<&ConsulClusterStatus>) -> Option<&Copied> {
    let copied = status?.copied.as_ref()?;
    (copied.phase == JobPhase::Completed).then_some(copied)
}

#[cfg(test)]
mod tests;
