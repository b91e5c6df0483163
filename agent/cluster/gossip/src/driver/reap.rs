//! Forgets dead members after `reconnect_timeout`, or sooner if so many machines are replaced that the list would fill up.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use foca::{State, Timer};
use uuid::Uuid;

use super::super::identity::Identity;
use super::super::swim::Due;
use super::{Driver, log_failure};

/// Divisor of `reconnect_timeout` that gives the interval between two searches for expired members.
const REAP_SHARE: u32 = 10;
/// Minimum and maximum time between these searches.
const REAP_INTERVAL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(30));
/// How long a death is remembered, as a multiple of `reconnect_timeout`. This is longer than the member is listed, so that no
/// other node revives it.
const DEAD_RETENTION_MULT: u32 = 2;
/// Minimum time that a dead member is kept, as a multiple of the push/pull interval, so that all members learn of its death.
const DEAD_TIME_MIN_MULT: u32 = 10;

/// State that decides when dead members are forgotten.
#[derive(Default)]
pub(super) struct Retention {
    /// Highest number of members that were alive at the same time.
    pub(super) living_max: usize,
    /// For each dead member that SWIM remembers but the member list does not show: the time since which that is so.
    unlisted: BTreeMap<Uuid, Duration>,
}

impl Driver {
    pub(super) fn reap_interval(&self) -> Duration {
        (self.settings.reconnect_timeout / REAP_SHARE).clamp(REAP_INTERVAL.0, REAP_INTERVAL.1)
    }

    /// Whether the list has no room for further dead members.
    pub(super) fn is_full(&self) -> bool {
        self.swim.iter_membership_state().len() >= self.capacity()
    }

    /// Maximum number of remembered members. It exceeds the pool's peak size, so no outage can reach it. Only the continual
    /// replacement of machines can.
    fn capacity(&self) -> usize {
        let living = self.retention.living_max;
        living + (living / 4).max(self.settings.spare_entries())
    }

    /// Removes members that have been down for too long.
    pub(super) fn reap(&mut self) {
        self.set_timer(self.reap_interval(), Due::Reap);
        let limit = self.settings.reconnect_timeout;
        let now = self.now();
        for who in self.view.expired(limit, now) {
            self.view.forget(who.id);
            self.touched.insert(who.id);
        }

        let dead = self.swim.iter_membership_state();
        let dead = dead.filter(|member| member.state() == State::Down);
        let mut dead: Vec<(Duration, Identity)> = dead
            .map(|member| (self.view.down_for(member.id().id, now), member.id().clone()))
            .collect();
        dead.sort_by_key(|(down_for, who)| (Reverse(*down_for), who.id));

        let known = self.swim.iter_membership_state().len();
        let surplus = known.saturating_sub(self.capacity());
        let time_min = self.settings.push_pull_interval * DEAD_TIME_MIN_MULT;
        let before = std::mem::take(&mut self.retention.unlisted);
        for (position, (down_for, who)) in dead.into_iter().enumerate() {
            if position < surplus && down_for >= time_min {
                self.view.forget(who.id);
                self.metadata.lock().forget(who.id);
                self.touched.insert(who.id);
            } else if self.view.swim_state(who.id).is_some() {
                continue;
            } else {
                let since = before.get(&who.id).copied().unwrap_or(now);
                if now - since < limit.saturating_mul(DEAD_RETENTION_MULT - 1) {
                    self.retention.unlisted.insert(who.id, since);
                    continue;
                }
            }
            let removed = (self.swim).handle_timer(Timer::RemoveDown(who), &mut self.outbox);
            log_failure("removal", removed);
        }

        let view = &self.view;
        self.metadata
            .lock()
            .prune(limit.saturating_mul(DEAD_RETENTION_MULT), |id| {
                view.swim_state(id).is_some()
            });
    }
}
