//! Checks whether a server may be stopped now. A refusal includes the voter counts that explain it.

use serde::{Deserialize, Serialize};

use super::cluster_state::ClusterState;
use super::{MAX_SERVERS_DOWN, Slot};

/// How a server is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopMode {
    /// The server leaves the Raft configuration first.
    Leave,
    /// The server stays in the Raft configuration and is unavailable until it restarts.
    Stop,
}

/// Why a server may not be stopped now.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Unsafe {
    /// There is no leader.
    NoLeader {
        /// Server to be stopped.
        server: String,
    },
    /// Another voter is not available, and only one may be missing.
    OtherDown {
        /// Server to be stopped.
        server: String,
        /// The unavailable voter.
        other: String,
    },
    /// The remaining servers would not be a quorum.
    QuorumAtRisk {
        /// Server to be stopped.
        server: String,
        /// Number of voters from which the quorum size is computed.
        voters: usize,
        /// Number of caught-up voters that would remain.
        caught_up: usize,
        /// Number of caught-up voters that are needed.
        needed: usize,
    },
    /// Another server has not been running long enough.
    TooSoon {
        /// Server to be stopped.
        server: String,
        /// The server that started recently.
        other: String,
        /// Its uptime in seconds.
        uptime_seconds: u64,
        /// Required uptime in seconds.
        needed_seconds: u64,
    },
}

/// Safety rule 4: one server at a time, and only while the others keep a quorum of caught-up
/// voters.
///
/// A non-voter may always be stopped. The server of a single-server cluster may also be stopped, because it restarts with its own
/// log.
///
/// # Errors
/// The reason why the server may not be stopped.
pub fn may_stop(state: &ClusterState<'_>, slot: &Slot, how: StopMode) -> Result<(), Unsafe> {
    let server = slot.name.clone();
    if state.leader.is_none() {
        return Err(Unsafe::NoLeader { server });
    }
    if !state.votes(slot) {
        return Ok(());
    }
    let voters = state.voters();
    if voters == 1 && state.desired.servers == 1 && how == StopMode::Stop {
        return Ok(());
    }

    // The total comes from the Raft configuration, so a voter that this resource does not manage counts as not caught up.
    let others = || state.slots().iter().filter(|other| *other != slot);
    let caught_up = others().filter(|other| state.caught_up(other)).count();
    // The server to be stopped uses up the allowance of one unavailable voter, so all others must be available.
    let down = voters - 1 - caught_up.min(voters - 1);
    if down + 1 > MAX_SERVERS_DOWN {
        let missing = others().find(|other| state.votes(other) && !state.caught_up(other));
        if let Some(other) = missing {
            return Err(Unsafe::OtherDown {
                server,
                other: other.name.clone(),
            });
        }
    }

    let outvote = match how {
        StopMode::Leave => voters - 1,
        StopMode::Stop => voters,
    };
    let needed = outvote / 2 + 1;
    if caught_up < needed {
        return Err(Unsafe::QuorumAtRisk {
            server,
            voters: outvote,
            caught_up,
            needed,
        });
    }
    Ok(())
}

/// Checks that every other server has been running for `minReadySeconds`, so that a bad
/// configuration only reaches one server.
///
/// # Errors
/// The server that started too recently.
pub fn settled(state: &ClusterState<'_>, slot: &Slot) -> Result<(), Unsafe> {
    let min_ready = state.desired.update_policy.min_ready();
    for other in state.wanted().filter(|other| *other != slot) {
        let Some(running) = state.server(other).running() else {
            continue;
        };
        if running.uptime() < min_ready {
            return Err(Unsafe::TooSoon {
                server: slot.name.clone(),
                other: other.name.clone(),
                uptime_seconds: running.uptime().as_secs(),
                needed_seconds: min_ready.as_secs(),
            });
        }
    }
    Ok(())
}
