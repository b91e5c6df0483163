//! Records when each server last confirmed this leader. The lease and linearizable reads depend on it.
//!
//! The time of a confirmation is the time at which the leader sent the request. openraft tracks such times too, but not for the
//! heartbeats that the `confirmation` module sends.

use std::collections::{BTreeMap, BTreeSet};

use openraft::type_config::alias::InstantOf;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{RaftId, TypeConfig};

type Instant = InstantOf<TypeConfig>;

/// The latest confirmation by a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quorum {
    /// This server is a quorum by itself.
    OnlyVoter,
    /// A quorum has confirmed messages that were sent at this time.
    At(Instant),
    /// No quorum has confirmed this leader in the current term.
    Missing,
}

impl Quorum {
    /// Whether a quorum has confirmed messages that the leader sent at or after `time`.
    pub(super) fn has_confirmed_since(self, time: Instant) -> bool {
        match self {
            Quorum::OnlyVoter => true,
            Quorum::At(sent) => sent >= time,
            Quorum::Missing => false,
        }
    }
}

/// The latest confirmation of each server.
#[derive(Debug, Default)]
pub(super) struct Contacts {
    /// Term and send time of the latest confirmed message.
    last: Mutex<BTreeMap<RaftId, (u64, Instant)>>,
    changed: Notify,
}

impl Contacts {
    /// Records that `from` has confirmed a message of this term's leader, sent at `sent`.
    pub(super) fn confirmed(&self, from: RaftId, term: u64, sent: Instant) {
        let mut last = self.last.lock();
        let latest = last.entry(from).or_insert((term, sent));
        *latest = (*latest).max((term, sent));
        drop(last);
        self.changed.notify_waiters();
    }

    /// Whether `from` has confirmed a message that the leader of `term` sent at or after `time`.
    pub(super) fn has_confirmed_since(&self, from: RaftId, term: u64, time: Instant) -> bool {
        let last = self.last.lock();
        last.get(&from)
            .is_some_and(|(of, sent)| *of == term && *sent >= time)
    }

    /// Returns the latest time at which a quorum is known to have followed the leader of `term`, measured by when the leader sent
    /// the confirmed messages. During joint consensus, a quorum needs a majority of each voter set in `configs`.
    pub(super) fn quorum<'a>(
        &self,
        own: RaftId,
        term: u64,
        configs: impl IntoIterator<Item = &'a BTreeSet<RaftId>>,
    ) -> Quorum {
        let last = self.last.lock();
        let mut quorum = Quorum::OnlyVoter;
        for voters in configs {
            let needed = (voters.len() / 2 + 1).saturating_sub(usize::from(voters.contains(&own)));
            let Some(needed) = needed.checked_sub(1) else {
                continue;
            };
            let others = voters.iter().filter(|voter| **voter != own);
            let mut confirmed: Vec<Instant> = others
                .filter_map(|voter| last.get(voter))
                .filter(|(of, _)| *of == term)
                .map(|(_, sent)| *sent)
                .collect();
            confirmed.sort_unstable_by(|a, b| b.cmp(a));
            quorum = match (quorum, confirmed.get(needed)) {
                (_, None) => return Quorum::Missing,
                (Quorum::At(before), Some(sent)) => Quorum::At(before.min(*sent)),
                (_, Some(sent)) => Quorum::At(*sent),
            };
        }
        quorum
    }

    /// Waits until `enough` returns true; it is called after every confirmation.
    pub(super) async fn wait_until(&self, enough: impl Fn() -> bool) {
        loop {
            let changed = self.changed.notified();
            if enough() {
                return;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::Instant as _;

    use super::*;

    fn set(ids: &[RaftId]) -> BTreeSet<RaftId> {
        ids.iter().copied().collect()
    }

    #[test]
    fn quorum_is_a_majority_that_includes_this_server() {
        let contacts = Contacts::default();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let quorum = |voters: &[RaftId]| contacts.quorum(1, 7, [&set(voters)]);
        assert_eq!(quorum(&[1]), Quorum::OnlyVoter);
        assert_eq!(quorum(&[1, 2, 3]), Quorum::Missing);
        contacts.confirmed(2, 7, at(10));
        assert_eq!(quorum(&[1, 2, 3]), Quorum::At(at(10)));
        contacts.confirmed(3, 7, at(30));
        assert_eq!(quorum(&[1, 2, 3]), Quorum::At(at(30)));
        assert_eq!(quorum(&[1, 2, 3, 4, 5]), Quorum::At(at(10)));
        assert_eq!(quorum(&[2, 3, 4]), Quorum::At(at(10)), "it does not vote");
    }

    #[test]
    fn joint_configuration_needs_a_majority_of_both_voter_sets() {
        let contacts = Contacts::default();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let old = set(&[1, 2, 3]);
        let new = set(&[1, 4, 5]);
        contacts.confirmed(2, 7, at(30));
        assert_eq!(contacts.quorum(1, 7, [&old, &new]), Quorum::Missing);
        contacts.confirmed(4, 7, at(20));
        assert_eq!(contacts.quorum(1, 7, [&old, &new]), Quorum::At(at(20)));
        assert_eq!(
            contacts.quorum(1, 7, [&set(&[1]), &new]),
            Quorum::At(at(20))
        );
    }

    #[test]
    fn confirmations_from_another_term_or_with_an_earlier_send_time_are_ignored() {
        let contacts = Contacts::default();
        let start = Instant::now();
        let later = start + Duration::from_millis(5);
        let voters = set(&[1, 2, 3]);
        contacts.confirmed(2, 7, later);
        contacts.confirmed(2, 7, start);
        assert_eq!(contacts.quorum(1, 7, [&voters]), Quorum::At(later));
        assert_eq!(contacts.quorum(1, 8, [&voters]), Quorum::Missing);
        contacts.confirmed(2, 8, start);
        assert_eq!(contacts.quorum(1, 8, [&voters]), Quorum::At(start));
    }
}
