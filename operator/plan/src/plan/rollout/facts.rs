//! Collects the [`Facts`] of one role from the observation.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use operator_api::crd::PauseBefore;
use operator_api::names;

use super::health::{Context, Health, Member, Presence};
use super::machine::{Change, Check, Facts, Quorum, SpecFacts};
use super::record::Baseline;
use super::{Role, Workload};
use crate::observe::{Agent, Crash, ImageCheckState, Process, Resize, SILENCE_MAX, Start};
use crate::plan::{ClusterState, Slot};

/// Minimum time for which the first agent must work with a change. Most bad changes crash within seconds.
const TRIAL_TIME_MIN: Duration = Duration::from_secs(15);

/// Collects the facts that all roles share.
pub(super) fn of_spec(state: &ClusterState<'_>) -> SpecFacts {
    let desired = state.desired;
    let check = state.observed.image_check.as_ref();
    let mut servers = state.observed.servers.values();
    SpecFacts {
        check: check_result(check.map(|check| &check.state)),
        have_servers_template: !servers.any(|server| server.is_outdated(&desired.revision)),
        is_paused: desired.update_policy.pause_before == Some(PauseBefore::Updating),
        hibernates: desired.hibernate,
    }
}

/// Collects the [`Facts`] of one role.
pub(super) fn collect(
    state: &ClusterState<'_>,
    role: Role,
    workload: &Workload,
    baseline: &Baseline,
    check: Check,
) -> Facts {
    let desired = state.desired;
    let has_quorum = has_quorum(state);
    let min_ready = desired.update_policy.min_ready();

    let agents = agents(state, role, workload);
    let is_any_absent = agents
        .iter()
        .any(|listed| listed.agent.process == Process::Absent);
    let members = agents.iter().filter_map(|listed| {
        let context = Context {
            responds: listed.responds,
            serves: listed.serves,
            has_quorum,
            is_any_server_unfit: state.responses().any(|answers| answers.not_ready.is_some()),
            needs_ready_pod: !baseline.were_pods_unready,
            unreachable: listed.unreachable,
        };
        member(state, workload, listed, context)
    });

    Facts {
        role,
        now: state.observed.now,
        good: workload.good.clone(),
        change: Change {
            template: workload.wanted.clone(),
            settings: desired.live_settings.clone(),
            retry_token: desired.retry.clone(),
        },
        check,
        rollback_check: check_result(workload.rollback_check.as_ref()),
        can_restore_template: !workload.is_irreversible && !baseline.has_newer_data,
        members: members.collect(),
        awaits_other_agents: workload.is_updating || is_any_absent,
        quorum: match role {
            Role::Servers if has_quorum => Quorum::Present,
            Role::Servers => Quorum::Missing,
            Role::Clients | Role::NodeAgents => Quorum::NotNeeded,
        },
        first_trial_time: min_ready.max(TRIAL_TIME_MIN),
        later_trial_time: match role {
            Role::Servers => min_ready,
            Role::Clients | Role::NodeAgents => Duration::ZERO,
        },
        deadline: desired.update_policy.progress_deadline(),
    }
}

/// Converts the observed state of a check. A check that has passed is no longer observed, so None means passed.
fn check_result(state: Option<&ImageCheckState>) -> Check {
    match state {
        None => Check::Passed,
        Some(ImageCheckState::Due | ImageCheckState::Running) => Check::Pending,
        Some(ImageCheckState::Blocked(cause) | ImageCheckState::Refused(cause)) => {
            Check::Failed(cause.clone())
        }
    }
}

/// An agent of a role, and its place in the cluster.
pub(super) struct Listed<'a> {
    pub name: &'a str,
    pub agent: &'a Agent,
    pub responds: bool,
    pub serves: bool,
    pub unreachable: Option<&'static str>,
}

/// The agents of a role, by ordinal. Agents that were started by hand are left out, because they have no revision.
pub(super) fn agents<'a>(
    state: &ClusterState<'a>,
    role: Role,
    workload: &'a Workload,
) -> Vec<Listed<'a>> {
    let mut agents: Vec<_> = match role {
        Role::Servers => {
            let takes_part = |slot: &&Slot| {
                state.server(slot).running().is_some() || state.desired.wanted().contains(slot)
            };
            let slots = state.slots().iter().filter(takes_part);
            slots.map(|slot| server(state, slot)).collect()
        }
        Role::Clients => {
            let slots = state.desired.client_slots.iter();
            slots.map(|slot| client(state, slot)).collect()
        }
        Role::NodeAgents => {
            let pods = workload.sample.iter();
            pods.map(|(name, agent)| node_agent(name, agent)).collect()
        }
    };

    agents.retain(|listed| !listed.agent.is(|running| running.revision.is_empty()));
    agents
}

