//! Checks a revision in a Job before any agent gets it. If the check cannot run, the trial on the first agent decides.

use agent_types::formats::Formats;

use super::{Role, Target};
use crate::observe::{CheckSubject, ImageCheckState};
use crate::plan::{ClusterState, Stall, Step, Waiting};

/// The resources of a check's pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckSize {
    /// Small resources, so that the pod fits next to large agents.
    Small,
    /// The same resources as the agents, so that any LimitRange that admits the agents also admits the pod.
    OfAgents,
}

/// The result of a check, derived from its Job and pod.
#[derive(Debug, Clone, PartialEq)]
pub enum CheckResult {
    /// There is no Job, or one that ended without a result.
    Absent,
    /// There is no result yet.
    Open,
    /// The agent runs, accepts the configuration, and understands these formats.
    Understands(Formats),
    /// The Job's command succeeded without producing a report.
    Succeeded,
    /// An agent with this revision would not start.
    Refused(String),
    /// The pod lacks something that only this revision needs, and that may appear: a node, an image, a Secret.
    Lacks(String),
    /// The pod is blocked by this obstacle, which may block the pods of all revisions.
    Blocked(Obstacle, String),
    /// There will be no result, for a reason that has nothing to do with the change.
    Impossible(String),
}

/// The reason why a pod cannot run, in the order in which Kubernetes checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// Admission control rejects the pod.
    Admission,
    /// The pod would exceed a ResourceQuota.
    Quota,
    /// The pod cannot be scheduled on any node.
    Scheduling,
}

impl CheckResult {
    /// Whether, given this result of a small pod, a pod with the agents' resources might get further.
    pub fn depends_on_size(&self) -> bool {
        matches!(
            self,
            Self::Absent
                | Self::Impossible(_)
                | Self::Blocked(Obstacle::Admission | Obstacle::Quota, _)
        )
    }

    /// Whether the change may be what blocks the pod, so that a control Job is needed. A lack of quota or node capacity does not
    /// count, because a restarting agent frees its own share.
    pub fn needs_control(&self, size: CheckSize) -> bool {
        matches!(
            (self, size),
            (Self::Blocked(Obstacle::Admission, _), _)
                | (Self::Blocked(Obstacle::Scheduling, _), CheckSize::Small)
        )
    }

    /// Compares a blocked check with its control: the same Job with the template that the agents have. If that gets
    /// further, the checked revision is the cause, and would also stop an agent.
    pub fn compared_with(self, control: CheckResult) -> CheckResult {
        let Self::Blocked(obstacle, why) = self else {
            return self;
        };
        match control {
            Self::Absent | Self::Open => control,
            Self::Blocked(other, _) if other <= obstacle => Self::Impossible(why),
            Self::Impossible(_) => Self::Impossible(why),
            Self::Blocked(..)
            | Self::Understands(_)
            | Self::Succeeded
            | Self::Refused(_)
            | Self::Lacks(_) => Self::Lacks(why),
        }
    }
}

/// Starts the check. It stops no agent, so it does not wait for a healthy cluster, and the change may be the fix. If the cluster
/// is about to hibernate, a new image is checked after the cluster has resumed.
pub(crate) fn start(state: &ClusterState<'_>) -> Option<Step> {
    let check = state.observed.image_check.as_ref()?;
    let is_later = state.desired.hibernate && check.subject == CheckSubject::Image;
    if check.state != ImageCheckState::Due || is_later {
        return None;
    }
    result(state)
}

/// Delays a hibernation for the check of a new configuration, or of an image that has interrupted a rollout. The servers must
/// hibernate with a single revision that all of them have run.
pub(crate) fn before_hibernation(state: &ClusterState<'_>) -> Option<Step> {
    let check = state.observed.image_check.as_ref()?;
    let is_interrupted = state
        .wanted()
        .any(|slot| state.rollouts.target(Role::Servers, &slot.name) == Target::Current);
    if state.desired.hibernate && (check.subject == CheckSubject::Config || is_interrupted) {
        return result(state);
    }
    None
}

/// The step, wait or stall for a check that has not passed. If the cluster is about to hibernate, an image check is still due. It
/// is started here when a server fails to start, because the new image may be the fix.
pub(crate) fn result(state: &ClusterState<'_>) -> Option<Step> {
    let check = state.observed.image_check.as_ref()?;
    let image = check.image.clone();
    let refused = |error: &str| match check.subject {
        CheckSubject::Image => Stall::ImageRefused {
            image: check.image.clone(),
            current: check.current.clone(),
            error: error.to_owned(),
        },
        CheckSubject::Config => Stall::ConfigRefused {
            error: error.to_owned(),
        },
    };

    Some(match (&check.state, check.subject) {
        (ImageCheckState::Due, CheckSubject::Image) => Step::CheckImage { image },
        (ImageCheckState::Due, CheckSubject::Config) => Step::CheckConfig { image },
        (ImageCheckState::Running, CheckSubject::Image) => Step::Wait(Waiting::ImageCheck(image)),
        (ImageCheckState::Running, CheckSubject::Config) => Step::Wait(Waiting::ConfigCheck),
        (ImageCheckState::Blocked(error), _) => Step::blocked(refused(error)),
        (ImageCheckState::Refused(error), _) => Step::Stalled(refused(error)),
    })
}
