//! The planner: chooses the next step. Pure: no clock, no I/O, no memory.
//!
//! These rules hold from any observed state: at most one server is ever started with `-bootstrap`,
//! and none if any server has data of a cluster; servers of another cluster are never joined; only
//! one server is stopped at a time, and only while the others keep a quorum of caught-up voters,
//! unless the user asks for no service at all (`hibernation`).

mod bootstrap;
mod clients;
mod cluster_state;
mod data_copy;
mod desired;
mod external_access;
mod federation;
mod foreign_volumes;
mod heal;
mod health;
mod hibernation;
mod image_check;
mod overdue;
mod reconfigure;
mod recovery;
mod refusal;
mod reload;
pub mod safety;
mod safety_snapshot;
mod step;
mod text;

use crate::observe::Observed;

pub use cluster_state::{ClusterState, Leader};
pub(crate) use desired::hash;
pub use desired::{Desired, MAX_SERVERS, Mode, Slot};
pub(crate) use federation::FEDERATED;
pub use federation::FederationCheck;
pub use health::RaisedAlarm;
pub use overdue::{Progress, overdue};
pub use refusal::{Refusal, RefusedObjects, STEPS_PER_OBSERVATION_MAX, after_refusal};
pub use step::{KeepReason, Launch, QuorumRecovery, RecoveryOffer, Stall, Step, Waiting};
pub use text::explain;

/// Failed starts in a row after which the operator stalls instead of trying again.
pub const MAX_FAILED_STARTS: u32 = 3;

/// Maximum number of servers that the operator stops at the same time.
pub const MAX_SERVERS_DOWN: usize = 1;

/// The stages in order of priority; the first one with a step wins. Stages that restore a cluster
/// come before those that could weaken it, so no server is stopped while anything else is broken.
const STAGES: [fn(&ClusterState<'_>) -> Option<Step>; 37] = [
    hibernation::rest,
    foreign_volumes::decide,
    bootstrap::form,
    bootstrap::record,
    federation::connect,
    heal::denied,
    recovery::move_aside,
    heal::dead,
    bootstrap::expand,
    image_check::start,
    heal::expired,
    external_access::readdress,
    heal::second_bootstrap,
    heal::stale_peer,
    heal::join,
    clients::start_and_join,
    hibernation::end,
    heal::stalled,
    reconfigure::replace_stuck,
    heal::verify,
    bootstrap::rotate,
    reconfigure::scale_up,
    safety_snapshot::take,
    reconfigure::scale_down,
    bootstrap::settle,
    image_check::before_hibernation,
    reconfigure::resize,
    reconfigure::roll,
    hibernation::begin,
    clients::roll,
    reconfigure::min_quorum,
    image_check::result,
    reload::reload,
    reconfigure::unknown_voter,
    recovery::report_unmoved,
    federation::verify,
    data_copy::copy,
];

/// Chooses the next step. The same input always gives the same step.
pub fn plan(desired: &Desired, observed: &Observed) -> Step {
    if desired.paused {
        return Step::Wait(Waiting::Paused);
    }
    if observed.clients_refused {
        let (mut desired, mut observed) = (desired.clone(), observed.clone());
        desired.client_slots.clear();
        observed.clients.clear();
        observed.clients_refused = false;
        return plan(&desired, &observed);
    }
    let desired = hibernation::as_before(desired, observed);
    let state = ClusterState::new(&desired, observed);
    let last = if state.leader.is_some() {
        Step::Steady
    } else {
        Step::Wait(Waiting::Leader)
    };
    let step = STAGES
        .iter()
        .find_map(|stage| stage(&state))
        .unwrap_or(last);
    let step = external_access::wait_for_address(&step, observed).unwrap_or(step);
    match step {
        // A reload stops nobody, so it need not wait for a healthy cluster: somebody may have changed
        // the log level to find out what is wrong.
        Step::Wait(_) | Step::Stalled(Stall::ImageRefused { .. } | Stall::ConfigRefused { .. }) => {
            reload::reload(&state).unwrap_or(step)
        }
        _ => step,
    }
}
