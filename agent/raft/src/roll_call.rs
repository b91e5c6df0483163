//! Decides when a server that starts with data has heard enough of the others to take part in Raft. Pure.
//!
//! Its disk may have been rolled back, and only another server can tell it so. Until then it neither votes, nor stands
//! for election, nor accepts entries. `docs/internals/identity.md` has the argument.

use std::time::Duration;

/// Time within which a running server calls one that it misses: it greets it, and connects again, at least once a
/// second. A server that has moved, or was added after this disk was written, is found in no other way.
const LISTEN_TIME: Duration = Duration::from_millis(1500);

/// Longest wait. It leaves time for an election within the ten seconds of safety rule 13.
const WAIT_MAX: Duration = Duration::from_secs(6);

/// What is known of another server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Presence {
    /// No greeting has ended yet.
    #[default]
    Unknown,
    /// It has said what it knows about the history.
    Responded,
    /// Its address refuses connections, is silent, or belongs to another server.
    Absent,
    /// Its address accepts connections, and nothing responds: the process is frozen, or is starting.
    Unresponsive,
}

/// The evidence that a starting server has collected.
#[derive(Debug, Clone, Default)]
pub(super) struct RollCall {
    /// The other voters of its configuration.
    pub(super) voters: Vec<Presence>,
    /// The other servers that gossip knows.
    pub(super) members: Vec<Presence>,
    /// Whether it has tried every remembered member and every address of `retry_join`.
    pub(super) has_join_ended: bool,
    /// Time since its start.
    pub(super) elapsed: Duration,
}

impl RollCall {
    /// Whether the server may take part in Raft.
    pub(super) fn is_complete(&self) -> bool {
        // The disk of an only voter may be from the time of the bootstrap, and name none of today's voters.
        let expected = if self.voters.is_empty() {
            &self.members
        } else if self.voters.iter().all(|one| *one == Presence::Responded) {
            return true;
        } else {
            &self.voters
        };
        let is_settled = |one: &Presence| matches!(one, Presence::Responded | Presence::Absent);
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
    fn nothing_is_waited_for_once_all_voters_have_responded() {
        let mut call = after(Duration::ZERO, &[Responded, Responded]);
        (call.has_join_ended, call.members) = (false, vec![Unresponsive]);
        assert!(call.is_complete());
    }

    #[test]
    fn absent_voter_may_have_moved_so_the_server_joins_and_listens() {
        assert!(!after(LISTEN_TIME / 2, &[Responded, Absent]).is_complete());
        let mut call = after(LISTEN_TIME, &[Responded, Absent]);
        assert!(call.is_complete());
        call.has_join_ended = false;
        assert!(!call.is_complete());
    }

    #[test]
    fn frozen_voter_is_waited_for_but_not_for_ever() {
        for last in [Unknown, Unresponsive] {
            assert!(!after(WAIT_MAX / 2, &[Responded, last]).is_complete());
            assert!(after(WAIT_MAX, &[Responded, last]).is_complete());
        }
    }

    #[test]
    fn only_voter_listens_and_asks_the_servers_in_gossip() {
        assert!(!after(Duration::ZERO, &[]).is_complete());
        let mut call = after(LISTEN_TIME, &[]);
        assert!(call.is_complete());
        call.members = vec![Unknown];
        assert!(!call.is_complete());
    }
}
