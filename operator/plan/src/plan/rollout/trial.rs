//! The state of a trial, and its transitions.

mod turn;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent_types::formats::{Formats, first_unknown};
use k8s_openapi::jiff::Timestamp;
use operator_api::names;
use serde::{Deserialize, Serialize};

use super::member::Member;
use super::{Probe, Revision, Role, Workload, servers_are_updated};
use crate::observe::{Crash, Process, Resize, Running, Start};
use crate::plan::{ClusterState, Desired};
use turn::{AgentState, Turn};

/// Minimum time for which the first agent must work with a change. Most bad changes crash within seconds.
const TRIAL_TIME_MIN: Duration = Duration::from_secs(15);

/// Time in which the kubelet reports the exits during the start of a pod.
const REPORT_DELAY: Duration = Duration::from_secs(4);

/// Maximum number of automatic retries of one change. Each of them takes an agent down.
const RETRIES_MAX: u32 = 3;

/// The trial of one change in one role. It is stored with the workload, so it survives the operator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Trial {
    /// The last revision with which all agents have worked.
    pub good: Revision,
    /// The revision that is tried.
    pub target: Revision,
    /// When the trial began or failed. Older Events are about another template.
    pub since: Timestamp,
    /// The verdict against the target.
    pub failure: Option<Failure>,
    /// Whether a [`Probe`] should run.
    pub needs_probe: bool,
    /// The agents that have the target, by node name. After a failure, those that may still have its settings.
    pub(super) turns: BTreeMap<String, Turn>,
    /// The agent whose turn an edit or a retry has cut short, while the earlier change may still affect it.
    interrupted: Option<String>,
    /// The agents that were unhealthy before their turn.
    impaired: BTreeSet<String>,
    /// The last crash of each agent before its turn.
    earlier_crashes: BTreeMap<String, Timestamp>,
    /// Version of the agents, and the data formats that were in use, before the change.
    release: Option<(String, Formats)>,
    /// Whether a server has reported a format since then that the former version may not read.
    has_newer_data: bool,
    /// Whether node agents were unready before the change.
    began_degraded: bool,
    /// The user's last request to retry.
    request: String,
    /// Number of automatic retries since that request.
    retries: u32,
}

/// Why a trial has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Failure {
    /// Node name.
    pub agent: String,
    /// What happened.
    pub cause: String,
    /// The container that has crashed.
    pub crash: Option<Crash>,
    /// What leads to another try, besides a request.
    pub retry: Retry,
    /// Whether the last good revision has failed on this agent too, so that the change may not be the cause.
    pub is_inconclusive: bool,
    /// Whether the agents cannot return to the last good revision. The rollout only stops then.
    pub is_irreversible: bool,
}

/// When a failed change is tried again without a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Retry {
    /// Never.
    #[default]
    Never,
    /// The probe has yet to show that it has the same problem as the agent. Otherwise its start would prove nothing.
    Undecided,
    /// When the probe starts.
    AfterProbe,
}

