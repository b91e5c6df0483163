//! The outputs of the machine: the revision that each agent, workload and configuration file should have, and whether a working
//! agent has to wait for it. In each `match`, the first arm that applies decides.

use super::{Check, Facts, Rollout, Rollouts, State};
use crate::plan::rollout::Role;
use crate::plan::rollout::health::Member;

/// The revision that an agent or a workload should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The last good revision.
    Good,
    /// The revision of the spec. Without a change, that is also the last good one.
    Change,
    /// The revision that it has now.
    Current,
}

impl Rollouts {
    /// The revision that this agent should have.
    pub fn target(&self, role: Role, agent: &str) -> Target {
        let Some((rollout, facts)) = self.get(role) else {
            return Target::Change;
        };

        match facts.member(agent) {
            // Kubernetes gives every node agent the DaemonSet's template.
            _ if role == Role::NodeAgents => self.workload_target(role),
            Some(member) => member_target(rollout, member, facts),
            None if rollout.state == State::Idle => Target::Change,
            None => Target::Good,
        }
    }

    /// Like [`Self::target`], for an agent that is starting now. It starts with the last good revision while the spec is
    /// withheld, and keeps its old template while `updatePolicy.pauseBefore` pauses the update.
    pub fn target_at_start(&self, role: Role, agent: &str) -> Target {
        if self.spec.is_paused
            && let Some((_, facts)) = self.get(role)
            && let Some(member) = facts.member(agent)
            && facts.changes_template()
            && facts.has_good_template(member)
            && !member.health.cannot_start()
        {
            return Target::Good;
        }

        match self.target(role, agent) {
            Target::Change if self.holds_spec() => Target::Good,
            target => target,
        }
    }

    /// The template that the role's workload should have, so that its agents can reach their targets.
    pub fn workload_target(&self, role: Role) -> Target {
        let target = match (role, self.get(role)) {
            (Role::NodeAgents, Some((rollout, facts))) => self.daemon_set_target(rollout, facts),
            (_, Some((rollout, facts))) => self.stateful_set_target(rollout, facts),
            // Without a rollout, the template changes as soon as the role may have the spec.
            (Role::Servers, None) if !self.holds_spec() => Target::Change,
            (Role::Clients | Role::NodeAgents, None) if self.are_servers_updated() => {
                Target::Change
            }
            (_, None) => Target::Current,
        };

        debug_assert!(
            target != Target::Change
                || (!self.holds_spec() && self.state(role).failure().is_none()),
            "rule 19: the workload of {role:?} gets no template that is unchecked or has failed"
        );
        target
    }

    fn stateful_set_target(&self, rollout: &Rollout, facts: &Facts) -> Target {
        let is_any_returning = facts.members.iter().any(|member| {
            !facts.has_good_template(member)
                && member_target(rollout, member, facts) == Target::Good
        });

        match rollout.state {
            State::Idle | State::Updating(_) if !self.holds_spec() => Target::Change,
            State::Idle if !facts.changes_template() => Target::Good,
            State::RollingBack { .. } | State::Failed { .. } => Target::Good,
            State::Checking { .. } | State::Refused { .. } if is_any_returning => Target::Good,
            _ => Target::Current,
        }
    }

    /// Kubernetes applies a DaemonSet's template to all pods, so it only changes to a revision that has passed its check, even
    /// if that is the last good one.
    fn daemon_set_target(&self, rollout: &Rollout, facts: &Facts) -> Target {
        let is_checked_revert = !facts.changes_template() && self.spec.is_checked();
        let may_roll_back = facts.rollback_check == Check::Passed;

        match rollout.state {
            State::Updating(_) if self.pauses_daemon_set() => Target::Current,
            State::Idle | State::Updating(_) if self.are_servers_updated() => Target::Change,
            State::Idle if is_checked_revert => Target::Good,
            State::Refused {
                interrupted: Some(_),
            } if may_roll_back => Target::Good,
            State::RollingBack { .. } | State::Failed { .. } => Target::Good,
            _ => Target::Current,
        }
    }

    /// Node names of the agents whose configuration files may already get the spec's reloadable settings. None means all agents.
    pub fn agents_with_new_settings(&self) -> Option<Vec<&str>> {
        if self.holds_spec() {
            return Some(Vec::new());
        }

        let (rollout, facts) = self.get(Role::Servers)?;
        let State::Updating(progress) = &rollout.state else {
            return None;
        };
        facts.good.settings.as_ref()?;
        let names = facts.members.iter().map(|member| member.name.as_str());
        Some(names.filter(|name| progress.has_reached(name)).collect())
    }

    /// The reloadable settings that this agent should load from its files.
    pub(crate) fn settings_target(&self, role: Role, agent: &str) -> Target {
        let rollout = self.get(role);
        let has_own_files = rollout.is_some_and(|(_, facts)| facts.good.settings.is_some());

        let target = match self.target(role, agent) {
            Target::Good if has_own_files => Target::Good,
            Target::Change if has_own_files && !self.holds_spec() => Target::Change,
            // Shared files only get new settings after the servers have tested them.
            Target::Change if self.agents_with_new_settings().is_none() => Target::Change,
            _ => Target::Current,
        };

        debug_assert!(
            target != Target::Change
                || (!self.holds_spec() && self.state(role).failure().is_none()),
            "rule 22: {agent} loads no settings that are unchecked or have failed"
        );
        target
    }

    /// Whether this working agent must not be restarted for the spec yet: a server before the check has passed, or a client
    /// before the servers are updated.
    pub(crate) fn withholds_restart(&self, role: Role, agent: &str) -> bool {
        let is_released = match role {
            // A server that did not wait for the check would restart twice. The exception is a pending hibernation, so that the
            // servers do not all resume with an untested configuration.
            Role::Servers => self.spec.is_checked() || self.spec.hibernates,
            Role::Clients | Role::NodeAgents => self.are_servers_updated(),
        };
        !is_released && self.target(role, agent) == Target::Change
    }

    /// Whether `updatePolicy.pauseBefore` pauses the restart or resize of this working agent. A rollback is never paused.
    pub(crate) fn pauses(&self, role: Role, agent: &str) -> bool {
        self.spec.is_paused && self.target(role, agent) == Target::Change
    }

    /// Whether `updatePolicy.pauseBefore` pauses the update of the node agents. An update that Kubernetes has begun continues.
    pub(crate) fn pauses_daemon_set(&self) -> bool {
        let has_begun = self.get(Role::NodeAgents).is_some_and(|(_, facts)| {
            let mut members = facts.members.iter();
            members.any(|member| facts.has_spec_template(member))
        });
        self.spec.is_paused && !has_begun
    }
}

/// The revision that a server or a client should have.
fn member_target(rollout: &Rollout, member: &Member, facts: &Facts) -> Target {
    match &rollout.state {
        State::Idle => Target::Change,
        State::RollingBack { .. } | State::Failed { .. } => Target::Good,
        State::Updating(progress) if progress.has_reached(&member.name) => Target::Change,

        // In all remaining cases, an agent with the last good template keeps it, with the last good settings.
        _ if facts.has_good_template(member) => Target::Good,
        _ if !facts.can_restore_template => Target::Current,
        // This agent cannot start because of an earlier edit, so roll it back without waiting for the check, which may be
        // slow.
        State::Checking { .. } | State::Refused { .. }
            if member.health.cannot_start() && !member.responds() =>
        {
            Target::Good
        }
        State::Refused {
            interrupted: Some(agent),
        } if *agent == member.name && facts.rollback_check == Check::Passed => Target::Good,
        // An agent with any other template keeps it until its turn or a rollback.
        _ => Target::Current,
    }
}
