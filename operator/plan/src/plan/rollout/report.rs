//! The planner's stages that wait for a rollout, or report its failure. They change no agent.

use operator_api::crd::PauseBefore;

use super::health::{Health, Member};
use super::{Role, State, Verdict};
use crate::observe::{Agent, ImageCheckState};
use crate::plan::stage::{Decision, Skip};
use crate::plan::{ClusterState, Stall, Step, Waiting};

const NO_TRIAL: Skip = Skip("no agent is on trial");

impl Step {
    /// Whether this step's message reports the failure of a rollout.
    pub fn reports_failure(&self) -> bool {
        matches!(
            self,
            Step::Wait(Waiting::RollbackCheck(_) | Waiting::Retry(_))
                | Step::Stalled(Stall::RolledBack(_) | Stall::NotRolledBack { .. })
        )
    }
}

/// Starts the check of the last good revision. It stops no agent, so it does not wait for a healthy cluster.
pub(crate) fn start_rollback_check(state: &ClusterState<'_>) -> Decision {
    let mut workloads = state.observed.rollout.workloads.iter();
    let due = workloads.find(|(role, workload)| {
        state.rollouts.state(**role).needs_rollback_check()
            && workload.rollback_check == Some(ImageCheckState::Due)
    });
    let (&role, _) = due.ok_or(Skip("no rollback needs a new check"))?;
    Ok(Step::CheckRollback { role })
}

/// Waits while an agent of this role is running the change on trial, until it has passed or has been rolled back.
pub(crate) fn await_verdict(state: &ClusterState<'_>, role: Role) -> Decision {
    let (rollout, facts) = state.rollouts.get(role).ok_or(NO_TRIAL)?;
    match &rollout.state {
        State::Updating(_) if role == Role::NodeAgents && state.rollouts.pauses_daemon_set() => {
            Ok(Step::Wait(Waiting::PausedBefore(PauseBefore::Updating)))
        }
        State::Updating(progress) => {
            let member = progress.agent().and_then(|agent| facts.member(agent));
            let member = member.ok_or(NO_TRIAL)?;
            if awaits_step(state, role, member) {
                return Err(Skip(
                    "the next agent has yet to be started, updated or removed",
                ));
            }
            if let Some(running) = state.observed.agent(&member.name).and_then(Agent::running)
                && member.health == Health::Lost
            {
                return Ok(Step::blocked(Stall::NodeLost {
                    server: member.name.clone(),
                    remedy: running.lost.clone(),
                }));
            }

            Ok(Step::Wait(Waiting::Trial {
                agent: member.name.clone(),
                seconds: progress.trial_time(facts).as_secs(),
                problem: member.health.cause().unwrap_or_default().to_owned(),
                deadline_seconds: facts.deadline.as_secs(),
            }))
        }
        State::CheckingRollback { .. } => failure_of(state, role).ok_or(NO_TRIAL),
        State::Idle
        | State::Checking { .. }
        | State::Refused { .. }
        | State::RollingBack { .. }
        | State::Failed { .. }
        | State::Stuck { .. } => Err(NO_TRIAL),
    }
}

/// Whether the planner still has to start, restart, resize or remove the agent, so that there is no trial to wait for.
fn awaits_step(state: &ClusterState<'_>, role: Role, member: &Member) -> bool {
    // Do not wait for a surplus server. It may never join, and a good change would then fail at the deadline.
    let mut surplus = state.desired.unwanted().iter();
    if surplus.any(|slot| slot.name == member.name) {
        return true;
    }

    // Kubernetes replaces node agents.
    if role == Role::NodeAgents {
        return false;
    }

    let agent = state.agent_of(role, &member.name);
    agent.is_none_or(|agent| agent.running().is_none() || state.is_outdated(role, &member.name))
}

/// The rollout's wait or stall for a server that does not start. None if the rollout is not the cause.
pub(crate) fn explain_stuck_server(state: &ClusterState<'_>, server: &str) -> Option<Step> {
    let agent = match state.rollouts.state(Role::Servers) {
        State::Updating(progress) => progress.agent()?,
        State::CheckingRollback { failure } | State::Stuck { failure, .. } => &failure.agent,
        State::Idle
        | State::Checking { .. }
        | State::Refused { .. }
        | State::RollingBack { .. }
        | State::Failed { .. } => {
            return None;
        }
    };
    if agent != server {
        return None;
    }

    await_verdict(state, Role::Servers)
        .ok()
        .or_else(|| failure_of(state, Role::Servers))
}

/// Reports an unfinished change: one that was rolled back, cannot be rolled back, or is waiting for the check before a retry.
pub(crate) fn unfinished(state: &ClusterState<'_>) -> Decision {
    let mut roles = state.rollouts.states();
    let step = roles.find_map(|(role, rollout)| match rollout {
        State::Checking { .. } => Some(Step::Wait(Waiting::ConfigCheck)),
        _ => failure_of(state, role),
    });
    step.ok_or(Skip("no change has failed or waits for a check"))
}

fn failure_of(state: &ClusterState<'_>, role: Role) -> Option<Step> {
    let rollout = state.rollouts.state(role);
    let failure = Box::new(rollout.failure()?.clone());
    Some(match rollout {
        State::CheckingRollback { .. } => Step::Wait(Waiting::RollbackCheck(failure)),
        _ if failure.verdict == Verdict::Postponed => Step::Wait(Waiting::Retry(failure)),
        State::Stuck { obstacle, .. } => Step::Stalled(Stall::NotRolledBack {
            failure,
            obstacle: obstacle.clone(),
        }),
        _ => Step::Stalled(Stall::RolledBack(failure)),
    })
}
