//! Expiry of sessions, lock delays, tombstones and receipts, and the regular write of coordinates. Returns the next command that
//! is due.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::coordinates::{self, PendingCoordinates};
use super::session_timers::SessionTimers;
use agent_state::{Command, DelayedKey, Store, WriteCommand};

/// Lifetime of a deleted key's tombstone. Blocking queries on a prefix need the tombstone to notice the deletion.
const TOMBSTONE_AGE: Duration = Duration::from_secs(15 * 60);

/// Time between two searches for old tombstones, so that one command removes many.
const TOMBSTONE_INTERVAL: Duration = Duration::from_secs(30);

/// Minimum length of an era of writes. A write is valid for at least one whole era. That must cover the age of the era that its
/// origin knows (10 s) and its timeout (30 s), also on a clock that is a fifth slower.
const WRITE_ERA_TIME: Duration = Duration::from_secs(60);

/// Approximate limit on the total key size in one command that ends lock delays. One session can hold more keys than fit into a
/// log entry.
const DELAYED_KEYS_BYTES_MAX: usize = 256 << 10;

/// The expiry deadlines that the current leader tracks.
pub(super) struct Expiry {
    timers: Arc<SessionTimers>,
    /// End of each lock delay by the leader's clock, counted from when the leader first saw it.
    delays: BTreeMap<DelayedKey, Instant>,
    tombstones_at: Instant,
    coordinates: Arc<PendingCoordinates>,
    coordinates_at: Instant,
    /// The current era of writes, and since when this leader has seen receipts in it.
    write_era: Option<(u64, Instant)>,
}

impl Expiry {
    /// Starts the session timers of a new leadership.
    pub(super) fn start(
        timers: Arc<SessionTimers>,
        coordinates: Arc<PendingCoordinates>,
        now: Instant,
    ) -> Self {
        timers.start();
        coordinates.clear();
        Self {
            timers,
            delays: BTreeMap::new(),
            tombstones_at: now,
            coordinates,
            coordinates_at: now,
            write_era: None,
        }
    }

    /// The command that is due, if there is one. After a failure, the next call returns the same one.
    pub(super) fn next_command(
        &mut self,
        store: &Store,
        now: Instant,
        unix_ms: u64,
    ) -> Option<Command> {
        if let Some(id) = self.timers.expired(store, now) {
            tracing::debug!(target: "consul", "Session TTL expired: session={id}");
            return Some(Command::SessionDestroy { id });
        }
        if let Some(ended) = self.ended_delays(store, now) {
            return Some(Command::EndLockDelays(ended));
        }
        if let Some(era) = self.ended_write_era(store, now) {
            return Some(Command::Writes(WriteCommand::EndEra(era)));
        }
        if self.coordinates_at <= now {
            // If the command fails, agents send their coordinates again.
            let coordinates = self.coordinates.take();
            if !coordinates.is_empty() {
                return Some(Command::SetCoordinates(coordinates));
            }
            self.coordinates_at = now + coordinates::WRITE_INTERVAL;
        }
        if self.tombstones_at > now {
            return None;
        }
        let before = unix_ms.saturating_sub(TOMBSTONE_AGE.as_millis() as u64);
        let due = store.expired_tombstones(before);
        if due.is_none() {
            self.tombstones_at = now + TOMBSTONE_INTERVAL;
        }
        due.map(|up_to| Command::ReapTombstones { up_to })
    }

    /// Time of the next call to `next_command`, unless the state changes before.
    pub(super) fn next_time(&self) -> Instant {
        let times = self.delays.values().copied().chain(self.timers.next());
        times
            .min()
            .map_or(self.tombstones_at, |time| time.min(self.tombstones_at))
    }

    /// The era of writes, if it is over. Eras pass only while there are receipts to drop, so an idle cluster writes nothing.
    fn ended_write_era(&mut self, store: &Store, now: Instant) -> Option<u64> {
        let era = store.write_era();
        self.write_era.take_if(|(known, _)| *known != era);
        if store.remembered_writes() == 0 {
            return None;
        }
        let (_, since) = *self.write_era.get_or_insert((era, now));
        (now >= since + WRITE_ERA_TIME).then_some(era)
    }

    fn ended_delays(&mut self, store: &Store, now: Instant) -> Option<Vec<DelayedKey>> {
        // Rebuilding the map is cheap: it holds only keys whose sessions ended within the last seconds.
        let mut known = std::mem::take(&mut self.delays);
        for (key, lasts) in store.lock_delays() {
            let end = known.remove(&key).unwrap_or(now + lasts);
            self.delays.insert(key, end);
        }
        let due = self.delays.iter().filter(|(_, end)| **end <= now);
        let mut bytes = 0;
        let due = due.take_while(|(delayed, _)| {
            let fits = bytes < DELAYED_KEYS_BYTES_MAX;
            bytes += delayed.key.len();
            fits
        });
        let ended: Vec<_> = due.map(|(key, _)| key.clone()).collect();
        (!ended.is_empty()).then_some(ended)
    }
}

