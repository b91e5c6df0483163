//! Carries out the restore tests of a schedule, which [`restore_test`] decides on.

use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;

use super::Worker;
use operator_api::crd::{ConsulCluster, ConsulSnapshot, ConsulSnapshotSchedule, JobPhase};
use operator_backup::snapshot::JobAction;
use operator_backup::{job, restore_test, schedule};
use operator_kube::Error;

impl Worker {
    /// Creates or deletes the Job, and adds the state of the tests to the schedule's decision.
    pub(super) async fn test_restore(
        &self,
        schedule: &ConsulSnapshotSchedule,
        made: &[ConsulSnapshot],
        cluster: Option<&ConsulCluster>,
        decision: &mut schedule::Decision,
    ) -> Result<(), Error> {
        let namespace = &schedule.namespace().unwrap_or_default();
        let job_owner = restore_test::job_owner(schedule);
        let name = job::name(&job_owner);
        let (found, job) = self.job(namespace, &job_owner, &[]).await?;
        let notes = found.as_ref().map(|job| job.annotations());
        let input = restore_test::Input {
            schedule,
            made,
            cluster,
            default_image: self.shared.image.as_deref(),
            tested: notes.and_then(|notes| notes.get(restore_test::SNAPSHOT).cloned()),
            job,
            now: (self.now)(),
        };
        let done = match restore_test::decide(&input, decision) {
            JobAction::Nothing => Ok(()),
            JobAction::Create(job) => self.create::<Job>(namespace, &job).await,
            JobAction::Delete { uid } => self.delete_job(namespace, &name, &uid).await,
        };
        // A policy that refuses the Job must not keep the schedule from reporting its snapshots.
        let Some(refusal) = done.as_ref().err().and_then(Error::refusal) else {
            return done;
        };
        if let Some(status) = &mut decision.status.restore_test
            && status.phase == JobPhase::Running
        {
            status.phase = JobPhase::Pending;
            status.message = Some(format!("the API server refuses Job {name}: {refusal}"));
        }
        Ok(())
    }
}
