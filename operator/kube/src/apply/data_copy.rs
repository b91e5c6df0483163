//! Starts and stops the copy of another cluster's data, for `spec.bootstrap.from`.
//!
//! Completion is recorded in the status, and the cluster is not `Ready` before that. A successful Job is kept until then, and
//! afterwards for its log.

use k8s_openapi::api::batch::v1::Job;
use kube::api::PropagationPolicy;

use crate::objects::{self, Kind, Object};
use crate::{Error, Kube, names, pod_status};
use operator_backup::job_status;
use operator_plan::status::completed_copy;

impl Kube {
    /// Creates the copy Job. A Job that failed or that belongs to an earlier spec is deleted first, together with its pods, so
    /// that two Jobs never write at the same time.
    pub(crate) async fn start_copy(&self) -> Result<(), Error> {
        let Some(from) = self.cluster.spec.copies_from() else {
            return Err(Error::Changed("spec.bootstrap.from was removed".to_owned()));
        };
        let job = objects::data_copy(&self.cluster, from, &self.image()?);
        if self.create(&job).await? {
            return Ok(());
        }
        let Some(found) = self.api::<Job>().get_opt(job.name()).await? else {
            return Ok(());
        };
        self.check_ownership(Kind::Job, job.name(), &found.metadata)?;
        let has_failed = job_status::failed_at(&found).is_some();
        let is_current =
            pod_status::revision(&found.metadata) == pod_status::revision(job.metadata());
        if !has_failed && (is_current || job_status::is_finished(&found)) {
            // The Job was created by a request whose response was lost, or has completed in the meantime.
            return Ok(());
        }
        self.delete_copy(job.name(), found.metadata.uid.as_ref())
            .await
    }

    /// Stops a copy that the spec no longer asks for. The Job of a completed copy is kept.
    ///
    /// # Errors
    /// Transient API errors.
    pub(crate) async fn end_unwanted_copy(&self) -> Result<(), Error> {
        let is_done = completed_copy(self.cluster.status.as_ref()).is_some();
        if self.objects.copies.is_empty() || is_done || self.cluster.spec.copies_from().is_some() {
            return Ok(());
        }
        let uid = self.cluster.metadata.uid.as_deref().unwrap_or_default();
        let name = names::data_copy(&self.name, uid);
        let Some(found) = self.find_own(Kind::Job, &name).await? else {
            return Ok(());
        };
        match self.delete_copy(&name, found.uid.as_ref()).await {
            Err(Error::Impossible(_)) => Ok(()),
            other => other,
        }
    }

    async fn delete_copy(&self, name: &str, uid: Option<&String>) -> Result<(), Error> {
        self.delete(Kind::Job, name, uid, PropagationPolicy::Foreground)
            .await
    }
}
