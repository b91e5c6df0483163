//! The leader's lease: the time during which no other server can become leader, so that the leader may answer reads
//! without asking a quorum.
//!
//! A follower that has confirmed the leader does not vote for the length of the lease, by its own clock. The leader
//! uses four fifths of that time, counted from when it sent the confirmed message, by its own clock. The clocks may
//! therefore differ in speed by a fifth. Four cases need care:
//! - A follower that restarts forgets what it confirmed. It neither votes nor campaigns for the length of one lease
//!   (`Service`, and `enable_elect` in `Consensus::start`).
//! - A leader that transfers leadership, campaigns or votes allows an election at once. openraft does all three on its
//!   own, so the lease is waived where these messages leave the server (`network`, `Service`).
//! - A leader that is being removed has no lease: a single remaining voter can elect itself without other votes.
//! - A new leader may not have applied every acknowledged write. It has no lease until it has applied an entry of its
//!   own term.
//!
//! The clock is the monotonic one, which may stand still while a machine is suspended. Do not run servers on machines
//! that are suspended, or use `consistent` reads there.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::type_config::alias::InstantOf;
use openraft::{Instant as _, RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::TypeConfig;
use super::contacts::{Contacts, Quorum};
use super::types::LogId;

/// The length of the lease, and the terms in which it must not be used.
#[derive(Debug)]
pub(super) struct Lease {
    length: Duration,
    /// The last term in which this server has waived its lease; 0 for none.
    waived: AtomicU64,
    /// When the lease of that term was waived.
    waived_at: Mutex<Option<Instant>>,
}

/// A lease that a quorum has confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ActiveLease {
    term: u64,
    /// Send time of the message that a quorum has confirmed.
    confirmed: InstantOf<TypeConfig>,
}

impl Lease {
    pub(super) fn new(length: Duration) -> Self {
        Self {
            length,
            waived: AtomicU64::new(0),
            waived_at: Mutex::default(),
        }
    }

    /// How long after a confirmation the leader relies on the lease.
    pub(super) fn usable(&self) -> Duration {
        self.length * 4 / 5
    }

    /// Waives the lease for the rest of `term`.
    pub(super) fn waive(&self, term: u64) {
        let mut at = self.waived_at.lock();
        if self.waived.fetch_max(term, Ordering::SeqCst) < term {
            *at = Some(Instant::now());
        }
    }

    /// Waives the leases of all terms before `term`, in which this server campaigns or votes.
    pub(super) fn waive_before(&self, term: u64) {
        self.waive(term.saturating_sub(1));
    }

    /// When the lease of `term` was waived, if it was.
    pub(super) fn waived_at(&self, term: u64) -> Option<Instant> {
        let at = self.waived_at.lock();
        if self.is_waived(term) { *at } else { None }
    }

    pub(super) fn is_waived(&self, term: u64) -> bool {
        self.waived.load(Ordering::SeqCst) >= term
    }

    /// The lease of this leader. `None` if it has not applied an entry of its term, or is being removed.
    pub(super) fn active(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        contacts: &Contacts,
    ) -> Option<ActiveLease> {
        let configs = metrics.membership_config.membership().get_joint_config();
        let stays_voter = configs.last()?.contains(&metrics.id);
        if !stays_voter || !leads_with_own_entry(metrics) {
            return None;
        }
        let confirmed = match quorum(metrics, contacts) {
            Quorum::At(confirmed) => confirmed,
            // The only voter is its own quorum. A second voter cannot be elected without this server's vote, which
            // waives the lease.
            Quorum::OnlyVoter => InstantOf::<TypeConfig>::now(),
            Quorum::Missing => return None,
        };
        Some(ActiveLease {
            term: metrics.current_term,
            confirmed,
        })
    }

    /// Whether a linearizable read at `now` can skip openraft and only needs a quorum to confirm the leadership (see
    /// `confirmation`). `last` is the last entry of the log.
    pub(super) fn needs_only_confirmation(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        last: Option<LogId>,
        now: InstantOf<TypeConfig>,
    ) -> bool {
        // Heartbeats for reads must not keep a leader in place while its openraft task is blocked, as it is on a full disk.
        let acknowledged = metrics.last_quorum_acked;
        let is_working = acknowledged.is_some_and(|at| now < *at + self.usable());
        leads_with_own_entry(metrics)
            && metrics.last_applied == last
            && !self.is_waived(metrics.current_term)
            && is_working
    }

    /// Whether the lease is valid at `now`.
    pub(super) fn is_valid(&self, active: &ActiveLease, now: InstantOf<TypeConfig>) -> bool {
        !self.is_waived(active.term) && now < active.confirmed + self.usable()
    }
}

/// Whether this server leads, and has applied an entry of its term.
pub(super) fn leads_with_own_entry(metrics: &RaftMetrics<TypeConfig>) -> bool {
    let applied = metrics.last_applied.map(|id| id.leader_id.term);
    metrics.state == ServerState::Leader && applied == Some(metrics.current_term)
}