impl Drop for Expiry {
    fn drop(&mut self) {
        self.timers.stop();
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use agent_state::{
        KvCommand, KvOp, KvWrite, Node, NodeCoordinate, Outcome, Register, Session, Stamped,
    };

    const DELAY: Duration = Duration::from_secs(15);

    fn apply(store: &mut Store, command: Command) -> Outcome {
        let index = store.last_index() + 1;
        store.apply(
            index,
            &Stamped {
                unix_ms: 1,
                command,
            },
        )
    }

    fn kv(key: &str, op: KvOp) -> Command {
        let key = key.to_owned();
        Command::Kv(KvCommand { key, op })
    }

    #[test]
    fn eras_of_writes_pass_only_while_there_are_receipts() {
        let start = Instant::now();
        let mut expiry = Expiry::start(Arc::default(), Arc::default(), start);
        let mut store = Store::default();
        let mut ended_at = Vec::new();
        for second in 0..600 {
            if second == 100 {
                let id = agent_state::WriteId {
                    run: Uuid::nil(),
                    slot: 0,
                    sequence: 1,
                    era: store.write_era(),
                };
                apply(&mut store, Command::Writes(WriteCommand::Cancel(id)));
            }
            let now = start + Duration::from_secs(second);
            if let Some(command) = expiry.next_command(&store, now, 0) {
                apply(&mut store, command);
                ended_at.push(second);
            }
        }
        assert_eq!(ended_at, [160, 221]);
    }

    /// A store in which a session has just lost `keys`.
    fn store_with_lock_delays(keys: &[&str]) -> Store {
        let mut store = Store::default();
        let id = Uuid::from_u128(1);
        let node = Node {
            node: "n".into(),
            address: "127.0.0.1".into(),
            ..Node::default()
        };
        let register = Register {
            node,
            skip_node_update: false,
            services: Vec::new(),
            checks: Vec::new(),
        };
        apply(&mut store, Command::Register(Box::new(register)));
        let session = Session {
            lock_delay: DELAY.as_nanos() as u64,
            ..Session::plain(id, "n")
        };
        apply(&mut store, Command::SessionCreate(Box::new(session)));
        for key in keys {
            let write = KvWrite::default();
            let session = id;
            apply(&mut store, kv(key, KvOp::Lock { write, session }));
        }
        apply(&mut store, Command::SessionDestroy { id });
        store
    }

    fn expiry(now: Instant) -> Expiry {
        Expiry::start(Arc::default(), Arc::default(), now)
    }

    #[test]
    fn lock_delays_that_are_due_are_ended_by_a_single_command() {
        let mut store = store_with_lock_delays(&["a", "b"]);
        let now = Instant::now();
        let mut expiry = expiry(now);
        assert_eq!(expiry.next_command(&store, now, 0), None);
        assert_eq!(expiry.next_time(), now + DELAY);
        assert_eq!(expiry.next_command(&store, now + DELAY / 2, 0), None);
        let due = expiry.next_command(&store, now + DELAY, 0);
        let Some(Command::EndLockDelays(ended)) = &due else {
            panic!("{due:?}")
        };
        assert_eq!(ended.len(), 2);
        // The same command is due until it is applied.
        assert_eq!(expiry.next_command(&store, now + DELAY, 0), due);
        apply(&mut store, due.unwrap());
        assert_eq!(expiry.next_command(&store, now + 2 * DELAY, 0), None);
        assert_eq!(store.lock_delays().count(), 0);
    }

    #[test]
    fn many_lock_delays_end_in_commands_of_bounded_size() {
        let long = "a".repeat(DELAYED_KEYS_BYTES_MAX);
        let mut store = store_with_lock_delays(&[&long, "b"]);
        let now = Instant::now();
        let mut expiry = expiry(now);
        assert_eq!(expiry.next_command(&store, now, 0), None);
        for left in [1, 0] {
            let due = expiry.next_command(&store, now + DELAY, 0).unwrap();
            apply(&mut store, due);
            assert_eq!(store.lock_delays().count(), left);
        }
    }

    #[test]
    fn tombstones_are_reaped_when_they_are_old() {
        let mut store = Store::default();
        let now = Instant::now();
        let mut expiry = expiry(now);
        apply(&mut store, kv("a", KvOp::Set(KvWrite::default())));
        apply(&mut store, kv("a", KvOp::Delete));
        let age = 1 + TOMBSTONE_AGE.as_millis() as u64;
        assert_eq!(expiry.next_command(&store, now, age - 1), None);
        let soon = now + TOMBSTONE_INTERVAL;
        assert_eq!(expiry.next_time(), soon);
        assert_eq!(
            expiry.next_command(&store, soon - Duration::from_millis(1), age),
            None
        );
        let due = expiry.next_command(&store, soon, age);
        assert_eq!(due, Some(Command::ReapTombstones { up_to: 2 }));
        apply(&mut store, due.unwrap());
        assert_eq!(expiry.next_command(&store, soon, age), None);
    }

    /// This keeps one deleted row from blocking the expiry of the others.
    #[test]
    fn expiry_commands_succeed_even_if_their_targets_no_longer_exist() {
        let mut store = store_with_lock_delays(&["a"]);
        let delayed = store.lock_delays().map(|(key, _)| key).collect();
        let coordinate = NodeCoordinate {
            node: "unknown".to_owned(),
            place: agent_types::coordinate::Coordinate::default(),
        };
        for command in [
            Command::SessionDestroy { id: Uuid::nil() },
            Command::EndLockDelays(delayed),
            Command::ReapTombstones { up_to: u64::MAX },
            Command::SetCoordinates(vec![coordinate]),
        ] {
            for _ in 0..2 {
                assert_eq!(apply(&mut store, command.clone()), Outcome::Done);
            }
        }
    }
}
