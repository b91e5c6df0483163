//! The state `Updating`: tracks which agent is being updated (has its "turn"), and which agents were updated successfully
//! ("passed").
//!
//! At most one agent has a turn. [`Turn::judge`] decides how that turn ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::turn::{Judgement, Purpose, Turn};
use super::{Facts, Failure};
use crate::plan::rollout::health::{Health, Member, Presence};

/// The progress of a change through the agents of a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// The agents whose turn has ended without a failure.
    passed: BTreeSet<String>,
    /// The present turn.
    turn: Option<Turn>,
    /// For each agent, the time of its last crash that is not attributed to the change.
    excused_crashes: BTreeMap<String, Timestamp>,
}

/// Result of [`Progress::advance`].
pub(super) enum Outcome {
    Open(Progress),
    Complete,
    Failed(Failure),
}

impl Progress {
    /// The initial progress: no agent has passed, and earlier crashes are not attributed to the change.
    pub(super) fn begin(interrupted: Option<&str>, facts: &Facts) -> Progress {
        let mut progress = Progress::default();
        for member in &facts.members {
            progress.excuse_crash(member);
        }

        // A reload normally skips unresponsive agents. The interrupted agent gets the first turn anyway, because the earlier
        // change may have broken it.
        if !facts.changes_template()
            && let Some(member) = interrupted.and_then(|agent| facts.member(agent))
            && !member.responds()
        {
            progress.turn = Some(Turn::offer(member, facts));
        }
        progress
    }

    /// The progress between two turns, after these agents have passed.
    pub(in crate::plan::rollout) fn resume(
        passed: BTreeSet<String>,
        excused_crashes: BTreeMap<String, Timestamp>,
    ) -> Progress {
        Progress {
            passed,
            turn: None,
            excused_crashes,
        }
    }

    /// The agent that is being updated.
    pub fn agent(&self) -> Option<&str> {
        Some(&self.turn.as_ref()?.agent)
    }

    /// Whether this agent is being updated, or has been updated successfully.
    pub fn has_reached(&self, agent: &str) -> bool {
        self.agent() == Some(agent) || self.passed.contains(agent)
    }

    /// Whether a crash at this time is known to be unrelated to the change. A driver need not read the log of such a crash.
    pub fn is_excused(&self, crashed_at: Timestamp) -> bool {
        self.excused_crashes.values().any(|at| *at == crashed_at)
    }

    /// How long the agent that is being updated must work without interruption.
    pub(in crate::plan::rollout) fn trial_time(&self, facts: &Facts) -> Duration {
        if self.passed.is_empty() {
            facts.first_trial_time
        } else {
            facts.later_trial_time
        }
    }

    /// Looks for a crash, judges the present turn, and begins the next turn if there is none.
    pub(super) fn advance(mut self, facts: &Facts) -> Outcome {
        self.forget_former_members(facts);
        self.excuse_unrelated_crashes(facts);

        let mut members = facts.members.iter();
        if let Some(failure) = members.find_map(|member| self.judge_crash(member, facts)) {
            return Outcome::Failed(failure);
        }

        if let Some(turn) = self.turn.take()
            && let Some(member) = facts.member(&turn.agent)
        {
            match turn.judge(member, self.trial_time(facts), facts) {
                Judgement::Open(turn) => {
                    self.turn = Some(turn);
                    return Outcome::Open(self);
                }
                Judgement::Failed(failure) => return Outcome::Failed(failure),
                Judgement::Passed => {
                    debug_assert!(
                        facts.has_spec_template(member) && !facts.reports_other_settings(member),
                        "rule 22: an agent passes its turn only with the whole change: {member:?}"
                    );
                    self.passed.insert(member.name.clone());
                }
                Judgement::NotBegun => {}
            }
        }

        if let Some(member) = self.next_member(facts) {
            self.passed.remove(&member.name);
            self.turn = Some(Turn::offer(member, facts));
            return Outcome::Open(self);
        }

        if self.is_complete(facts) {
            Outcome::Complete
        } else {
            Outcome::Open(self)
        }
    }

    /// Forgets the agents that are gone. An agent that has lost the template of the spec no longer counts as passed.
    fn forget_former_members(&mut self, facts: &Facts) {
        self.passed.retain(|name| {
            let member = facts.member(name);
            member.is_some_and(|member| facts.has_spec_template(member))
        });
        self.excused_crashes
            .retain(|name, _| facts.member(name).is_some());
    }

    fn excuse_unrelated_crashes(&mut self, facts: &Facts) {
        for member in &facts.members {
            if !self.is_exposed(member, facts) || member.sidecar_waits_for_agent() {
                self.excuse_crash(member);
            }
        }
    }

