//! The parts of the spec that the planner does not see: the rollout of security features, and the DaemonSet. Pure.

use super::{Kube, names, ownership};
use operator_api::crd::{ConsulCluster, ConsulClusterStatus, condition};
use operator_plan::plan::{Stall, Waiting};
use operator_plan::security;

/// Whether this status is `Ready` for the cluster's present generation.
pub(super) fn has_reached_spec(
    cluster: &ConsulCluster,
    status: Option<&ConsulClusterStatus>,
) -> bool {
    status.is_some_and(|status| {
        status.observed_generation == cluster.metadata.generation
            && condition::is_true(&status.conditions, condition::READY)
    })
}

impl Kube {
    /// What the cluster still waits for once the servers and clients match the spec.
    pub fn unfinished(&self) -> Option<Waiting> {
        let stages = security::stages(&self.cluster);
        if let Some(error) = security::refused_stage_change(&self.cluster, stages) {
            let step = "change the security features".to_owned();
            return Some(Waiting::Blocked(Box::new(Stall::Refused { step, error })));
        }

        let rotates = self.secrets.as_ref().is_some_and(|secrets| {
            security::token_rotation::is_pending(&self.cluster, secrets, &self.user_secrets)
        });
        if rotates || security::next(&self.cluster.spec, stages).is_some() {
            return Some(Waiting::Security);
        }
        let awaited = self.awaited.clone().map(Waiting::NodeAgents);
        awaited.or_else(|| self.daemon_rollout())
    }

    /// Why the DaemonSet has not reached the spec.
    fn daemon_rollout(&self) -> Option<Waiting> {
        let set = self.objects.daemon_set.as_ref()?;
        if !ownership::is_controlled(&set.metadata, &self.cluster)
            || self.objects.node_agents.are_rolled_out(set)
        {
            return None;
        }

        // Nodes come and go, so a cluster that has reached its spec stays ready as long as any node agent is ready.
        let status = set.status.clone().unwrap_or_default();
        if has_reached_spec(&self.cluster, self.stored.as_ref()) && status.number_ready > 0 {
            return None;
        }

        let ready = status.number_ready;
        let updated = status.updated_number_scheduled.unwrap_or(0);
        let mut text = format!(
            "{ready} of {} agents of DaemonSet {} are ready, and {updated} are up to date",
            status.desired_number_scheduled,
            names::client_agent(&self.name),
        );
        if let Some(cause) = &self.daemon_problem {
            text = format!("{text}; {cause}");
        }
        Some(Waiting::DaemonSet {
            text,
            desired: status.desired_number_scheduled,
            updated,
            ready,
        })
    }
}