/// The next state of a role's trial. None if there is no change, or all agents have passed.
pub(super) fn next(
    state: &ClusterState<'_>,
    role: Role,
    workload: &Workload,
    now: Timestamp,
) -> Option<Trial> {
    let (desired, observed) = (state.desired, state.observed);
    let stored = workload
        .trial
        .clone()
        .filter(|trial| trial.good.template == workload.good.template);
    if desired.paused {
        return stored;
    }

    let is_held = match role {
        Role::Servers | Role::Clients => observed.image_check.is_some(),
        Role::NodeAgents => !servers_are_updated(desired, observed),
    };
    let target = match (&stored, is_held) {
        (Some(trial), true) => trial.target.clone(),
        (None, true) if role == Role::NodeAgents => return None,
        (None, true) => Revision {
            template: workload.wanted.clone(),
            ..workload.good.clone()
        },
        (_, false) => Revision {
            template: workload.wanted.clone(),
            settings: Some(desired.live_settings.clone()),
        },
    };
    let good = &workload.good;
    if target.template == good.template
        && (good.settings.is_none() || good.settings == target.settings)
    {
        return None;
    }

    let members = Member::all(state, role, workload);
    let mut trial = match stored {
        Some(trial) if trial.target == target && (is_held || trial.request == desired.retry) => {
            trial
        }
        earlier => Trial {
            good: good.clone(),
            target,
            request: desired.retry.clone(),
            retries: 0,
            began_degraded: workload.is_degraded && earlier.is_none(),
            ..earlier.unwrap_or_default().restart(&members, now)
        },
    };

    if trial.failure.is_some() {
        for member in &members {
            if trial.has_good_settings(member) {
                trial.turns.remove(member.name);
            }
        }
        let is_cause_gone = trial.watch_cause(&members, workload) && !is_held;
        trial.needs_probe &= !is_held;
        return Some(if is_cause_gone {
            trial.restart(&members, now)
        } else {
            trial
        });
    }

    trial.follow_agents(&members, now);
    let verdict = members
        .iter()
        .find_map(|member| trial.judge(member, &members, role, desired, now));
    if let Some(mut failure) = verdict {
        failure.is_irreversible =
            (workload.is_irreversible || trial.has_newer_data) && trial.changes_template();
        failure.is_inconclusive = trial.began_degraded && failure.crash.is_none();
        if failure.is_irreversible || trial.retries >= RETRIES_MAX || !trial.changes_template() {
            failure.retry = Retry::Never;
        }
        return Some(Trial {
            failure: Some(failure),
            since: now,
            ..trial
        });
    }

    if !is_held {
        trial.offer_settings(&members, now);
    }
    let is_complete = trial.is_passed_by(&members)
        && !workload.is_updating
        && (!workload.is_degraded || trial.has_passed_once());
    (!is_complete).then_some(trial)
}

impl Trial {
    /// Whether the change needs a restart or a resize.
    pub fn changes_template(&self) -> bool {
        self.target.template != self.good.template
    }

    /// Whether this agent has had its turn, or is having it.
    pub fn has_reached(&self, agent: &str) -> bool {
        self.turns.contains_key(agent)
    }

    /// Whether an agent has passed.
    fn has_passed_once(&self) -> bool {
        self.turns.values().any(|turn| *turn == Turn::Passed)
    }

    /// The agents that have the target, and no verdict yet.
    pub fn open_turns(&self) -> impl Iterator<Item = &String> {
        let open = self
            .turns
            .iter()
            .filter(|(_, turn)| **turn != Turn::Passed && self.failure.is_none());
        open.map(|(name, _)| name)
    }

    /// Records that an agent has refused to reload. Returns whether that is new.
    pub fn note_refusal(&mut self, agent: &str, error: &str) -> bool {
        let Some(Turn::Open { refusal, .. }) = self.turns.get_mut(agent) else {
            return false;
        };
        refusal.replace(error.to_owned()).as_deref() != Some(error)
    }

    /// How long the present agent must work without a break.
    pub(super) fn required(&self, role: Role, desired: &Desired) -> Duration {
        match role {
            _ if !self.has_passed_once() => desired.update_policy.min_ready().max(TRIAL_TIME_MIN),
            Role::Servers => desired.update_policy.min_ready(),
            Role::Clients | Role::NodeAgents => Duration::ZERO,
        }
    }