fn server<'a>(state: &ClusterState<'a>, slot: &'a Slot) -> Listed<'a> {
    let agent = state.server(slot);
    Listed {
        name: &slot.name,
        agent,
        responds: agent.answers.is_some(),
        serves: state.caught_up(slot),
        unreachable: is_unreachable(state, slot)
            .then_some("the other servers cannot reach the address that it advertises"),
    }
}

fn client<'a>(state: &ClusterState<'a>, slot: &'a Slot) -> Listed<'a> {
    let agent = state.client(slot);
    let leader = state.leader;
    let has_joined = leader.is_some_and(|leader| leader.answers.sees_alive(&slot.name));
    Listed {
        name: &slot.name,
        agent,
        responds: agent.answers.is_some(),
        serves: agent.answers.is_some() && has_joined,
        unreachable: None,
    }
}

/// Describes a node agent by its probe results alone, because there are too many node agents to query each one.
fn node_agent<'a>(name: &'a str, agent: &'a Agent) -> Listed<'a> {
    let responds = agent.is(|running| running.start == Start::Complete);
    Listed {
        name,
        agent,
        responds,
        serves: responds,
        unreachable: None,
    }
}

/// Whether a server is cut off from the cluster and advertises an outdated address, so that it needs the spec's new address.
fn is_unreachable(state: &ClusterState<'_>, slot: &Slot) -> bool {
    let addresses = &state.observed.addresses;
    let is_cut_off = addresses.lost.contains(&slot.name) || !state.caught_up(slot);
    state.server(slot).answers.is_some() && addresses.outdated.contains(&slot.name) && is_cut_off
}

/// Whether most servers respond, and can be reached by a server that has restarted.
fn has_quorum(state: &ClusterState<'_>) -> bool {
    let lost = state.observed.addresses.lost.len();
    state.majority_responds() && 2 * lost < state.voters()
}

/// Converts an agent to a [`Member`] of the rollout. None if the agent has never been started.
fn member(
    state: &ClusterState<'_>,
    workload: &Workload,
    listed: &Listed<'_>,
    context: Context<'_>,
) -> Option<Member> {
    let agent = listed.agent;
    let template = match &agent.process {
        Process::Running(running) if matches!(running.resize, Some(Resize::Pending(_))) => {
            Some(&workload.wanted)
        }
        Process::Running(running) if running.is_stale => None,
        Process::Running(running) => Some(&running.revision),
        Process::Exited(exited) => Some(&exited.revision),
        Process::Absent => return None,
    };
    let settings = match (&workload.good.settings, &agent.answers) {
        (Some(_), Some(answers)) => Some(answers.live_settings.clone()),
        _ => None,
    };

    let reload_errors = &state.observed.rollout.reload_errors;
    Some(Member {
        name: listed.name.to_owned(),
        template: template.cloned(),
        settings,
        health: Health::of(agent, context),
        presence: Presence::of(agent, context),
        awaits_gate: agent.is(|running| {
            running
                .gated_seconds
                .is_some_and(|seconds| seconds < SILENCE_MAX.as_secs_f64())
        }),
        crash: agent
            .crash
            .clone()
            .filter(|crash| !is_early_sidecar_exit(crash, agent, state.observed.now)),
        reload_error: reload_errors.get(listed.name).cloned(),
    })
}

/// Whether a sidecar exited immediately while its agent was still starting. Many sidecars do so until the agent serves, and the
/// kubelet may report the exit only afterwards.
fn is_early_sidecar_exit(crash: &Crash, agent: &Agent, now: Timestamp) -> bool {
    let age_seconds = now.duration_since(crash.at).as_secs_f64();
    let was_agent_new =
        agent.is(|running| running.uptime_seconds - age_seconds < SILENCE_MAX.as_secs_f64());
    crash.container != names::CONTAINER && crash.is_immediate && was_agent_new
}
