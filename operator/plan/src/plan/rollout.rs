//! Rolls out a change: it is checked, reaches one agent at a time, and is rolled back if an agent fails (rules 19, 22 and 24).
//!
//! 1. [`health`] classifies the health of each agent.
//! 2. `facts` collects the health of one role's agents, and the results of the [`check`]s.
//! 3. [`machine`] computes the next state of that role's rollout, and the target revision of each agent and workload.
//! 4. `outdated` finds the agents that differ from their targets. The planner's stages restart, resize or reload them, and
//!    `report` explains a wait.
//! 5. The driver stores the [`Record`] before it acts on the targets.

pub mod check;
mod facts;
pub mod health;
pub mod machine;
mod old_formats;
mod outdated;
mod record;
pub(super) mod report;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ClusterState, Mode, lost_server};
use crate::observe::{Agent, ImageCheckState};
use machine::Check;
pub use machine::{Failure, Obstacle, Rollouts, State, Target, Verdict};
pub use record::Record;

/// A group of agents that share a pod template. The servers get a change before the other roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// The servers.
    Servers,
    /// The clients of `spec.clients`.
    Clients,
    /// The clients of the DaemonSet. Kubernetes replaces their pods, not the operator.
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

/// The template and the settings that an agent runs with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// Hash of everything that needs a restart or a resize.
    pub template: String,
    /// Hash of the reloadable settings. None if the agents share one file, which cannot be changed for one agent at a time.
    pub settings: Option<String>,
}

/// The observed state of a role whose agents are updated by a rollout.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Workload {
    /// The last revision with which all agents have worked.
    pub good: Revision,
    /// Hash of the template that the spec asks for, whether or not it has passed its check.
    pub wanted: String,
    /// The stored rollout.
    pub record: Option<Record>,
    /// Whether a rollback is impossible: the last good template could not be stored, or a new pod would lose the only copy of the
    /// data.
    pub is_irreversible: bool,
    /// The check of the last good template. None if it has passed, cannot run, or the platform has no checks.
    pub rollback_check: Option<ImageCheckState>,
    /// A sample of the node agents that have a new template, by pod name. There may be thousands, so not all are listed.
    pub sample: BTreeMap<String, Agent>,
    /// Whether some node agents lack the wanted template.
    pub is_updating: bool,
}

/// Advances the stored rollout of each role.
pub(super) fn advance(state: &ClusterState<'_>) -> Rollouts {
    let mut rollouts = Rollouts::new(facts::of_spec(state));

    // The servers come first, because the other roles wait for them.
    for (&role, workload) in &state.observed.rollout.workloads {
        let mut record = workload.record.clone().unwrap_or_default();
        record.baseline.update(state, role, workload);

        let mut check = rollouts.check_of(role);
        // The update would wait for the lost server, whose new pod cannot be required to avoid the others during a trial. So it is replaced first.
        if role == Role::Servers && check == Check::Passed && lost_server::awaits_new_volume(state)
        {
            check = Check::Pending;
        }
        let facts = facts::collect(state, role, workload, &record.baseline, check);
        if !state.desired.paused {
            record.advance(&facts);
        }
        rollouts.insert(role, record, facts);
    }
    rollouts
}
