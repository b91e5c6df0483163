//! Session TTLs, measured by the leader with its own monotonic clock.
//!
//! A new leader restarts all TTLs: a session may live longer than its TTL, but never shorter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use agent_state::{Session, SessionTable, Store};
use agent_types::duration;

/// A session expires after this many TTLs without a renewal. The API promises "not before one TTL", and a renewal that is in
/// flight must not lose the race against the expiry.
const TTL_FACTOR: u32 = 2;

/// Session timers, shared by the leader's duties, which expire sessions, and by renewals.
#[derive(Default)]
pub struct SessionTimers(Mutex<Option<Timers>>);

/// Timers of one leadership.
#[derive(Default)]
struct Timers {
    deadlines: BTreeMap<Uuid, Instant>,
    /// The deadlines sorted by time.
    queue: BTreeSet<(Instant, Uuid)>,
    /// Expired sessions whose deletion is not applied yet. They cannot be renewed, or a renewal could succeed for a
    /// session that is then deleted.
    expired: BTreeSet<Uuid>,
    /// The sessions at the last synchronization.
    known: SessionTable,
}

impl SessionTimers {
    /// Starts the timers of a new leadership.
    pub fn start(&self) {
        *self.0.lock() = Some(Timers::default());
    }

    /// Restarts all TTLs after a loss of quorum, during which clients could not renew their sessions.
    pub fn restart(&self) {
        if let Some(timers) = &mut *self.0.lock() {
            // Expired sessions stay expired, because their deletion may already be in progress.
            let expired = std::mem::take(&mut timers.expired);
            *timers = Timers {
                expired,
                ..Timers::default()
            };
        }
    }

    /// Stops the timers when the leadership ends.
    pub fn stop(&self) {
        *self.0.lock() = None;
    }

    /// Whether the timers run. A new leader starts them a moment after its election.
    pub fn are_running(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Renews a session; false if it is unknown or expired, or this server does not lead.
    pub fn renew(&self, session: &Session, now: Instant) -> bool {
        let mut timers = self.0.lock();
        let Some(timers) = &mut *timers else {
            return false;
        };
        if timers.expired.contains(&session.id) {
            return false;
        }
        if let Some(time) = lifetime(session) {
            timers.set(session.id, now + time);
        }
        true
    }

    /// Returns an expired session, and the same one again until it is deleted from the state.
    pub fn expired(&self, store: &Store, now: Instant) -> Option<Uuid> {
        let mut timers = self.0.lock();
        let timers = timers.as_mut()?;
        timers.sync_sessions(store, now);
        if let Some(id) = timers.expired.first() {
            return Some(*id);
        }
        let (deadline, id) = *timers.queue.first()?;
        if deadline > now {
            return None;
        }
        timers.remove(&id);
        timers.expired.insert(id);
        Some(id)
    }

    /// Time at which the next session expires.
    pub fn next(&self) -> Option<Instant> {
        let timers = self.0.lock();
        timers
            .as_ref()?
            .queue
            .first()
            .map(|(deadline, _)| *deadline)
    }
}

impl Timers {
    /// Adds timers for new sessions and removes those of deleted ones.
    fn sync_sessions(&mut self, store: &Store, now: Instant) {
        let earlier = std::mem::replace(&mut self.known, store.session_table());
        for (id, session) in store.session_table().changes_since(&earlier) {
            match session.map(lifetime) {
                None => self.remove(&id),
                Some(Some(time))
                    if !self.deadlines.contains_key(&id) && !self.expired.contains(&id) =>
                {
                    self.set(id, now + time);
                }
                Some(_) => {}
            }
        }
        self.expired.retain(|id| store.session(id).is_some());
        // Drop the timers of sessions that were created, renewed and deleted between two synchronizations.
        while let Some((deadline, id)) = self.queue.first().copied()
            && deadline <= now
            && store.session(&id).is_none()
        {
            self.remove(&id);
        }
    }

    fn set(&mut self, id: Uuid, deadline: Instant) {
        self.remove(&id);
        self.deadlines.insert(id, deadline);
        self.queue.insert((deadline, id));
    }