    /// Begins again. What is known about the good revision stays.
    fn restart(self, members: &[Member<'_>], now: Timestamp) -> Trial {
        let crash =
            |member: &Member<'_>| Some((member.name.clone(), member.agent.crash.as_ref()?.at));
        let canary = self.canary(members).filter(|name| self.has_reached(name));
        Trial {
            interrupted: canary.cloned().or(self.interrupted),
            since: now,
            failure: None,
            needs_probe: false,
            began_degraded: false,
            turns: BTreeMap::new(),
            earlier_crashes: members.iter().filter_map(crash).collect(),
            retries: self.retries + 1,
            ..self
        }
    }

    fn has_settings(&self, member: &Member<'_>) -> bool {
        self.good.settings.is_none() || member.settings() == self.target.settings.as_ref()
    }

    fn has_good_settings(&self, member: &Member<'_>) -> bool {
        member.settings() == self.good.settings.as_ref()
    }

    fn has_template(&self, member: &Member<'_>) -> bool {
        member.agent.has_template(&self.target.template)
            || member.is(|running| matches!(running.resize, Some(Resize::Pending(_))))
    }

    /// Whether new settings await a verdict that needs no further agent. A turn would give them to a second agent.
    fn is_trying_settings(&self, members: &[Member<'_>]) -> bool {
        let has_majority =
            2 * members.iter().filter(|member| member.responds).count() > members.len();
        self.good.settings != self.target.settings
            && members.iter().any(|member| {
                matches!(self.turns.get(member.name), Some(Turn::Open { .. }))
                    && member.agent.lost().is_none()
                    && (has_majority || !member.responds)
            })
    }

    fn open_turn(&mut self, member: &Member<'_>, now: Timestamp) {
        let turn = Turn::Open {
            began: now,
            state: (AgentState::Unhealthy, now),
            refusal: None,
            served: self.has_reached(member.name),
        };
        self.turns.insert(member.name.clone(), turn);
    }

    /// Reads from the agents which of them have the target, and notes the health of the others.
    fn follow_agents(&mut self, members: &[Member<'_>], now: Timestamp) {
        let name = self.interrupted.take();
        if let Some(member) = members.iter().find(|m| Some(m.name) == name.as_ref()) {
            if let Some(crash) = &member.agent.crash
                && crash.container == names::CONTAINER
            {
                self.earlier_crashes.insert(member.name.clone(), crash.at);
            }
            let is_over = member.agent.has_template(&self.target.template)
                && (self.changes_template() || member.responds);
            self.interrupted = name.filter(|_| !is_over);
        }

        let changed: Vec<_> = members
            .iter()
            .filter(|member| self.has_template(member))
            .collect();
        self.turns
            .retain(|name, _| changed.iter().any(|member| member.name == name));

        for member in changed {
            let is_down = !member.responds || member.is(|running| running.unready);
            let opens = match self.turns.get(member.name) {
                None if self.has_settings(member) => true,
                None => {
                    self.changes_template() && !member.responds && !self.is_trying_settings(members)
                }
                Some(Turn::Passed) => {
                    is_down && !member.is_blameless && !self.impaired.contains(member.name)
                }
                Some(Turn::Open { .. }) => false,
            };
            if opens {
                self.open_turn(member, now);
            }

            // Many sidecars exit until their agent serves.
            if let Some(Turn::Open {
                served: served @ false,
                ..
            }) = self.turns.get_mut(member.name)
            {
                *served = member.serves && member.is(|running| running.uptime() >= REPORT_DELAY);
                let crash = member.agent.crash.iter().filter(|crash| {
                    crash.container != names::CONTAINER && (crash.is_immediate || !member.serves)
                });
                self.earlier_crashes
                    .extend(crash.map(|crash| (member.name.clone(), crash.at)));
            }
        }

        let is_between_turns = self.open_turns().next().is_none();
        for member in members {
            if let (Some((version, formats)), Some(answers)) =
                (&self.release, &member.agent.answers)
            {
                self.has_newer_data |= answers.version != *version
                    && first_unknown(formats, &answers.formats).is_some();
            }
            if member.is_healthy {
                self.impaired.remove(member.name);
            }
            if self.has_reached(member.name) || !member.agent.has_template(&self.good.template) {
                continue;
            }

            if is_between_turns
                && (member.agent.stuck().is_some() || member.is(Running::stays_unready))
            {
                self.impaired.insert(member.name.clone());
            }
            if let Some(crash) = &member.agent.crash {
                self.earlier_crashes.insert(member.name.clone(), crash.at);
            }
            if let (None, Some(answers)) = (&self.release, &member.agent.answers) {
                self.release = Some((answers.version.clone(), answers.formats_in_use()));
            }
        }
    }

    /// The server that may have an unproven change. No other server gets a change before this one has passed.
    ///
    /// Templates go out from the highest ordinal down. Other changes start with the highest ordinal that an earlier
    /// edit has reached. Either way, the remaining servers only have what has passed a turn.
    fn canary<'a>(&self, members: &[Member<'a>]) -> Option<&'a String> {
        let is_on_trial = |member: &&Member<'_>| match self.turns.get(member.name) {
            Some(Turn::Passed) => false,
            Some(Turn::Open { .. }) => member.agent.lost().is_none() || !self.has_passed_once(),
            // The server may come back with the target, or be down because of an earlier change.
            None => {
                (!self.has_template(member) || self.interrupted.as_ref() == Some(member.name))
                    && member.is(|running| running.stopping || !member.responds)
            }
        };
        let is_due = |member: &&Member<'_>| {
            let is_unchanged = self.has_template(member) && self.has_good_settings(member);
            member.responds
                && !self.has_reached(member.name)
                && (self.changes_template() || !is_unchanged)
        };

        let on_trial = members.iter().rfind(is_on_trial);
        Some(on_trial.or(members.iter().rfind(is_due))?.name)
    }

    /// Gives the next turn to an agent that only lacks the reloadable settings.
    fn offer_settings(&mut self, members: &[Member<'_>], now: Timestamp) {
        let canary = self.canary(members);
        // If no agent starts, the former settings may be the cause.
        let is_remedy = !members.iter().any(|member| member.responds);
        let next = members
            .iter()
            .filter(|member| canary.is_none_or(|name| name == member.name))
            .filter(|member| self.has_template(member) && !self.has_reached(member.name))
            .filter(|member| member.responds || (is_remedy && member.agent.stuck().is_some()))
            .max_by_key(|member| member.is_healthy);
        if let Some(member) = next {
            self.open_turn(member, now);
        }
    }

    fn is_passed_by(&self, members: &[Member<'_>]) -> bool {
        // An agent that is down loads the settings when it starts.
        let may_skip = !self.changes_template() && self.has_passed_once();
        members
            .iter()
            .all(|member| match self.turns.get(member.name) {
                Some(Turn::Passed) => true,
                Some(Turn::Open { .. }) => may_skip && member.agent.lost().is_some(),
                None => may_skip && !member.responds,
            })
    }

    /// Collects evidence about the cause of the failure. Returns whether the cause is gone.
    fn watch_cause(&mut self, members: &[Member<'_>], workload: &Workload) -> bool {
        let may_retry = self.changes_template() && self.retries < RETRIES_MAX;
        let Some(failure) = self.failure.as_mut().filter(|_| may_retry) else {
            return false;
        };

        let is_back =
            |member: &Member<'_>| member.is(|running| running.revision == self.good.template);
        let fails_again = |member: &Member<'_>| {
            let has_exited = matches!(&member.agent.process, Process::Exited(exited) if exited.revision == self.good.template && exited.failed_starts > 0);
            *member.name == failure.agent
                && (has_exited || (is_back(member) && member.agent.stuck().is_some()))
        };
        failure.is_inconclusive |= members.iter().any(fails_again);

        failure.retry = match (failure.retry, workload.probe) {
            (Retry::AfterProbe, Some(Probe::Started)) => return true,
            (Retry::Undecided, Some(Probe::Started)) => Retry::Never,
            (Retry::Undecided, Some(Probe::Blocked)) => Retry::AfterProbe,
            (retry, _) => retry,
        };

        // The probe must not take the place of an agent, on a node or in a quota.
        let has_place = |member: &Member<'_>| {
            is_back(member)
                && member.is(|running| running.start == Start::Complete && !running.stopping)
        };
        self.needs_probe = failure.retry != Retry::Never
            && members
                .iter()
                .all(|member| has_place(member) || self.impaired.contains(member.name));

        // The good revision may need something that the edit has removed. One more crash costs that agent nothing.
        let is_only_way = failure.crash.is_some() && self.retries == 0;
        let has_recovered = !workload.is_degraded && members.iter().all(|member| member.is_healthy);
        failure.is_inconclusive && (is_only_way || has_recovered)
    }
}
