//! The state of a role's rollout that a driver persists across operator restarts.

use std::mem::discriminant;

use agent_types::formats::{Formats, first_unknown};
use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::machine::{Facts, Rollout};
use super::old_formats::Stored;
use super::{Role, State, Workload, facts};
use crate::observe::Running;
use crate::plan::ClusterState;

/// The stored form of a rollout.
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
    pub release: Option<(String, Formats)>,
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
