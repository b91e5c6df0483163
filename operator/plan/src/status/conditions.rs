//! Computes the conditions. A condition that cannot be observed is `Unknown`, so that a dead cluster does not keep its last
//! `True`.

mod federation;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;

use super::placement::{self, Spread};
use super::{alarms, foreign};
use crate::observe::{BootstrapState, QuotaUse};
use crate::placement::Domain;
use crate::plan::{ClusterState, FEDERATED, Slot, Step, Waiting};
use crate::problem::{Problem, ProblemKind};
use operator_api::crd::{Alarm, ConsulClusterStatus, condition};

/// Reason of `Ready` while nothing more specific keeps the cluster from being ready.
const PROGRESSING: &str = "Progressing";

/// Status, reason and message of a condition.
#[derive(Clone)]
struct ConditionValue {
    status: &'static str,
    reason: &'static str,
    message: String,
}

fn yes(reason: &'static str, message: impl Into<String>) -> ConditionValue {
    ConditionValue {
        status: "True",
        reason,
        message: message.into(),
    }
}

fn no(reason: &'static str, message: impl Into<String>) -> ConditionValue {
    ConditionValue {
        status: "False",
        reason,
        message: message.into(),
    }
}

fn unknown(reason: &'static str, message: impl Into<String>) -> ConditionValue {
    ConditionValue {
        status: "Unknown",
        reason,
        message: message.into(),
    }
}

/// All conditions in a fixed order, without that of [`objects_applied`].
pub(super) fn conditions(
    state: &ClusterState<'_>,
    step: &Step,
    alarms: &[Alarm],
    before: &[Condition],
    now: Timestamp,
    generation: Option<i64>,
) -> Vec<Condition> {
    let available = hibernated(state, step).unwrap_or_else(|| available(state));
    let single = single_cluster(state);
    let bootstrapped = bootstrapped(state, before);
    let consistent = consistent(state, alarms);
    let said = [
        (
            condition::READY,
            ready(step, [&available, &single, &consistent, &bootstrapped]),
        ),
        (condition::RECONCILING, reconciling(state, step)),
        (condition::STALLED, stalled(step)),
        (condition::BOOTSTRAPPED, bootstrapped),
        (condition::SINGLE_CLUSTER, single),
        (condition::AVAILABLE, available),
        (condition::CONSISTENT, consistent),
    ];
    let federated = state
        .desired
        .is_federated
        .then(|| federation::federated(state, step));
    said.into_iter()
        .chain(federated.map(|said| (FEDERATED, said)))
        .chain(claims_intact(state, before).map(|said| (condition::CLAIMS_INTACT, said)))
        .chain(within_quota(state, before).map(|said| (condition::WITHIN_QUOTA, said)))
        .chain(spread(state).map(|said| (condition::SPREAD, said)))
        .map(|(name, said)| to_condition(name, said, before, now, generation))
        .collect()
}

/// The condition for claims that are being deleted. It does not depend on the step, so no other problem or pause hides it.
fn claims_intact(state: &ClusterState<'_>, before: &[Condition]) -> Option<ConditionValue> {
    if let Some(stall) = state.deleted_claims() {
        return Some(no(stall.reason(), stall.to_string()));
    }
    let was_reported = before
        .iter()
        .any(|old| old.type_ == condition::CLAIMS_INTACT);
    was_reported.then(|| {
        yes(
            "NoClaimDeleted",
            "no data is on a claim that is being deleted",
        )
    })
}

fn spread(state: &ClusterState<'_>) -> Option<ConditionValue> {
    Some(match placement::spread(state)? {
        Spread::Enough => yes("Spread", "no node or zone holds a majority of the servers"),
        Spread::Lacking(Domain::Node, text) => no(condition::QUORUM_ON_ONE_NODE, text),
        Spread::Lacking(Domain::Zone, text) => no(condition::QUORUM_IN_ONE_ZONE, text),
        Spread::ZonesUnknown if !state.observed.are_nodes_forbidden => unknown(
            "ZonesUnknown",
            "no node holds a majority of the servers, but their zones are unknown, because a request for their Nodes has failed",
        ),
        Spread::ZonesUnknown => unknown(
            "ZonesUnknown",
            "no node holds a majority of the servers, but their zones are unknown, because the operator cannot read Nodes: set the chart value readNodes=true",
        ),
        Spread::Unknown => unknown("Unscheduled", "not all servers have a node yet"),
    })
}

