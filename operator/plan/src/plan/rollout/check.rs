//! A Job checks a revision before any agent gets it. A check that cannot run leaves the decision to the trial.

use agent_types::formats::Formats;

use super::{Role, Target};
use crate::observe::{CheckSubject, ImageCheckState};
use crate::plan::{ClusterState, Stall, Step, Waiting};

/// The resources of a check's pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckSize {
    /// Few, so that it fits beside large agents.
    Small,
    /// Those of the agents, which every LimitRange accepts that accepts them.
    OfAgents,
}

/// What the Job of a check and its pod say.
#[derive(Debug, Clone, PartialEq)]
pub enum CheckResult {
    /// There is no Job, or one that ended without a result.
    Absent,
    /// There is no result yet.
    Open,
    /// The agent runs, accepts the configuration, and understands these formats.
    Understands(Formats),
    /// The command of a Job without a report has succeeded.
    Succeeded,
    /// An agent with this revision would not start.
    Refused(String),
    /// The pod lacks something that only this revision needs, and that may appear: a node, an image, a Secret.
    Lacks(String),
    /// The pod does not get past this obstacle, which may stop the pods of all revisions.
    Blocked(Obstacle, String),
    /// There will be no result, for a reason that has nothing to do with the change.
    Impossible(String),
}

/// What keeps a pod from running, in the order in which Kubernetes decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// Admission refuses it.
    Admission,
    /// A quota has no room for it.
    Quota,
    /// No node takes it.
    Scheduling,
}

impl CheckResult {
    /// Whether a pod with the agents' resources may get further than the small one with this result.
    pub fn depends_on_size(&self) -> bool {
        matches!(
            self,
            Self::Absent
                | Self::Impossible(_)
                | Self::Blocked(Obstacle::Admission | Obstacle::Quota, _)
        )
    }

    /// Whether the change may be what blocks the pod. An agent frees its own room in a quota and on a node.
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

/// Starts the check. It stops nobody, so it does not wait for a healthy cluster: the change may be
/// the remedy. A cluster that is about to hibernate gets another image after it has woken up.
pub(crate) fn start(state: &ClusterState<'_>) -> Option<Step> {
    let check = state.observed.image_check.as_ref()?;
    let is_later = state.desired.hibernate && check.subject == CheckSubject::Image;
    result(state).filter(|_| check.state == ImageCheckState::Due && !is_later)
}

/// Servers hibernate with one revision that all of them have run. So they wait for the check of a new configuration, and
/// for that of an image which has interrupted a rollout.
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

/// What servers and clients wait for until they may have the change. In a cluster that is about to
/// hibernate the check of an image is still due. It starts if a server does not: another image may be the remedy.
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
