//! Keeps the last good spec for the [state machine](operator_plan::plan::rollout) of a rollout.

use std::collections::BTreeMap;

use operator_api::crd::ConsulCluster;
use operator_plan::observe::Agent;
use operator_plan::plan::rollout::{Record, Revision, Role, Rollouts, Target, Workload};
use operator_plan::plan::{Desired, Mode};
use serde::{Deserialize, Serialize};

use super::{Local, address, desired_state};

/// The rollout of one role, in `state.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Rollout {
    /// The last resource with which all agents of the role have worked.
    pub(super) good: ConsulCluster,
    trial: Option<Record>,
}

impl Local {
    pub(super) fn desired_for(&self, cluster: &ConsulCluster) -> Desired {
        desired_state(cluster, self.state.base.unwrap_or(address::BASE))
    }

    /// Records this resource as the last good one, unless a rollout already holds an older one.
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

    /// The roles whose agents are updated by a rollout.
    pub(super) fn workloads(
        &self,
        servers: &BTreeMap<String, Agent>,
        clients: &BTreeMap<String, Agent>,
    ) -> BTreeMap<Role, Workload> {
        let mut workloads = BTreeMap::new();
        if self.state.hibernation.is_some() {
            return workloads;
        }

        for (mode, agents) in [(Mode::Server, servers), (Mode::Client, clients)] {
            let Some(stored) = self.state.rollouts.get(&mode.into()) else {
                continue;
            };
            if stored.trial.is_none() && agents.values().all(|agent| agent.running().is_none()) {
                continue;
            }

            let good = self.desired_for(&stored.good);
            let workload = Workload {
                good: Revision {
                    template: good.revision_of(mode).to_owned(),
                    settings: (mode == Mode::Server).then_some(good.live_settings),
                },
                wanted: self.desired.revision_of(mode).to_owned(),
                record: stored.trial.clone(),
                ..Workload::default()
            };
            workloads.insert(mode.into(), workload);
        }
        workloads
    }

    /// Sets the rollouts that determine which revision each agent gets in the following steps. They are saved with the status.
    pub fn set_rollouts(&mut self, rollouts: Rollouts) {
        // Keep the last good spec of the clients until the servers have been updated.
        let keeps_good = rollouts.record(Role::Servers).is_some() || self.desired.paused;
        self.state.rollouts.retain(|role, stored| {
            stored.trial = rollouts.record(*role).cloned();
            stored.trial.is_some() || keeps_good
        });
        self.rollouts = rollouts;
    }

    /// The resource with which this agent starts or reloads.
    pub(super) fn resource_of(&self, agent: &str) -> &ConsulCluster {
        let role = self.role(agent);
        let Some(stored) = self.state.rollouts.get(&role) else {
            return &self.cluster;
        };

        // An agent that ran an intermediate edit of the spec returns to the last good spec, because intermediate edits are not
        // stored.
        match self.rollouts.target_at_start(role, agent) {
            Target::Change => &self.cluster,
            Target::Good | Target::Current => &stored.good,
        }
    }
}
