//! Decides whether this server may start an election, and whether it must step down as the leader. Also records the terms in
//! which it was elected.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Raft, ServerState};
use tokio::sync::watch;

use super::TypeConfig;
use super::log::DiskWait;
use super::network::Shared as Network;
use super::state_machine::StateMachine;

/// Maximum time that a leader waits for a leadership transfer before it steps down. A successful election takes less time.
const TRANSFER_TIME_MAX: Duration = Duration::from_millis(1500);

/// Time without a commit after which a leader steps down, if the other voters could commit without it. It spans several append
/// timeouts.
const STALL_TIME_MAX: Duration = Duration::from_secs(5);

/// A disk counts as slow if saving a vote takes this long: an election then takes longer than its timeout.
const SLOW_VOTE: Duration = Duration::from_millis(50);

/// Maximum time that a server with a slow disk waits for an election to finish before it starts another.
pub(super) const ELECTION_TIME_MAX: Duration = Duration::from_secs(4);

/// Backoff added for each failed election, and the maximum backoff.
const BACKOFF_STEP: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Counts the terms that this server has entered without hearing from a leader. On a slow network, an election and the winner's
/// first message take longer than the election timeout, so without a backoff each election would be interrupted by the next.
#[derive(Debug, Default)]
pub(super) struct ElectionBackoff {
    term: u64,
    failed: u32,
}

impl ElectionBackoff {
    /// Returns how long to delay the next election, if `term` is new and the previous term elected no leader.
    pub(super) fn observe(&mut self, term: u64, has_leader: bool) -> Option<Duration> {
        let is_new = std::mem::replace(&mut self.term, term) != term;
        self.failed = if has_leader {
            0
        } else {
            self.failed + u32::from(is_new)
        };
        (is_new && self.failed > 1).then(|| (BACKOFF_STEP * (self.failed - 1)).min(BACKOFF_MAX))
    }
}

/// The facts that decide whether this server may start an election.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidacy {
    /// Whether this server has completed its roll call, and has every entry that the others know to be committed.
    pub(super) is_eligible: bool,
    /// Whether the log has space for more entries.
    pub(super) has_space: bool,
    /// Whether this server is the only voter.
    pub(super) only_voter: bool,
    /// The last time that Raft waited for the disk, which it does for each vote.
    pub(super) last_disk_wait: Option<DiskWait>,
}

/// Returns whether a server may start an election.
///
/// A server with a full disk does not campaign, because it could append nothing as the leader. The exception is a single voter,
/// which must lead to answer reads.
pub(super) fn may_campaign(candidacy: Candidacy) -> bool {
    // After this server's own vote, the election still needs the votes of the others and two more syncs on the winner. Starting
    // another election in that time would only interrupt it.
    let is_electing = candidacy.last_disk_wait.is_some_and(|wait| {
        wait.time >= SLOW_VOTE && wait.ago < (wait.time * 4).min(ELECTION_TIME_MAX)
    });
    candidacy.is_eligible && (candidacy.only_voter || (candidacy.has_space && !is_electing))
}

/// The facts that decide whether a leader must step down.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Leadership {
    /// Whether the leader knows of a later leader, or of committed entries that its log contradicts.
    pub(super) is_superseded: bool,
    /// Time since the leader began to transfer its leadership.
    pub(super) transfer_time: Option<Duration>,
    /// Time for which the leader has committed nothing, although the other voters could commit without it.
    pub(super) stall_time: Option<Duration>,
}

/// Why a leader steps down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum StepDown {
    #[error(
        "another server knows of a later leader, or of committed entries that this server's log lacks"
    )]
    Superseded,
    #[error("no server has taken over the leadership")]
    TransferExpired,
    #[error(
        "the other voters respond to heartbeats, but entries do not reach them: check the network and its MTU"
    )]
    NoCommit,
}

