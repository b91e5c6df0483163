//! Creates the ConsulRestore for `spec.restoreFrom`, and reports its progress.

use kube::Api;

use crate::objects::Kind;
use crate::{Error, Kube};
use operator_api::crd::{ConsulClusterStatus, ConsulRestore, JobPhase, Restored};
use operator_backup::initial_restore::{self, Decision};

impl Kube {
    /// Adds the progress of `spec.restoreFrom` to the status, and creates the ConsulRestore when
    /// the cluster is ready for it. Returns whether the restore is still in progress.
    ///
    /// # Errors
    /// The ConsulRestore cannot be read or created.
    pub async fn reconcile_initial_restore(
        &mut self,
        status: &mut ConsulClusterStatus,
    ) -> Result<bool, Error> {
        let mut is_stalled = false;
        if initial_restore::is_open(&self.cluster) && !self.desired.paused {
            let restored = match self.initial_restore(status).await {
                // The cluster waits for the restore, and does not become ready without its data.
                Err(Error::Impossible(problem)) => {
                    let message = problem.to_string();
                    self.add_problems([*problem]);
                    Restored {
                        phase: JobPhase::Pending,
                        by: None,
                        message: Some(message),
                    }
                }
                Err(error) => return Err(error),
                Ok(decision) => {
                    is_stalled = decision.is_stalled;
                    decision.restored
                }
            };
            status.restored = Some(restored);
        }
        initial_restore::qualify(&self.cluster, status, is_stalled, self.now());
        Ok(initial_restore::is_open(&self.cluster))
    }

    async fn initial_restore(&self, status: &ConsulClusterStatus) -> Result<Decision, Error> {
        let (kind, name) = (Kind::ConsulRestore, initial_restore::name(&self.cluster));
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
