//! The planner: chooses the next step. Pure: no clock, no I/O, no memory.
//!
//! These rules hold from any observed state:
//!
//! - At most one server is ever started with `-bootstrap`, and none if any server has data of a cluster.
//! - Servers of another cluster are never joined.
//! - Only one server is stopped at a time, and only while the others keep a quorum of caught-up voters. The exception is
//!   `hibernation`, in which the user asks to stop all agents.
//! - A server whose claim is being deleted is only stopped if the servers with intact claims can rebuild it.

mod bootstrap;
mod clients;
mod cluster_state;
mod damage;
mod data_copy;
pub mod deleted_claims;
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
pub mod release;
mod reload;
pub mod rollout;
pub mod safety;
mod safety_snapshot;
mod stage;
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
pub use lost_server::server_needing_node;
pub use overdue::{Outcome, Progress, Report};
pub use refusal::{Refusal, RefusedObjects, STEPS_PER_OBSERVATION_MAX, after_refusal};
use rollout::{Role, Rollouts, check};
pub use stage::Skipped;
use stage::{Choice, Decision, first_step};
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
        Plan::traced(desired, observed, &mut |_| {})
    }

    /// Like [`Plan::new`], and tells `on_skip` in order why each earlier stage did not act.
    pub fn traced(
        desired: &Desired,
        observed: &Observed,
        on_skip: &mut dyn FnMut(Skipped),
    ) -> Plan {
        let rollouts = rollout::advance(&ClusterState::new(desired, observed));

        let cannot_start_clients = observed.clients_refused
            || (observed.owes_restore && observed.clients.is_empty())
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
            choose_step(&desired, &observed, &rollouts, on_skip)
        } else {
            choose_step(desired, observed, &rollouts, on_skip)
        };
        Plan { rollouts, step }
    }
}

/// The step of the [`Plan`].
pub fn plan(desired: &Desired, observed: &Observed) -> Step {
    Plan::new(desired, observed).step
}

/// Chooses the step by the stages, and lets the [`OVERRIDES`] replace it.
fn choose_step(
    desired: &Desired,
    observed: &Observed,
    rollouts: &Rollouts,
    on_skip: &mut dyn FnMut(Skipped),
) -> Step {
    if desired.paused {
        return Step::Wait(Waiting::Paused);
    }
    if let Some(stall) = release::require_upgrade(observed) {
        return Step::Stalled(stall);
    }

    let desired = hibernation::as_before(desired, observed);
    let state = ClusterState {
        rollouts,
        ..ClusterState::new(&desired, observed)
    };
    let Choice { stage, mut step } = run_stages(&state, on_skip);
    for &(reason, replace) in OVERRIDES {
        if let Some(replacement) = replace(&state, &step) {
            on_skip(Skipped { stage, reason });
            step = replacement;
        }
    }
    evidence::wait_without_evidence(step, observed)
}

/// Returns the step of the first stage that has one, so the order of the stages is their priority. The cluster's identity is
/// established first, then it is repaired, and then unrepairable problems are reported. Only a healthy cluster is changed.
fn run_stages(state: &ClusterState<'_>, on_skip: &mut dyn FnMut(Skipped)) -> Choice {
    for phase in [FORM, REPAIR, UNREPAIRED] {
        if let Some(choice) = first_step(phase, state, on_skip) {
            return choice;
        }
    }

    let stage = "wait for a healthy cluster";
    let healthy = match Healthy::prove(state) {
        Ok(healthy) => healthy,
        Err(waiting) => {
            return Choice {
                stage,
                step: Step::Wait(waiting),
            };
        }
    };
    let reason = "every running server of the spec is a caught-up voter";
    on_skip(Skipped { stage, reason });

    first_step(CHANGE, &healthy, on_skip)
        .or_else(|| first_step(REPORT, state, on_skip))
        .unwrap_or(Choice {
            stage: "stay steady",
            step: Step::Steady,
        })
}

/// The name of a stage, as `operator plan` prints it, and its function.
type Stage = (&'static str, fn(&ClusterState<'_>) -> Decision);

/// A [`Stage`] that only runs in a healthy cluster.
type HealthyStage = (&'static str, fn(&Healthy<'_>) -> Decision);

/// Why a chosen step is not taken, and the function that returns its replacement.
type Override = (&'static str, fn(&ClusterState<'_>, &Step) -> Option<Step>);

/// Establishes which cluster this is, or forms it.
#[rustfmt::skip]
const FORM: &[Stage] = &[
    // These two stages come first because they must prevent any server from starting.
    ("stay hibernated", hibernation::stay_hibernated),
    ("confirm foreign volumes", foreign_volumes::await_confirmation),
    ("start the first server", bootstrap::start_first_server),
    // Record the cluster ID before a second server is started and gets data.
    ("record the cluster ID", bootstrap::record_cluster_id),
    // A secondary datacenter can only read its Raft configuration once the primary resolves the operator's token.
    ("connect to the primary", federation::connect),
    ("wait for the Raft configuration", heal::await_raft_configuration),
];

