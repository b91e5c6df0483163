//! Creates and deletes the Jobs of a rollout's checks.

use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;
use serde_json::json;

use crate::objects::{Kind, Object as _};
use crate::observe::check::{Checked, skip_note};
use crate::{Error, Kube, names};
use operator_backup::job_status;
use operator_plan::plan::rollout::Role;
use operator_plan::pods::Manifest;

impl Kube {
    /// Creates the next Job that checks the changed spec. If the API server refuses the Job, records the check as done and warns
    /// that it was skipped.
    pub(crate) async fn start_check(&mut self) -> Result<(), Error> {
        let checks = &self.facts.checks;
        let Some(wanted) = checks.revision.clone() else {
            return Ok(());
        };
        let why = match self.create_first_job(&checks.of_spec.due).await {
            Err(Error::Impossible(problem)) => problem.message,
            other => return other,
        };

        if let Some(set) = &self.objects.servers {
            let checked = format!("{} {}", self.objects.checked(), wanted.check);
            let patch = json!({"metadata": {"annotations": {names::CHECKED: checked}}});
            self.patch_set(set, patch).await?;
        }
        let note = skip_note(Checked::Change, wanted.role, &why);
        self.warnings.push(("CheckSkipped", note));
        Ok(())
    }

    /// Creates the next Job of the check that precedes this role's rollback.
    pub(crate) async fn start_rollback_check(&mut self, role: Role) -> Result<(), Error> {
        let Some(jobs) = self.facts.checks.of_rollbacks.get(&role) else {
            return Ok(());
        };

        let created = self.create_first_job(&jobs.due).await;
        if let Err(Error::Impossible(problem)) = &created {
            let note = skip_note(Checked::Rollback, role.into(), &problem.message);
            self.warnings.push(("CheckSkipped", note));
        }
        created
    }

    /// Creates the first of these Jobs that the API server accepts.
    async fn create_first_job(&self, jobs: &[Manifest<Job>]) -> Result<(), Error> {
        let mut result = Ok(());
        for job in jobs {
            result = self.create_job(job).await;
            if !matches!(result, Err(Error::Impossible(_))) {
                break;
            }
        }
        result
    }

    /// Creates the Job. If it exists and has finished without a result, deletes it, so that the next reconcile recreates it.
    async fn create_job(&self, job: &Manifest<Job>) -> Result<(), Error> {
        let mut existing = self.objects.check_jobs.jobs.iter();
        match existing.find(|found| found.name_any() == job.name()) {
            Some(found) if job_status::is_finished(found) => {
                self.delete_found(Kind::Job, &found.metadata).await
            }
            Some(_) => Ok(()),
            None => self.create(job).await.map(drop),
        }
    }

    /// Deletes check Jobs that are no longer needed. Their pods could use up the quota that a stopped server frees.
    ///
    /// # Errors
    /// Transient API errors.
    pub(crate) async fn delete_unneeded_check_jobs(&self) -> Result<(), Error> {
        let checks = &self.facts.checks;
        let mut needed: Vec<_> = checks
            .of_rollbacks
            .values()
            .flat_map(|jobs| &jobs.needed)
            .collect();
        let mut revisions = self.facts.wanted.iter();
        if !revisions.all(|wanted| self.objects.is_checked(wanted)) {
            needed.extend(&checks.of_spec.needed);
        }

        for job in &self.objects.check_jobs.jobs {
            let name = job.name_any();
            if needed.contains(&&name) {
                continue;
            }
            match self.delete_own(Kind::Job, &name).await {
                // If the API server refuses the deletion, ignore that, so that no agent is blocked. Kubernetes deletes the Job
                // after an hour anyway.
                Err(error)
                    if matches!(error, Error::Impossible(_)) || error.refusal().is_some() => {}
                other => other?,
            }
        }
        Ok(())
    }
}
