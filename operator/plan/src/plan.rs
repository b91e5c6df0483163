//! The planner: chooses the next step. Pure: no clock, no I/O, no memory.
//!
//! These rules hold from any observed state:
//!
//! - At most one server is ever started with `-bootstrap`, and none if any server has data of a cluster.
//! - Servers of another cluster are never joined.
//! - Only one server is stopped at a time, and only while the others keep a quorum of caught-up voters. The exception is
//!   `hibernation`, in which the user asks to stop all agents.

mod bootstrap;
mod clients;
mod cluster_state;
mod data_copy;
mod desired;
mod ephemeral;
mod evidence;
mod external_access;
mod federation;
mod foreign_volumes;
mod heal;
mod health;
mod healthy;
mod hibernation;
mod lost_server;
mod overdue;
mod reconfigure;
mod recovery;
mod refusal;
mod reload;
pub mod rollout;
pub mod safety;
mod safety_snapshot;
mod step;
mod text;
mod upkeep;

use std::collections::BTreeMap;

use crate::observe::Observed;

pub use cluster_state::{ClusterState, Leader};
pub use desired::hash;
pub use desired::{Desired, MAX_SERVERS, Mode, Slot};
pub use federation::FEDERATED;
pub use federation::FederationCheck;
pub use health::RaisedAlarm;
use healthy::Healthy;
pub use overdue::{Outcome, Progress, Report};
pub use refusal::{Refusal, RefusedObjects, STEPS_PER_OBSERVATION_MAX, after_refusal};
use rollout::{Role, Rollouts, check};
pub use step::{KeepReason, Launch, QuorumRecovery, RecoveryOffer, Stall, Step, Waiting};
pub use text::explain;
pub use upkeep::{Scope, Task, Upkeep};

/// Failed starts in a row after which the operator stalls instead of trying again.
pub const MAX_FAILED_STARTS: u32 = 3;

/// Maximum number of servers that the operator stops at the same time.
pub const MAX_SERVERS_DOWN: usize = 1;

/// Everything that a reconcile decides. A driver stores the rollouts first, and then carries out the step.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The next state of each rollout, with the target of each agent.
    pub rollouts: Rollouts,
    /// The next step.
    pub step: Step,
}

impl Plan {
    /// Advances the rollouts, and chooses the next step. The same input always gives the same plan.
    pub fn new(desired: &Desired, observed: &Observed) -> Plan {
        let rollouts = Rollouts::advance(&ClusterState::new(desired, observed));

        let cannot_start_clients = observed.clients_refused
            || (observed.rollout.lacks_client_template && rollouts.holds_spec());
        let step = if cannot_start_clients {
            let desired = Desired {
                client_slots: Vec::new(),
                ..desired.clone()
            };
            let observed = Observed {
                clients: BTreeMap::new(),
                ..observed.clone()
            };
            choose_step(&desired, &observed, &rollouts)
        } else {
            choose_step(desired, observed, &rollouts)
        };
        Plan { rollouts, step }
    }
}

/// The step of the [`Plan`].
pub fn plan(desired: &Desired, observed: &Observed) -> Step {
    Plan::new(desired, observed).step
}

/// Returns the step of the first stage that has one, so the order of the stages is their priority. The cluster's identity is
/// established first, then it is repaired, and then unrepairable problems are reported. Only a healthy cluster is changed.
fn choose_step(desired: &Desired, observed: &Observed, rollouts: &Rollouts) -> Step {
    if desired.paused {
        return Step::Wait(Waiting::Paused);
    }

    let desired = hibernation::as_before(desired, observed);
    let state = ClusterState {
        rollouts,
        ..ClusterState::new(&desired, observed)
    };
    let step = form(&state)
        .or_else(|| repair(&state))
        // The wait for a lost node can come first: it only occurs while the other servers are healthy, so it hides no other
        // problem.
        .or_else(|| lost_server::next(&state))
        .or_else(|| heal::report_unrepairable(&state))
        .unwrap_or_else(|| match Healthy::prove(&state) {
            Ok(healthy) => change(&healthy)
                .or_else(|| report(&healthy))
                .unwrap_or(Step::Steady),
            Err(waiting) => Step::Wait(waiting),
        });
    let step = ephemeral::keep_pod(&state, &step).unwrap_or(step);
    let step = external_access::wait_for_address(&step, observed).unwrap_or(step);
    let step = reload::instead_of_waiting(&state, step);
    evidence::wait_without_evidence(step, observed)
}

