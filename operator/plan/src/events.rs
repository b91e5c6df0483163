//! Builds the Kubernetes Events of a cluster, including one for each step of the manual bootstrap. Pure.

use k8s_openapi::jiff::Timestamp;

use crate::observe::{Agent, Observed, RaftData};
use crate::plan::{ClusterState, Desired, FEDERATED, Step};
use crate::problem::Problem;
use crate::status::{alarms, completed_copy};
use operator_api::crd::{Alarm, ConsulClusterStatus, condition};

/// An Event to publish once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterEvent {
    /// Reason, in CamelCase.
    pub reason: &'static str,
    /// Message.
    pub note: String,
    /// Whether it is a warning.
    pub warning: bool,
}

/// An Event of the type `Warning`.
pub fn warning(reason: &'static str, note: String) -> ClusterEvent {
    ClusterEvent {
        reason,
        note,
        warning: true,
    }
}

/// An Event of the type `Normal`.
pub fn normal(reason: &'static str, note: String) -> ClusterEvent {
    ClusterEvent {
        reason,
        note,
        warning: false,
    }
}

/// The Events for the steps of the manual bootstrap that can be observed now, in order. Empty once no server runs with
/// `-bootstrap`. [`status_changes`] reports the later steps.
pub fn evidence(desired: &Desired, observed: &Observed) -> Vec<ClusterEvent> {
    let state = ClusterState::new(desired, observed);
    let mut events = Vec::new();
    let Some(first) = state.flagged() else {
        return events;
    };
    let agent = state.server(first);
    let started = agent.is(|pod| !pod.uptime().is_zero());
    if started || agent.answers.is_some() {
        events.push(normal(
            "FirstServerStarted",
            format!("{} runs with -server -bootstrap", first.name),
        ));
    }

    let Some(leader) = state.leader.filter(|leader| leader.slot == first) else {
        return events;
    };
    let cluster = state
        .cluster
        .map_or_else(String::new, |id| format!(" of cluster {id}"));
    events.push(normal(
        "LeadershipAcquired",
        format!("{} is the leader{cluster}", first.name),
    ));
    if state.stopping(state.server(first), first) {
        // While the first server is leaving, its view of the other servers is unreliable.
        return events;
    }

    let others = || desired.wanted().iter().filter(|slot| *slot != first);
    // A server is only reported as joined after it responds itself, although the leader may see it
    // earlier.
    let responds = |agent: &Agent| agent.running().is_some() && agent.answers.is_some();
    let started = || others().filter(|slot| responds(state.server(slot)));
    for slot in started() {
        events.push(normal(
            "ServerStarted",
            format!(
                "{} runs with -server, without -bootstrap, and is not the leader",
                slot.name
            ),
        ));
    }

    for slot in started().filter(|slot| leader.answers.sees_alive(&slot.name)) {
        events.push(normal(
            "ServerJoined",
            format!("{} joined, seen by {}", slot.name, first.name),
        ));
    }
    for slot in started().filter(|slot| state.votes(slot)) {
        events.push(normal(
            "PeerAdded",
            format!("{} added {} as a voter", first.name, slot.name),
        ));
    }

    let verified = others().count() > 0
        && others().all(|slot| state.caught_up(slot) && state.behind(slot) == Some(0));
    if verified {
        let note = format!(
            "{}: raft.num_peers = {}, and every server has its last log entry",
            first.name, leader.raft.num_peers
        );
        events.push(normal("ReplicationVerified", note));
    }
    events
}

/// The warning about claims that are being deleted.
pub fn deleted_claims(desired: &Desired, observed: &Observed) -> Option<ClusterEvent> {
    let stall = ClusterState::new(desired, observed).deleted_claims()?;
    Some(warning(stall.reason(), stall.to_string()))
}

/// The Event for a formed cluster with external addresses that is not fully protected.
pub fn exposure(cluster: &operator_api::crd::ConsulCluster) -> Option<ClusterEvent> {
    cluster.status.as_ref()?.cluster_id.as_ref()?;
    Some(warning(
        "UnprotectedAccess",
        crate::security::exposure_warning(cluster)?,
    ))
}

