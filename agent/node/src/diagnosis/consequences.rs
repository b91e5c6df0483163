//! Marks the problems that are only consequences of an absent server, so that users see one message for one cause.
//!
//! The marked problems stay in the list, because programs may look for them by their kind.

use crate::ClusterObservations;
use agent_gossip::Status;
use agent_leader::autopilot::ServerHealth;
use agent_leader::peers::server_addr;
use agent_state::{Check, SERF_HEALTH};
use agent_types::diagnosis::{Kind, Problem, Severity};

/// The problem kinds that report a single unavailable server, the most serious first.
const CAUSES: [Kind; 4] = [
    Kind::ServerDown,
    Kind::DamagedData,
    Kind::ServerUnhealthy,
    Kind::ServerRestarting,
];

/// Appends the failure tolerance warning to the most serious single-server problem, and marks it as caused by that problem.
pub(super) fn merge_tolerance(of_servers: &mut [Problem], tolerance: &mut Problem) {
    // A critical problem means that writes fail, which keeps its own message.
    if tolerance.severity == Severity::Critical {
        return;
    }
    let rank = |problem: &Problem| CAUSES.iter().position(|kind| *kind == problem.kind);
    if let Some(cause) = of_servers.iter_mut().min_by_key(|problem| rank(problem)) {
        cause.what = format!("{} {}", cause.what, tolerance.what);
        tolerance.caused_by = Some(cause.kind);
    }
}

/// Marks the problems about critical nodes and services as consequences, if the only cause is the failed `serfHealth` check of
/// servers that are already reported in `found`.
pub(super) fn mark_checks(
    found: &mut [Problem],
    observed: &ClusterObservations,
    servers: &[ServerHealth],
) {
    let is_reported = |kind: &Kind| found.iter().any(|problem| problem.kind == *kind);
    let others = [Kind::QuorumLost, Kind::FailedMembers];
    let Some(cause) = CAUSES.into_iter().chain(others).find(is_reported) else {
        return;
    };

    let is_explained = |check: &Check| {
        let is_absent_peer = servers
            .iter()
            .any(|server| server.name == check.node && !server.healthy);
        let is_failed_server = observed.members.iter().any(|member| {
            member.name == check.node
                && member.status == Status::Failed
                && server_addr(member).is_some()
        });
        check.check_id == SERF_HEALTH && (is_absent_peer || is_failed_server)
    };
    let (explained, unexplained): (Vec<_>, Vec<_>) = observed
        .critical_checks
        .iter()
        .partition(|check| is_explained(check));
    if explained.is_empty() {
        return;
    }

    for problem in found {
        let has_no_other_cause = match problem.kind {
            Kind::CriticalNodes => unexplained.iter().all(|check| !check.service_id.is_empty()),
            Kind::CriticalServices => unexplained.is_empty(),
            _ => false,
        };
        if has_no_other_cause {
            problem.caused_by = Some(cause);
        }
    }
}
