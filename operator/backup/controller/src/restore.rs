//! Carries out what [`restore`] decides for a `ConsulRestore`.

use std::time::Duration;

use futures::future::FutureExt as _;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, ServiceAccount};
use kube::api::{ListParams, Patch};
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;

use super::{Worker, refusal_of};
use operator_api::crd::{ConsulRestore, Destination, JobPhase};
use operator_backup::job_status::JobStatus;
use operator_backup::{job, restore};
use operator_kube::{Error, are_former_tokens_revoked, events, patch_params};
use operator_runtime::publish;

impl Worker {
    /// Reconciles one `ConsulRestore`. Returns the delay before the next reconciliation.
    ///
    /// # Errors
    /// The reconcile failed. Retrying is safe.
    pub async fn restore(&self, namespace: &str, name: &str) -> Result<Option<Duration>, Error> {
        let found: ConsulRestore = self.get(namespace, name).await?.ok_or(Error::Gone)?;
        let records = self.restore_records(namespace, &found.spec.cluster).await?;
        let status = found.status.clone().unwrap_or_default();
        // Record the restore in the annotations before its Job may start. This also adds a completed restore that the
        // annotations lack.
        if status.job_uid.is_some() {
            self.record_restore(&found, &records).await?;
        }
        if status.phase.is_final() {
            return Ok(None);
        }

        let cluster = self.get(namespace, &found.spec.cluster).await?;
        let snapshots = match status.job_uid {
            None => self.list(namespace, &ListParams::default()).await?,
            Some(_) => Vec::new(),
        };
        let missing = match restore::destination(&found, &snapshots) {
            Some(destination) if status.job_uid.is_none() => {
                self.missing_object(namespace, destination).boxed().await?
            }
            _ => None,
        };
        let job_owner = restore::job_owner(&found);
        let (object, job) = self.job(namespace, &job_owner, &status.conditions).await?;
        let job_generation =
            object.and_then(|job| job.annotations().get(restore::GENERATION)?.parse().ok());
        let has_former_tokens = match (&job, &cluster) {
            (JobStatus::Succeeded { .. }, Some(cluster)) => {
                !are_former_tokens_revoked(&self.shared, namespace, cluster)
                    .boxed()
                    .await?
            }
            _ => false,
        };

        let mut input = restore::Input {
            restore: &found,
            cluster: cluster.as_ref(),
            foreign_service: self.foreign_service(namespace, cluster.as_ref()).await?,
            snapshots: &snapshots,
            missing,
            started: &records.entries(),
            others: &self.list(namespace, &ListParams::default()).await?,
            job,
            job_generation,
            has_former_tokens,
            default_image: self.shared.image.as_deref(),
            refusal: None,
            now: (self.now)(),
        };

        let mut decision = restore::decide(&input);
        match &decision.action {
            restore::JobAction::Nothing => {}
            restore::JobAction::CreateSuspended(job) => {
                let created = self.create_job(namespace, cluster.as_ref(), job.clone());
                input.refusal = refusal_of("Job", created.boxed().await)?;
                if input.refusal.is_some() {
                    decision = restore::decide(&input);
                }
            }
            restore::JobAction::Resume { uid } => {
                self.resume(namespace, &job::name(&job_owner), uid).await?;
                tracing::info!(namespace, restore = name, "restore started");
            }
            restore::JobAction::Cancel { uid } => {
                self.delete_job(namespace, &job::name(&job_owner), uid)
                    .await?;
            }
        }

        let changed_nothing = status.job_uid.is_some() && decision.status.job_uid.is_none();
        if changed_nothing {
            self.erase_restore(&found).boxed().await?;
        }
        let ends = decision.status.phase.is_final();
        if (ends || has_former_tokens) && status.job_uid.is_some() {
            self.announce_restore(&found, &records).await?;
        }
        self.write_status(&found, &decision.status).await?;
        if ends || changed_nothing {
            let message = decision.status.message.clone().unwrap_or_default();
            let good = decision.status.phase == JobPhase::Completed;
            tracing::info!(namespace, restore = name, good, "{message}");
            let event = if good {
                events::normal("Restored", message)
            } else {
                events::warning("RestoreFailed", message)
            };
            publish(&self.recorder, &found.object_ref(&()), &event).await;
        }
        Ok(decision.again)
    }

    /// Kind and name of the claim or the ServiceAccount of a destination, if it does not exist.
    async fn missing_object(
        &self,
        namespace: &str,
        destination: &Destination,
    ) -> Result<Option<(&'static str, String)>, Error> {
        if let Some(pvc) = &destination.pvc
            && self
                .get::<PersistentVolumeClaim>(namespace, &pvc.claim_name)
                .await?
                .is_none()
        {
            return Ok(Some(("PersistentVolumeClaim", pvc.claim_name.clone())));
        }
        if let Some(name) = destination
            .s3
            .as_ref()
            .and_then(|s3| s3.service_account_name.as_ref())
            && self.get::<ServiceAccount>(namespace, name).await?.is_none()
        {
            return Ok(Some(("ServiceAccount", name.clone())));
        }
        Ok(None)
    }

    /// Starts the suspended Job with that UID.
    async fn resume(&self, namespace: &str, name: &str, uid: &str) -> Result<(), Error> {
        self.shared.check_leadership()?;
        let patch = json!({"metadata": {"uid": uid}, "spec": {"suspend": false}});
        let params = patch_params();
        let patch = Patch::Merge(&patch);
        self.api::<Job>(namespace)
            .patch(name, &params, &patch)
            .await?;
        Ok(())
    }
}
