//! Derives the state of the servers from the observations, with or without a leader.

use std::time::Duration;

use uuid::Uuid;

use super::damage::is_damaged;
use crate::{ClusterObservations, RaftServer};
use agent_gossip::{Member, Status};
use agent_leader::autopilot::ServerHealth;
use agent_rpc::ServerStatus;
use agent_types::duration;

/// The servers of the Raft configuration, with the health that the leader reports, or an estimate if there is no leader.
pub fn servers(observed: &ClusterObservations) -> Vec<ServerHealth> {
    match &observed.health {
        Some(health) => health.servers.clone(),
        None => {
            let servers = observed.configuration.iter();
            servers
                .map(|server| health_without_leader(server, observed))
                .collect()
        }
    }
}

/// Estimates a server's health from its status response and gossip.
fn health_without_leader(server: &RaftServer, observed: &ClusterObservations) -> ServerHealth {
    let member = member(observed, server.id);
    let build = member.and_then(|member| member.tags.get("build"));
    let version = build.and_then(|build| build.split(':').next());
    let status = status(observed, server.id);
    ServerHealth {
        id: server.id,
        name: server.node.clone(),
        address: server.address,
        member_status: member.map(|member| member.status),
        version: version.unwrap_or_default().to_owned(),
        leader: false,
        last_contact: None,
        last_term: status.map_or(0, |status| status.last_term),
        last_index: status.map_or(0, |status| status.last_index),
        // A direct response takes precedence over gossip. A server that has lost its Raft data cannot vote.
        healthy: match status {
            Some(status) => status.last_index > 0,
            None if is_damaged(observed, server.id) => false,
            None => member.is_some_and(|member| member.status == Status::Alive),
        },
        voter: server.voter,
        stable_since_ms: 0,
    }
}

/// The gossip member with a node id.
pub fn member(observed: &ClusterObservations, id: Uuid) -> Option<&Member> {
    let found = observed.members.iter().find(|member| member.id == id);
    found.map(|member| &**member)
}

/// The status that the server with this node ID reported. Only available if there is no leader.
pub(super) fn status(observed: &ClusterObservations, id: Uuid) -> Option<&ServerStatus> {
    observed.statuses.iter().find(|status| status.id == id)
}

/// Time since a server last responded to the leader, truncated to milliseconds for display.
pub fn last_contact(server: &ServerHealth) -> Option<String> {
    let age = Duration::from_millis(server.last_contact?.as_millis() as u64);
    Some(duration::print(age))
}

/// The quorum size for a number of voters.
pub fn quorum(voters: usize) -> usize {
    match voters {
        0 => 0,
        voters => voters / 2 + 1,
    }
}
