//! Problems of the queried agent itself: a stalled disk, and stuck tasks.

use crate::ClusterObservations;
use agent_leader::peers::server_addr;
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

pub(super) fn problems(observed: &ClusterObservations) -> impl Iterator<Item = Problem> {
    let node = &observed.node;
    let stall = observed.disk_stall.as_ref().map(|call| {
        let (severity, effect) = if is_server(observed) {
(Severity::Critical, "it cannot store writes or votes")
} else {
(Severity::Warning, "changes to its services and checks are blocked")
};
        let what = format!("The disk of {node} is stalled, so {effect}: {call}.");
        let remedy = format!(
            "On {node}, check the disk or the storage system behind it, and the kernel's log. The agent continues by itself when the disk responds; a restart does not help."
        );
        Problem::new(Kind::DiskStalled, severity, what, vec![Step::manual(remedy)])
    });
    let stuck = observed.stuck.as_ref().map(|what| {
        let remedy = format!(
            "Restart the agent on {node}, unless its liveness probe or systemd restarts it. Then report this bug, and attach the agent's log."
        );
        let what = format!("The agent on {node} is stuck: {what}.");
        Problem::new(Kind::Stuck, Severity::Critical, what, vec![Step::manual(remedy)])
    });
    stall.into_iter().chain(stuck)
}

/// Whether a local problem explains why this agent knows no leader.
pub(super) fn explains_missing_leader(observed: &ClusterObservations) -> bool {
    observed.stuck.is_some() || (observed.disk_stall.is_some() && is_server(observed))
}

fn is_server(observed: &ClusterObservations) -> bool {
    let mut members = observed.members.iter();
    members.any(|member| member.name == observed.node && server_addr(member).is_some())
}
