//! The health of each agent of a role, in the same terms for all roles.

use super::{Role, Workload};
use crate::observe::{Agent, Running, Start};
use crate::plan::ClusterState;

/// An agent that takes part in a trial.
pub(super) struct Member<'a> {
    pub name: &'a String,
    pub agent: &'a Agent,
    pub responds: bool,
    /// Whether it is a caught-up voter, or a client that has joined.
    pub serves: bool,
    /// Whether it serves, and all containers of its pod are ready.
    pub is_healthy: bool,
    /// Whether its health says nothing about its revision.
    pub is_blameless: bool,
    /// Why it could not take part in a write.
    pub unfit: Option<&'a str>,
}

impl<'a> Member<'a> {
    /// The agents of a role, by ordinal. Those that were started by hand have no revision, and are left out.
    pub(super) fn all(state: &ClusterState<'a>, role: Role, workload: &'a Workload) -> Vec<Self> {
        let member = |name, agent: &'a Agent, serves: bool| {
            let answers = agent.answers.as_ref();
            let responds = match role {
                Role::Servers | Role::Clients => answers.is_some(),
                // They are too many to query, so their probes count.
                Role::NodeAgents => agent.is(|running| running.start == Start::Complete),
            };
            let not_ready = answers.and_then(|answers| answers.not_ready.as_ref());
            let is_loading = agent.is(|running| running.start == Start::Loading)
                || not_ready.is_some_and(|reason| reason.is_catching_up);
            let is_leaving = agent.is(|running| running.stopping || !running.lost.is_empty());
            Member {
                name,
                agent,
                responds,
                serves,
                is_healthy: responds
                    && serves
                    && !is_leaving
                    && agent.is(|running| !running.unready),
                // Without a majority, no revision becomes ready.
                is_blameless: is_loading || is_leaving || (responds && !state.majority_responds()),
                unfit: not_ready.map(|reason| reason.text.as_str()),
            }
        };

        let mut members = Vec::new();
        match role {
            Role::Servers => {
                for slot in state.slots() {
                    let agent = state.server(slot);
                    if agent.running().is_some() || state.desired.wanted().contains(slot) {
                        members.push(member(&slot.name, agent, state.caught_up(slot)));
                    }
                }
            }
            Role::Clients => {
                for slot in &state.desired.client_slots {
                    let agent = state.client(slot);
                    let has_joined = state
                        .leader
                        .is_some_and(|leader| leader.answers.sees_alive(&slot.name));
                    members.push(member(&slot.name, agent, has_joined));
                }
            }
            Role::NodeAgents => {
                for (name, agent) in &workload.sample {
                    members.push(member(name, agent, true));
                }
            }
        }

        members.retain(|member| !member.is(|running| running.revision.is_empty()));
        members
    }

    /// Whether it has a process with this property.
    pub(super) fn is(&self, property: impl FnOnce(&Running) -> bool) -> bool {
        self.agent.is(property)
    }

    /// Hash of the reloadable settings that it reports.
    pub(super) fn settings(&self) -> Option<&'a String> {
        Some(&self.agent.answers.as_ref()?.live_settings)
    }

    /// The most specific known reason why it is not healthy.
    pub(super) fn problem(&self) -> &'a str {
        let reported = self.agent.running().and_then(Running::problem);
        // The platform reports a failing init container only after several restarts, and only during a back-off.
        let is_waiting = self.is(|running| running.start.is_down());
        let crash = self.agent.crash.as_ref().filter(|_| is_waiting);
        reported
            .or(crash.map(|crash| crash.cause.as_str()))
            .or(self.unfit)
            .unwrap_or(match self.agent.silence.as_str() {
                "" if self.is(|running| running.start == Start::Uncreated) => {
                    "its pod was not created"
                }
                "" if self.responds => "it is not a healthy member of the cluster",
                "" => "it does not respond",
                silence => silence,
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::{Crash, Process};

    #[test]
    fn a_crashed_init_container_explains_only_an_agent_that_has_not_started() {
        let cause = "container prepare exited with code 1 (Error)";
        for (start, expected) in [
            (Start::Waiting, cause),
            (Start::Complete, "it does not respond"),
        ] {
            let agent = Agent {
                process: Process::Running(Running {
                    start,
                    ..Running::default()
                }),
                crash: Some(Crash {
                    cause: cause.to_owned(),
                    ..Crash::default()
                }),
                ..Agent::default()
            };
            let member = Member {
                name: &"c-server-0".to_owned(),
                agent: &agent,
                responds: false,
                serves: false,
                is_healthy: false,
                is_blameless: false,
                unfit: None,
            };
            assert_eq!(member.problem(), expected);
        }
    }
}