/// The condition for the state quota. None until a leader has reported its quota. The message has no sizes, because they would
/// change with each write.
fn within_quota(state: &ClusterState<'_>, before: &[Condition]) -> Option<ConditionValue> {
    let remedy = "`agent operator usage state` shows what uses the space: delete data, or raise the memory limit in spec.resources, or spec.stateQuota";
    let was_reported = before
        .iter()
        .any(|old| old.type_ == condition::WITHIN_QUOTA);
    Some(match state.leader.and_then(|leader| leader.answers.quota) {
        Some(QuotaUse::Low) => yes("WithinQuota", "the state is well below its quota"),
        Some(QuotaUse::High) => no(
            "StateLarge",
            format!("the state uses more than three quarters of its quota; {remedy}"),
        ),
        Some(QuotaUse::Full) => no(
            "StateFull",
            format!(
                "the state has reached its quota, so writes that add data are refused; {remedy}"
            ),
        ),
        None if was_reported => unknown("NoAnswer", "no leader reports the size of the state"),
        None => return None,
    })
}

fn to_condition(
    name: &str,
    said: ConditionValue,
    before: &[Condition],
    now: Timestamp,
    generation: Option<i64>,
) -> Condition {
    Condition {
        last_transition_time: condition::transition_time(before, name, said.status, now),
        message: said.message,
        observed_generation: generation,
        reason: said.reason.to_owned(),
        status: said.status.to_owned(),
        type_: name.to_owned(),
    }
}

/// Adds the condition `ObjectsApplied`, or keeps the previous one if the problems are unknown. While the API server refuses a
/// part of the spec, the cluster keeps serving but is not ready.
pub fn add_problems(
    status: &mut ConsulClusterStatus,
    before: Option<&ConsulClusterStatus>,
    problems: Option<&[Problem]>,
    now: Timestamp,
) {
    let before = before.map_or(&[][..], |before| &before.conditions);
    let Some(problems) = problems else {
        let last = before
            .iter()
            .find(|old| old.type_ == condition::OBJECTS_APPLIED);
        status.conditions.extend(last.cloned());
        return;
    };

    let stamp = |name, said| to_condition(name, said, before, now, status.observed_generation);
    let found = stamp(condition::OBJECTS_APPLIED, objects_applied(problems));
    let mut all = status.conditions.iter_mut();
    let steady = all.find(|c| c.type_ == condition::RECONCILING && c.reason == "UpToDate");
    if let Some(steady) = steady
        && !problems.is_empty()
    {
        let message = format!(
            "steady: the cluster matches the spec, except as reported in the condition {}",
            condition::OBJECTS_APPLIED
        );
        steady.message.clone_from(&message);
        status.message = Some(message);
    }

    if let Some(refused) = problems
        .iter()
        .find(|problem| problem.kind == ProblemKind::Refused)
        && let Some(ready) = status
            .conditions
            .iter_mut()
            .find(|c| c.type_ == condition::READY)
        && (ready.status == "True" || ready.reason == PROGRESSING)
    {
        let said = no(refused.kind.reason(), refused.to_string());
        *ready = stamp(condition::READY, said);
    }
    status.conditions.push(found);
}

/// Adds the deadline of a wait to the condition `Reconciling`. It is an absolute time, so that the status does not change during
/// the wait.
pub fn add_deadline(status: &mut ConsulClusterStatus, deadline: Timestamp) {
    let mut conditions = status.conditions.iter_mut();
    if let Some(reconciling) = conditions.find(|found| found.type_ == condition::RECONCILING) {
        let cause = &reconciling.message;
        reconciling.message =
            format!("{cause}; the cluster counts as stalled if this lasts until {deadline:.0}");
    }
}

