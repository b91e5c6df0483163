//! What a plan is meant to achieve. The report compares this with the outcome.

use std::time::Duration;

use super::{RelabelState, SupportState};
use crate::events::ClusterEvent;
use crate::objects::PodRole;
use operator_backup::initial_restore;
use operator_plan::plan::rollout::Rollouts;
use operator_plan::plan::{Step, Waiting};

/// The decisions behind the writes of a plan.
pub(crate) struct Intent {
    pub step: Step,
    pub rollouts: Rollouts,
    /// False if the cluster is paused, or its Secret cannot be used.
    pub may_change: bool,
    /// What a cluster still waits for although its step is [`Step::Steady`].
    pub unfinished: Option<Waiting>,
    /// The inputs of the supporting objects, if the plan compared those objects with the spec.
    pub support: Option<SupportState>,
    /// The state that relabeling reaches if all of its tasks succeed. `None` if there is nothing to remember.
    pub relabeled: Option<RelabelState>,
    /// The progress of `spec.restoreFrom`, while that restore is pending.
    pub restore: Option<initial_restore::Decision>,
    pub upkeep: UpkeepNotes,
    pub warnings: Vec<ClusterEvent>,
}

/// What the status says about the upkeep.
#[derive(Default)]
pub(crate) struct UpkeepNotes {
    /// The rotations that are due, but have to wait.
    pub deferred: Option<String>,
    /// The rotations that wait if no upkeep runs, because the step failed.
    pub if_skipped: Option<String>,
    /// The current security action, or why there is none.
    pub action: Option<String>,
    /// Whether that action changes the Secret or the cluster.
    pub is_change: bool,
    /// The delay until the security action has taken effect.
    pub action_delay: Option<Duration>,
    /// The delay that other upkeep asks for.
    pub requeue_after: Option<Duration>,
    /// The node agents that have yet to reload.
    pub awaited: Option<String>,
}

/// What a task is for, which determines how its failure is reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The step.
    Step,
    /// A workload, a claim, a Job, a revision's ConfigMap or the cluster's Secret.
    Object,
    /// Stores a Secret that was lost and rebuilt.
    RebuiltSecret,
    /// A supporting object. Its problem is remembered until those objects are read again.
    Support,
    /// The expansion of the claim with this name.
    Expansion(String),
    /// The CA ConfigMap in this namespace.
    CaBundle(String),
    /// Sets the revision that pods get before their turn. If that is refused, the rollout continues without its gate.
    Gate,
    /// The last Job that can check this role's revision. If it is refused, the change continues without a check.
    Check(PodRole),
    /// `spec.commonMetadata` on an existing object.
    Metadata,
    /// The ConsulRestore for `spec.restoreFrom`.
    Restore,
    /// The security action. If an agent refuses it, it is tried again after this delay.
    Security(Option<Duration>),
    /// The revocation of a former management token.
    Revocation,
    /// An attempt to reach the primary datacenter.
    Reconnect,
    /// The reload of node agents.
    NodeAgents,
    /// A failure is only logged.
    BestEffort,
}