    fn remove(&mut self, id: &Uuid) {
        if let Some(deadline) = self.deadlines.remove(id) {
            self.queue.remove(&(deadline, *id));
        }
    }
}

/// Lifetime of a session without a renewal; `None` for no limit.
fn lifetime(session: &Session) -> Option<Duration> {
    // The API has validated the TTL, so parsing does not fail.
    let ttl = duration::parse(&session.ttl).ok()?;
    (!ttl.is_zero()).then_some(ttl * TTL_FACTOR)
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_state::{Command, Node, Register, Stamped};

    const TTL: Duration = Duration::from_secs(10);

    struct Fixture {
        store: Store,
        timers: SessionTimers,
        start: Instant,
    }

    impl Fixture {
        fn new() -> Self {
            let mut fixture = Self {
                store: Store::default(),
                timers: SessionTimers::default(),
                start: Instant::now(),
            };
            fixture.apply(Command::Register(Box::new(Register {
                node: Node {
                    node: "n".into(),
                    address: "127.0.0.1".into(),
                    ..Node::default()
                },
                skip_node_update: false,
                services: Vec::new(),
                checks: Vec::new(),
            })));
            fixture.timers.start();
            fixture
        }

        fn apply(&mut self, command: Command) {
            let unix_ms = 0;
            let index = self.store.last_index() + 1;
            self.store.apply(index, &Stamped { unix_ms, command });
        }

        fn session(&mut self, id: u128, ttl: &str) -> Session {
            let session = Session {
                ttl: ttl.into(),
                ..Session::plain(Uuid::from_u128(id), "n")
            };
            self.apply(Command::SessionCreate(Box::new(session.clone())));
            session
        }

        fn expired(&self, after: Duration) -> Option<Uuid> {
            self.timers.expired(&self.store, self.start + after)
        }
    }

    #[test]
    fn a_session_expires_after_two_ttls_and_stays_expired_until_it_is_deleted() {
        let mut fixture = Fixture::new();
        let id = fixture.session(1, "10s").id;
        assert_eq!(fixture.expired(Duration::ZERO), None);
        assert_eq!(fixture.timers.next(), Some(fixture.start + 2 * TTL));
        assert_eq!(fixture.expired(2 * TTL - Duration::from_millis(1)), None);
        assert_eq!(fixture.expired(2 * TTL), Some(id));
        // The deletion may have to be proposed again.
        assert_eq!(fixture.expired(2 * TTL), Some(id));
        fixture.apply(Command::SessionDestroy { id });
        assert_eq!(fixture.expired(3 * TTL), None);
        assert_eq!(fixture.timers.next(), None);
    }

    #[test]
    fn renewal_restarts_the_ttl_unless_the_session_has_expired() {
        let mut fixture = Fixture::new();
        let session = fixture.session(1, "10s");
        fixture.expired(Duration::ZERO);
        assert!(fixture.timers.renew(&session, fixture.start + TTL));
        assert_eq!(fixture.expired(2 * TTL), None);
        assert_eq!(fixture.expired(3 * TTL), Some(session.id));
        assert!(!fixture.timers.renew(&session, fixture.start + 3 * TTL));
        // A new session can be renewed even before the timers have been synchronized with the state.
        let fresh = fixture.session(2, "10s");
        assert!(fixture.timers.renew(&fresh, fixture.start + 3 * TTL));
    }

    #[test]
    fn only_existing_sessions_expire_after_many_creations_and_deletions() {
        let mut fixture = Fixture::new();
        let mut living = BTreeSet::new();
        for step in 0..3000_u128 {
            let session = fixture.session(step * 7919 % 3001, "10s");
            fixture.timers.renew(&session, fixture.start);
            living.insert(session.id);
            if step % 3 == 0 {
                let id = Uuid::from_u128(step / 6 * 7919 % 3001);
                for id in [id, session.id] {
                    fixture.apply(Command::SessionDestroy { id });
                    living.remove(&id);
                }
            }
            living.insert(fixture.session(4000 + step * 31 % 3001, "10s").id);
            if step % 7 == 0 || step == 2999 {
                assert_eq!(fixture.expired(Duration::ZERO), None);
            }
        }
        while let Some(id) = fixture.expired(2 * TTL) {
            assert!(living.remove(&id), "{id}");
            fixture.apply(Command::SessionDestroy { id });
        }
        assert_eq!((living.len(), fixture.timers.next()), (0, None));
    }

    #[test]
    fn sessions_without_a_ttl_have_no_timer() {
        let mut fixture = Fixture::new();
        for (id, ttl) in [(1, ""), (2, "0"), (3, "0s")] {
            let session = fixture.session(id, ttl);
            assert!(fixture.timers.renew(&session, fixture.start));
        }
        assert_eq!(fixture.expired(Duration::from_secs(1 << 30)), None);
        assert_eq!(fixture.timers.next(), None);
    }

    #[test]
    fn session_timers_run_only_on_the_leader_and_restart_with_each_leadership() {
        let mut fixture = Fixture::new();
        let session = fixture.session(1, "10s");
        fixture.expired(Duration::ZERO);
        fixture.timers.stop();
        assert!(!fixture.timers.renew(&session, fixture.start));
        assert_eq!(fixture.expired(2 * TTL), None);
        fixture.timers.start();
        assert_eq!(fixture.expired(2 * TTL), None);
        assert_eq!(fixture.expired(4 * TTL), Some(session.id));
    }

    #[test]
    fn sessions_do_not_expire_during_a_loss_of_quorum() {
        let mut fixture = Fixture::new();
        let session = fixture.session(1, "10s");
        assert_eq!(fixture.expired(Duration::ZERO), None);
        fixture.timers.restart();
        assert_eq!(fixture.expired(5 * TTL), None);
        assert!(fixture.timers.renew(&session, fixture.start + 5 * TTL));
        assert_eq!(fixture.expired(7 * TTL), Some(session.id));
        // An expired session cannot be renewed after a restart, because it may be deleted already.
        fixture.timers.restart();
        assert!(!fixture.timers.renew(&session, fixture.start + 7 * TTL));
    }
}
