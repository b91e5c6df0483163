//! Rolls out a change: it is checked, reaches one agent at a time, and is rolled back if an agent fails (rules 19, 22 and 24).
//!
//! 1. [`health`] classifies the health of each agent.
//! 2. `facts` collects the health of one role's agents, and the results of the [`check`]s.
//! 3. [`machine`] computes the next state of that role's rollout, and the target revision of each agent.
//! 4. The planner's stages restart, resize or reload agents that differ from their targets, and `report` explains a wait.
//! 5. The driver stores the [`Record`] before it acts on the targets.

pub mod check;
mod facts;
pub mod health;
pub mod machine;
mod record;
pub(super) mod report;
mod targets;

use std::collections::BTreeMap;

use operator_api::crd::PauseBefore;
use serde::{Deserialize, Serialize};

use super::{ClusterState, Mode};
use crate::observe::{Agent, ImageCheckState};
use machine::{Check, Facts};
pub use machine::{Failure, Obstacle, State, Target, Verdict};
pub use record::Record;

/// A group of agents that share a pod template. The servers get a change before the other roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// The servers.
    Servers,
    /// The clients of `spec.clients`.
    Clients,
    /// The clients of the DaemonSet. Kubernetes replaces their pods, not the operator.
    NodeAgents,
}

impl From<Mode> for Role {
    fn from(mode: Mode) -> Role {
        match mode {
            Mode::Server => Role::Servers,
            Mode::Client => Role::Clients,
        }
    }
}

/// The template and the settings that an agent runs with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// Hash of everything that needs a restart or a resize.
    pub template: String,
    /// Hash of the reloadable settings. None if the agents share one file, which cannot be changed for one agent at a time.
    pub settings: Option<String>,
}

/// The observed state of a role whose agents are updated by a rollout.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Workload {
    /// The last revision with which all agents have worked.
    pub good: Revision,
    /// Hash of the template that the spec asks for, whether or not it has passed its check.
    pub wanted: String,
    /// The stored rollout.
    pub record: Option<Record>,
    /// Whether a rollback is impossible: the last good template could not be stored, or a new pod would lose the only copy of the
    /// data.
    pub is_irreversible: bool,
    /// The check of the last good template. None if it has passed, cannot run, or the platform has no checks.
    pub rollback_check: Option<ImageCheckState>,
    /// A sample of the node agents that have a new template, by pod name. There may be thousands, so not all are listed.
    pub sample: BTreeMap<String, Agent>,
    /// Whether some node agents lack the wanted template.
    pub is_updating: bool,
}

/// The rollouts of all roles, after they have been advanced by one observation.
#[derive(Debug, Clone)]
pub struct Rollouts {
    roles: BTreeMap<Role, RoleRollout>,
    /// Whether the spec has yet to pass its check.
    is_unchecked: bool,
    /// Whether every running server has the template of the spec.
    have_servers_template: bool,
    is_paused_before_updating: bool,
}

#[derive(Debug, Clone)]
struct RoleRollout {
    record: Record,
    facts: Facts,
}

impl Rollouts {
    /// No role has a rollout.
    pub const NONE: Rollouts = Rollouts {
        roles: BTreeMap::new(),
        is_unchecked: false,
        have_servers_template: true,
        is_paused_before_updating: false,
    };

    /// Advances the stored rollout of each role.
    pub(super) fn advance(state: &ClusterState<'_>) -> Rollouts {
        let desired = state.desired;
        let observed = state.observed;
        let mut servers = observed.servers.values();
        let mut rollouts = Rollouts {
            roles: BTreeMap::new(),
            is_unchecked: observed.image_check.is_some(),
            have_servers_template: !servers.any(|server| server.is_outdated(&desired.revision)),
            is_paused_before_updating: desired.update_policy.pause_before
                == Some(PauseBefore::Updating),
        };

        let spec_check = observed.image_check.as_ref().map(|check| &check.state);

        // The servers come first, because the other roles wait for them.
        for (&role, workload) in &observed.rollout.workloads {
            let check = match (role, facts::check_result(spec_check)) {
                (Role::Servers, check) | (_, check @ Check::Failed(_)) => check,
                _ if rollouts.are_servers_updated() => Check::Passed,
                _ => match rollouts.state(Role::Servers).failure() {
                    Some(failure) => Check::Failed(failure.cause.clone()),
                    None => Check::Pending,
                },
            };

            let mut record = workload.record.clone().unwrap_or_default();
            record.baseline.update(state, role, workload);
            let facts = facts::collect(state, role, workload, &record.baseline, check);
            if !desired.paused {
                record.advance(&facts);
            }
            rollouts.roles.insert(role, RoleRollout { record, facts });
        }
        rollouts
    }

    /// The record that the driver stores for this role. None if there is no rollout.
    pub fn record(&self, role: Role) -> Option<&Record> {
        let record = &self.roles.get(&role)?.record;
        (record.rollout.state != State::Idle).then_some(record)
    }

    /// The state of this role's rollout.
    pub fn state(&self, role: Role) -> &State {
        static IDLE: State = State::Idle;
        self.record(role)
            .map_or(&IDLE, |record| &record.rollout.state)
    }

    /// The revision that this agent should have.
    pub fn target(&self, role: Role, agent: &str) -> Target {
        let Some(RoleRollout { record, facts }) = self.roles.get(&role) else {
            return Target::Change;
        };

        match facts.member(agent) {
            Some(member) => record.rollout.target(member, facts),
            None if record.rollout.state == State::Idle => Target::Change,
            None => Target::Good,
        }
    }

