//! What the status says about the nodes and zones of the servers.

use crate::placement::{Domain, Majority};
use crate::plan::{ClusterState, Slot};

/// Whether the quorum survives the loss of any one node or zone.
pub(super) enum Spread {
    Enough,
    /// One place holds a majority. The text has the remedy.
    Lacking(Domain, String),
    /// A server has never had a node.
    Unknown,
    /// No node holds a majority, and the zones cannot be read.
    ZonesUnknown,
}

/// The spread of the servers in the spec. `None` for a single server, and on a platform without nodes.
pub(super) fn spread(state: &ClusterState<'_>) -> Option<Spread> {
    let wanted = state.desired.wanted();
    let placement = &state.observed.placement;
    if wanted.len() == 1 || placement.is_empty() {
        return None;
    }

    let placement = placement.only(|server| wanted.iter().any(|slot| slot.name == server));
    if placement.0.len() < wanted.len() {
        return Some(Spread::Unknown);
    }
    let majority = placement
        .majority(Domain::Node)
        .or_else(|| placement.majority(Domain::Zone));
    let lacks_zones = placement.0.values().any(|found| found.zone.is_none());
    if majority.is_none() && lacks_zones && state.observed.are_nodes_unreadable {
        return Some(Spread::ZonesUnknown);
    }
    Some(majority.map_or(Spread::Enough, |majority| {
        Spread::Lacking(majority.domain, describe(&majority))
    }))
}

/// How many Kubernetes nodes can fail without a loss of the quorum. `None` if the voters or their nodes are unknown.
pub(super) fn failure_tolerance(state: &ClusterState<'_>) -> Option<usize> {
    let placement = &state.observed.placement;
    if state.leader.is_none() || state.unknown_voters().is_some() || placement.is_empty() {
        return None;
    }

    let is_healthy = |slot: &&Slot| state.caught_up(slot);
    let healthy: Vec<_> = state.slots().iter().filter(is_healthy).collect();
    let spare = healthy.len().saturating_sub(state.voters() / 2 + 1);
    let placement = placement.only(|server| healthy.iter().any(|slot| slot.name == server));
    Some(placement.failure_tolerance(spare))
}

fn describe(majority: &Majority<'_>) -> String {
    let remedy = match majority.domain {
        Domain::Node => "with three or more nodes, run `kubectl consulcluster spread`",
        Domain::Zone => {
            "with nodes in three or more zones, run `kubectl consulcluster spread --zones`"
        }
    };
    format!(
        "the quorum is lost if {} {} fails, which has {}; {remedy}",
        majority.domain.name(),
        majority.place,
        majority.servers.join(", ")
    )
}
