//! The state machine of a rollout. Each role has one: the servers, the clients and the node agents.
//!
//! [`Rollout::advance`] computes the next state from [`Facts`]. [`Rollouts`] advances the roles in order, and derives
//! every [`Target`] from their states (`targets.rs`). The planner restarts, resizes or reloads an agent that differs from its
//! target, as soon as that is safe.
//!
//! One call may take several transitions. In each state, the first row that applies decides.
//!
//! | state | condition | next state |
//! | --- | --- | --- |
//! | any | the spec asks for the last good revision | `Idle` |
//! | any | the spec was edited, or the user asks for a retry | `Checking` |
//! | any with a failure | the failure's time for a retry has come | `Checking` |
//! | `CheckingRollback`, `Stuck` | the failed agent was only late, and now works with the change | `Checking` |
//! | `RollingBack` | there is no quorum, and the failed server cannot start with the last good revision | `Checking` |
//! | `Checking` | the change has failed its check | `Refused` |
//! | `Checking`, `Refused` | the change has passed its check | `Updating` |
//! | `Updating` | every agent has passed its turn | `Idle` |
//! | `Updating` | a turn has failed | `CheckingRollback` |
//! | `CheckingRollback` | only reloadable settings have changed, which need no check | `RollingBack` |
//! | `CheckingRollback`, `Stuck` | the rollback would lose data | `Stuck` |
//! | `CheckingRollback`, `Stuck` | the quorum needs the failed server: see `skips_rollback_check` | `RollingBack` |
//! | `CheckingRollback`, `Stuck` | the last good revision has passed its check | `RollingBack` |
//! | `CheckingRollback`, `Stuck` | the last good revision has failed its check | `Stuck` |
//! | `RollingBack` | every agent is back | `Failed` |
//!
//! - A change in `Refused` continues automatically if the cause goes away.
//! - After a complete rollout, the driver makes the change the last good revision.
//! - A revert needs no turns. The planner still waits for its check before it stops a working agent.
//! - A retry does not wait for the end of a rollback, because the change may be the only revision that can start.
//!
//! In `Updating`, the agents take turns: one agent gets the change, and passes its turn by working with it for some time.
//! `progress.rs` has the details.

#[cfg(test)]
mod exploration;
mod invariants;
mod progress;
mod roles;
mod targets;
mod turn;

use std::time::Duration;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::health::{Health, Member, Presence};
use super::{Revision, Role};
use crate::observe::Crash;
use progress::Outcome;
pub use progress::Progress;
pub use roles::Rollouts;
pub(super) use roles::SpecFacts;
pub use targets::Target;

/// Pause before the first automatic retry.
const RETRY_PAUSE_MIN: SignedDuration = SignedDuration::from_mins(2);

/// Longest pause between automatic retries.
const RETRY_PAUSE_MAX: SignedDuration = SignedDuration::from_hours(4);

/// Factor by which the pause grows after each retry. It is large, because each attempt may keep an agent down until the deadline.
const RETRY_PAUSE_FACTOR: i32 = 4;

/// Number of automatic retries after which a change that is postponed again counts as overdue.
const POSTPONEMENTS_MAX: u32 = 2;

/// Maximum number of automatic retries in a single-server cluster, where each attempt could cause an outage until the deadline.
const SINGLE_SERVER_RETRIES_MAX: u32 = 1;

/// The rollout of one change in one role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rollout {
    /// The change that is being rolled out.
    pub change: Change,
    /// Number of automatic retries of this change so far.
    pub retries: u32,
    /// The state of the rollout.
    pub state: State,
}

/// The revision that the user requests. If any field differs, it is a new change and the rollout starts over.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// Hash of everything that needs a restart or a resize.
    pub template: String,
    /// Hash of the settings that a running agent can reload.
    pub settings: String,
    /// A value that the user changes to request a retry. A different value counts as a new change, which resets `retries` to 0.
    pub retry_token: String,
}

/// The states of a rollout.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// No change is pending, or all agents have been updated successfully.
    #[default]
    Idle,
    /// No agent gets the change before it has passed its check.
    Checking {
        /// The agent that was being updated, or had failed, when this change or retry arrived. If the check fails, this agent is
        /// rolled back. If the agent does not respond, it is the first to be reloaded.
        interrupted: Option<String>,
    },
    /// The change has failed its check. The interrupted agent is rolled back once the last good revision has passed its own
    /// check. Agents that were successfully updated to an earlier edit of the spec keep that edit.
    Refused {
        /// As in `Checking`, or a node agent that an earlier edit has broken since.
        interrupted: Option<String>,
    },
    /// The agents get the change one at a time.
    Updating(Progress),
    /// The change has failed. The agents keep it until the last good revision has passed its check.
    CheckingRollback {
        /// The failure that ended the update.
        failure: Failure,
    },
    /// The change has failed, and the agents return to the last good revision.
    RollingBack {
        /// The failure that ended the update.
        failure: Failure,
    },
    /// The change has failed, and all agents have the last good revision.
    Failed {
        /// The failure that ended the update.
        failure: Failure,
    },
    /// The change has failed, and cannot be rolled back. Every agent keeps its current revision.
    Stuck {
        /// The failure that ended the update.
        failure: Failure,
        /// What prevents the rollback.
        obstacle: Obstacle,
    },
}

