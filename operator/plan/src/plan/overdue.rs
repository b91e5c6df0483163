//! Reports a stall when a wait, a repeated step or a failing request lasts beyond its deadline. Pure.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;

use super::{Stall, Step, Waiting};
use crate::observe::{Observed, SILENCE_MAX};
use operator_api::crd::{ConsulCluster, condition};

const MINUTE: Duration = Duration::from_secs(60);

/// Maximum number of steps that are remembered. Enough for a rolling update of 200 clients.
const STEPS_MAX: usize = 1000;

/// The result of carrying out a step.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// All requests succeeded.
    Applied,
    /// A transient error, such as a conflict. It does not start a run of failed requests, and does not end one.
    Interrupted,
    /// A request failed.
    Failed(Stall),
}

/// The step and the deadline to show in the status.
#[derive(Debug, Clone, PartialEq)]
pub struct Report {
    /// The planned step, or the wait or stall that is shown instead. The operator still executes the planned step.
    pub step: Step,
    /// When this wait becomes a stall. It does not move while the wait lasts.
    pub deadline: Option<Timestamp>,
}

/// Tracks how much time was spent in each wait and step since the cluster last made progress. Each generation of the spec is
/// tracked separately.
///
/// Repeating an earlier step does not count as progress, so a loop of steps and waits becomes overdue like a single wait.
#[derive(Debug)]
pub struct Progress {
    generation: Option<i64>,
    /// `updatePolicy.progressDeadlineSeconds`.
    progress_deadline: Duration,
    /// Reason of a stall that was reported before the operator restarted. That stall does not get a new deadline.
    inherited_reason: Option<String>,
    spent: HashMap<Activity, Duration>,
    /// The activity of the last reconcile, and the time of that reconcile.
    last: Option<(Activity, Timestamp)>,
    failure: Option<Failure>,
    daemon_pods: Option<DaemonPods>,
}

/// The pod counts of the DaemonSet at the time of its last progress.
#[derive(Debug, Clone, Copy)]
struct DaemonPods {
    updated: i32,
    outdated: i32,
    unready: i32,
}

/// A run of consecutive reconciles with failed requests.
#[derive(Debug)]
struct Failure {
    /// The latest error.
    stall: Stall,
    deadline: Timestamp,
}

/// The key under which time is accumulated. It excludes error texts, which may change during one wait.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Activity {
    /// The agent with this node name is down, for whatever cause.
    AgentDown(String),
    Blocked(Discriminant<Stall>),
    Wait(Discriminant<Waiting>),
    Step(String),
}

impl Progress {
    /// Starts tracking progress for the current generation of the spec.
    pub fn new(cluster: &ConsulCluster) -> Self {
        let generation = cluster.metadata.generation;
        let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
        let stalled = conditions.find(|found| {
            found.type_ == condition::STALLED
                && found.status == "True"
                && found.observed_generation == generation
        });

        Progress {
            generation,
            progress_deadline: cluster.spec.update_policy.progress_deadline(),
            inherited_reason: stalled.map(|stalled| stalled.reason.clone()),
            spent: HashMap::new(),
            last: None,
            failure: None,
            daemon_pods: None,
        }
    }

    /// Whether this tracks the current generation of the spec.
    pub fn is_current(&self, cluster: &ConsulCluster) -> bool {
        self.generation == cluster.metadata.generation
    }

    /// Records a planned step and its outcome, and returns what the status shows.
    pub fn record(
        &mut self,
        step: &Step,
        outcome: Outcome,
        observed: &Observed,
        now: Timestamp,
    ) -> Report {
        self.count_elapsed_time(now);
        self.spent.retain(|activity, _| !activity.is_over(observed));

        let planned = self.record_step(step, observed, now);
        self.record_outcome(outcome, observed, now);
        self.inherited_reason = None;

        match &self.failure {
            Some(failure) if now >= failure.deadline => Report::stalled(failure.stall.clone()),
            // A possibly transient failure must not hide a stall.
            Some(failure) if !matches!(planned.step, Step::Stalled(_)) => Report {
                step: Step::blocked(failure.stall.clone()),
                deadline: Some(failure.deadline),
            },
            _ => planned,
        }
    }

