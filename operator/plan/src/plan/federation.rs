//! Connects a secondary datacenter to the primary, and verifies the federation once.
//!
//! After the verification, no stage depends on the primary: a secondary datacenter serves, heals and is updated without it.

use serde::{Deserialize, Serialize};

use super::cluster_state::ClusterState;
use super::stage::{Decision, NO_LEADER, Skip};
use super::{Stall, Step, Waiting};
use crate::observe::Replication;

/// Type of the condition that says whether gossip and requests reach all other datacenters.
pub const FEDERATED: &str = "Federated";

/// A check that a new secondary datacenter has not passed yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FederationCheck {
    /// The leader has not listed the WAN pool.
    Members,
    /// The leader sees no live server of the primary, and is told to join the primary's servers at these addresses.
    Join(Vec<String>),
    /// A request to the primary fails with this error.
    Request(String),
    /// ACLs are not replicated yet. Holds the replication error, if there is one.
    Replication(Option<String>),
    /// This server is not alive in the WAN pool.
    Server(String),
    /// The agents still have the exported certificates.
    Certificates,
}

/// Connects to the primary while the leader denies the operator's token. This stage precedes the wait for the token, because a
/// secondary datacenter only accepts the token once it replicates ACLs.
pub(super) fn connect(state: &ClusterState<'_>) -> Decision {
    let leader = state.leader.ok_or(NO_LEADER)?;
    if leader.answers.denied.is_empty() {
        return Err(Skip("the leader does not deny the operator's token"));
    }
    connection(state).ok_or(Skip("no connection to a primary datacenter is missing"))
}

/// Verifies a new federation. This stage follows all stages that heal or change the servers, so it blocks only readiness.
/// `upkeep` records the federation as verified once the planner gets past this stage.
pub(super) fn verify(state: &ClusterState<'_>) -> Decision {
    let federation = &state.observed.federation;
    if let Some(stall) = locked_out(state) {
        return Ok(stall);
    }
    if state.desired.secondary_of.is_none() {
        return Err(Skip("this is not a secondary datacenter"));
    }
    if federation.verified {
        return Err(Skip("the federation is already verified"));
    }
    state.leader.ok_or(NO_LEADER)?;

    let own = federation.alive(&state.desired.datacenter);
    let is_member = |name: &String| own.is_some_and(|own| own.servers.contains(name));
    let mut servers = state.wanted().map(|slot| &slot.name);
    connection(state)
        .or_else(|| {
            wait(FederationCheck::Server(
                servers.find(|name| !is_member(name))?.clone(),
            ))
        })
        .or_else(|| {
            if federation.has_exported_certificates {
                wait(FederationCheck::Certificates)
            } else {
                None
            }
        })
        .ok_or(Skip("all checks of the federation pass"))
}

/// Waits for gossip with the primary, then for requests to it, then for ACL replication from it.
fn connection(state: &ClusterState<'_>) -> Option<Step> {
    let federation = &state.observed.federation;
    let primary = state.desired.secondary_of.as_ref()?;
    if federation.datacenters.is_none() {
        return wait(FederationCheck::Members);
    }
    let Some(datacenter) = federation.alive(primary) else {
        let addresses = federation.primary_addresses.clone();
        return locked_out(state).or(wait(FederationCheck::Join(addresses)));
    };
    match (&datacenter.error, &federation.replication) {
        (Some(error), _) => wait(FederationCheck::Request(error.clone())),
        (None, Replication::Pending) => wait(FederationCheck::Replication(None)),
        (None, Replication::Failed(error) | Replication::TokenUnknown(error)) => {
            wait(FederationCheck::Replication(Some(error.clone())))
        }
        (None, Replication::Running) => None,
    }
}

/// The stall of a secondary datacenter that lacks the primary's current gossip key, for example because it was recreated from an
/// old Secret.
fn locked_out(state: &ClusterState<'_>) -> Option<Step> {
    let federation = &state.observed.federation;
    let primary = state.desired.secondary_of.as_ref()?;
    let is_apart = federation.datacenters.is_some() && federation.alive(primary).is_none();
    (is_apart && federation.has_other_key)
        .then(|| Step::Stalled(Stall::other_gossip_key(primary, &state.desired.name)))
}

fn wait(check: FederationCheck) -> Option<Step> {
    Some(Step::Wait(Waiting::Federation(check)))
}