/// Why the update of an agent has failed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    /// Node name of the agent.
    pub agent: String,
    /// Description of the failure.
    pub cause: String,
    /// The crash, if the turn failed because of one.
    pub crash: Option<Crash>,
    /// Whether the agent only missed the deadline because its pod was pending or blocked.
    pub was_late: bool,
    /// Whether the change is to blame.
    pub verdict: Verdict,
    /// When the turn failed.
    pub at: Timestamp,
    /// When the next automatic retry is scheduled, if there is one.
    pub retry_at: Option<Timestamp>,
}

/// Whether a failed turn is blamed on the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    /// There is evidence against the change: the agent crashed, rejected the change, or ran but stayed unready. The cluster is
    /// `Stalled` until the user edits the spec or requests a retry.
    Broken,
    /// There is no evidence against the change, but the deadline has passed, or the change was postponed too often. The cluster
    /// is `Stalled` until the automatic retry. A single server gets only one such retry.
    Overdue,
    /// The turn ended early, without evidence against the change. The cluster is `Reconciling` until the automatic retry.
    Postponed,
}

/// Why a change cannot be rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Obstacle {
    /// The last good template is lost, or an agent's data would be lost or unreadable. See [`Facts::can_restore_template`].
    Irreversible,
    /// The last good revision has failed its check, for this reason.
    CannotStart(String),
}

/// Result of the check of a revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Check {
    /// There is no result yet.
    Pending,
    /// The revision may be used. A check that cannot run at all also counts as passed, and is reported to the user.
    Passed,
    /// An agent with the revision would not start now, for this reason.
    Failed(String),
}

/// Everything that the machine knows about one role, at one moment.
#[derive(Debug, Clone)]
pub struct Facts {
    /// The role of the members.
    pub role: Role,
    /// The time of the observation.
    pub now: Timestamp,
    /// The last revision with which all agents have worked.
    pub good: Revision,
    /// What the spec asks for.
    pub change: Change,
    /// The result of the change's check. For clients and node agents, it only passes once the servers have been updated. It
    /// always refers to the current spec, but does not yet reflect an automatic retry that starts in this call.
    pub check: Check,
    /// The check of the last good revision.
    pub rollback_check: Check,
    /// False if the last good template is lost, or an agent would lose its data or could not read it with that template.
    pub can_restore_template: bool,
    /// The agents, from the lowest ordinal to the highest.
    pub members: Vec<Member>,
    /// Whether agents outside of `members` still lack the change: node agents that Kubernetes has not replaced yet, or agents
    /// that have not been started.
    pub awaits_other_agents: bool,
    /// Whether the members are servers, and whether they have a quorum.
    pub quorum: Quorum,
    /// How long the first agent must work with the change.
    pub first_trial_time: Duration,
    /// How long each further agent must work with it.
    pub later_trial_time: Duration,
    /// `updatePolicy.progressDeadlineSeconds`. It applies separately to the time that an agent is pending or blocked, and to the
    /// time that it runs without passing its turn. Time in which the agent is starting, stopping or lost does not count.
    pub deadline: Duration,
}

/// The quorum among the members of a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quorum {
    /// The members are clients or node agents, which do not depend on each other.
    NotNeeded,
    /// Most servers respond.
    Present,
    /// Most servers do not respond, so none of them can become ready.
    Missing,
}

impl Rollout {
    /// Takes all transitions that the facts allow.
    #[must_use]
    pub fn advance(mut self, facts: &Facts) -> Rollout {
        if !facts.changes_template() && !facts.changes_settings() {
            return Rollout::default();
        }

        if self.change != facts.change {
            self = Rollout {
                change: facts.change.clone(),
                retries: 0,
                state: self.state.begin_again(),
            };
        }

        if self.is_retry_due(facts) {
            // Stop here, because `facts.check` is still the result for the failed attempt.
            return Rollout {
                retries: self.retries.saturating_add(1),
                state: self.state.begin_again(),
                ..self
            };
        }

        // The loop terminates because no transition leads back to an earlier state, and each agent can pass only once per call.
        loop {
            let next = self.transition(facts);
            if next == self.state {
                return self;
            }
            invariants::assert_transition(&self, &next, facts);
            self.state = next;
        }
    }

