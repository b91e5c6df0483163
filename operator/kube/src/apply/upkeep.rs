//! Carries out the work on certificates, tokens and federation that [`Upkeep`] chooses.

use std::time::Duration;

use futures::FutureExt as _;

use crate::security::{LATER, SOON};
use crate::{Error, Kube, SecurityOutcome};
use operator_plan::observe::Observed;
use operator_plan::plan::{ClusterState, Step, Task, Upkeep};
use operator_plan::security::Stages;

/// Reconcile interval of a federated cluster.
const FEDERATION_INTERVAL: Duration = Duration::from_secs(10);

impl Kube {
    /// The input from which the planner chooses the upkeep tasks.
    pub fn upkeep<'a>(&'a self, observed: &'a Observed) -> Upkeep<'a> {
        Upkeep {
            cluster: &self.cluster,
            state: ClusterState::new(&self.desired, observed),
            secrets: self.secrets.as_ref(),
            user_secrets: &self.user_secrets,
            may_change: self.may_change(),
            now: self.now().as_second(),
        }
    }

    /// Carries out the tasks that follow this step.
    ///
    /// # Errors
    /// An API error, or the spec names an invalid Secret and the cluster has no Secret of its own yet.
    pub async fn apply_upkeep(
        &mut self,
        observed: &Observed,
        step: &Step,
    ) -> Result<SecurityOutcome, Error> {
        let upkeep = self.upkeep(observed);
        let tasks = upkeep.tasks(step);
        let mut outcome = SecurityOutcome {
            message: upkeep.waiting_rotations(&tasks),
            requeue_after: None,
        };

        for task in tasks {
            match self.apply_task(observed, task, &mut outcome).boxed().await {
                Err(Error::Impossible(problem)) => self.add_problems([*problem]),
                other => other?,
            }
        }
        Ok(outcome)
    }

    async fn apply_task(
        &mut self,
        observed: &Observed,
        task: Task,
        outcome: &mut SecurityOutcome,
    ) -> Result<(), Error> {
        match task {
            Task::CreateSecrets => {
                self.create_secrets(Stages::default()).await?;
                outcome.report("created keys, certificates and tokens");
                outcome.requeue_within(SOON);
            }
            Task::RegainAccess => self.regain_access(observed).await,
            Task::RevokeFormerTokens => {
                if let Err(error) = self.revoke_former_tokens(observed).await {
                    tracing::warn!(cluster = self.name, %error, "cannot change a management token");
                    outcome.requeue_within(LATER);
                }
            }
            Task::Secure(scope) => self.secure(observed, scope, outcome).await?,
            Task::SaveFederation(secrets) => {
                self.save_secrets(&secrets).await?;
                outcome.requeue_within(SOON);
            }
            Task::JoinPrimary => {
                let failure = self.reconnect(observed, self.join_primary(observed)).await;
                self.awaited = failure.or(self.awaited.take());
            }
            Task::ReloadLeader(leader) => {
                let failure = self.reconnect(observed, self.reload(&[leader])).await;
                self.awaited = failure.or(self.awaited.take());
            }
            Task::ReloadNodeAgents => {
                self.awaited = match self.reload_daemons(observed).await {
                    // Not urgent, so report the refusal and retry later.
                    Err(Error::Agent(refused)) => Some(refused.to_string()),
                    other => other?,
                };
                if self.awaited.is_some() {
                    outcome.requeue_within(LATER);
                }
            }
            Task::PollDatacenters => outcome.requeue_within(FEDERATION_INTERVAL),
        }
        Ok(())
    }
}