/// The condition that says whether Kubernetes enforces `spec.deletionProtection`.
pub fn deletion_protected(
    is_enforced: bool,
    before: &[Condition],
    now: Timestamp,
    generation: Option<i64>,
) -> Condition {
    let said = if is_enforced {
        yes("Enforced", "Kubernetes refuses to delete this resource")
    } else {
        no(
            "NotEnforced",
            "spec.deletionProtection has no effect without its admission policy: on Kubernetes 1.30 or later, set the chart value deletionProtection.create=true, or apply the release's deletion-protection.yaml",
        )
    };
    to_condition(condition::DELETION_PROTECTED, said, before, now, generation)
}

/// The value of `ObjectsApplied`, which lists one problem per line.
fn objects_applied(problems: &[Problem]) -> ConditionValue {
    match problems {
        [] => yes("AllApplied", "all objects were applied"),
        [first, others @ ..] => {
            let reason = if others.iter().all(|other| other.kind == first.kind) {
                first.kind.reason()
            } else {
                "SeveralProblems"
            };
            let lines: Vec<_> = problems.iter().map(Problem::to_string).collect();
            no(reason, lines.join("\n"))
        }
    }
}

/// The value of `Ready`. It copies the first of the `needed` conditions that is not `True`. If all are `True`, it is derived from
/// the step.
fn ready(step: &Step, needed: [&ConditionValue; 4]) -> ConditionValue {
    if let Some(unmet) = needed.into_iter().find(|said| said.status != "True") {
        return unmet.clone();
    }
    match step {
        Step::Steady => yes(
            "UpToDate",
            "all servers are caught-up voters of one cluster",
        ),
        Step::Stalled(stall) => no(stall.reason(), stall.to_string()),
        Step::StopClients
        | Step::Hibernate { .. }
        | Step::Wait(Waiting::Backup(_) | Waiting::Hibernation(_)) => {
            no("Hibernating", step.to_string())
        }
        Step::StartCopy { .. } | Step::Wait(Waiting::Copy { .. }) => {
            no("Copying", step.to_string())
        }
        Step::Wait(Waiting::Federation(_)) => no("Federating", step.to_string()),
        other => no(PROGRESSING, other.to_string()),
    }
}

fn reconciling(state: &ClusterState<'_>, step: &Step) -> ConditionValue {
    match step {
        Step::Steady => no("UpToDate", "the cluster matches the spec"),
        Step::Hibernated { .. } => no(condition::HIBERNATED, step.to_string()),
        Step::Stalled(stall) => no("Stalled", stall.to_string()),
        Step::Wait(waiting) => yes("Waiting", waiting.describe(state.observed)),
        other => yes("Step", other.to_string()),
    }
}

fn stalled(step: &Step) -> ConditionValue {
    match step {
        Step::Stalled(stall) => yes(stall.reason(), stall.to_string()),
        _ => no("NotStalled", "the operator can continue"),
    }
}

/// The value of `Available` for a cluster whose servers were stopped, or never started, because of `spec.hibernate`. It tells the
/// user that the servers are missing on purpose.
fn hibernated(state: &ClusterState<'_>, step: &Step) -> Option<ConditionValue> {
    let runs = |slot: &Slot| state.server(slot).running().is_some();
    let told = state.observed.hibernation.is_some() || !state.slots().iter().any(runs);
    let formed = *step != Step::Hibernated { formed: false };
    let message = Step::Hibernated { formed }.to_string();
    (state.desired.hibernate && told).then(|| no(condition::HIBERNATED, message))
}

/// Whether servers are running but none of them responds.
fn silent(state: &ClusterState<'_>) -> bool {
    let running = || state.servers().filter(|agent| agent.running().is_some());
    running().next().is_some() && running().all(|agent| agent.answers.is_none())
}

/// The message for a cluster in which no server responds.
fn silence(state: &ClusterState<'_>) -> String {
    let mut reasons = state
        .slots()
        .iter()
        .map(|slot| (&slot.name, &state.server(slot).silence));
    match (state.desired.lacks_token, reasons.find(|(_, why)| !why.is_empty())) {
        (true, _) => "no server responds to the operator, which has no token: the ACL settings in spec.config deny its requests; enable ACLs with spec.acl instead".to_owned(),
        (false, Some((server, why))) => format!("no server responds; {server}: {why}"),
        (false, None) => "no server responds".to_owned(),
    }
}