    fn is_retry_due(&self, facts: &Facts) -> bool {
        let Some(failure) = self.state.failure() else {
            return false;
        };

        if failure.retry_at.is_some_and(|at| at <= facts.now) {
            return true;
        }
        let Some(member) = facts.member(&failure.agent) else {
            return false;
        };

        match self.state {
            // No rollback has happened yet, so retry if the agent was only late and now works with the change.
            State::CheckingRollback { .. } | State::Stuck { .. } => {
                let is_working = matches!(member.health, Health::Working(_));
                failure.was_late && is_working && facts.has_spec_template(member)
            }
            // The last good revision may be unable to start too, because its check cannot always run. If that causes an outage,
            // retry the change although it has failed.
            State::RollingBack { .. } => {
                let is_blocked = matches!(member.health, Health::Blocked(_));
                let has_paused = facts.now.duration_since(failure.at) >= self.retry_pause();
                facts.quorum == Quorum::Missing
                    && facts.changes_template()
                    && facts.has_good_template(member)
                    && is_blocked
                    && has_paused
            }
            _ => false,
        }
    }

    /// The state after one transition. It is the present state if none applies.
    fn transition(&self, facts: &Facts) -> State {
        match &self.state {
            State::Checking { interrupted } | State::Refused { interrupted } => match facts.check {
                Check::Pending => self.state.clone(),
                Check::Passed => State::Updating(Progress::begin(interrupted.as_deref(), facts)),
                Check::Failed(_) => State::Refused {
                    interrupted: interrupted.clone().or_else(|| broken_node_agent(facts)),
                },
            },
            State::Updating(progress) => self.update(progress, facts),
            State::CheckingRollback { failure } | State::Stuck { failure, .. } => {
                self.decide_rollback(failure, facts)
            }
            State::RollingBack { failure } if is_rolled_back(failure, facts) => {
                // Count the pause before a retry from the end of the rollback, not from the failure.
                let failure = self.schedule_retry(failure.clone(), facts);
                State::Failed { failure }
            }
            State::Idle | State::RollingBack { .. } | State::Failed { .. } => self.state.clone(),
        }
    }

    fn update(&self, progress: &Progress, facts: &Facts) -> State {
        match progress.clone().advance(facts) {
            Outcome::Open(progress) => State::Updating(progress),
            Outcome::Complete => State::Idle,
            Outcome::Failed(mut failure) => {
                let is_postponed_too_often =
                    self.retries >= POSTPONEMENTS_MAX || !self.has_retries_left(facts);
                if failure.verdict == Verdict::Postponed && is_postponed_too_often {
                    failure.verdict = Verdict::Overdue;
                }
                let failure = self.schedule_retry(failure, facts);
                State::CheckingRollback { failure }
            }
        }
    }

    fn schedule_retry(&self, failure: Failure, facts: &Facts) -> Failure {
        let is_retried = match failure.verdict {
            Verdict::Broken => false,
            Verdict::Overdue => self.has_retries_left(facts),
            Verdict::Postponed => true,
        };

        let at = facts.now.checked_add(self.retry_pause()).ok();
        Failure {
            retry_at: if is_retried { at } else { None },
            ..failure
        }
    }

    fn has_retries_left(&self, facts: &Facts) -> bool {
        !facts.has_single_server() || self.retries < SINGLE_SERVER_RETRIES_MAX
    }

    fn retry_pause(&self) -> SignedDuration {
        let factor = RETRY_PAUSE_FACTOR.saturating_pow(self.retries);
        RETRY_PAUSE_MIN.saturating_mul(factor).min(RETRY_PAUSE_MAX)
    }

    fn decide_rollback(&self, failure: &Failure, facts: &Facts) -> State {
        let failure = failure.clone();

        // Settings are reverted by a reload, which stops no agent and needs no check.
        if !facts.changes_template() {
            return State::RollingBack { failure };
        }
        if !facts.can_restore_template {
            return State::Stuck {
                failure,
                obstacle: Obstacle::Irreversible,
            };
        }

        if skips_rollback_check(&failure, facts) {
            return State::RollingBack { failure };
        }

        match &facts.rollback_check {
            Check::Passed => State::RollingBack { failure },
            // Keep the state, so that a `Stuck` rollout stays `Stuck` while an expired check is repeated.
            Check::Pending => self.state.clone(),
            Check::Failed(cause) => State::Stuck {
                failure,
                obstacle: Obstacle::CannotStart(cause.clone()),
            },
        }
    }
}

/// A node agent that cannot start with the template of an earlier edit. Kubernetes keeps replacing pods after an update was
/// interrupted, so this agent may never have had a turn.
fn broken_node_agent(facts: &Facts) -> Option<String> {
    if facts.role != Role::NodeAgents {
        return None;
    }

    let mut members = facts.members.iter();
    let broken =
        members.find(|member| member.health.cannot_start() && !facts.has_good_template(member))?;
    Some(broken.name.clone())
}

