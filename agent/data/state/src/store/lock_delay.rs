//! Lock delays: a key cannot be locked for a while after its session was ended.
//!
//! The former holder may not know yet that it lost the lock; the delay gives it time to notice. Delays are replicated, and
//! the leader measures their time, as for session TTLs. After a change of leader a delay starts again.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

/// Maximum lock delay, regardless of the session's setting. Same value as in Consul.
const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);

/// The lock delay of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LockDelay {
    /// Log index at which it began.
    pub(super) index: u64,
    /// Length in nanoseconds, from the session.
    pub(super) nanoseconds: u64,
}

/// Identifies a lock delay, for [`super::Command::EndLockDelays`]. A later delay of the same key has another index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DelayedKey {
    /// The key.
    pub key: Arc<str>,
    /// The log index that began the delay.
    pub index: u64,
}

/// The table of lock delays, by key.
#[derive(Clone, Default, PartialEq)]
pub(super) struct LockDelays {
    rows: OrdMap<Arc<str>, LockDelay>,
}

impl LockDelays {
    pub(super) fn restore(rows: Vec<(Arc<str>, LockDelay)>) -> Self {
        Self {
            rows: rows.into_iter().collect(),
        }
    }

    /// Begins a delay for each key. Does nothing if the delay is 0.
    pub(super) fn begin(
        &mut self,
        index: u64,
        nanoseconds: u64,
        keys: impl Iterator<Item = Arc<str>>,
    ) {
        if nanoseconds == 0 {
            return;
        }
        let delay = LockDelay { index, nanoseconds };
        for key in keys {
            self.rows.insert(key, delay);
        }
    }

    pub(super) fn end(&mut self, ended: &[DelayedKey]) {
        for DelayedKey { key, index } in ended {
            if self
                .rows
                .get(key)
                .is_some_and(|delay| delay.index == *index)
            {
                self.rows.remove(key);
            }
        }
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        self.rows.contains_key(key)
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = (&Arc<str>, &LockDelay)> {
        self.rows.iter()
    }

    /// Every delay with its length.
    pub(super) fn lasting(&self) -> impl Iterator<Item = (DelayedKey, Duration)> {
        self.rows.iter().map(|(key, delay)| {
            let key = DelayedKey {
                key: key.clone(),
                index: delay.index,
            };
            (
                key,
                Duration::from_nanos(delay.nanoseconds).min(LOCK_DELAY_MAX),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_delay_is_capped_at_one_minute() {
        let mut delays = LockDelays::default();
        delays.begin(1, u64::MAX, [Arc::from("a")].into_iter());
        assert!(delays.lasting().map(|(_, time)| time.as_secs()).eq([60]));
    }
}
