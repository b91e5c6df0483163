//! Allows or forbids this server to start elections: not right after a restart, and not on a full disk. Records the
//! elections that it wins.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Raft, ServerState};
use tokio::sync::watch;

use super::TypeConfig;
use super::log::DiskSpace;
use super::network::Shared as Network;
use super::state_machine::StateMachine;

/// Interval of checks whether a server that is behind has caught up.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(100);

/// The facts that decide whether this server may start an election.
#[derive(Debug, Clone, Copy)]
struct Conditions {
    /// Whether the log has space for more entries.
    has_space: bool,
    /// Whether this server is the only voter.
    only_voter: bool,
}

/// Returns whether a server may start an election.
///
/// A leader with a full disk cannot append anything. The only voter leads all the same, so that it can answer reads.
fn may_campaign(conditions: Conditions) -> bool {
    conditions.has_space || conditions.only_voter
}

/// Records each term that this process leads.
pub(super) async fn record_leaderships(
    raft: Raft<TypeConfig, StateMachine>,
    network: Arc<Network>,
) {
    let mut roles = raft.server_metrics();
    loop {
        let led = {
            let roles = roles.borrow_watched();
            (roles.state == ServerState::Leader).then_some(roles.vote.leader_id.term)
        };
        if let Some(term) = led {
            network.gate.record_own_leadership(term);
        }
        if roles.changed().await.is_err() {
            return;
        }
    }
}

/// Waits for `vote_delay`, then enables and disables elections as the free disk space changes.
pub(super) async fn follow(
    raft: Raft<TypeConfig, StateMachine>,
    mut disk_space: watch::Receiver<DiskSpace>,
    vote_delay: Option<Duration>,
    is_eligible: impl Fn() -> bool,
) {
    if let Some(vote_delay) = vote_delay {
        tokio::time::sleep(vote_delay).await;
    }
    // Requests for votes are checked one by one. But a disk from the time of the bootstrap makes this server the only
    // voter, which asks nobody.
    while !is_eligible() {
        tokio::time::sleep(CATCH_UP_INTERVAL).await;
    }
    let id = *raft.node_id();
    let metrics = raft.metrics();
    loop {
        let has_space = disk_space.borrow_and_update().lacking().is_none();
        let only_voter = {
            let metrics = metrics.borrow_watched();
            metrics
                .membership_config
                .voter_ids()
                .all(|voter| voter == id)
        };
        raft.runtime_config().elect(may_campaign(Conditions {
            has_space,
            only_voter,
        }));
        if disk_space.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_with_a_full_disk_campaigns_only_if_it_is_the_only_voter() {
        for (has_space, only_voter, expected) in [
            (true, false, true),
            (true, true, true),
            (false, true, true),
            (false, false, false),
        ] {
            let conditions = Conditions {
                has_space,
                only_voter,
            };
            assert_eq!(may_campaign(conditions), expected);
        }
    }
}
