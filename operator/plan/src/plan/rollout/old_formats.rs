//! Converts the rollout records of earlier releases to a [`Record`], when they are read.

use std::collections::BTreeMap;

use agent_types::formats::Formats;
use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;

use super::machine::{Change, Progress, Rollout};
use super::record::Baseline;
use super::{Failure, Obstacle, Record, Revision, State, Verdict};
use crate::observe::Crash;

/// A record in any form that a release has stored.
#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum Stored {
    Current {
        rollout: Rollout,
        since: Timestamp,
        baseline: Baseline,
    },
    Trial(Trial),
}

/// The record of release 0.6.0. Fields that a [`Record`] does not need are left out.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Trial {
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

        // A trial without turns belongs to clients that wait for the servers.
        if self.turns.is_empty() {
            return State::Checking { interrupted: None };
        }

        let passed = self.turns.iter().filter(|(_, turn)| *turn == "passed");
        let passed = passed.map(|(agent, _)| agent.clone()).collect();
        State::Updating(Progress::resume(passed, self.earlier_crashes.clone()))
    }
}
