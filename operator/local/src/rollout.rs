//! Keeps the last good spec for the [state machine](operator_plan::plan::rollout) of a rollout.

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use operator_api::crd::ConsulCluster;
use operator_plan::observe::Observed;
use operator_plan::plan::rollout::{self, Revision, Role, Trial, Workload};
use operator_plan::plan::{Desired, Mode};
use serde::{Deserialize, Serialize};

use super::{Local, address, desired_state};

/// The rollout of one role, in `state.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Rollout {
    /// The last resource with which all agents of the role have worked.
    pub(super) good: ConsulCluster,
    pub(super) trial: Option<Trial>,
}

impl Local {
    pub(super) fn desired_for(&self, cluster: &ConsulCluster) -> Desired {
        desired_state(cluster, self.state.base.unwrap_or(address::BASE))
    }

    /// Keeps this resource as the last good one, unless a trial has an older one.
    pub(super) fn keep_as_good(&mut self, cluster: &ConsulCluster) {
        for role in [Role::Servers, Role::Clients] {
            let good = ConsulCluster {
                status: None,
                ..cluster.clone()
            };
            self.state
                .rollouts
                .entry(role)
                .or_insert(Rollout { good, trial: None });
        }
    }

    /// Adds the next state of each trial to the observation. It is saved with the status.
    pub(super) fn observe_rollout(&mut self, observed: &mut Observed) {
        self.desired = self.desired_for(&self.cluster);
        let workload = |(role, stored): (&Role, &Rollout)| {
            let good = self.desired_for(&stored.good);
            let (mode, agents) = if *role == Role::Servers {
                (Mode::Server, &observed.servers)
            } else {
                (Mode::Client, &observed.clients)
            };
            let has_agents =
                stored.trial.is_some() || agents.values().any(|agent| agent.running().is_some());
            let workload = Workload {
                good: Revision {
                    template: good.revision_of(mode).to_owned(),
                    settings: (*role == Role::Servers).then_some(good.live_settings),
                },
                wanted: self.desired.revision_of(mode).to_owned(),
                trial: stored.trial.clone(),
                is_guarded: has_agents && observed.hibernation.is_none(),
                ..Workload::default()
            };
            (*role, workload)
        };
        let workloads: BTreeMap<_, _> = self.state.rollouts.iter().map(workload).collect();
        rollout::advance(&mut self.desired, observed, &workloads, Timestamp::now());

        let trials = &observed.rollout.trials;
        self.state.rollouts.retain(|role, stored| {
            stored.trial = trials.get(role).cloned();
            // Clients keep the good spec until the servers have passed.
            stored.trial.is_some() || trials.contains_key(&Role::Servers) || self.desired.paused
        });
    }

    /// The resource with which this agent starts or reloads: the last good one, unless it has had its turn.
    pub(super) fn resource_of(&self, agent: &str) -> &ConsulCluster {
        let Some(Rollout { good, trial }) = self.state.rollouts.get(&self.role(agent)) else {
            return &self.cluster;
        };

        // The change may be the remedy for an agent that does not start.
        let is_failing = self
            .agents
            .get(agent)
            .is_some_and(|tracked| tracked.failed_starts > 0);
        let has_turn = trial.as_ref().is_some_and(|trial| {
            let is_next = self.replaced.as_deref() == Some(agent)
                || (is_failing && trial.open_turns().next().is_none());
            trial.failure.is_none() && (is_next || trial.has_reached(agent))
        });
        if has_turn { &self.cluster } else { good }
    }
}
