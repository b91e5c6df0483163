//! Replaces a server whose node is lost, after `spec.recovery.replaceLostServerAfterSeconds`.

use k8s_openapi::jiff::{SignedDuration, Timestamp, Unit};

use super::cluster_state::ClusterState;
use super::safety::{StopMode, may_stop};
use super::stage::{Decision, Skip};
use super::{Slot, Stall, Step, Waiting};
use crate::observe::{LostNode, SpareNode};

/// The step that replaces the lost server, if it is due.
pub(super) fn replace(state: &ClusterState<'_>) -> Decision {
    match next(state)? {
        step @ Step::ReplaceLostServer { .. } => Ok(step),
        _ => Err(Skip(
            "the delay has not passed, most nodes are lost, or no node can take the server",
        )),
    }
}

/// The step that replaces the lost server, or the wait that precedes it.
pub(super) fn next(state: &ClusterState<'_>) -> Decision {
    let (slot, lost, due_at) = candidate(state)?;
    let server = slot.name.clone();
    let time_left = due_at.duration_since(state.observed.now);
    if time_left > SignedDuration::ZERO {
        return Ok(Step::Wait(Waiting::Replacement {
            server,
            node: lost.node.clone(),
            at: due_at,
            minutes_left: time_left.unsigned_abs().as_secs().div_ceil(60).max(1),
        }));
    }

    if lost.are_most_nodes_lost {
        return Ok(Step::blocked(widespread_loss(server, lost)));
    }
    if lost.local_volume.is_some() && lost.spare_node != SpareNode::Found {
        return Ok(Step::blocked(no_spare_node(server, lost)));
    }
    Ok(Step::ReplaceLostServer {
        server,
        node: lost.node.clone(),
        discarded_volume: lost.local_volume.clone(),
    })
}

/// The lost server whose local volume is discarded as soon as another node is known to be able to take the server.
pub fn server_needing_node<'a>(state: &ClusterState<'a>) -> Option<&'a str> {
    let (slot, lost, due_at) = candidate(state).ok()?;
    let is_due = due_at <= state.observed.now && !lost.are_most_nodes_lost;
    (is_due && lost.local_volume.is_some()).then_some(slot.name.as_str())
}

/// Whether a lost server is waiting to be replaced with a new volume, while all other servers are healthy.
pub(super) fn awaits_new_volume(state: &ClusterState<'_>) -> bool {
    candidate(state).is_ok_and(|(_, lost, _)| lost.local_volume.is_some())
}

/// The lost server that may be replaced, and the time from which it may be.
fn candidate<'a>(state: &ClusterState<'a>) -> Result<(&'a Slot, &'a LostNode, Timestamp), Skip> {
    let after_seconds = state.desired.recovery.replace_lost_server_after_seconds;
    let after_seconds = after_seconds.ok_or(Skip(
        "spec.recovery.replaceLostServerAfterSeconds is not set",
    ))?;
    if state.observed.lost_nodes.is_empty() {
        return Err(Skip("no server is on a lost node"));
    }

    let found = state.slots().iter().find_map(|slot| {
        let lost = state.observed.lost_nodes.get(&slot.name)?;
        can_replace(state, slot).then_some((slot, lost))
    });
    let (slot, lost) = found.ok_or(Skip(
        "the server may still be alive, or the other servers are not all healthy",
    ))?;
    Ok((slot, lost, due_time(state, slot, lost, after_seconds)))
}

/// The time at which the lost server is replaced. The delay is counted again whenever another server starts, because after a
/// wider outage this node may simply be the last one to boot.
fn due_time(
    state: &ClusterState<'_>,
    slot: &Slot,
    lost: &LostNode,
    after_seconds: u32,
) -> Timestamp {
    let others = state.slots().iter().filter(|other| *other != slot);
    let starts = others.filter_map(|other| {
        let uptime = state.server(other).running()?.uptime();
        let start = state.observed.now.checked_sub(uptime).ok()?;
        // Round, so that the status does not change with each reconcile.
        start.round(Unit::Second).ok()
    });

    let wait = SignedDuration::from_secs(after_seconds.into());
    let since = starts.fold(lost.since, Timestamp::max);
    since.checked_add(wait).unwrap_or(Timestamp::MAX)
}

/// Whether all other servers are caught up and agree that this server is gone. This limits replacements to one at a time.
fn can_replace(state: &ClusterState<'_>, slot: &Slot) -> bool {
    // A node may have lost only its connection to the API server.
    let is_alive = state.server(slot).answers.is_some()
        || state
            .responses()
            .any(|answers| answers.sees_alive(&slot.name));

    // Ignore the new servers of a scale-up, because they are only started once the cluster is healthy.
    let takes_part = |other: &&Slot| state.server(other).running().is_some() || state.votes(other);
    let others = state.slots().iter().filter(|other| *other != slot);
    let are_others_healthy = others
        .filter(takes_part)
        .all(|other| state.caught_up(other));

    !is_alive
        && are_others_healthy
        && state.flagged().is_none()
        && may_stop(state, slot, StopMode::Stop).is_ok()
}

/// The stall that is reported instead of a replacement if most nodes are lost. The network or the control plane is then the
/// likely cause, and all volumes may come back.
fn widespread_loss(server: String, lost: &LostNode) -> Stall {
    let node = &lost.node;
    Stall::NodeLost {
        server,
        remedy: format!(
            "its node {node} is unreachable, and it is not replaced while most nodes are unreachable; bring the nodes back, or delete those that are gone"
        ),
    }
}

/// The stall that is reported while the server has nowhere to go. Its node may still return with the data.
fn no_spare_node(server: String, lost: &LostNode) -> Stall {
    let node = &lost.node;
    let until = |why: &str| {
        format!(
            "until a node can take it, with a new volume, without putting a majority of the servers on one node or in one zone; bring the node back, or add one ({why})"
        )
    };
    let rest = match &lost.spare_node {
        SpareNode::Refused(why) => format!("because {why}"),
        SpareNode::Missing(why) => until(why),
        SpareNode::Unchecked => until("the Job that looks for one has no pod yet"),
        SpareNode::Unsteered | SpareNode::Found => {
            "until the StatefulSet's template keeps its new pod away from the other servers"
                .to_owned()
        }
    };
    Stall::NodeLost {
        server,
        remedy: format!("its node {node} is unreachable, and it keeps its volume {rest}"),
    }
}
