//! The update of one agent, called its turn. It begins when the agent is to get the change, and ends when the agent passes or
//! fails.
//!
//! A crash ends a turn, too. [`super::progress`] handles that, because it also applies to agents that have passed.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Facts, Failure, Quorum, Verdict};
use crate::plan::rollout::health::{Health, Member};

/// Time in which Kubernetes usually creates a pod and starts its containers.
const CREATION_TIME: Duration = Duration::from_secs(10);

/// How long an agent must keep rejecting a reload before its turn fails. Until the kubelet has updated its files, it may be
/// rejecting older settings.
const REFUSAL_TIME: Duration = Duration::from_secs(60);

/// The turn of one agent.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Turn {
    /// Node name.
    pub agent: String,
    pub purpose: Purpose,
    /// How long the pod has been pending or blocked since the agent last worked.
    waiting: Stopwatch,
    /// How long the agent has been running, and so could have become healthy, since it was last stopped.
    running: Stopwatch,
    /// Since when every observation has shown the agent working with the change.
    working_since: Option<Timestamp>,
    /// The time of the agent's first refusal to reload, and its latest error.
    refusal: Option<(Timestamp, String)>,
}

/// The kind of a turn, which decides whether a failure is blamed on the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Purpose {
    /// A failure is blamed on the change. Either the agent already had the change, or it was working and retains nothing from an
    /// earlier edit of the spec.
    Trial,
    /// The agent was not working, or had the revision of an earlier edit. A failure may have that older cause.
    Correction,
    /// Like `Correction`, but during an outage that a rollback would not end: the agent was already down with the last good
    /// template, and another server was down too.
    LastResort,
}

impl Purpose {
    fn of(member: &Member, facts: &Facts) -> Purpose {
        let has_change = facts.has_spec_template(member)
            && !facts.reports_other_settings(member)
            && (facts.changes_template() || member.responds());
        let has_earlier_edit = member.template.is_some() && !facts.has_good_revision(member);
        // Returning to the last good template creates a new pod, which retains nothing from an earlier edit. Any other template
        // may be applied by an in-place resize, which keeps a process that the earlier edit may have harmed.
        let returns_to_good_template =
            !facts.changes_template() && !facts.has_good_template(member);
        let was_sound = matches!(member.health, Health::Working(_))
            && (!has_earlier_edit || returns_to_good_template);
        if has_change || was_sound {
            return Purpose::Trial;
        }

        // An unresponsive agent may have been broken by the settings of an earlier edit. That is ruled out if no agent responds
        // at all.
        let may_have_earlier_settings =
            !facts.changes_template() && facts.members.iter().any(Member::responds);
        let is_outage = !member.responds() && facts.other_server_down(member).is_some();
        if is_outage && !has_earlier_edit && !may_have_earlier_settings {
            Purpose::LastResort
        } else {
            Purpose::Correction
        }
    }

    /// The verdict if the agent crashes, or refuses its settings.
    pub(super) fn verdict_of_crash(self) -> Verdict {
        match self {
            Purpose::Trial => Verdict::Broken,
            Purpose::Correction | Purpose::LastResort => Verdict::Postponed,
        }
    }

    /// The verdict if the agent has started, but does not work by the deadline.
    fn verdict_at_deadline(self) -> Verdict {
        match self {
            Purpose::Trial => Verdict::Broken,
            Purpose::Correction | Purpose::LastResort => Verdict::Overdue,
        }
    }
}

/// Result of [`Turn::judge`].
pub(super) enum Judgement {
    /// The agent has not been changed yet. The next turn is chosen again, and may go to a more urgent agent or have another
    /// purpose.
    NotBegun,
    Open(Turn),
    /// The next agent may get the change.
    Passed,
    Failed(Failure),
}

impl Turn {
    /// A new turn for this agent.
    pub(super) fn offer(member: &Member, facts: &Facts) -> Turn {
        Turn {
            agent: member.name.clone(),
            purpose: Purpose::of(member, facts),
            waiting: Stopwatch::default(),
            running: Stopwatch::default(),
            working_since: None,
            refusal: None,
        }
    }

