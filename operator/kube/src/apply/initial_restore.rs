//! Creates the ConsulRestore for `spec.restoreFrom`, and reports its progress.

use kube::Api;

use crate::objects::Kind;
use crate::{Error, Kube};
use operator_api::crd::{ConsulClusterStatus, ConsulRestore, JobPhase, Restored};
use operator_backup::initial_restore::{self, Decision};
use operator_plan::observe::Observed;
use operator_plan::plan::Step;

impl Kube {
    /// Creates the ConsulRestore for `spec.restoreFrom` when the cluster is ready for it. Returns `None` if no restore is
    /// pending.
    ///
    /// # Errors
    /// The ConsulRestore cannot be read or created.
    pub async fn apply_initial_restore(
        &mut self,
        observed: &Observed,
        step: &Step,
    ) -> Result<Option<Decision>, Error> {
        if !initial_restore::is_open(&self.cluster) || self.desired.paused {
            return Ok(None);
        }

        let status = self.status(observed, step, self.now());
        match self.initial_restore(&status).await {
            // The cluster waits for the restore, and does not become ready without its data.
            Err(Error::Impossible(problem)) => {
                let restored = Restored {
                    phase: JobPhase::Pending,
                    by: None,
                    message: Some(problem.to_string()),
                };
                self.add_problems([*problem]);
                Ok(Some(Decision {
                    make: None,
                    restored,
                    is_stalled: false,
                }))
            }
            other => other.map(Some),
        }
    }

    /// Adds the progress of `spec.restoreFrom` to the status. Returns whether the restore is still pending.
    pub fn add_restore_status(
        &self,
        status: &mut ConsulClusterStatus,
        decision: Option<Decision>,
    ) -> bool {
        let is_stalled = decision
            .as_ref()
            .is_some_and(|decision| decision.is_stalled);
        if let Some(decision) = decision {
            status.restored = Some(decision.restored);
        }

        initial_restore::qualify(&self.cluster, status, is_stalled, self.now());
        initial_restore::is_open(&self.cluster)
    }

    async fn initial_restore(&self, status: &ConsulClusterStatus) -> Result<Decision, Error> {
        let kind = Kind::ConsulRestore;
        let name = initial_restore::name(&self.cluster);
        let api: Api<ConsulRestore> = self.api();
        let found = api.get_opt(&name).await?;
        if let Some(found) = &found {
            self.check_ownership(kind, &name, &found.metadata)?;
        }
        let decision = initial_restore::decide(&self.cluster, status, found.as_ref());
        if let Some(restore) = &decision.make {
            self.create(restore).await?;
        }
        Ok(decision)
    }
}