/// Whether the rollback starts without a passed check, because the quorum needs the failed server. The target of every agent
/// becomes `Good`, but the planner stops no working server until the failed one is back. Restarting the failed server therefore
/// takes the place of the check.
fn skips_rollback_check(failure: &Failure, facts: &Facts) -> bool {
    let Some(member) = facts.member(&failure.agent) else {
        return false;
    };
    if member.responds() {
        return false;
    }

    // Without a quorum, a crash-looping server is rolled back whatever the check says, because a crash loop does not end by
    // itself. A blocked pod may still start, so it keeps the change if the check fails.
    let has_nothing_to_lose =
        matches!(member.health, Health::Broken(_)) && facts.quorum == Quorum::Missing;
    // If another server is down, do not wait for the check. Its pod may be on the failed node and never produce a result.
    let cannot_wait =
        facts.other_server_down(member).is_some() && facts.rollback_check == Check::Pending;
    has_nothing_to_lose || cannot_wait
}

/// Whether every agent has the last good revision, and the failed one responds again or no longer exists.
fn is_rolled_back(failure: &Failure, facts: &Facts) -> bool {
    let is_back = |member: &Member| facts.has_good_revision(member);
    facts.members.iter().all(is_back) && facts.member(&failure.agent).is_none_or(Member::responds)
}

impl State {
    /// The first state of a new change or a retry.
    fn begin_again(&self) -> State {
        let interrupted = match self {
            State::Idle | State::Failed { .. } => None,
            State::Checking { interrupted } | State::Refused { interrupted } => interrupted.clone(),
            State::Updating(progress) => progress.agent().map(str::to_owned),
            State::CheckingRollback { failure }
            | State::RollingBack { failure }
            | State::Stuck { failure, .. } => Some(failure.agent.clone()),
        };
        State::Checking { interrupted }
    }

    /// Whether the next transition, or the target of an agent, depends on [`Facts::rollback_check`].
    pub fn needs_rollback_check(&self) -> bool {
        match self {
            State::Refused { interrupted } => interrupted.is_some(),
            State::CheckingRollback { .. } => true,
            State::Stuck { obstacle, .. } => *obstacle != Obstacle::Irreversible,
            State::Idle
            | State::Checking { .. }
            | State::Updating(_)
            | State::RollingBack { .. }
            | State::Failed { .. } => false,
        }
    }

    /// The failure that ended the update. None in states without a failure.
    pub fn failure(&self) -> Option<&Failure> {
        match self {
            State::Idle | State::Checking { .. } | State::Refused { .. } | State::Updating(_) => {
                None
            }
            State::CheckingRollback { failure }
            | State::RollingBack { failure }
            | State::Failed { failure }
            | State::Stuck { failure, .. } => Some(failure),
        }
    }
}

impl Facts {
    /// Whether the change needs a restart or a resize.
    pub fn changes_template(&self) -> bool {
        self.change.template != self.good.template
    }

    /// Whether the change affects reloadable settings. False for agents that share one file, which are not reloaded by a rollout.
    pub fn changes_settings(&self) -> bool {
        let good = self.good.settings.as_ref();
        good.is_some_and(|good| *good != self.change.settings)
    }

    fn has_single_server(&self) -> bool {
        self.quorum != Quorum::NotNeeded && self.members.len() == 1
    }

    pub(super) fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name == name)
    }

    /// Whether the agent has the spec's template. If only reloadable settings change, this is true even before the agent is
    /// updated.
    pub(super) fn has_spec_template(&self, member: &Member) -> bool {
        member.template.as_ref() == Some(&self.change.template)
    }

    /// Whether the change needs a restart or a resize, and this agent has had it.
    pub(super) fn has_new_template(&self, member: &Member) -> bool {
        self.changes_template() && self.has_spec_template(member)
    }

    pub(super) fn has_good_template(&self, member: &Member) -> bool {
        member.template.as_ref() == Some(&self.good.template)
    }

    /// Whether the agent has the last good template, and reports either the last good settings or none.
    fn has_good_revision(&self, member: &Member) -> bool {
        let has_good_settings = member.settings.is_none() || member.settings == self.good.settings;
        self.has_good_template(member) && has_good_settings
    }

    /// Whether the agent reports other settings than those of the spec.
    fn reports_other_settings(&self, member: &Member) -> bool {
        let reported = member.settings.as_ref();
        reported.is_some_and(|settings| *settings != self.change.settings)
    }

    /// A server besides this member that is down. Always None for clients and node agents.
    fn other_server_down(&self, member: &Member) -> Option<&Member> {
        if self.quorum == Quorum::NotNeeded {
            return None;
        }

        let mut others = self.members.iter();
        others.find(|other| other.name != member.name && other.presence == Presence::Down)
    }
}
