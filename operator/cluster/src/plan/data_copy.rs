//! Starts and stops the copy of another cluster's data, for `spec.bootstrap.from`.
//!
//! Completion is recorded in the status, and the cluster is not `Ready` before that. A successful Job is kept until then, and
//! afterwards for its log.

use k8s_openapi::api::batch::v1::Job;
use kube::api::PropagationPolicy;

use super::support::clean_up;
use super::{Context, Task};
use crate::objects::{self, Kind, Object as _};
use crate::observe::data_copy::is_unwanted;
use crate::{Error, pod_status};
use operator_apply::Write;
use operator_backup::job_status;

/// Creates the copy Job. A Job that failed or that belongs to an earlier spec is deleted first, together with its pods, so that
/// two Jobs never write at the same time.
pub(super) fn start(context: &Context<'_>) -> Result<Vec<Write>, Error> {
    let Some(from) = context.cluster.spec.copies_from() else {
        return Err(Error::Changed("spec.bootstrap.from was removed".to_owned()));
    };
    let job = objects::data_copy(context.cluster, from, &context.facts.image);
    let Some(found) = &context.snapshot.copy.job else {
        return Ok(vec![Write::Create(context.manifest(&job))]);
    };

    context.owner.check(Kind::Job, &found.metadata)?;
    let has_failed = job_status::failed_at(found).is_some();
    let is_current = pod_status::revision(&found.metadata) == pod_status::revision(job.metadata());
    if !has_failed && (is_current || job_status::is_finished(found)) {
        return Ok(Vec::new());
    }
    Ok(vec![delete(found)])
}

/// Stops a copy that the spec no longer asks for. The Job of a completed copy is kept.
pub(super) fn stop_unwanted(context: &Context<'_>) -> Vec<Task> {
    match &context.snapshot.copy.job {
        Some(job)
            if is_unwanted(context.cluster, context.objects)
                && context.owner.check(Kind::Job, &job.metadata).is_ok() =>
        {
            vec![clean_up(delete(job))]
        }
        _ => Vec::new(),
    }
}

fn delete(job: &Job) -> Write {
    Write::Delete {
        kind: Kind::Job,
        object: job.metadata.clone(),
        propagation: PropagationPolicy::Foreground,
    }
}
