//! Rule 22: every change is tried on one agent at a time, and a bad one is undone.
//!
//! ```text
//! Checking --passed, or cannot run--> Trying --each agent works without a break--> done
//!    | refused                          | a crash, a refusal, or the deadline
//!    v                                  v
//! Refused                             Failed: all agents return to the last good revision
//! ```
//!
//! [`advance`] computes the next state of each role's [`Trial`], which the driver stores. The planner's stages then
//! restart, resize or reload the agents that differ from the revision which the trial asks for.

pub mod check;
mod member;
mod trial;

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{ClusterState, Desired, Mode, Stall, Step, Waiting};
use crate::observe::{Agent, Observed, Process, Running};
pub use trial::{Failure, Retry, Trial};

/// Agents that share a template. A change reaches the roles in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// The servers.
    Servers,
    /// The clients of `spec.clients`.
    Clients,
    /// The clients of the DaemonSet, which Kubernetes replaces.
    NodeAgents,
}

impl From<Mode> for Role {
    fn from(mode: Mode) -> Role {
        match mode {
            Mode::Server => Role::Servers,
            Mode::Client => Role::Clients,
        }
    }
}

/// What an agent runs with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// Hash of everything that needs a restart or a resize.
    pub template: String,
    /// Hash of the reloadable settings. None if the agents share one file, which cannot change in turns.
    pub settings: Option<String>,
}

/// What the platform knows about one role.
#[derive(Debug, Clone, Default)]
pub struct Workload {
    /// The revision with which an agent starts before its turn.
    pub good: Revision,
    /// Hash of the latest template that has passed its check.
    pub wanted: String,
    /// The stored trial.
    pub trial: Option<Trial>,
    /// Whether the role has agents to protect, and the user has not turned trials off.
    pub is_guarded: bool,
    /// Whether the good template could not be kept, or a new pod would lose the only copy of the data.
    pub is_irreversible: bool,
    /// State of the pod that waits for the cause of a failure to go away.
    pub probe: Option<Probe>,
    /// Some of the changed node agents, by pod name.
    pub sample: BTreeMap<String, Agent>,
    /// Whether some node agents lack the wanted template.
    pub is_updating: bool,
    /// Whether some node agents are not ready.
    pub is_degraded: bool,
}

/// Result of a pod that has the failed template, but runs no agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// It is refused, or lacks a node, an image or a volume.
    Blocked,
    /// All of its containers were created.
    Started,
}

/// Advances the trial of each role into `observed.rollout`. After a failure, `desired` gets the last good revision.
pub fn advance(
    desired: &mut Desired,
    observed: &mut Observed,
    workloads: &BTreeMap<Role, Workload>,
    now: Timestamp,
) {
    for (&role, workload) in workloads.iter().filter(|(_, workload)| workload.is_guarded) {
        let state = ClusterState::new(desired, observed);
        if let Some(trial) = trial::next(&state, role, workload, now) {
            observed.rollout.trials.insert(role, trial);
        }
    }

    // The order of the servers' and clients' restarts follows from these fields.
    let rollout = &mut observed.rollout;
    for (&role, workload) in workloads {
        let is_rolled_back = rollout.is_rolled_back(role);
        let trial = rollout.trials.get(&role);
        let (revision, agents, on_trial) = match role {
            Role::Servers => (
                &mut desired.revision,
                &observed.servers,
                &mut rollout.servers_on_trial,
            ),
            Role::Clients => (
                &mut desired.client_revision,
                &observed.clients,
                &mut rollout.clients_on_trial,
            ),
            Role::NodeAgents => continue,
        };
        *on_trial = !is_rolled_back && trial.is_some_and(Trial::changes_template);
        if is_rolled_back {
            revision.clone_from(&workload.good.template);
        }

        let abandoned = agents.iter().filter(|(_, agent)| {
            agent.is_outdated(revision)
                && !agent.has_template(revision)
                && !agent.has_template(&workload.good.template)
        });
        rollout
            .abandoned
            .extend(abandoned.map(|(name, _)| name.clone()));
    }

    stage_settings(desired, observed, now);
}

/// Decides which reloadable settings count, and which agents may have them.
fn stage_settings(desired: &mut Desired, observed: &mut Observed, now: Timestamp) {
    let trial = observed.rollout.trials.get(&Role::Servers);
    let Some((trial, good)) = trial.and_then(|trial| Some((trial, trial.good.settings.as_ref()?)))
    else {
        observed.rollout.reloadable = observed.holds_spec().then(Vec::new);
        return;
    };

    if !observed.rollout.is_rolled_back(Role::Servers) {
        desired.live_settings = trial.target.settings.clone().unwrap_or_default();
        observed.rollout.reloadable = Some(trial.turns.keys().cloned().collect());
        return;
    }

    desired.live_settings.clone_from(good);
    observed.rollout.reloadable = Some(observed.servers.keys().cloned().collect());
    // A server that the settings have silenced cannot be told to reload, so it restarts.
    for (name, agent) in &mut observed.servers {
        if let (Process::Running(running), None) = (&mut agent.process, &agent.answers)
            && trial.turns.contains_key(name)
            && running.uptime_seconds > now.duration_since(trial.since).as_secs_f64()
        {
            running.revision.push_str("-reloaded");
        }
    }
}

/// Whether all servers work with what the spec asks for, so that the node agents may follow.
pub fn servers_are_updated(desired: &Desired, observed: &Observed) -> bool {
    let mut servers = observed.servers.values().filter_map(Agent::running);
    observed.image_check.is_none()
        && !observed.rollout.trials.contains_key(&Role::Servers)
        && servers.all(|running| !running.is_outdated(&desired.revision))
}

/// Waits while an agent of this role has the change and no verdict. No other agent gets it meanwhile.
pub(super) fn await_verdict(state: &ClusterState<'_>, role: Role) -> Option<Step> {
    let (observed, desired) = (state.observed, state.desired);
    let trial = observed.rollout.trials.get(&role)?;
    if let Some(failure) = &trial.failure {
        return failure
            .is_irreversible
            .then(|| Step::Stalled(Stall::RolledBack(failure.clone())));
    }

    trial.open_turns().find_map(|name| {
        let agent = observed.servers.get(name).or(observed.clients.get(name));
        let running = agent.and_then(Agent::running);
        // Such an agent has yet to be resized or restarted.
        if running.is_some_and(|running| running.is_outdated(&trial.target.template)) {
            return None;
        }

        let problem = running.and_then(Running::problem).unwrap_or_default();
        Some(Step::Wait(Waiting::Trial {
            agent: name.clone(),
            seconds: trial.required(role, desired).as_secs(),
            problem: problem.to_owned(),
            deadline_seconds: desired.update_policy.progress_deadline().as_secs(),
        }))
    })
}

/// Reports a failed trial once its agents have the last good revision again.
pub(super) fn report_failure(state: &ClusterState<'_>) -> Option<Step> {
    let failure = state.observed.rollout.failure()?;
    Some(Step::Stalled(Stall::RolledBack(failure.clone())))
}