    /// Like [`Self::target`], for an agent that is starting now. While `updatePolicy.pauseBefore` pauses the update, an agent
    /// that restarts for another reason keeps its old template, too.
    pub fn target_at_start(&self, role: Role, agent: &str) -> Target {
        if self.is_paused_before_updating
            && let Some(RoleRollout { facts, .. }) = self.roles.get(&role)
            && let Some(member) = facts.member(agent)
            && facts.changes_template()
            && facts.has_good_template(member)
            && !member.health.cannot_start()
        {
            return Target::Good;
        }
        self.target(role, agent)
    }

    /// The template that the role's workload should have, so that its agents can reach their targets.
    pub fn workload_target(&self, role: Role) -> Target {
        let Some(RoleRollout { record, facts }) = self.roles.get(&role) else {
            let may_change = match role {
                Role::Servers => !self.holds_spec(),
                Role::Clients | Role::NodeAgents => self.are_servers_updated(),
            };
            return if may_change {
                Target::Change
            } else {
                Target::Current
            };
        };

        if role == Role::NodeAgents {
            return self.daemon_set_target(&record.rollout.state, facts);
        }

        let is_any_returning = facts.members.iter().any(|member| {
            !facts.has_good_template(member) && record.rollout.target(member, facts) == Target::Good
        });
        match record.rollout.state {
            State::Idle | State::Updating(_) if !self.holds_spec() => Target::Change,
            State::Idle if !facts.changes_template() => Target::Good,
            State::RollingBack { .. } | State::Failed { .. } => Target::Good,
            State::Checking { .. } | State::Refused { .. } if is_any_returning => Target::Good,
            _ => Target::Current,
        }
    }

    /// The target of the DaemonSet's template. Kubernetes applies that template to all pods, so unlike a StatefulSet's template
    /// it only changes to a revision that has passed its check.
    fn daemon_set_target(&self, state: &State, facts: &Facts) -> Target {
        let is_checked_revert = !facts.changes_template() && !self.is_unchecked;
        let may_roll_back = facts.rollback_check == Check::Passed;

        match state {
            State::Updating(_) if self.pauses_daemon_set(facts) => Target::Current,
            State::Idle | State::Updating(_) if self.are_servers_updated() => Target::Change,
            State::Idle if is_checked_revert => Target::Good,
            State::Refused {
                interrupted: Some(_),
            } if may_roll_back => Target::Good,
            State::RollingBack { .. } | State::Failed { .. } => Target::Good,
            _ => Target::Current,
        }
    }

    /// Whether `updatePolicy.pauseBefore` pauses the update of the node agents. An update that Kubernetes has begun continues.
    fn pauses_daemon_set(&self, facts: &Facts) -> bool {
        let mut members = facts.members.iter();
        self.is_paused_before_updating && !members.any(|member| facts.has_spec_template(member))
    }

    /// Hashes of the last good revision and of the change. None if the role is not updated by a rollout.
    pub(super) fn revisions(&self, role: Role) -> Option<(&Revision, &machine::Change)> {
        let facts = &self.roles.get(&role)?.facts;
        Some((&facts.good, &facts.change))
    }

    /// Whether the agents of this role are updated by a rollout.
    pub fn has_turns(&self, role: Role) -> bool {
        self.roles.contains_key(&role)
    }

    /// Whether the spec's template differs from the last good template of this role.
    pub fn changes_template(&self, role: Role) -> bool {
        let rollout = self.roles.get(&role);
        rollout.is_some_and(|rollout| rollout.facts.changes_template())
    }

    /// Whether the rollout of this role changes reloadable settings.
    fn changes_settings(&self, role: Role) -> bool {
        let rollout = self.roles.get(&role);
        rollout.is_some_and(|rollout| rollout.facts.changes_settings())
    }

    /// Whether the spec is withheld from all agents, because it has not passed its check or has failed on a server.
    pub fn holds_spec(&self) -> bool {
        let servers = self.state(Role::Servers);
        self.is_unchecked || !matches!(servers, State::Idle | State::Updating(_))
    }

    /// Whether all servers run the current spec successfully, so that the other roles may be updated.
    pub fn are_servers_updated(&self) -> bool {
        !self.is_unchecked
            && *self.state(Role::Servers) == State::Idle
            && self.have_servers_template
    }

    /// Whether this role is being rolled back, or has been.
    pub fn is_rolled_back(&self, role: Role) -> bool {
        matches!(
            self.state(role),
            State::RollingBack { .. } | State::Failed { .. }
        )
    }

    /// The failure of the first role that has one.
    pub fn failure(&self) -> Option<&Failure> {
        let mut roles = self.roles.keys();
        roles.find_map(|role| self.state(*role).failure())
    }

    /// Whether the servers are being updated, and the next server has not been restarted with the new template yet.
    pub fn awaits_server_restart(&self) -> bool {
        let Some(RoleRollout { record, facts }) = self.roles.get(&Role::Servers) else {
            return false;
        };
        let State::Updating(progress) = &record.rollout.state else {
            return false;
        };

        let member = progress.agent().and_then(|agent| facts.member(agent));
        facts.changes_template() && !member.is_some_and(|member| facts.has_new_template(member))
    }

    /// Whether a rollout is updating the agents of any role.
    pub fn is_updating(&self) -> bool {
        let mut roles = self.roles.keys();
        roles.any(|role| matches!(self.state(*role), State::Updating(_)))
    }

    /// Node names of the agents whose configuration files may already get the spec's reloadable settings. None means all agents.
    pub fn agents_with_new_settings(&self) -> Option<Vec<&str>> {
        if self.holds_spec() {
            return Some(Vec::new());
        }

        let State::Updating(progress) = self.state(Role::Servers) else {
            return None;
        };
        let facts = &self.roles.get(&Role::Servers)?.facts;
        facts.good.settings.as_ref()?;
        let names = facts.members.iter().map(|member| member.name.as_str());
        Some(names.filter(|name| progress.has_reached(name)).collect())
    }
}