/// The warning that a rollout continues without its gate.
pub fn unguarded_rollout(why: &str) -> ClusterEvent {
    let note = format!("a deleted pod gets the new template before the rollout reaches it: {why}");
    warning("UnguardedRollout", note)
}

/// The warning that a second operator has written the status while this operator was the elected leader.
pub fn second_operator(other: &str, own: &str) -> ClusterEvent {
    warning(
        "SecondOperator",
        format!(
            "the operators {own} and {other} both reconcile this cluster: uninstall one, or let them watch different namespaces"
        ),
    )
}

/// Events for the differences between the stored and the new status.
pub fn status_changes(
    before: Option<&ConsulClusterStatus>,
    after: &ConsulClusterStatus,
) -> Vec<ClusterEvent> {
    let mut events = Vec::new();
    let empty = ConsulClusterStatus::default();
    let before = before.unwrap_or(&empty);
    if let (Some(former), Some(leader)) = (&before.leader, &after.leader)
        && former != leader
        && after.cluster_id.is_some()
    {
        events.push(normal("LeaderChanged", format!("{leader} leads")));
    }

    let holds =
        |status: &ConsulClusterStatus, name: &str| condition::is_true(&status.conditions, name);
    let text = |name: &str| {
        let found = after.conditions.iter().find(|c| c.type_ == name);
        found.map(|c| c.message.clone()).unwrap_or_default()
    };
    for (name, reason) in [
        (condition::BOOTSTRAPPED, "Bootstrapped"),
        (condition::READY, "Ready"),
        (FEDERATED, "Federated"),
    ] {
        if holds(after, name) && !holds(before, name) {
            events.push(normal(reason, text(name)));
        }
    }

    let copied = |status: &ConsulClusterStatus| completed_copy(Some(status)).cloned();
    if let (Some(copied), None) = (copied(after), copied(before)) {
        events.push(normal("DataCopied", copied.message.unwrap_or_default()));
    }

    // Unavailability is expected in two cases, so there is no warning: during the bootstrap, in which a single server restarts,
    // and during a hibernation, which the user requested.
    let promised = holds(before, condition::BOOTSTRAPPED) && !after.is_hibernated();
    if promised && holds(before, condition::AVAILABLE) && !holds(after, condition::AVAILABLE) {
        let note = text(condition::AVAILABLE);
        events.push(warning("Unavailable", note));
    }

    let mut conditions = after.conditions.iter();
    let is_broken = conditions.any(|c| c.type_ == FEDERATED && c.status == "False");
    if holds(before, FEDERATED) && is_broken {
        events.push(warning("FederationDegraded", text(FEDERATED)));
    }

    for foreign_server in &after.foreign {
        if !before
            .foreign
            .iter()
            .any(|known| known.name == foreign_server.name)
        {
            let note = format!(
                "{} at {} belongs to another cluster and was not added",
                foreign_server.name, foreign_server.address
            );
            events.push(warning("ForeignServer", note));
        }
    }
    events.extend(new_alarms(before, after));
    events
}

/// One warning for each alarm that the stored status does not have.
fn new_alarms(before: &ConsulClusterStatus, after: &ConsulClusterStatus) -> Vec<ClusterEvent> {
    let event = |alarm: &Alarm| {
        Some(warning(
            alarms::reason(alarms::kind(&alarm.reason)?),
            format!("{}: {}", alarm.node, alarm.message),
        ))
    };
    let all = after.alarms.iter();
    let new = all.filter(|alarm| !alarms::is_reported(before, alarm));
    new.filter_map(event).collect()
}

