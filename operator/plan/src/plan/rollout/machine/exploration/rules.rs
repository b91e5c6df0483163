//! The invariants of a reconcile.

use super::group::{Edit, Group, NAMES, Pod};
use super::world::World;
use crate::plan::rollout::{Role, Rollouts, State, Target, Verdict};

/// What one reconcile has seen, decided and done for one role.
struct Reconcile<'a> {
    world: &'a World,
    rollouts: &'a Rollouts,
    role: Role,
    before: &'a Group,
    after: &'a Group,
}

pub(super) fn assert_all(world: &World, rollouts: &Rollouts, before: &Group, after: &Group) {
    let role = before.role;
    let reconcile = Reconcile {
        world,
        rollouts,
        role,
        before,
        after,
    };

    reconcile.assert_bad_change_is_contained();
    reconcile.assert_workload_template_is_allowed();
    for ordinal in 0..before.agents.len() {
        reconcile.assert_target_is_reachable(ordinal);
        reconcile.assert_restart_is_allowed(ordinal);
        reconcile.assert_start_is_allowed(ordinal);
        reconcile.assert_files_have_the_target_settings(ordinal);
    }
}

impl Reconcile<'_> {
    #[track_caller]
    fn assert(&self, holds: bool, rule: &str) {
        assert!(
            holds,
            "{rule}\nbefore: {:#?}\nafter: {:#?}",
            self.world, self.after
        );
    }

    fn edit(&self, target: Target) -> Option<Edit> {
        self.before.edit(target, self.world.spec)
    }

    fn is_checked(&self) -> bool {
        self.world.has_passed_check == Some(true)
    }

    /// Whether the spec has passed its check, has not failed, and for other roles works on all servers.
    fn may_have_spec(&self, role: Role) -> bool {
        let spec = self.world.spec;
        let works_on_servers =
            self.world.servers().have_template(spec) && !spec.is_bad(Role::Servers);
        self.is_checked()
            && self.rollouts.state(role).failure().is_none()
            && (role == Role::Servers || works_on_servers)
    }

    /// Whether the last good template is known to start.
    fn may_roll_back(&self) -> bool {
        let is_spec_template = self.world.spec.template() == self.before.good.template();
        let has_begun = matches!(
            self.before.rollout.state,
            State::RollingBack { .. } | State::Failed { .. }
        );
        // The rollback may skip its check if only one server works. The planner then stops no server until the failed one has
        // started with the last good revision.
        let is_outage = self.role == Role::Servers && self.before.working() == 1;
        let needs_no_check = has_begun || is_outage || is_spec_template;
        self.before.can_former_start == Some(true)
            || (is_spec_template && self.is_checked())
            || (self.rollouts.is_rolled_back(self.role) && needs_no_check)
    }

    /// Rules 22 and 24.
    fn assert_bad_change_is_contained(&self) {
        let spec = self.world.spec;

        // Kubernetes also replaces every node agent that is down.
        if self.role != Role::NodeAgents {
            let agents = self.after.agents.iter();
            let harmed = agents.filter(|agent| agent.has.is_bad(self.role)).count();
            self.assert(harmed <= 1, "at most one agent has a bad change");

            let is_given = self.rollouts.target(self.role, "new") == Target::Change;
            self.assert(
                !(is_given && spec.is_bad(self.role)),
                "a new agent gets no bad change",
            );
        }

        if spec == Edit::BadSettings {
            let agents = self.rollouts.agents_with_new_settings();
            self.assert(
                agents.is_some_and(|agents| agents.len() <= 1),
                "the files of at most one server have bad settings",
            );
        }

        let failure = self.after.rollout.state.failure();
        let is_blamed = failure.is_some_and(|failure| failure.verdict == Verdict::Broken);
        self.assert(
            !is_blamed || spec.is_bad(self.role),
            "a good change is not blamed",
        );
    }

    fn assert_workload_template_is_allowed(&self) {
        for role in [Role::Clients, Role::NodeAgents] {
            if !self.rollouts.has_turns(role)
                && self.rollouts.workload_target(role) != Target::Current
            {
                self.assert(
                    self.may_have_spec(role),
                    "a workload without a rollout waits for the servers",
                );
            }
        }

        let template = self.after.workload;
        if template == self.before.workload {
            return;
        }
        let is_new = template.template() != self.before.good.template();
        if is_new {
            self.assert(
                self.may_have_spec(self.role),
                "a workload gets no unchecked or failed template",
            );
        }

        // A DaemonSet's template restarts working agents at once.
        if self.role == Role::NodeAgents {
            let is_allowed = if is_new {
                !self.world.is_paused
            } else {
                self.may_roll_back()
            };
            self.assert(
                is_allowed,
                "a DaemonSet waits for a pause, and for the check of a rollback",
            );
        }
    }

    fn assert_target_is_reachable(&self, ordinal: usize) {
        let Some(target) = self.edit(self.rollouts.target(self.role, NAMES[ordinal])) else {
            return;
        };
        let available = [self.before.agents[ordinal].has, self.after.workload].map(Edit::template);
        self.assert(
            available.contains(&target.template()),
            "an agent or its workload has the template of the agent's target",
        );
    }

    fn assert_restart_is_allowed(&self, ordinal: usize) {
        let agent = self.before.agents[ordinal];
        let name = NAMES[ordinal];
        let target = self.rollouts.target(self.role, name);
        let needs_restart = self
            .edit(target)
            .is_some_and(|edit| edit.template() != agent.has.template());
        if agent.pod != Pod::Working || !needs_restart {
            return;
        }

        let is_held = self.rollouts.withholds_restart(self.role, name)
            || self.rollouts.pauses(self.role, name);
        let is_allowed = match (target, self.role) {
            (Target::Change, Role::NodeAgents) => self.may_have_spec(self.role),
            (Target::Change, _) => {
                is_held || (self.may_have_spec(self.role) && !self.world.is_paused)
            }
            _ => !is_held && self.may_roll_back(),
        };
        self.assert(
            is_allowed,
            "a working agent only restarts with a checked revision, and only a change is held",
        );
    }

    fn assert_start_is_allowed(&self, ordinal: usize) {
        if self.rollouts.target_at_start(self.role, NAMES[ordinal]) != Target::Change {
            return;
        }
        self.assert(self.is_checked(), "no agent starts with an unchecked spec");

        let agent = self.before.agents[ordinal];
        let good = self.before.good.template();
        let leaves_good_template =
            agent.has.template() == good && self.world.spec.template() != good;
        if self.world.is_paused && leaves_good_template && self.role != Role::NodeAgents {
            let cannot_start = matches!(agent.pod, Pod::Blocked | Pod::CrashLoop);
            self.assert(
                cannot_start,
                "during a pause, an agent restarts with its old template",
            );
        }
    }

    fn assert_files_have_the_target_settings(&self, ordinal: usize) {
        let name = NAMES[ordinal];
        let has_new_files = match self.rollouts.agents_with_new_settings() {
            Some(servers) => self.role == Role::Servers && servers.contains(&name),
            None => true,
        };
        let is_consistent = match self.rollouts.settings_target(self.role, name) {
            Target::Change => has_new_files,
            Target::Good => !has_new_files,
            Target::Current => true,
        };
        self.assert(
            is_consistent,
            "an agent's files have the settings that it should load",
        );
    }
}