/// Brings agents into the cluster. Stops only servers that are down, unreachable or have the wrong data.
#[rustfmt::skip]
const REPAIR: &[Stage] = &[
    // Move damaged data aside first, so that its server is not restarted with that data.
    ("move data aside", recovery::move_aside),
    // Starts come before restarts, because they can only strengthen the quorum.
    ("restart a dead server", heal::restart_dead),
    ("start the other servers", bootstrap::start_other_servers),
    // Replace a lost server before starting any check, because the check's pod may be waiting for the lost node.
    ("replace a lost server", lost_server::replace),
    ("check the spec", check::start),
    ("check a rollback", rollout::report::start_rollback_check),
    ("renew an expired certificate", heal::restart_expired),
    ("give a server a new address", external_access::readdress),
    // The next four repairs precede the join, which would fail forever with wrong data, a stale peer or a bad revision.
    ("repair a second bootstrap", heal::repair_second_bootstrap),
    ("remove a stale peer", heal::remove_stale_peer),
    ("undo a reverted change", reconfigure::replace_abandoned),
    ("roll back settings", reload::roll_back),
    ("join a server", heal::join),
    ("start and join clients", clients::start_and_join),
    // End the hibernation first, because no server gets a new template while the hibernation record exists.
    ("end the hibernation", hibernation::end),
    ("replace a stuck server", reconfigure::replace_stuck),
];

/// Reports problems that no stage has repaired.
#[rustfmt::skip]
const UNREPAIRED: &[Stage] = &[
    // The wait for a lost node can come first: it only occurs while the other servers are healthy, so it hides no other problem.
    ("wait for a lost node", lost_server::next),
    ("report an unrepairable problem", heal::report_unrepairable),
];

/// Makes a healthy cluster match the spec. Only these stages stop a server that works.
#[rustfmt::skip]
const CHANGE: &[HealthyStage] = &[
    // Remove `-bootstrap` first, because it could form a second cluster. Then scale up: more voters make later stops safer.
    ("remove -bootstrap", bootstrap::restart_first_server),
    ("scale up", reconfigure::scale_up),
    // Do not stop a server while the quorum would depend on a server that is still on trial.
    ("wait for a server's trial", |healthy| rollout::report::await_verdict(healthy, Role::Servers)),
    ("take a safety snapshot", safety_snapshot::take),
    // Scale down before updating, so that surplus servers are not restarted needlessly.
    ("scale down", reconfigure::scale_down),
    ("wait for the bootstrap tag to go", |healthy| bootstrap::await_tag_removal(healthy)),
    ("check before hibernating", |healthy| check::before_hibernation(healthy)),
    // Try an in-place resize first, because it avoids a restart.
    ("resize a server", reconfigure::resize),
    ("update a server", reconfigure::roll),
    // Hibernate after the servers' rollout, so that the servers resume with a revision that they have already run. Do not
    // wait for the clients' rollout, because the clients are about to be stopped.
    ("hibernate", hibernation::begin),
    ("update a client", clients::roll),
    ("set MinQuorum", reconfigure::set_min_quorum),
    // Reload last, because agents that an earlier stage restarts load all settings anyway.
    ("reload settings", |healthy| reload::reload(healthy)),
];

/// Reports anything that still keeps the cluster from being ready once the agents match the spec. Changes no agent.
#[rustfmt::skip]
const REPORT: &[Stage] = &[
    // Report the check before a failed rollout, because the check is about a newer spec.
    ("report the check", check::result),
    ("report an unfinished change", rollout::report::unfinished),
    ("wait for a node agent's trial", |state| rollout::report::await_verdict(state, Role::NodeAgents)),
    ("report an unknown voter", reconfigure::report_unknown_voter),
    ("report data that was not moved", recovery::report_unmoved),
    ("verify the federation", federation::verify),
    ("copy data", data_copy::copy),
    // Deleted claims come last, because they also have a condition of their own.
    ("report deleted claims", deleted_claims::report),
];

/// Replaces the step of any stage. Each function sees the result of the previous one.
#[rustfmt::skip]
const OVERRIDES: &[Override] = &[
    ("a new pod would lose the data of the ephemeral server", ephemeral::keep_pod),
    ("the data depends on a claim that is being deleted", deleted_claims::keep_pods),
    ("a server has no external address yet", |state, step| external_access::wait_for_address(step, state.observed)),
    // Last, because the overrides above may return a wait.
    ("the step is a wait, and a reload is due meanwhile", reload::instead_of_waiting),
];
