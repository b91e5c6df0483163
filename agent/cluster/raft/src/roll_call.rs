//! The roll call: decides when a server that starts with data has heard from enough other servers to take part in Raft. Does no
//! I/O.
//!
//! The server's disk may have been rolled back, which only another server can reveal. Until the roll call is complete, the server
//! does not vote, campaign or accept entries. `docs/internals/identity.md` has the safety argument.

use std::time::Duration;

/// Time that a starting server waits for other servers to contact it. Running servers greet and reconnect to a missing peer at
/// least once a second. Only such a contact reveals a server that has moved, or that was added after this disk was last written.
const LISTEN_TIME: Duration = Duration::from_millis(1500);

/// Maximum duration of the roll call. Safety rule 13 allows ten seconds in total, and the rest is needed for an election.
const WAIT_MAX: Duration = Duration::from_secs(6);

/// The result of greeting another server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Presence {
    /// No greeting has finished yet.
    #[default]
    Unknown,
    /// The server has reported its epochs.
    Responded,
    /// Its address refuses connections, is silent, or belongs to another server.
    Absent,
    /// Its address accepts connections, but the greeting gets no response: the process is frozen or still starting.
    Unresponsive,
}

/// The evidence that a starting server has collected.
#[derive(Debug, Clone, Default)]
pub(super) struct RollCall {
    /// The other voters in the starting server's configuration.
    pub(super) voters: Vec<Presence>,
    /// The other servers that gossip knows.
    pub(super) members: Vec<Presence>,
    /// Whether the starting server has tried every remembered member and every address of `retry_join`.
    pub(super) has_join_ended: bool,
    /// Time since the server started.
    pub(super) elapsed: Duration,
}

impl RollCall {
    /// Whether the server may take part in Raft.
    pub(super) fn is_complete(&self) -> bool {
        // If this server is the only voter on its disk, the disk may have been rolled back to the bootstrap and miss all current
        // voters. So wait for the servers that gossip knows.
        let expected = if self.voters.is_empty() {
            &self.members
        } else if self
            .voters
            .iter()
            .all(|voter| *voter == Presence::Responded)
        {
            return true;
        } else {
            &self.voters
        };
        let is_settled =
            |presence: &Presence| matches!(presence, Presence::Responded | Presence::Absent);
        let has_looked = self.has_join_ended && self.elapsed >= LISTEN_TIME;
        (has_looked && expected.iter().all(is_settled)) || self.elapsed >= WAIT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::Presence::{Absent, Responded, Unknown, Unresponsive};
    use super::*;

    fn after(elapsed: Duration, voters: &[Presence]) -> RollCall {
        RollCall {
            voters: voters.to_vec(),
            members: Vec::new(),
            has_join_ended: true,
            elapsed,
        }
    }

    #[test]
    fn roll_call_completes_at_once_when_all_voters_have_responded() {
        let mut call = after(Duration::ZERO, &[Responded, Responded]);
        call.has_join_ended = false;
        call.members = vec![Unresponsive];
        assert!(call.is_complete());
    }

    #[test]
    fn startup_waits_for_an_absent_voter_until_joining_ends_and_a_minimum_time_passes() {
        assert!(!after(LISTEN_TIME / 2, &[Responded, Absent]).is_complete());
        let mut call = after(LISTEN_TIME, &[Responded, Absent]);
        assert!(call.is_complete());
        call.has_join_ended = false;
        assert!(!call.is_complete());
    }

    #[test]
    fn unresponsive_voter_delays_the_roll_call_up_to_the_maximum() {
        for last in [Unknown, Unresponsive] {
            assert!(!after(WAIT_MAX / 2, &[Responded, last]).is_complete());
            assert!(after(WAIT_MAX, &[Responded, last]).is_complete());
        }
    }

    #[test]
    fn single_voter_waits_a_minimum_time_and_for_answers_from_servers_in_gossip() {
        assert!(!after(Duration::ZERO, &[]).is_complete());
        let mut call = after(LISTEN_TIME, &[]);
        assert!(call.is_complete());
        call.members = vec![Unknown];
        assert!(!call.is_complete());
    }
}
