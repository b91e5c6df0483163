//! The state of a role's rollout that a driver persists across operator restarts.

use std::collections::BTreeMap;
use std::mem::discriminant;

use agent_types::formats::{Formats, first_unknown};
use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::machine::{Change, Facts, Progress, Rollout};
use super::{Failure, Obstacle, Revision, Role, State, Verdict, Workload, facts};
use crate::observe::{Crash, Running};
use crate::plan::ClusterState;

/// The stored form of a rollout. It also reads the form of release 0.6.0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored")]
pub struct Record {
    /// The state machine.
    pub rollout: Rollout,
    /// When the workload last began an update or a rollback. Kubernetes Events from before that time concern another template.
    pub since: Timestamp,
    pub(super) baseline: Baseline,
}

/// Facts from before the change that can no longer be observed once the agents are updated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Baseline {
    /// Version of the agents, and the data formats that were in use.
    release: Option<(String, Formats)>,
    /// Whether an updated agent has reported a data format that the previous version may be unable to read.
    pub has_newer_data: bool,
    /// Whether all agents served in pods that were not ready, for example because of a sidecar.
    pub were_pods_unready: bool,
}

impl Record {
    pub(super) fn advance(&mut self, facts: &Facts) {
        let before = self.rollout.clone();
        self.rollout = before.clone().advance(facts);

        let state = &self.rollout.state;
        let is_entered = discriminant(state) != discriminant(&before.state)
            || self.rollout.change != before.change;
        let has_begun_rollback = matches!(state, State::RollingBack { .. } | State::Failed { .. })
            && !matches!(
                before.state,
                State::RollingBack { .. } | State::Failed { .. }
            );
        if has_begun_rollback || (is_entered && matches!(state, State::Updating(_))) {
            self.since = facts.now;
        }
    }
}

impl Baseline {
    /// Records the baseline from the agents that are not updated yet. Also records whether an updated agent has written a newer
    /// format.
    pub(super) fn update(&mut self, state: &ClusterState<'_>, role: Role, workload: &Workload) {
        let agents = facts::agents(state, role, workload);
        let is_unchanged = |running: &Running| running.revision == workload.good.template;

        let are_all_unchanged = agents.iter().all(|listed| listed.agent.is(is_unchanged));
        let has_begun = workload
            .record
            .as_ref()
            .is_some_and(|record| matches!(record.rollout.state, State::Updating(_)));
        if are_all_unchanged && !has_begun {
            self.were_pods_unready = !agents.is_empty()
                && agents
                    .iter()
                    .all(|listed| listed.serves && listed.agent.is(Running::stays_unready));
        }

        for listed in &agents {
            let Some(answers) = &listed.agent.answers else {
                continue;
            };
            match &self.release {
                Some((version, formats)) => {
                    self.has_newer_data |= answers.version != *version
                        && first_unknown(formats, &answers.formats).is_some();
                }
                None if listed.agent.is(is_unchanged) => {
                    self.release = Some((answers.version.clone(), answers.formats.clone()));
                }
                None => {}
            }
        }
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Stored {
    Current {
        rollout: Rollout,
        since: Timestamp,
        baseline: Baseline,
    },
    Trial(Trial),
}

/// A rollout of release 0.6.0, without the fields that are no longer used.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Trial {
    target: Revision,
    since: Timestamp,
    failure: Option<TrialFailure>,
    /// `"passed"`, or an object for an open turn.
    turns: BTreeMap<String, serde_json::Value>,
    earlier_crashes: BTreeMap<String, Timestamp>,
    release: Option<(String, Formats)>,
    has_newer_data: bool,
    request: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TrialFailure {
    agent: String,
    cause: String,
    crash: Option<Crash>,
    is_irreversible: bool,
}

impl From<Stored> for Record {
    fn from(stored: Stored) -> Record {
        match stored {
            Stored::Current {
                rollout,
                since,
                baseline,
            } => Record {
                rollout,
                since,
                baseline,
            },
            Stored::Trial(trial) => Record {
                since: trial.since,
                rollout: Rollout {
                    state: trial.state(),
                    retries: 0,
                    change: Change {
                        template: trial.target.template,
                        settings: trial.target.settings.unwrap_or_default(),
                        retry_token: trial.request,
                    },
                },
                baseline: Baseline {
                    release: trial.release,
                    has_newer_data: trial.has_newer_data,
                    were_pods_unready: false,
                },
            },
        }
    }
}

impl Trial {
    fn state(&self) -> State {
        if let Some(failed) = &self.failure {
            // No automatic retry follows, because an upgrade of the operator must not restart an agent.
            let failure = Failure {
                agent: failed.agent.clone(),
                cause: failed.cause.clone(),
                crash: failed.crash.clone(),
                was_late: false,
                verdict: Verdict::Broken,
                at: self.since,
                retry_at: None,
            };
            return if failed.is_irreversible {
                State::Stuck {
                    failure,
                    obstacle: Obstacle::Irreversible,
                }
            } else {
                State::RollingBack { failure }
            };
        }

        // In release 0.6.0, clients had a trial without turns while they waited for the servers.
        if self.turns.is_empty() {
            return State::Checking { interrupted: None };
        }

        let passed = self.turns.iter().filter(|(_, turn)| *turn == "passed");
        let passed = passed.map(|(agent, _)| agent.clone()).collect();
        State::Updating(Progress::resume(passed, self.earlier_crashes.clone()))
    }
}
