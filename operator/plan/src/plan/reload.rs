//! Applies changed settings to running agents by a reload, without a restart.

use super::cluster_state::ClusterState;
use super::rollout::{Role, Target};
use super::stage::{Decision, Skip};
use super::{Slot, Step};

/// Maximum number of clients that are reloaded in one step.
const CLIENTS_MAX: usize = 10;

/// Reloads the agents with outdated settings: first the servers, one at a time so that an invalid value is rejected only once,
/// and then the clients.
///
/// Agents that have to restart anyway are skipped, because they load all settings at startup.
pub(super) fn reload(state: &ClusterState<'_>) -> Decision {
    if let Some(step) = reload_server(state) {
        return Ok(step);
    }

    let clients = state.desired.client_slots.iter();
    let clients = clients.filter(|slot| is_behind(state, Role::Clients, slot));
    let clients = clients.take(CLIENTS_MAX);
    let agents: Vec<String> = clients.map(|slot| slot.name.clone()).collect();
    if agents.is_empty() {
        return Err(Skip("no agent is due for a reload"));
    }
    Ok(Step::Reload { agents })
}

/// Replaces a wait with a pending reload. A reload stops no agent, so it need not wait for a healthy cluster, and the user may
/// have changed the log level to debug the problem.
pub(super) fn instead_of_waiting(state: &ClusterState<'_>, step: &Step) -> Option<Step> {
    match step {
        Step::Wait(_) => reload(state).ok(),
        _ => None,
    }
}

/// Reverts a server's settings after a failed or interrupted change. This does not wait for a healthy cluster, because the
/// settings may be the cause of the problem. Also, no other server should get a change while this one has untested settings.
pub(super) fn roll_back(state: &ClusterState<'_>) -> Decision {
    let mut servers = state.slots().iter().rev();
    let server = servers.find(|slot| {
        state.rollouts.target(Role::Servers, &slot.name) == Target::Good
            && is_behind(state, Role::Servers, slot)
    });
    let server = server.ok_or(Skip("no server has to return to the last good settings"))?;
    let agents = vec![server.name.clone()];
    Ok(Step::Reload { agents })
}

/// As [`reload`], for the servers alone.
pub(super) fn reload_server(state: &ClusterState<'_>) -> Option<Step> {
    let mut servers = state.slots().iter().rev();
    let server = servers.find(|slot| is_behind(state, Role::Servers, slot))?;
    let agents = vec![server.name.clone()];
    Some(Step::Reload { agents })
}

/// Whether a running agent uses settings that differ from its configuration files. Always false during a hibernation, when the
/// files do not change.
fn is_behind(state: &ClusterState<'_>, role: Role, slot: &Slot) -> bool {
    let Some(agent) = state.agent_of(role, &slot.name) else {
        return false;
    };
    let (Some(answers), Some(target)) = (&agent.answers, state.target_settings(role, &slot.name))
    else {
        return false;
    };

    let runs = agent.running().is_some() && !state.stopping(agent, slot);
    answers.live_settings != target && runs && state.observed.hibernation.is_none()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::observe::{Agent, Answers, Observed, Process, Running};
    use crate::plan::Desired;

    fn desired() -> Desired {
        let text = "apiVersion: consulcluster.dev/v1alpha1\nkind: ConsulCluster\nmetadata: {name: demo}\nspec: {servers: 3, clients: 12}";
        let mut desired = Desired::new(&operator_api::crd::read(text).unwrap(), |_, _| {
            String::new()
        });
        desired.live_settings = "new".to_owned();
        desired
    }

    fn agent(live_settings: &str) -> Agent {
        Agent {
            process: Process::Running(Running::default()),
            answers: Some(Answers {
                live_settings: live_settings.to_owned(),
                ..Answers::default()
            }),
            ..Agent::default()
        }
    }

    fn observed(desired: &Desired, servers: &str, clients: &str) -> Observed {
        let all = |slots: &[Slot], settings: &str| -> BTreeMap<String, Agent> {
            let agents = slots.iter();
            agents
                .map(|slot| (slot.name.clone(), agent(settings)))
                .collect()
        };
        Observed {
            servers: all(desired.wanted(), servers),
            clients: all(&desired.client_slots, clients),
            ..Observed::default()
        }
    }

    fn told(desired: &Desired, observed: &Observed) -> Vec<String> {
        match reload(&ClusterState::new(desired, observed)) {
            Ok(Step::Reload { agents }) => agents,
            Err(_) => Vec::new(),
            Ok(other) => panic!("{other}"),
        }
    }

    #[test]
    fn servers_reload_one_at_a_time_and_before_the_clients() {
        let desired = desired();
        let mut observed = observed(&desired, "old", "old");
        for number in [2, 1, 0] {
            let name = format!("demo-server-{number}");
            assert_eq!(told(&desired, &observed), [name.as_str()]);
            observed.servers.insert(name, agent("new"));
        }
        let clients = told(&desired, &observed);
        assert_eq!(clients.len(), CLIENTS_MAX);
        for client in clients {
            observed.clients.insert(client, agent("new"));
        }
        assert_eq!(told(&desired, &observed).len(), 2);
    }

    #[test]
    fn reload_skips_agents_that_are_current_unresponsive_stopping_or_due_for_a_restart() {
        let desired = desired();
        let mut observed = observed(&desired, "new", "new");
        assert_eq!(told(&desired, &observed), [""; 0]);
        let silent = Agent {
            answers: None,
            ..agent("")
        };
        let process = |running: Running| Agent {
            process: Process::Running(running),
            ..agent("old")
        };
        let stopping = process(Running {
            stopping: true,
            ..Running::default()
        });
        let outdated = process(Running {
            revision: "another".to_owned(),
            ..Running::default()
        });
        for agent in [silent, stopping, outdated] {
            let server = "demo-server-1".into();
            let client = "demo-client-1".into();
            observed.servers.insert(server, agent.clone());
            observed.clients.insert(client, agent.clone());
            assert_eq!(told(&desired, &observed), [""; 0], "{agent:?}");
        }
    }
}
