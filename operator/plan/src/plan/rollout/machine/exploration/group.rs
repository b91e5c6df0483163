//! The model of one role: its agents, its workload and its stored rollout.

use std::time::Duration;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use operator_api::names;
use serde_json::Value;

use crate::observe::Crash;
use crate::plan::rollout::health::{Health, Member, Presence};
use crate::plan::rollout::machine::{Change, Check, Facts, Quorum, Rollout};
use crate::plan::rollout::{Revision, Role, Rollouts, State, Target, Verdict};

const MINUTE: Duration = Duration::from_secs(60);

/// The present is fixed, and time passes by moving all other timestamps back. That keeps the number of states finite.
const NOW: Timestamp = Timestamp::constant(3600, 0);

/// No time limit in the model exceeds two minutes, so older timestamps are clamped to this one.
const OLDEST: Timestamp = Timestamp::constant(3600 - 180, 0);

/// Node names, by ordinal.
pub(super) const NAMES: [&str; 3] = ["0", "1", "2"];

/// A revision of the spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Edit {
    Original,
    GoodTemplate,
    /// The agent crashes as soon as it has started.
    BadTemplate,
    /// Like `BadTemplate`, but the servers work with it.
    BadClientTemplate,
    GoodSettings,
    /// The agent crashes as soon as it has reloaded.
    BadSettings,
}