fn available(state: &ClusterState<'_>) -> ConditionValue {
    if silent(state) {
        return unknown("NoAnswer", silence(state));
    }
    let impaired = impaired(state);
    let Some(leader) = state.leader else {
        return no("NoLeader", format!("there is no leader{impaired}"));
    };
    match state.unknown_voters() {
        Some(why @ Waiting::Token { .. }) => return unknown("TokenRefused", why.to_string()),
        Some(why) => return unknown("NoAnswer", why.to_string()),
        None => {}
    }
    // Voters that are about to stop or lag slightly also count, because they still accept writes. A new voter may not know its
    // cluster ID yet, if it was queried before the leader.
    let votes_now = |slot: &&Slot| {
        state.votes(slot) && state.server(slot).answers.is_some() && state.foreign(slot).is_none()
    };
    let voters = state.voters();
    let responding = || state.slots().iter().filter(votes_now);
    let message = format!(
        "{} is the leader, {} of {voters} voters respond{impaired}",
        leader.slot.name,
        responding().count()
    );
    let writes = |slot: &&Slot| state.impaired(slot).is_none();
    if writes(&leader.slot) && responding().filter(writes).count() > voters / 2 {
        yes("Quorum", message)
    } else {
        no("NoQuorum", message)
    }
}

/// The servers that cannot take part in a write, with the reasons, to be appended to a message.
fn impaired(state: &ClusterState<'_>) -> String {
    let reason = |slot: &Slot| Some(format!("; {}: {}", slot.name, state.impaired(slot)?));
    let mut text: String = state.slots().iter().filter_map(reason).collect();
    let mut reasons = state
        .slots()
        .iter()
        .filter_map(|slot| state.not_ready(slot));
    if reasons.any(|reason| reason.is_disk_full) {
        text.push_str("; grow the volumes with spec.storage.size");
    }
    text
}

fn consistent(state: &ClusterState<'_>, found: &[Alarm]) -> ConditionValue {
    let lines: Vec<_> = found.iter().map(Alarm::to_string).collect();
    match found.first().and_then(|worst| alarms::kind(&worst.reason)) {
        Some(kind) if kind.is_critical() => no(alarms::reason(kind), lines.join("\n")),
        Some(kind) => yes(alarms::reason(kind), lines.join("\n")),
        None if state.responses().next().is_some() => yes("NoAlarm", "no server has an alarm"),
        None => unknown("NoAnswer", silence(state)),
    }
}

fn bootstrapped(state: &ClusterState<'_>, before: &[Condition]) -> ConditionValue {
    if let Some(flagged) = state.flagged() {
        return no(
            "BootstrapFlagInUse",
            format!("{} runs with -bootstrap", flagged.name),
        );
    }
    if !matches!(state.observed.bootstrap, BootstrapState::Done(_)) {
        return no("NotFormed", "the cluster does not exist yet");
    }
    // Once `Bootstrapped` is true, it stays true during an outage.
    if silent(state) && !condition::is_true(before, condition::BOOTSTRAPPED) {
        return unknown("NoAnswer", silence(state));
    }
    match state.responses().find_map(|answers| state.tagged(answers)) {
        Some(member) => no(
            "BootstrapTagInGossip",
            format!("{} still has the bootstrap tag in gossip", member.name),
        ),
        None => yes("BootstrapComplete", "no server runs with -bootstrap"),
    }
}

fn single_cluster(state: &ClusterState<'_>) -> ConditionValue {
    let Some(cluster) = state.cluster else {
        return unknown("NotFormed", "the cluster does not exist yet");
    };
    if silent(state) {
        return unknown("NoAnswer", silence(state));
    }
    let second = state
        .slots()
        .iter()
        .find_map(|slot| Some((slot, state.foreign(slot)?)));
    if let Some((slot, other)) = second {
        return no(
            "SecondCluster",
            format!("{} belongs to cluster {other}, not to {cluster}", slot.name),
        );
    }
    match foreign(state).as_slice() {
        [] if state.responses().next().is_some() => yes("OneCluster", format!("cluster {cluster}")),
        [] => unknown("NoAnswer", "no server is running"),
        [foreign_server, ..] => no(
            "ForeignServers",
            format!(
                "{} at {} belongs to another cluster and is in the same gossip pool",
                foreign_server.name, foreign_server.address
            ),
        ),
    }
}