    /// Adds the time since the last reconcile to the activity of that reconcile. Time in which requests fail is not counted,
    /// because failing requests have their own deadline.
    fn count_elapsed_time(&mut self, now: Timestamp) {
        if let Some((activity, since)) = self.last.take()
            && self.failure.is_none()
        {
            let elapsed = Duration::try_from(now.duration_since(since)).unwrap_or_default();
            *self.spent.entry(activity).or_default() += elapsed;
        }
    }

    fn record_step(&mut self, step: &Step, observed: &Observed, now: Timestamp) -> Report {
        let mut report = Report {
            step: step.clone(),
            deadline: None,
        };
        let Some(activity) = Activity::of(step) else {
            self.spent.clear();
            return report;
        };

        if matches!(activity, Activity::Step(_)) && !self.spent.contains_key(&activity) {
            self.restart_clocks();
        }
        if let Step::Wait(Waiting::DaemonSet {
            desired,
            updated,
            ready,
            ..
        }) = *step
            // A new DaemonSet has no status yet. Recording its zeros would hide all later progress.
            && desired > 0
            && self.record_daemon_pods(DaemonPods {
                updated,
                outdated: desired - updated,
                unready: desired - ready,
            })
        {
            self.spent.remove(&activity);
        }
        self.last = Some((activity.clone(), now));

        let Some(limit) = limit(step, self.progress_deadline) else {
            return report;
        };
        let stall = stall_after(step, limit, observed);
        let is_inherited = self.is_inherited(&stall);
        let spent = self.spent.entry(activity).or_default();
        if is_inherited {
            *spent = limit;
        }
        if *spent >= limit {
            return Report::stalled(stall);
        }

        if matches!(step, Step::Wait(_)) {
            report.deadline = Some(after(now, limit - *spent));
        }
        report
    }

    /// Records the pod counts, and returns whether the DaemonSet has made progress. A crash-looping pod only counts as progress
    /// the first time that it becomes ready. The pod of a newly added node does not count.
    fn record_daemon_pods(&mut self, pods: DaemonPods) -> bool {
        let is_progress = self.daemon_pods.is_none_or(|before| {
            let has_new_template = pods.updated < before.updated && pods.outdated > before.outdated;
            has_new_template || pods.outdated < before.outdated || pods.unready < before.unready
        });
        if is_progress {
            self.daemon_pods = Some(pods);
        }
        is_progress
    }

    /// Resets all times to zero. The keys are kept, so that repeating a known step does not count as progress.
    fn restart_clocks(&mut self) {
        if self.spent.len() >= STEPS_MAX {
            self.spent.clear();
        }
        for spent in self.spent.values_mut() {
            *spent = Duration::ZERO;
        }
    }

    fn record_outcome(&mut self, outcome: Outcome, observed: &Observed, now: Timestamp) {
        match outcome {
            Outcome::Applied => self.failure = None,
            Outcome::Interrupted => {}
            Outcome::Failed(stall) => {
                let deadline = match &self.failure {
                    _ if stall.is_evidence(observed) || self.is_inherited(&stall) => now,
                    Some(earlier) => earlier.deadline,
                    None => after(now, self.progress_deadline),
                };
                self.failure = Some(Failure { stall, deadline });
            }
        }
    }

    fn is_inherited(&self, stall: &Stall) -> bool {
        self.inherited_reason.as_deref() == Some(stall.reason())
    }
}

impl Report {
    fn stalled(stall: Stall) -> Self {
        Report {
            step: Step::Stalled(stall),
            deadline: None,
        }
    }
}

impl Activity {
    /// The activity of a step. None if the operator has nothing to do or to wait for.
    fn of(step: &Step) -> Option<Self> {
        Some(match step {
            Step::Steady | Step::Hibernated { .. } | Step::Stalled(_) => return None,
            Step::Wait(Waiting::Answer(agent) | Waiting::Start { client: agent, .. }) => {
                Activity::AgentDown(agent.clone())
            }
            Step::Wait(Waiting::Blocked(stall)) => match &**stall {
                Stall::Stuck { agent, .. } | Stall::NodeLost { server: agent, .. } => {
                    Activity::AgentDown(agent.clone())
                }
                other => Activity::Blocked(discriminant(other)),
            },
            Step::Wait(waiting) => Activity::Wait(discriminant(waiting)),
            other => Activity::Step(other.to_string()),
        })
    }