/// The latest confirmation by a quorum of the voters in the current term.
pub(super) fn quorum(metrics: &RaftMetrics<TypeConfig>, contacts: &Contacts) -> Quorum {
    let configs = metrics.membership_config.membership().get_joint_config();
    contacts.quorum(metrics.id, metrics.current_term, configs)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use openraft::type_config::alias::StoredMembershipOf;

    use super::*;

    const LENGTH: Duration = Duration::from_millis(400);

    fn now() -> InstantOf<TypeConfig> {
        InstantOf::<TypeConfig>::now()
    }

    /// A leader of three in term 3.
    fn leader() -> RaftMetrics<TypeConfig> {
        let mut metrics = RaftMetrics::new_initial(1);
        metrics.state = ServerState::Leader;
        metrics.current_term = 3;
        metrics.last_applied = Some(log_id(3));
        let voters = BTreeSet::from([1, 2, 3]);
        let membership = openraft::Membership::new_with_defaults(vec![voters], []);
        metrics.membership_config = Arc::new(StoredMembershipOf::<TypeConfig>::new(
            Some(log_id(3)),
            membership,
        ));
        metrics
    }

    /// One of the other voters has confirmed the leader of `term` at this time.
    fn confirmed(term: u64, at: InstantOf<TypeConfig>) -> Contacts {
        let contacts = Contacts::default();
        contacts.confirmed(2, term, at);
        contacts
    }

    fn log_id(term: u64) -> LogId {
        LogId::new_term_index(term, 10)
    }

    #[test]
    fn lease_is_valid_for_four_fifths_of_the_time_that_followers_grant() {
        let lease = Lease::new(LENGTH);
        let now = now();
        let active = lease.active(&leader(), &confirmed(3, now)).unwrap();
        assert!(lease.is_valid(&active, now + Duration::from_millis(319)));
        assert!(!lease.is_valid(&active, now + Duration::from_millis(320)));
    }

    #[test]
    fn leadership_transfer_invalidates_the_lease_for_the_rest_of_the_term() {
        let lease = Lease::new(LENGTH);
        let now = now();
        let active = lease.active(&leader(), &confirmed(3, now)).unwrap();
        lease.waive(3);
        assert!(!lease.is_valid(&active, now));
        let mut later = leader();
        later.current_term = 4;
        later.last_applied = Some(log_id(4));
        assert_eq!(lease.active(&later, &confirmed(3, now)), None);
        let active = lease.active(&later, &confirmed(4, now)).unwrap();
        assert!(lease.is_valid(&active, now));
    }

    #[test]
    fn leader_has_no_lease_once_its_own_removal_has_begun() {
        let lease = Lease::new(LENGTH);
        let contacts = confirmed(3, now());
        for (configs, has_lease) in [
            (vec![[1, 2, 3].into(), [1, 2].into()], true),
            (vec![[1, 2].into(), [2].into()], false),
            (vec![[2].into()], false),
        ] {
            let membership = openraft::Membership::new_with_defaults(configs, []);
            let mut metrics = leader();
            metrics.membership_config = Arc::new(StoredMembershipOf::<TypeConfig>::new(
                Some(log_id(3)),
                membership,
            ));
            assert_eq!(lease.active(&metrics, &contacts).is_some(), has_lease);
        }
    }

    #[test]
    fn single_voter_holds_the_lease_without_heartbeats_until_it_votes_in_a_later_term() {
        let lease = Lease::new(LENGTH);
        let before = now();
        let membership = openraft::Membership::new_with_defaults(vec![[1].into()], [2]);
        let mut metrics = leader();
        metrics.membership_config = Arc::new(StoredMembershipOf::<TypeConfig>::new(
            Some(log_id(3)),
            membership,
        ));
        let active = lease.active(&metrics, &Contacts::default()).unwrap();
        assert!(lease.is_valid(&active, before));

        lease.waive_before(4);
        assert!(!lease.is_valid(&active, before));
    }

    #[test]
    fn read_bypasses_openraft_only_on_an_active_leader_that_has_applied_its_whole_log() {
        let lease = Lease::new(LENGTH);
        let now = now();
        let mut idle = leader();
        idle.last_quorum_acked = Some(now.into());
        let last = Some(log_id(3));
        assert!(lease.needs_only_confirmation(&idle, last, now));

        let unapplied = Some(LogId::new_term_index(3, 11));
        assert!(!lease.needs_only_confirmation(&idle, unapplied, now));
        assert!(!lease.needs_only_confirmation(&idle, last, now + lease.usable()));
        assert!(!lease.needs_only_confirmation(&leader(), last, now));
        let mut follower = idle.clone();
        follower.state = ServerState::Follower;
        assert!(!lease.needs_only_confirmation(&follower, last, now));
        let mut elected = idle.clone();
        elected.current_term = 4;
        assert!(!lease.needs_only_confirmation(&elected, last, now));
        lease.waive(3);
        assert!(!lease.needs_only_confirmation(&idle, last, now));
    }

    #[test]
    fn lease_requires_a_leader_that_has_applied_an_entry_of_its_own_term() {
        let lease = Lease::new(LENGTH);
        let now = now();
        let mut metrics = leader();
        metrics.last_applied = Some(log_id(2));
        let contacts = confirmed(3, now);
        assert_eq!(
            lease.active(&metrics, &contacts),
            None,
            "what others acknowledged may be missing"
        );
        let mut metrics = leader();
        metrics.state = ServerState::Follower;
        assert_eq!(lease.active(&metrics, &contacts), None);
        assert_eq!(lease.active(&leader(), &Contacts::default()), None);
    }
}
