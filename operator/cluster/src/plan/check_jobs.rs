//! Creates and deletes the Jobs of a rollout's checks.

use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;
use serde_json::json;

use super::support::clean_up;
use super::{Context, Draft, Purpose, Task};
use crate::names;
use crate::objects::{Kind, Object as _};
use operator_apply::Write;
use operator_backup::job_status;
use operator_plan::plan::rollout::Role;
use operator_plan::pods::Manifest;

/// Creates the next Job that checks the changed spec. If the API server refuses every Job, records the check as done.
pub(super) fn start_check(context: &Context<'_>, draft: &Draft) -> Task {
    let checks = &context.facts.checks;
    let (Some(wanted), Some((last, others))) = (&checks.revision, checks.of_spec.due.split_last())
    else {
        return Task::new(Purpose::Step, []);
    };

    let checked = format!("{} {}", context.objects.checked(), wanted.check);
    let patch = json!({"metadata": {"annotations": {names::CHECKED: checked}}});
    let set = draft.servers.as_ref();
    let skip = set.map(|set| Write::patch(Kind::StatefulSet, &set.metadata, patch));

    let last = Task::new(Purpose::Check(wanted.role), create(context, last));
    first_accepted(
        context,
        others,
        last.or_if_refused(Task::new(Purpose::Step, skip)),
    )
}

/// Creates the next Job of the check that precedes this role's rollback.
pub(super) fn start_rollback_check(context: &Context<'_>, role: Role) -> Task {
    let jobs = context.facts.checks.of_rollbacks.get(&role);
    match jobs.and_then(|jobs| jobs.due.split_last()) {
        Some((last, others)) => first_accepted(
            context,
            others,
            Task::new(Purpose::Step, create(context, last)),
        ),
        None => Task::new(Purpose::Step, []),
    }
}

/// Creates the first of these Jobs that the API server accepts, or else runs `last`.
fn first_accepted(context: &Context<'_>, jobs: &[Manifest<Job>], last: Task) -> Task {
    jobs.iter().rfold(last, |next, job| {
        Task::new(Purpose::Step, create(context, job)).or_if_refused(next)
    })
}

/// Creates the Job. If it exists and has finished without a result, deletes it, so that the next reconcile recreates it.
fn create(context: &Context<'_>, job: &Manifest<Job>) -> Option<Write> {
    let mut existing = context.objects.check_jobs.jobs.iter();
    match existing.find(|found| found.name_any() == job.name()) {
        Some(found) if job_status::is_finished(found) => {
            Some(Write::delete(Kind::Job, &found.metadata))
        }
        Some(_) => None,
        None => Some(Write::Create(context.manifest(job))),
    }
}

/// Deletes check Jobs that are no longer needed. Their pods could use up the quota that a stopped server frees. If the deletion is
/// refused, Kubernetes deletes the Job after an hour anyway.
pub(super) fn delete_unneeded(context: &Context<'_>) -> Vec<Task> {
    let checks = &context.facts.checks;
    let mut needed: Vec<_> = checks
        .of_rollbacks
        .values()
        .flat_map(|jobs| &jobs.needed)
        .collect();
    let mut revisions = context.facts.wanted.iter();
    if !revisions.all(|wanted| context.objects.is_checked(wanted)) {
        needed.extend(&checks.of_spec.needed);
    }

    let jobs = context.objects.check_jobs.jobs.iter();
    jobs.filter(|job| !needed.contains(&&job.name_any()) && context.owner.controls(&job.metadata))
        .map(|job| clean_up(Write::delete(Kind::Job, &job.metadata)))
        .collect()
}