/// Events for the problems that the stored status does not list yet, so that each is published once.
pub fn problems(before: Option<&ConsulClusterStatus>, problems: &[Problem]) -> Vec<ClusterEvent> {
    let conditions = before.into_iter().flat_map(|before| &before.conditions);
    let known: Vec<&str> = conditions
        .filter(|c| c.type_ == condition::OBJECTS_APPLIED && c.status == "False")
        .flat_map(|c| c.message.lines())
        .collect();
    let event = |problem: &Problem| warning(problem.kind.reason(), problem.to_string());
    let events = problems.iter().map(event);
    events
        .filter(|event| !known.contains(&event.note.as_str()))
        .collect()
}

/// An Event for each server that repaired its data within the last hour. Kubernetes keeps Events for an hour, so a restarted
/// operator does not republish an expired one.
pub fn repairs(observed: &Observed) -> Vec<ClusterEvent> {
    let event = |(server, agent): (&String, &Agent)| {
        let repair = agent.answers.as_ref()?.last_repair.as_ref()?;
        let at = Timestamp::from_millisecond(repair.unix_ms.try_into().ok()?).ok()?;
        if observed.now.duration_since(at).as_hours() >= 1 {
            return None;
        }

        let what = repair.kind.description();
        let damage = &repair.damage;
        let note = format!("{server} {what} at {at:.0}; check its disk: {damage}");
        Some(warning("DataRepaired", note))
    };
    observed.servers.iter().filter_map(event).collect()
}

/// The Event for a step that changes something or reports a stall. None for other steps.
pub fn step(step: &Step, observed: &Observed) -> Option<ClusterEvent> {
    let reason = match step {
        Step::Reserve { .. } => "BootstrapReserved",
        Step::StartFirst(_) => "StartFirstServer",
        Step::Record { .. } => "ClusterRecorded",
        Step::StartServers(_) => "StartServers",
        Step::StartAgain(_) => "StartAgain",
        Step::RestartDead(launch) => {
            let agent = observed.servers.get(&launch.name);
            match agent.map(|agent| agent.raft_data) {
                Some(RaftData::Present) => "StartWithData",
                _ => "RestartServer",
            }
        }
        Step::Join { .. } => "Join",
        Step::RestartFirstWithoutBootstrap { .. } => "RestartWithoutBootstrap",
        Step::StopUnformed { .. } => "StopUnformed",
        Step::RepairSecondBootstrap { .. } => "RepairSecondBootstrap",
        Step::MoveAside { .. } => "MoveAside",
        Step::ReplaceLostServer { .. } => {
            return Some(warning("ReplaceLostServer", step.to_string()));
        }
        Step::RecoverQuorum(_) => "RecoverQuorum",
        Step::StopCopies { .. } => "StopCopies",
        Step::CloneVolumes { .. } => "CloneVolumes",
        Step::MoveVolumes { .. } => "MoveVolumes",
        Step::TransferLeader { .. } => "TransferLeader",
        Step::RemoveServer { .. } => "RemoveServer",
        Step::ForgetServer { .. } => "ForgetServer",
        Step::RemoveGhost { .. } => "RemoveGhost",
        Step::CheckImage { .. } => "CheckImage",
        Step::CheckConfig { .. } => "CheckConfig",
        Step::CheckRollback { .. } => "CheckRollback",
        Step::ReplaceServer { .. } => "ReplaceServer",
        Step::Resize { .. } => "Resize",
        Step::Reload { .. } => "Reload",
        Step::SetMinQuorum { .. } => "SetMinQuorum",
        Step::StartCopy { .. } => "StartCopy",
        Step::TakeSnapshot { .. } => "TakeSnapshot",
        Step::StartClients(_) => "StartClients",
        Step::StopClient { .. } => "StopClient",
        Step::StopClients => "StopClients",
        Step::Hibernate { .. } => "Hibernate",
        Step::EndHibernation => "Awake",
        Step::Hibernated { .. } => "Hibernated",
        Step::Stalled(_) => return Some(warning("Stalled", step.to_string())),
        Step::Wait(_) | Step::Steady => return None,
    };
    Some(normal(reason, step.to_string()))
}
