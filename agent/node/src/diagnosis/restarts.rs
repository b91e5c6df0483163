//! Servers that are restarting: they have stopped gracefully a short time ago, and are expected back.

use std::time::Duration;

use super::damage::is_damaged;
use super::observed::member;
use crate::ClusterObservations;
use agent_gossip::{Member, Status};
use agent_leader::autopilot::ServerHealth;
use agent_state::{HistoryEvent, RunStage};
use agent_types::diagnosis::{Kind, Problem, Severity};
use agent_types::restart::{STOPPED_TAG, is_in_time, is_tag_in_time};

/// How long after its restart a server may be unhealthy and still be reported as restarting.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(10);

/// The names of the servers that are restarting. `servers` are those of the Raft configuration.
pub fn restarting<'a>(
    observed: &'a ClusterObservations,
    servers: &'a [ServerHealth],
    unix_ms: u64,
) -> Vec<&'a str> {
    let peers = servers
        .iter()
        .filter(|server| is_restarting(observed, server, unix_ms))
        .map(|server| server.name.as_str());

    // A server with `-bootstrap` leaves in order to restart without the flag, but it may also have left permanently. Expect it
    // back only if the number of remaining voters is even.
    let voters = servers.iter().filter(|server| server.voter).count();
    if voters % 2 == 1 {
        return peers.collect();
    }

    let founders = observed
        .members
        .iter()
        .filter(|member| has_left_to_drop_flag(observed, member, unix_ms))
        .filter(|member| servers.iter().all(|server| server.name != member.name))
        .map(|member| member.name.as_str());
    peers.chain(founders).collect()
}

/// The notice that a server is restarting. It has no remedy.
pub(super) fn notice(name: &str, servers: &[ServerHealth]) -> Problem {
    let what = if servers.iter().any(|server| server.name == name) {
        format!("Server {name} has stopped gracefully, and is expected back.")
    } else {
        format!("Server {name} has left, and is expected to join again without `-bootstrap`.")
    };
    Problem::new(Kind::ServerRestarting, Severity::Warning, what, Vec::new())
}

fn is_restarting(observed: &ClusterObservations, server: &ServerHealth, unix_ms: u64) -> bool {
    if server.healthy || is_damaged(observed, server.id) {
        return false;
    }
    let Some(member) = member(observed, server.id) else {
        return false;
    };
    if matches!(member.status, Status::Leaving | Status::Left) {
        return false;
    }
    if let Some(stopped) = member.tags.get(STOPPED_TAG) {
        return is_tag_in_time(stopped, unix_ms);
    }

    // Fall back to the server history, because the stopped tag disappears with the process and is never set in the WAN pool.
    let mut latest = observed
        .history
        .iter()
        .rev()
        .filter(|entry| entry.node == server.name)
        .filter_map(|entry| Some((entry.run()?.stage, entry.unix_ms)));
    match (latest.next(), latest.next()) {
        (Some((RunStage::Stopped, stopped_ms)), _) => is_in_time(stopped_ms, unix_ms),
        (Some((RunStage::Running, back_ms)), Some((RunStage::Stopped, _))) => {
            let age = Duration::from_millis(unix_ms.abs_diff(back_ms));
            member.status == Status::Alive && age < CATCH_UP_TIME_MAX
        }
        _ => false,
    }
}

/// Whether a member has left to restart without `-bootstrap`, the last step of a manual bootstrap. Any other leave is treated as
/// permanent.
fn has_left_to_drop_flag(observed: &ClusterObservations, member: &Member, unix_ms: u64) -> bool {
    let has_left = matches!(member.status, Status::Leaving | Status::Left);
    if !has_left || !member.tags.contains_key("bootstrap") {
        return false;
    }
    observed.history.iter().any(|entry| {
        entry.event == HistoryEvent::Left
            && entry.node == member.name
            && is_in_time(entry.unix_ms, unix_ms)
    })
}