impl Edit {
    pub(super) fn template(self) -> &'static str {
        match self {
            Edit::GoodTemplate => "good",
            Edit::BadTemplate => "bad",
            Edit::BadClientTemplate => "bad for clients",
            Edit::Original | Edit::GoodSettings | Edit::BadSettings => "original",
        }
    }

    pub(super) fn settings(self) -> &'static str {
        match self {
            Edit::GoodSettings => "good",
            Edit::BadSettings => "bad",
            Edit::Original | Edit::GoodTemplate | Edit::BadTemplate | Edit::BadClientTemplate => {
                "original"
            }
        }
    }

    /// The part of this edit that the role's rollout brings to its agents. Only servers get settings one at a time.
    pub(super) fn of(self, role: Role) -> Edit {
        match self {
            Edit::GoodSettings | Edit::BadSettings if role != Role::Servers => Edit::Original,
            _ => self,
        }
    }

    pub(super) fn is_bad(self, role: Role) -> bool {
        match self.of(role) {
            Edit::BadTemplate | Edit::BadSettings => true,
            Edit::BadClientTemplate => role != Role::Servers,
            Edit::Original | Edit::GoodTemplate | Edit::GoodSettings => false,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Pod {
    Working,
    Starting,
    Blocked,
    Lost,
    CrashLoop,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Agent {
    pub has: Edit,
    pub pod: Pod,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Group {
    pub role: Role,
    pub agents: Vec<Agent>,
    /// The edit whose template the workload has.
    pub workload: Edit,
    /// The last good revision.
    pub good: Edit,
    /// None while the check before a rollback has no result.
    pub can_former_start: Option<bool>,
    pub rollout: Rollout,
}

impl Group {
    pub(super) fn new(role: Role, size: usize) -> Group {
        let agent = Agent {
            has: Edit::Original,
            pod: Pod::Working,
        };
        Group {
            role,
            agents: vec![agent; size],
            workload: Edit::Original,
            good: Edit::Original,
            can_former_start: None,
            rollout: Rollout::default(),
        }
    }

    pub(super) fn working(&self) -> usize {
        let agents = self.agents.iter();
        agents.filter(|agent| agent.pod == Pod::Working).count()
    }

    /// The edit that a target stands for. None for [`Target::Current`].
    pub(super) fn edit(&self, target: Target, spec: Edit) -> Option<Edit> {
        match target {
            Target::Good => Some(self.good),
            Target::Change => Some(spec.of(self.role)),
            Target::Current => None,
        }
    }

    pub(super) fn have_template(&self, edit: Edit) -> bool {
        let mut agents = self.agents.iter();
        agents.all(|agent| agent.has.template() == edit.template())
    }

    pub(super) fn facts(&self, spec: Edit, check: Check) -> Facts {
        let are_servers = self.role == Role::Servers;
        let are_node_agents = self.role == Role::NodeAgents;

        // The operator only observes the node agents that have the DaemonSet's new template.
        let is_observed = |agent: &Agent| {
            !are_node_agents || (agent.has == self.workload && agent.has != self.good)
        };
        let agents = self.agents.iter().zip(NAMES);
        let observed = agents.filter(|(agent, _)| is_observed(agent));

        Facts {
            role: self.role,
            now: NOW,
            good: Revision {
                template: self.good.template().to_owned(),
                settings: are_servers.then(|| self.good.settings().to_owned()),
            },
            change: Change {
                template: spec.template().to_owned(),
                settings: spec.settings().to_owned(),
                retry_token: String::new(),
            },
            check,
            rollback_check: check_result(self.can_former_start),
            can_restore_template: true,
            members: observed
                .map(|(agent, name)| agent.member(name, self.role))
                .collect(),
            awaits_other_agents: are_node_agents
                && !(self.workload == spec && self.have_template(spec)),
            quorum: match self.role {
                Role::Servers if self.working() * 2 > self.agents.len() => Quorum::Present,
                Role::Servers => Quorum::Missing,
                Role::Clients | Role::NodeAgents => Quorum::NotNeeded,
            },
            first_trial_time: MINUTE,
            later_trial_time: Duration::ZERO,
            deadline: 2 * MINUTE,
        }
    }

    /// Acts like the planner and the driver: writes the workload's template, and brings one agent to its target.
    pub(super) fn apply(&mut self, rollouts: &Rollouts, spec: Edit) {
        if let Some(edit) = self.edit(rollouts.workload_target(self.role), spec) {
            // Only keep the template, so that equal workloads are one state.
            self.workload = edit.of(Role::Clients);
        }

        let mut ordinals = 0..self.agents.len();
        let next =
            ordinals.find_map(|ordinal| Some((ordinal, self.updated(ordinal, rollouts, spec)?)));
        if let Some((ordinal, agent)) = next {
            self.agents[ordinal] = agent;
        }
    }

    /// The agent after a restart or a reload, if one is due. An agent that cannot start is replaced at any time, and a working
    /// agent only while all agents work.
    fn updated(&self, ordinal: usize, rollouts: &Rollouts, spec: Edit) -> Option<Agent> {
        let role = self.role;
        let name = NAMES[ordinal];
        let agent = self.agents[ordinal];
        let (target, is_held) = match role {
            // Kubernetes replaces node agents, whatever the rollout says.
            Role::NodeAgents => (self.workload, false),
            Role::Servers | Role::Clients => (
                self.edit(rollouts.target(role, name), spec)?,
                rollouts.withholds_restart(role, name) || rollouts.pauses(role, name),
            ),
        };

        let needs_restart = agent.has.template() != target.template();
        let may_restart = self.working() == self.agents.len() && !is_held;
        let pod = match agent.pod {
            _ if agent.has == target => return None,
            Pod::Blocked | Pod::CrashLoop => Pod::Starting,
            Pod::Working if needs_restart && may_restart => Pod::Starting,
            Pod::Working if needs_restart => return None,
            Pod::Working if rollouts.settings_target(role, name) == Target::Current => return None,
            Pod::Working if target.is_bad(role) => Pod::CrashLoop,
            Pod::Working => Pod::Working,
            Pod::Starting | Pod::Lost => return None,
        };
        Some(Agent { has: target, pod })
    }

    /// Whether a good change has reached every agent, or a bad one is permanently rolled back.
    pub(super) fn has_ended(&self, spec: Edit) -> bool {
        let all_work_with = |edit: Edit| {
            let mut agents = self.agents.iter();
            agents.all(|agent| agent.has == edit && agent.pod == Pod::Working)
        };
        match &self.rollout.state {
            State::Idle => !spec.is_bad(self.role) && all_work_with(spec.of(self.role)),
            State::Failed { failure } => {
                failure.verdict == Verdict::Broken && all_work_with(self.good)
            }
            _ => false,
        }
    }

    /// Whether all agents work, and no bad change is on its way to them.
    pub(super) fn is_unharmed(&self) -> bool {
        let gets_bad_template = self.role == Role::NodeAgents && self.workload.is_bad(self.role);
        self.working() == self.agents.len() && !gets_bad_template
    }

    /// Moves all timestamps back by a minute. Works on the serialized form, which also tests serialization.
    pub(super) fn pass_a_minute(&mut self) {
        let mut stored = serde_json::to_value(&self.rollout).unwrap();
        rewind(&mut stored);
        self.rollout = serde_json::from_value(stored).unwrap();
    }
}

impl Agent {
    fn member(self, name: &str, role: Role) -> Member {
        let (health, presence) = match self.pod {
            Pod::Working => (Health::Working(Duration::MAX), Presence::Serving),
            Pod::Starting => (Health::Starting, Presence::Silent),
            Pod::Blocked => (Health::Blocked(String::new()), Presence::Down),
            Pod::Lost => (Health::Lost, Presence::Down),
            Pod::CrashLoop => (Health::Broken(String::new()), Presence::Down),
        };
        let crash = || Crash {
            container: names::CONTAINER.to_owned(),
            at: NOW,
            ..Crash::default()
        };
        let reports_settings = role == Role::Servers && self.pod == Pod::Working;
        Member {
            name: name.to_owned(),
            template: Some(self.has.template().to_owned()),
            settings: reports_settings.then(|| self.has.settings().to_owned()),
            health,
            presence,
            awaits_gate: false,
            crash: (self.pod == Pod::CrashLoop).then(crash),
            reload_error: None,
        }
    }
}

pub(super) fn check_result(has_passed: Option<bool>) -> Check {
    match has_passed {
        None => Check::Pending,
        Some(true) => Check::Passed,
        Some(false) => Check::Failed(String::new()),
    }
}

fn rewind(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(rewind),
        Value::Array(items) => items.iter_mut().for_each(rewind),
        Value::String(text) => {
            if let Ok(time) = text.parse::<Timestamp>() {
                *text = (time - SignedDuration::from_mins(1))
                    .max(OLDEST)
                    .to_string();
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
