//! Checks a revision in a Job before any agent gets it. If the Job cannot run, the revision is only tested on the first agent.

use agent_types::formats::Formats;

use super::{Role, Target};
use crate::observe::{CheckSubject, ImageCheckState};
use crate::plan::stage::{Decision, Skip};
use crate::plan::{ClusterState, Stall, Step, Waiting};

const NO_CHECK: Skip = Skip("the spec needs no check");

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
    /// The pod is waiting for something that only this revision needs, such as a node, an image or a Secret. It may still appear.
    Lacks(String),
    /// The pod is blocked by this obstacle, which may block the pods of all revisions.
    Blocked(Obstacle, String),
    /// The check cannot run, for a reason that is unrelated to the change.
    Impossible(String),
}

/// The reason why a pod cannot run. The variants are in the order in which Kubernetes checks them.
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
    /// Whether this result of a small pod may be due to its size, so that a pod with the agents' resources should be tried.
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

    /// Compares a blocked check with a control Job, which is the same Job with the agents' current template. If the control Job
    /// gets further, the checked revision causes the block and would also keep an agent from starting.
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

/// Starts the check without waiting for a healthy cluster, because the check stops no agent and the change may be the fix. If the
/// cluster is about to hibernate, a new image is only checked after the cluster has resumed.
pub(crate) fn start(state: &ClusterState<'_>) -> Decision {
    let check = state.observed.image_check.as_ref().ok_or(NO_CHECK)?;
    if check.state != ImageCheckState::Due {
        return Err(Skip("the check has already been started"));
    }
    if state.desired.hibernate && check.subject == CheckSubject::Image {
        return Err(Skip("the image is checked after the hibernation"));
    }
    result(state)
}

/// Delays a hibernation while a new configuration is being checked. An image check only delays it if the new image has
/// interrupted a rollout. The servers must hibernate with a single revision that all of them have run.
pub(crate) fn before_hibernation(state: &ClusterState<'_>) -> Decision {
    let check = state.observed.image_check.as_ref().ok_or(NO_CHECK)?;
    let is_interrupted = state
        .wanted()
        .any(|slot| state.rollouts.target(Role::Servers, &slot.name) == Target::Current);
    if state.desired.hibernate && (check.subject == CheckSubject::Config || is_interrupted) {
        return result(state);
    }
    Err(Skip("no hibernation depends on the check"))
}

/// The step, wait or stall for a check that has not passed.
///
/// Before a hibernation, [`start`] skips the image check. This function still starts it when a server fails to start, because the
/// new image may be the fix.
pub(crate) fn result(state: &ClusterState<'_>) -> Decision {
    let check = state.observed.image_check.as_ref().ok_or(NO_CHECK)?;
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

    Ok(match (&check.state, check.subject) {
        (ImageCheckState::Due, CheckSubject::Image) => Step::CheckImage { image },
        (ImageCheckState::Due, CheckSubject::Config) => Step::CheckConfig { image },
        (ImageCheckState::Running, CheckSubject::Image) => Step::Wait(Waiting::ImageCheck(image)),
        (ImageCheckState::Running, CheckSubject::Config) => Step::Wait(Waiting::ConfigCheck),
        (ImageCheckState::Blocked(error), _) => Step::blocked(refused(error)),
        (ImageCheckState::Refused(error), _) => Step::Stalled(refused(error)),
    })
}
