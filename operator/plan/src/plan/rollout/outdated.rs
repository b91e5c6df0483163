//! Compares each agent with the target that its rollout gives it.

use super::{Role, State, Target};
use crate::observe::Agent;
use crate::plan::ClusterState;

impl<'a> ClusterState<'a> {
    /// Whether this agent needs a restart or a resize to reach its target.
    pub(crate) fn is_outdated(&self, role: Role, name: &str) -> bool {
        let Some(agent) = self.agent_of(role, name) else {
            return false;
        };
        let template = self.target_template(role, name);
        template.is_some_and(|template| agent.is_outdated(template))
            || self.is_silenced_by_settings(role, name, agent)
    }

    /// Whether this agent is outdated because its change was rolled back, reverted or corrected.
    pub(crate) fn is_abandoned(&self, role: Role, name: &str) -> bool {
        if self
            .observed
            .rollout
            .abandoned
            .iter()
            .any(|listed| listed == name)
        {
            return true;
        }

        let (Some(agent), Some((_, facts))) = (self.agent_of(role, name), self.rollouts.get(role))
        else {
            return false;
        };
        let is_rolled_back = self.rollouts.target(role, name) == Target::Good;
        self.is_outdated(role, name)
            && !agent.has_template(&facts.good.template)
            && (is_rolled_back || !agent.has_template(&facts.change.template))
    }

    /// Hash of the reloadable settings in this agent's configuration files. None if a reload would not bring the agent to its
    /// target.
    pub(crate) fn target_settings(&self, role: Role, name: &str) -> Option<&'a str> {
        if self.is_outdated(role, name) {
            return None;
        }

        match self.rollouts.settings_target(role, name) {
            Target::Good => self.rollouts.get(role)?.1.good.settings.as_deref(),
            Target::Change => Some(&self.desired.live_settings),
            Target::Current => None,
        }
    }

    fn target_template(&self, role: Role, name: &str) -> Option<&'a str> {
        let Some((_, facts)) = self.rollouts.get(role) else {
            return match role {
                Role::Servers => Some(&self.desired.revision),
                Role::Clients | Role::NodeAgents => Some(&self.desired.client_revision),
            };
        };

        match self.rollouts.target(role, name) {
            Target::Good => Some(&facts.good.template),
            Target::Change => Some(&facts.change.template),
            Target::Current => None,
        }
    }

    /// Whether failed settings have made this server unresponsive. It cannot be told to reload, so it has to restart.
    fn is_silenced_by_settings(&self, role: Role, name: &str, agent: &Agent) -> bool {
        let Some((rollout, facts)) = self.rollouts.get(role) else {
            return false;
        };
        let State::RollingBack { failure } = &rollout.state else {
            return false;
        };

        let failure_age = self.observed.now.duration_since(failure.at).as_secs_f64();
        facts.changes_settings()
            && failure.agent == name
            && agent.is_silent()
            && agent.is(|running| running.uptime_seconds > failure_age)
    }

    /// The observed agent with this name. None if it was not observed, or is a node agent, because the planner never restarts
    /// those.
    pub(crate) fn agent_of(&self, role: Role, name: &str) -> Option<&'a Agent> {
        match role {
            Role::Servers => self.observed.servers.get(name),
            Role::Clients => self.observed.clients.get(name),
            Role::NodeAgents => None,
        }
    }
}