/// Returns why a leader must step down, if it must.
pub(super) fn reason_to_step_down(leadership: Leadership) -> Option<StepDown> {
    if leadership.is_superseded {
        Some(StepDown::Superseded)
    } else if leadership.transfer_time >= Some(TRANSFER_TIME_MAX) {
        Some(StepDown::TransferExpired)
    } else if leadership.stall_time >= Some(STALL_TIME_MAX) {
        Some(StepDown::NoCommit)
    } else {
        None
    }
}

/// Records each term that this process leads, and reports changes of the leader, the role and the configuration to
/// `changes`. openraft's own channel for these also reports every append. Returns when Raft has stopped.
pub(super) async fn follow_roles(
    raft: Raft<TypeConfig, StateMachine>,
    network: Arc<Network>,
    changes: watch::Sender<()>,
) {
    let mut metrics = raft.metrics();
    let mut before = None;
    loop {
        let roles @ (state, vote, ..) = {
            let now = metrics.borrow_watched();
            let configs = [&now.membership_config, &now.committed_membership_config];
            (
                now.state,
                now.vote,
                now.current_leader,
                configs.map(|config| *config.log_id()),
            )
        };
        if before.replace(roles) != Some(roles) {
            if state == ServerState::Leader {
                network.gate.record_own_leadership(vote.leader_id.term);
            }
            let own = network.identity.raft_id();
            network.telemetry.record_role(own, state, vote);
            changes.send_replace(());
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEALTHY: Candidacy = Candidacy {
        is_eligible: true,
        has_space: true,
        only_voter: false,
        last_disk_wait: None,
    };

    #[test]
    fn server_with_a_full_disk_campaigns_only_if_it_is_the_only_voter() {
        for (has_space, only_voter, expected) in [
            (true, false, true),
            (true, true, true),
            (false, true, true),
            (false, false, false),
        ] {
            let candidacy = Candidacy {
                has_space,
                only_voter,
                ..HEALTHY
            };
            assert_eq!(may_campaign(candidacy), expected);
        }
    }

    #[test]
    fn single_voter_that_lacks_committed_entries_does_not_elect_itself() {
        assert!(!may_campaign(Candidacy {
            is_eligible: false,
            only_voter: true,
            ..HEALTHY
        }));
    }

    #[test]
    fn slow_disk_delays_the_next_election_up_to_a_maximum() {
        let campaigns = |time_ms, ago_ms| {
            let wait = DiskWait {
                time: Duration::from_millis(time_ms),
                ago: Duration::from_millis(ago_ms),
                has_ended: true,
            };
            may_campaign(Candidacy {
                last_disk_wait: Some(wait),
                ..HEALTHY
            })
        };
        assert!(campaigns(5, 0));
        assert!(!campaigns(500, 1999));
        assert!(campaigns(500, 2000));
        assert!(campaigns(60_000, 4000));
    }

    #[test]
    fn election_backoff_grows_until_a_leader_is_elected() {
        let mut backoff = ElectionBackoff::default();
        assert_eq!(backoff.observe(1, true), None);
        assert_eq!(backoff.observe(2, false), None);
        assert_eq!(backoff.observe(3, false), Some(BACKOFF_STEP));
        assert_eq!(backoff.observe(3, false), None);
        let later = (4..20).filter_map(|term| backoff.observe(term, false));
        assert_eq!(later.last(), Some(BACKOFF_MAX));
        assert_eq!(backoff.observe(19, true), None);
        assert_eq!(backoff.observe(20, false), None);
    }

    #[test]
    fn leader_steps_down_if_a_leadership_transfer_or_a_commit_takes_too_long() {
        let reason = |transfer_time, stall_time| {
            reason_to_step_down(Leadership {
                is_superseded: false,
                transfer_time,
                stall_time,
            })
        };
        let short = Some(Duration::from_secs(1));
        assert_eq!(reason(short, short), None);
        assert_eq!(
            reason(Some(TRANSFER_TIME_MAX), None),
            Some(StepDown::TransferExpired)
        );
        assert_eq!(reason(None, Some(STALL_TIME_MAX)), Some(StepDown::NoCommit));
    }
}