    /// Whether the awaited agent works again, so that its next outage gets a new deadline.
    fn is_over(&self, observed: &Observed) -> bool {
        let Activity::AgentDown(name) = self else {
            return false;
        };
        observed.agent(name).is_some_and(|agent| {
            agent.answers.is_some() && agent.is(|running| running.unbroken() >= SILENCE_MAX)
        })
    }
}

/// The time that may be spent in a step without progress. None if there is no limit.
fn limit(step: &Step, progress_deadline: Duration) -> Option<Duration> {
    // A short progress deadline does not shorten these limits, but a long one extends them.
    let at_least = |minutes: u32| Some(progress_deadline.max(MINUTE * minutes));

    let Step::Wait(waiting) = step else {
        // Some steps are normally repeated: a reload, for example, for two minutes.
        return at_least(10);
    };
    match waiting {
        // No limit: the user requested the wait, or a Job or trial has its own time limit.
        Waiting::Paused
        | Waiting::PausedBefore(_)
        | Waiting::Backup(_)
        | Waiting::Copy { .. }
        | Waiting::ImageCheck(_)
        | Waiting::Trial { .. }
        | Waiting::RollbackCheck(_)
        | Waiting::Retry(_)
        | Waiting::Replacement { .. }
        | Waiting::ConfigCheck => None,
        Waiting::Snapshot { problem, .. } if problem.is_empty() => None,
        // Kubernetes has reported why it is blocked, so the progress deadline applies unchanged.
        Waiting::Blocked(_) | Waiting::Snapshot { .. } | Waiting::Start { .. } => {
            Some(progress_deadline)
        }
        // Each pod that is updated or becomes ready restarts the clock.
        Waiting::DaemonSet { .. } => at_least(5),
        // The leader actively rejects the token, so a delay in Kubernetes cannot be the cause.
        Waiting::Token { .. } => Some(MINUTE),
        Waiting::Answer(_)
        | Waiting::Exit(_)
        | Waiting::Hibernation(_)
        | Waiting::Leader
        | Waiting::RaftConfiguration { .. }
        | Waiting::Peer(_)
        | Waiting::Voters { .. }
        | Waiting::FlagInGossip { .. }
        | Waiting::Member(_)
        | Waiting::Death(_)
        | Waiting::NotReady { .. } => at_least(5),
        Waiting::Address(_) | Waiting::Resize { .. } => at_least(10),
        Waiting::Federation(_) | Waiting::Replication { .. } | Waiting::Security => at_least(15),
        // `updatePolicy` may ask for long pauses, and thousands of node agents may have to reload.
        Waiting::Unsafe(_) | Waiting::NodeAgents(_) => at_least(60),
    }
}

/// The stall of a step that has reached its limit.
fn stall_after(step: &Step, limit: Duration, observed: &Observed) -> Stall {
    match step {
        Step::Wait(Waiting::Blocked(stall)) => (**stall).clone(),
        Step::Wait(waiting) => Stall::Overdue {
            waiting: waiting.clone(),
            silence: waiting.silence(observed).to_owned(),
            limit,
        },
        other => Stall::WithoutEffect {
            step: other.to_string(),
            limit,
        },
    }
}

fn after(now: Timestamp, duration: Duration) -> Timestamp {
    now.checked_add(duration).unwrap_or(Timestamp::MAX)
}

impl Waiting {
    /// Why the awaited agent does not respond. Empty if that is unknown, or the wait is for something else.
    pub(super) fn silence<'a>(&self, observed: &'a Observed) -> &'a str {
        let Waiting::Answer(name) = self else {
            return "";
        };
        observed.agent(name).map_or("", |agent| &agent.silence)
    }
}

#[cfg(test)]
mod tests;