    /// Decides whether the turn continues, passes or fails. The agent passes after working for `trial_time` without interruption.
    pub(super) fn judge(
        mut self,
        member: &Member,
        trial_time: Duration,
        facts: &Facts,
    ) -> Judgement {
        if !facts.has_spec_template(member) {
            // An agent that is stopping or being created may be about to get the change.
            return match member.health {
                Health::Stopping | Health::Pending(_) => Judgement::Open(self),
                _ => Judgement::NotBegun,
            };
        }

        let awaits_reload = facts.reports_other_settings(member);
        self.observe(member, awaits_reload, facts.now);

        // Once the agent has loaded the new settings, or works with the last good ones, no older cause can explain a failure.
        if !facts.changes_template() && Purpose::of(member, facts) == Purpose::Trial {
            self.purpose = Purpose::Trial;
        }

        if let Some((since, error)) = &self.refusal
            && age(*since, facts.now) >= REFUSAL_TIME
        {
            return self.fail(error.clone(), self.purpose.verdict_of_crash(), facts);
        }

        match &member.health {
            Health::Working(unbroken) => {
                // Also use `unbroken`, which the platform reports, because it reveals interruptions between two observations.
                let observed = self.working_since.map(|since| age(since, facts.now));
                if observed.is_some_and(|observed| observed.min(*unbroken) >= trial_time) {
                    return Judgement::Passed;
                }
            }
            Health::Starting => {
                // In a total outage, a server passes as soon as it responds. It cannot become healthy without a quorum, and the
                // quorum needs another server that only starts once it has the change too.
                let lacks_only_quorum =
                    facts.quorum == Quorum::Missing && member.responds() && !awaits_reload;
                let mut members = facts.members.iter();
                if lacks_only_quorum && members.any(|other| other.health.cannot_start()) {
                    return Judgement::Passed;
                }
            }
            // No deadline applies, because neither state is evidence against the change. The planner reports a lost node.
            Health::Stopping | Health::Lost => {}
            Health::Pending(cause) | Health::Blocked(cause) => {
                if self.waiting.elapsed(facts.now) >= facts.deadline {
                    return self.fail(missed_deadline(cause, facts), Verdict::Overdue, facts);
                }
            }
            Health::Unready(cause) | Health::Broken(cause) => {
                // Extend the deadline by `trial_time`, because the agent may have spent that long working.
                if self.running.elapsed(facts.now) >= facts.deadline + trial_time {
                    let verdict = self.purpose.verdict_at_deadline();
                    return self.fail(missed_deadline(cause, facts), verdict, facts);
                }
            }
        }

        // If another server is down too, fail early, because rolling this server back could restore the quorum.
        if self.is_down_for_long(member, facts.now)
            && self.purpose != Purpose::LastResort
            && let Some(other) = facts.other_server_down(member)
        {
            let cause = member.health.cause().unwrap_or_default();
            let cause = format!(
                "it did not start ({cause}), and {} was down too",
                other.name
            );
            return self.fail(cause, Verdict::Postponed, facts);
        }
        Judgement::Open(self)
    }

    /// Whether the agent does not run, and is not merely being created.
    fn is_down_for_long(&self, member: &Member, now: Timestamp) -> bool {
        let is_late = match member.health {
            Health::Pending(_) | Health::Blocked(_) => self.waiting.elapsed(now) >= CREATION_TIME,
            Health::Broken(_) => true,
            _ => false,
        };
        is_late && !member.responds()
    }

    /// Updates the stopwatches, `working_since` and `refusal` from this observation.
    fn observe(&mut self, member: &Member, awaits_reload: bool, now: Timestamp) {
        let is_working = matches!(member.health, Health::Working(_)) && !awaits_reload;
        let is_waiting = matches!(member.health, Health::Pending(_) | Health::Blocked(_));
        let is_failing = matches!(member.health, Health::Unready(_) | Health::Broken(_));

        if is_working {
            self.working_since.get_or_insert(now);
            self.waiting = Stopwatch::default();
        } else {
            self.working_since = None;
        }
        if member.health == Health::Stopping {
            self.running = Stopwatch::default();
        }

        // Time in any other health state is unrelated to the change and does not count.
        self.waiting.set_running(is_waiting, now);
        self.running.set_running(is_working || is_failing, now);

        if !awaits_reload {
            self.refusal = None;
        } else if let Some(error) = &member.reload_error {
            let since = self.refusal.as_ref().map_or(now, |(since, _)| *since);
            self.refusal = Some((since, error.clone()));
        }
    }

    fn fail(&self, cause: String, verdict: Verdict, facts: &Facts) -> Judgement {
        Judgement::Failed(Failure {
            agent: self.agent.clone(),
            cause,
            crash: None,
            was_late: self.waiting.is_running(),
            verdict,
            at: facts.now,
            retry_at: None,
        })
    }
}

fn missed_deadline(cause: &str, facts: &Facts) -> String {
    let seconds = facts.deadline.as_secs();
    format!("it was not ready within {seconds} s: {cause}")
}

/// Time since `since`. Zero if that is in the future, because the clocks of two operators may differ.
fn age(since: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(now.duration_since(since)).unwrap_or_default()
}

/// Adds up periods of time. The stored value only changes on a start or a stop, so the record is rarely rewritten.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stopwatch {
    /// Sum of the periods that have ended.
    earlier: Duration,
    running_since: Option<Timestamp>,
}

impl Stopwatch {
    fn set_running(&mut self, is_running: bool, now: Timestamp) {
        if is_running {
            self.running_since.get_or_insert(now);
        } else {
            self.earlier = self.elapsed(now);
            self.running_since = None;
        }
    }

    fn is_running(&self) -> bool {
        self.running_since.is_some()
    }

    fn elapsed(&self, now: Timestamp) -> Duration {
        let running = self.running_since.map(|since| age(since, now));
        self.earlier + running.unwrap_or_default()
    }
}