/// Establishes which cluster this is, or forms it.
fn form(state: &ClusterState<'_>) -> Option<Step> {
    // These two stages come first because they must prevent any server from starting.
    hibernation::stay_hibernated(state)
        .or_else(|| foreign_volumes::await_confirmation(state))
        .or_else(|| bootstrap::start_first_server(state))
        // Record the cluster ID before a second server is started and gets data.
        .or_else(|| bootstrap::record_cluster_id(state))
        // A secondary datacenter can only read its Raft configuration once the primary resolves the operator's token.
        .or_else(|| federation::connect(state))
        .or_else(|| heal::await_raft_configuration(state))
}

/// Brings agents into the cluster. Stops only servers that are down, unreachable or have the wrong data.
fn repair(state: &ClusterState<'_>) -> Option<Step> {
    // Move damaged data aside first, so that its server is not restarted with that data.
    recovery::move_aside(state)
        // Starts come before restarts, because they can only strengthen the quorum.
        .or_else(|| heal::restart_dead(state))
        .or_else(|| bootstrap::start_other_servers(state))
        // Replace a lost server before starting any check, because the check's pod may be waiting for the lost node.
        .or_else(|| lost_server::replace(state))
        .or_else(|| check::start(state))
        .or_else(|| rollout::report::start_rollback_check(state))
        .or_else(|| heal::restart_expired(state))
        .or_else(|| external_access::readdress(state))
        // The next four repairs precede the join, which would fail forever with wrong data, a stale peer or a bad revision.
        .or_else(|| heal::repair_second_bootstrap(state))
        .or_else(|| heal::remove_stale_peer(state))
        .or_else(|| reconfigure::replace_abandoned(state))
        .or_else(|| reload::roll_back(state))
        .or_else(|| heal::join(state))
        .or_else(|| clients::start_and_join(state))
        // End the hibernation first, because no server gets a new template while the hibernation record exists.
        .or_else(|| hibernation::end(state))
        .or_else(|| reconfigure::replace_stuck(state))
}

/// Makes a healthy cluster match the spec. Only these stages stop a server that works.
fn change(healthy: &Healthy<'_>) -> Option<Step> {
    // Remove `-bootstrap` first, because it could form a second cluster. Then scale up: more voters make later stops safer.
    bootstrap::restart_first_server(healthy)
        .or_else(|| reconfigure::scale_up(healthy))
        // Do not stop a server while the quorum would depend on a server that is still on trial.
        .or_else(|| rollout::report::await_verdict(healthy, Role::Servers))
        .or_else(|| safety_snapshot::take(healthy))
        // Scale down before updating, so that surplus servers are not restarted needlessly.
        .or_else(|| reconfigure::scale_down(healthy))
        .or_else(|| bootstrap::await_tag_removal(healthy))
        .or_else(|| check::before_hibernation(healthy))
        // Try an in-place resize first, because it avoids a restart.
        .or_else(|| reconfigure::resize(healthy))
        .or_else(|| reconfigure::roll(healthy))
        // Hibernate after the servers' rollout, so that the servers resume with a revision that they have already run. Do not
        // wait for the clients' rollout, because the clients are about to be stopped.
        .or_else(|| hibernation::begin(healthy))
        .or_else(|| clients::roll(healthy))
        .or_else(|| reconfigure::set_min_quorum(healthy))
        // Reload last, because agents that an earlier stage restarts load all settings anyway.
        .or_else(|| reload::reload(healthy))
}

/// Reports anything that still keeps the cluster from being ready once the agents match the spec. Changes no agent.
fn report(state: &ClusterState<'_>) -> Option<Step> {
    // Report the check before a failed rollout, because the check is about a newer spec.
    check::result(state)
        .or_else(|| rollout::report::unfinished(state))
        .or_else(|| rollout::report::await_verdict(state, Role::NodeAgents))
        .or_else(|| reconfigure::report_unknown_voter(state))
        .or_else(|| recovery::report_unmoved(state))
        .or_else(|| federation::verify(state))
        .or_else(|| data_copy::copy(state))
}
