//! Combines the rollouts of all roles. The servers get a change first, and the other roles wait for their result.

use std::collections::BTreeMap;

use super::{Check, Facts, Failure, Rollout, State};
use crate::plan::rollout::{Record, Role};

/// The rollouts of all roles, after they have been advanced by one observation.
#[derive(Debug, Clone)]
pub struct Rollouts {
    pub(super) spec: SpecFacts,
    roles: BTreeMap<Role, RoleRollout>,
}

/// What the machine knows about the spec, for all roles.
#[derive(Debug, Clone)]
pub(in crate::plan::rollout) struct SpecFacts {
    /// The result of the spec's check.
    pub check: Check,
    /// Whether every running server has the template of the spec.
    pub have_servers_template: bool,
    /// Whether `updatePolicy.pauseBefore` is `Updating`.
    pub is_paused: bool,
    /// `spec.hibernate`.
    pub hibernates: bool,
}

#[derive(Debug, Clone)]
struct RoleRollout {
    record: Record,
    facts: Facts,
}

impl SpecFacts {
    pub(super) fn is_checked(&self) -> bool {
        self.check == Check::Passed
    }
}

impl Rollouts {
    /// No role has a rollout.
    pub const NONE: Rollouts = Rollouts::new(SpecFacts {
        check: Check::Passed,
        have_servers_template: true,
        is_paused: false,
        hibernates: false,
    });

    pub(in crate::plan::rollout) const fn new(spec: SpecFacts) -> Rollouts {
        Rollouts {
            spec,
            roles: BTreeMap::new(),
        }
    }

    /// The value of [`Facts::check`] for this role. For clients and node agents, it depends on the servers' rollout, which must
    /// be inserted first.
    pub(in crate::plan::rollout) fn check_of(&self, role: Role) -> Check {
        match (role, &self.spec.check) {
            (Role::Servers, check) | (_, check @ Check::Failed(_)) => check.clone(),
            _ if self.are_servers_updated() => Check::Passed,
            _ => match self.state(Role::Servers).failure() {
                Some(failure) => Check::Failed(failure.cause.clone()),
                None => Check::Pending,
            },
        }
    }

    /// Adds the rollout of a role, after it has been advanced with these facts.
    pub(in crate::plan::rollout) fn insert(&mut self, role: Role, record: Record, facts: Facts) {
        debug_assert!(
            role == Role::Servers || facts.check != Check::Passed || self.are_servers_updated(),
            "rule 22: a change reaches {role:?} only after it works on all servers"
        );
        debug_assert!(
            role != Role::Servers || self.roles.is_empty(),
            "the servers are advanced first, because the other roles depend on their state"
        );
        self.roles.insert(role, RoleRollout { record, facts });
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

    /// The rollout of this role, and the facts that it was advanced with. None if the role is not updated by a rollout.
    pub(in crate::plan::rollout) fn get(&self, role: Role) -> Option<(&Rollout, &Facts)> {
        let RoleRollout { record, facts } = self.roles.get(&role)?;
        Some((&record.rollout, facts))
    }

    /// The roles that are updated by a rollout, with their states.
    pub(in crate::plan::rollout) fn states(&self) -> impl Iterator<Item = (Role, &State)> {
        let roles = self.roles.iter();
        roles.map(|(role, rollout)| (*role, &rollout.record.rollout.state))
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

    /// Whether the spec is withheld from all agents, because it has not passed its check or has failed on a server.
    pub fn holds_spec(&self) -> bool {
        let servers = self.state(Role::Servers);
        !self.spec.is_checked() || !matches!(servers, State::Idle | State::Updating(_))
    }

    /// Whether all servers run the current spec successfully, so that the other roles may be updated.
    pub fn are_servers_updated(&self) -> bool {
        self.spec.is_checked()
            && *self.state(Role::Servers) == State::Idle
            && self.spec.have_servers_template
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
        self.states().find_map(|(_, state)| state.failure())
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
        let mut states = self.states();
        states.any(|(_, state)| matches!(state, State::Updating(_)))
    }
}
