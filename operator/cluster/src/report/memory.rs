//! What a report remembers of earlier reconciles. No decision about servers depends on it, and a new operator starts without it.

use std::collections::BTreeSet;

use crate::events::ClusterEvent;
use crate::plan::{RelabelState, SupportState};
use operator_api::crd::ConsulCluster;
use operator_plan::plan::{Progress, Refusal, Step};
use operator_plan::problem::Problem;

/// Maximum number of remembered Events per cluster. A bootstrap of seven servers has about thirty.
const EVENTS_MAX: usize = 200;

/// The results of earlier reports that the next snapshot includes.
#[derive(Default)]
pub(crate) struct Recall {
    /// The supporting objects as last applied, unless one of them may have changed since.
    pub support: Option<AppliedSupport>,
    /// The cluster's state when `spec.commonMetadata` was last applied to all objects.
    pub relabeled: Option<RelabelState>,
    /// The steps that were refused in this reconcile.
    pub refused: Vec<RefusedStep>,
}

/// The result of the last apply of the supporting objects.
#[derive(Clone)]
pub(crate) struct AppliedSupport {
    pub state: SupportState,
    /// Problems with objects that could not be applied.
    pub problems: Vec<Problem>,
}

/// A step that another step replaces.
#[derive(Clone)]
pub(crate) struct RefusedStep {
    pub step: Step,
    pub refusal: Refusal,
    /// The problem to show in the status.
    pub problem: Option<Problem>,
}

/// When an Event with the same reason and note is published again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Repeat {
    /// After the cluster has been steady.
    AfterSteady,
    /// Never again by this operator process.
    Never,
}

/// The published Events, the failures and the progress of one cluster.
#[derive(Default)]
pub(crate) struct Memory {
    published: BTreeSet<(Repeat, &'static str, String)>,
    /// The step of the last successful reconcile, and how many times in a row it was planned before.
    last_step: Option<(Step, u32)>,
    /// Number of consecutive failed reconciles.
    pub(super) failures: u32,
    progress: Option<Progress>,
    /// `status.operator` at the last reconcile; `None` before the first one.
    writer: Option<Option<String>>,
}

impl Memory {
    /// The Event, unless it was published since the cluster was last steady.
    pub(super) fn once(&mut self, event: ClusterEvent) -> Option<ClusterEvent> {
        self.unless_published(Repeat::AfterSteady, event)
    }

    /// The Event, unless this operator process has ever published it.
    pub(super) fn once_ever(&mut self, event: ClusterEvent) -> Option<ClusterEvent> {
        self.unless_published(Repeat::Never, event)
    }

    fn unless_published(&mut self, repeat: Repeat, event: ClusterEvent) -> Option<ClusterEvent> {
        if self.published.len() >= EVENTS_MAX {
            self.published.clear();
        }
        let is_new = self
            .published
            .insert((repeat, event.reason, event.note.clone()));
        is_new.then_some(event)
    }

    /// The progress towards the current generation of the spec.
    pub(super) fn progress(&mut self, cluster: &ConsulCluster) -> &mut Progress {
        self.progress
            .take_if(|progress| !progress.is_current(cluster));
        self.progress.get_or_insert_with(|| Progress::new(cluster))
    }

    /// Whether `status.operator` has changed since the last reconcile.
    pub(super) fn is_new_writer(&mut self, writer: Option<&str>) -> bool {
        let before = self.writer.replace(writer.map(str::to_owned));
        before.is_some_and(|before| before.as_deref() != writer)
    }

    /// Records the step of a successful reconcile. Returns how many times in a row it was planned before.
    pub(super) fn succeeded(&mut self, step: &Step) -> u32 {
        let repeats = match (&self.last_step, step) {
            // Any two waits count as the same step, because the numbers in them may change.
            (Some((Step::Wait(_), repeats)), Step::Wait(_)) => repeats.saturating_add(1),
            (Some((last, repeats)), step) if last == step => repeats.saturating_add(1),
            _ => 0,
        };
        if *step == Step::Steady {
            self.published
                .retain(|(repeat, ..)| *repeat == Repeat::Never);
        }
        self.last_step = Some((step.clone(), repeats));
        repeats
    }

    /// Records a failure. Returns the number of consecutive failures before it.
    pub(super) fn failed(&mut self) -> u32 {
        let before = self.failures;
        self.failures = before.saturating_add(1);
        before
    }

    /// Ends a run of failures.
    pub(crate) fn recovered(&mut self) {
        self.failures = 0;
    }

    /// Whether the last step was part of a change, so that the time until the next step delays that change.
    pub(crate) fn is_changing(&self) -> bool {
        let last = self.last_step.as_ref();
        last.is_some_and(|(step, _)| {
            !matches!(
                step,
                Step::Steady | Step::Hibernated { .. } | Step::Stalled(_)
            )
        })
    }
}