    /// Whether the change can be the cause of this agent's crash.
    fn is_exposed(&self, member: &Member, facts: &Facts) -> bool {
        if facts.has_new_template(member) {
            return true;
        }

        // Do not blame the change if the agent was failing before its reload: it keeps crashing until the kubelet has updated its
        // files.
        facts.has_spec_template(member)
            && self.has_reached(&member.name)
            && self.purpose_for(member) == Purpose::Trial
    }

    /// The kind of this agent's turn. For an agent that has already passed, this is [`Purpose::Trial`].
    fn purpose_for(&self, member: &Member) -> Purpose {
        match &self.turn {
            Some(turn) if turn.agent == member.name => turn.purpose,
            _ => Purpose::Trial,
        }
    }

    fn excuse_crash(&mut self, member: &Member) {
        if let Some(crash) = &member.crash {
            self.excused_crashes.insert(member.name.clone(), crash.at);
        }
    }

    /// Returns a failure if the agent has had a crash that is attributed to the change, even if the agent has already passed.
    fn judge_crash(&self, member: &Member, facts: &Facts) -> Option<Failure> {
        let crash = member.crash.as_ref()?;
        let excused_until = self.excused_crashes.get(&member.name);
        if excused_until.is_some_and(|until| crash.at <= *until) {
            return None;
        }

        Some(Failure {
            agent: member.name.clone(),
            cause: crash.cause.clone(),
            crash: Some(crash.clone()),
            was_late: false,
            verdict: self.purpose_for(member).verdict_of_crash(),
            at: facts.now,
            retry_at: None,
        })
    }

    /// The agent that gets the next turn: the most urgent one, and among equals the one with the highest ordinal.
    fn next_member<'a>(&self, facts: &'a Facts) -> Option<&'a Member> {
        let members = facts.members.iter().enumerate();
        let due = members.filter(|(_, member)| self.needs_turn(member, facts));
        let (_, next) =
            due.max_by_key(|(ordinal, member)| (Urgency::of(member, facts), *ordinal))?;
        Some(next)
    }

    fn needs_turn(&self, member: &Member, facts: &Facts) -> bool {
        if self.passed.contains(&member.name) {
            // An agent that has passed gets another turn only if it becomes unready, which may be a late effect of the change. A
            // pod that is blocked later is not evidence against the change.
            return matches!(member.health, Health::Unready(_));
        }

        let needs_only_reload = !facts.changes_template() && facts.has_spec_template(member);
        if !needs_only_reload {
            return true;
        }

        // Only an agent that responds can be reloaded. But if no agent responds, the old settings may be the cause, so an agent
        // that cannot start also gets a turn.
        let is_everyone_silent = !facts.members.iter().any(Member::responds);
        member.responds() || (is_everyone_silent && member.health.cannot_start())
    }

    /// Whether the rollout is over, given that no agent needs a turn.
    fn is_complete(&self, facts: &Facts) -> bool {
        // An agent that missed its reload reads the new settings at startup, but at least one agent must have tested them.
        let was_tried = !self.passed.is_empty() || facts.members.is_empty();
        was_tried && !facts.awaits_other_agents
    }
}

/// How urgent an agent's turn is, in ascending order. Agents that are down or unproven come before healthy ones.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// The agent's node is unreachable, so its pod cannot be replaced now.
    Lost,
    /// The default, where the highest ordinal goes first. A StatefulSet partition can only update the highest ordinals.
    Ordinary,
    /// The agent runs an earlier edit of the spec, and only needs a reload, or a restart with the last good template.
    EarlierEdit,
    /// The agent cannot start, or serves in an unready pod. No other agent can be stopped now, and the change may be the fix.
    Impaired,
    /// The agent already has the whole change, for example because of a retry.
    Unproven,
}

impl Urgency {
    fn of(member: &Member, facts: &Facts) -> Urgency {
        let serves_unready = matches!(member.health, Health::Unready(_))
            && member.presence == Presence::Serving
            && !member.awaits_gate;
        let has_new_template = facts.has_new_template(member);

        if member.health == Health::Lost {
            Urgency::Lost
        } else if has_new_template && !facts.reports_other_settings(member) {
            Urgency::Unproven
        } else if member.health.cannot_start() || serves_unready {
            Urgency::Impaired
        } else if has_new_template
            || (!facts.changes_template() && !facts.has_good_revision(member))
        {
            Urgency::EarlierEdit
        } else {
            Urgency::Ordinary
        }
    }
}
