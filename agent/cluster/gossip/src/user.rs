//! User events: messages to all members that are not part of any member's state. Does no I/O.
//!
//! Each event carries the Lamport time at which it was fired, and a member that receives one advances its clock past
//! it. Recent events are remembered by time and id, so that none is broadcast twice.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Range of Lamport times whose events are remembered; older events are ignored. Serf's buffer size.
const TIME_WINDOW: u64 = 512;
/// Maximum number of events that are remembered.
const EVENTS_MAX: usize = 2048;
/// Largest accepted Lamport time. Normal counting never reaches it.
const TIME_MAX: u64 = u64::MAX / 2;

/// One user event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserEvent {
    /// Random id, set by the sender.
    pub id: Uuid,
    /// Lamport time; 0 until it is fired.
    pub ltime: u64,
    /// Name of the event.
    pub name: String,
    /// Payload.
    pub payload: Bytes,
    /// Regular expression that selects the target nodes by name. Empty for all.
    pub node: String,
    /// Regular expression for services: only nodes that run one of them. Empty for all.
    pub service: String,
    /// Regular expression for tags of that service. Empty for all.
    pub tag: String,
}

/// The recent user events and the Lamport clock.
#[derive(Debug)]
pub(crate) struct UserEvents {
    /// Lamport time of the next event fired here.
    clock: u64,
    /// Events before this time are ignored: this node was not a member yet.
    since: u64,
    known: BTreeMap<(u64, Uuid), Arc<UserEvent>>,
    /// Received since [`UserEvents::take_new`].
    new: Vec<Arc<UserEvent>>,
    /// IDs of the last events that this node has received, also before a restart. The oldest first.
    pub(crate) delivered: VecDeque<Uuid>,
}

impl Default for UserEvents {
    /// No events. The clock starts at 1, as in Serf.
    fn default() -> Self {
        Self {
            clock: 1,
            since: 0,
            known: BTreeMap::new(),
            new: Vec::new(),
            delivered: VecDeque::new(),
        }
    }
}

impl UserEvents {
    /// Whether there are events since [`UserEvents::take_new`].
    pub(crate) fn has_new(&self) -> bool {
        !self.new.is_empty()
    }

    /// Lamport time of the next event fired here.
    pub(crate) fn clock(&self) -> u64 {
        self.clock
    }

    /// Sets the Lamport time of an event and adds it.
    pub(crate) fn fire(&mut self, event: UserEvent) -> UserEvent {
        let event = UserEvent {
            ltime: self.clock,
            ..event
        };
        self.learn(event.clone());
        event
    }

    /// Adds an event. Returns whether it is new and must be broadcast.
    pub(crate) fn learn(&mut self, event: UserEvent) -> bool {
        if event.ltime >= TIME_MAX {
            // Ignore the event: it would advance the clock to the maximum, and every later event would then count as too old.
            return false;
        }
        self.witness(event.ltime + 1);
        let key = (event.ltime, event.id);
        let too_old = event.ltime < self.since || event.ltime + TIME_WINDOW < self.clock;
        if too_old || self.known.contains_key(&key) {
            return false;
        }
        let event = Arc::new(event);
        self.known.insert(key, event.clone());
        if !self.delivered.contains(&event.id) {
            if self.delivered.len() as u64 >= TIME_WINDOW {
                self.delivered.pop_front();
            }
            self.delivered.push_back(event.id);
            self.new.push(event);
        }
        self.forget();
        true
    }

    /// Advances the clock to `time`.
    pub(crate) fn witness(&mut self, time: u64) {
        if time <= TIME_MAX {
            self.clock = self.clock.max(time);
        }
    }

    /// Ignores events before `time`: a new member does not handle events from before its join.
    pub(crate) fn ignore_before(&mut self, time: u64) {
        self.witness(time);
        self.since = self.since.max(time.min(self.clock));
    }

    /// The remembered events, by time.
    pub(crate) fn known(&self) -> impl Iterator<Item = &UserEvent> {
        self.known.values().map(|event| &**event)
    }

    /// Takes the events received since the last call, in the order in which they arrived.
    pub(crate) fn take_new(&mut self) -> Vec<Arc<UserEvent>> {
        std::mem::take(&mut self.new)
    }

    fn forget(&mut self) {
        while let Some(entry) = self.known.first_entry() {
            let old = entry.key().0 + TIME_WINDOW < self.clock;
            if !old && self.known.len() <= EVENTS_MAX {
                return;
            }
            self.known.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(id: u128, ltime: u64) -> UserEvent {
        UserEvent {
            id: Uuid::from_u128(id),
            ltime,
            name: "deploy".into(),
            ..UserEvent::default()
        }
    }

    #[test]
    fn event_is_accepted_only_once_and_advances_the_lamport_clock() {
        let mut here = UserEvents::default();
        let mut there = UserEvents::default();
        there.witness(41);
        let fired = there.fire(event(1, 0));
        assert_eq!((fired.ltime, there.clock()), (41, 42));
        assert!(here.learn(fired.clone()));
        assert!(!here.learn(fired.clone()), "received twice");
        assert_eq!(here.fire(event(2, 0)).ltime, 42);
        let new: Vec<_> = here.take_new().iter().map(|e| e.ltime).collect();
        assert_eq!(new, [41, 42]);
        assert!(here.take_new().is_empty());
        assert!(!there.learn(fired), "its own event");
    }

    #[test]
    fn events_with_the_same_time_are_distinct() {
        let mut events = UserEvents::default();
        assert!(events.learn(event(1, 7)) && events.learn(event(2, 7)));
        assert_eq!(events.known().count(), 2);
    }

    #[test]
    fn old_events_are_ignored() {
        let mut events = UserEvents::default();
        events.learn(event(1, 1));
        events.witness(TIME_WINDOW + 2);
        assert!(!events.learn(event(2, 1)));
        assert!(events.learn(event(3, 2)));
        assert!(!events.learn(event(1, 1)), "forgotten, and too old");
    }

    #[test]
    fn new_member_ignores_events_from_before_its_join() {
        let mut events = UserEvents::default();
        events.ignore_before(10);
        assert!(!events.learn(event(1, 9)));
        assert!(events.learn(event(2, 10)));
        assert_eq!(events.clock(), 11);
    }

    #[test]
    fn extreme_lamport_times_and_event_floods_cannot_exhaust_the_clock_or_memory() {
        let mut events = UserEvents::default();
        events.witness(u64::MAX);
        events.learn(event(1, u64::MAX));
        assert_eq!(events.clock(), 1);
        for id in 0..EVENTS_MAX as u128 + 10 {
            events.learn(event(id + 2, 5));
        }
        assert!(events.known().count() <= EVENTS_MAX);
    }
}
