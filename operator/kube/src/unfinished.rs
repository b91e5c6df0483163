//! The parts of the spec that the planner does not see: the rollout of security features, and the DaemonSet. Pure.

use super::{Kube, names, ownership, pod_status};
use operator_api::crd::condition;
use operator_plan::plan::Waiting;
use operator_plan::security;

impl Kube {
    /// What is left of the spec when the servers and clients match it.
    pub fn unfinished(&self) -> Option<Waiting> {
        let stages = security::stages(&self.cluster);
        let rotates = self.secrets.as_ref().is_some_and(|secrets| {
            security::token_rotation::is_pending(&self.cluster, secrets, &self.user_secrets)
        });
        if security::next(&self.cluster.spec, stages).is_some() || rotates {
            return Some(Waiting::Security);
        }
        let awaited = self.awaited.clone().or_else(|| self.daemon_rollout());
        awaited.map(Waiting::NodeAgents)
    }

    /// Nodes come and go. So once the spec was reached, it only stops counting as that when no agent is ready.
    fn daemon_rollout(&self) -> Option<String> {
        let set = self.objects.daemon_set.as_ref()?;
        if !ownership::is_controlled(&set.metadata, &self.cluster) || pod_status::is_rolled_out(set)
        {
            return None;
        }
        let status = set.status.clone().unwrap_or_default();
        let (ready, wanted) = (status.number_ready, status.desired_number_scheduled);
        let was_ready = self.stored.as_ref().is_some_and(|stored| {
            stored.observed_generation == self.cluster.metadata.generation
                && condition::is_true(&stored.conditions, condition::READY)
        });
        let updated = pod_status::updated_pods(set);
        let name = names::client_agent(&self.name);
        let cause = self
            .daemon_problem
            .as_ref()
            .map(|why| format!("; {why}"))
            .unwrap_or_default();
        (!was_ready || ready == 0).then(|| {
            format!("{ready} of {wanted} agents of DaemonSet {name} are ready, and {updated} are up to date{cause}")
        })
    }
}
