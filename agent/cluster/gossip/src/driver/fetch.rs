//! Fetches a member's record (its tags) over TCP if the record did not arrive with the member's SWIM update.

use std::time::Duration;

use uuid::Uuid;

use super::super::codec::FrameKind;
use super::super::swim::Due;
use super::{Driver, ExchangePurpose, Phase};

/// Maximum time between attempts to fetch a missing record.
const FETCH_PAUSE_MAX: Duration = Duration::from_secs(10);
/// For large pools: the maximum number of concurrent record fetches, and the factor by which a fetch is delayed. Without these
/// limits, all members would connect to each new member.
const LARGE_FETCHES_MAX: usize = 4;
const LARGE_DELAY_MULT: u32 = 20;

impl Driver {
    fn record_is_missing(&self, id: Uuid) -> bool {
        self.view
            .swim_state(id)
            .is_some_and(|(who, up)| up && self.metadata.lock().wants_record(who))
    }

    /// Schedules the fetch of a missing record. Usually it arrives by gossip before that.
    pub(super) fn fetch_soon(&mut self, id: Uuid) {
        if self.fetching.contains(&id) {
            return;
        }
        let is_large = self.is_large();
        if is_large && (self.is_comparing() || self.fetching.len() >= LARGE_FETCHES_MAX) {
            return self.compare_soon();
        }
        self.fetching.insert(id);
        let interval = self.settings.gossip_interval * if is_large { LARGE_DELAY_MULT } else { 1 };
        let after = interval / 4 + self.env.random.time_below(interval / 2);
        self.set_timer(after, Due::Fetch { id, attempt: 0 });
    }

    /// Fetches a member's record from that member. Every second attempt asks another member instead.
    pub(super) fn fetch(&mut self, id: Uuid, attempt: u32) {
        if !self.record_is_missing(id) || self.phase == Phase::Left {
            self.fetching.remove(&id);
            return;
        }
        if attempt % 2 == 1 && self.is_large() {
            self.fetching.remove(&id);
            return self.compare_soon();
        }
        if attempt % 2 == 1 && self.fetching_all {
            // Another member's response contains all missing records, so only one such request runs at a time.
            self.set_timer(self.fetch_pause(attempt), Due::Fetch { id, attempt });
            return;
        }
        let purpose = ExchangePurpose::Fetch { id, attempt };
        if attempt % 2 == 1
            && let Some(who) = self.random_member(Some(id))
        {
            self.fetching_all = true;
            self.send_request(
                self.digest_request(who.id),
                who.addr,
                FrameKind::Sync,
                purpose,
            );
        } else if let Some((who, _)) = self.view.swim_state(id) {
            let who = who.clone();
            self.start_exchange(&who, FrameKind::Fetch, purpose);
        }
    }

    /// Handles the end of a fetch.
    pub(super) fn fetched(&mut self, id: Uuid, attempt: u32) {
        self.fetching.remove(&id);
        if attempt % 2 == 1 {
            self.fetching_all = false;
        }
        self.refresh();
        if self.record_is_missing(id) {
            self.fetching.insert(id);
            let pause = self.fetch_pause(attempt);
            let attempt = attempt.saturating_add(1);
            self.set_timer(pause, Due::Fetch { id, attempt });
        }
    }

    /// Time until the next attempt to fetch a record.
    fn fetch_pause(&self, attempt: u32) -> Duration {
        agent_env::doubled(self.settings.gossip_interval, FETCH_PAUSE_MAX, attempt)
    }
}
