//! History entries about outages. Nothing can be written without a quorum, so the leader records an outage when it ends. Does no
//! I/O.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Observed;
use agent_state::{HistoryEntry, HistoryEvent, Outage};

/// Minimum time without a leader that is recorded. An ordinary failover is shorter.
const RECORDED_MIN: Duration = Duration::from_secs(5);

/// Measures the gaps between the times at which this server knew a leader with a quorum.
#[derive(Default)]
pub(crate) struct OutageDetector {
    leader_seen_at: Option<Instant>,
}

impl OutageDetector {
    /// Notes that a leader has a quorum now. Returns the outage that this may end.
    pub(crate) fn see_leader(&mut self, now: Instant, unix_ms: u64) -> Option<Outage> {
        let gap = self.leader_seen_at.replace(now).map(|before| now - before);
        if gap.is_some_and(|gap| gap < RECORDED_MIN) {
            return None;
        }
        let since_unix_ms = gap.map(|gap| unix_ms.saturating_sub(gap.as_millis() as u64));
        Some(Outage { since_unix_ms })
    }
}

impl Observed<'_> {
    /// The entry for an outage that this leader has ended.
    pub(super) fn end_of_outage(
        &self,
        outage: Outage,
        history: &[Arc<HistoryEntry>],
    ) -> Option<HistoryEntry> {
        let id = self.status.id;
        // The entry is stored as a `Voter` event, which would bring back a leader that has just been removed.
        if !self.status.voters.contains(&id) {
            return None;
        }

        let name = self.own_name();
        let text = match outage.since_unix_ms {
            Some(since) => {
                let seconds = self.unix_ms.saturating_sub(since) / 1000;
                format!("the cluster had no leader for {seconds} s")
            }
            // Any other leader since this server's restart would have recorded that restart.
            None if self.has_unrecorded_restart(id, history) => {
                format!("the cluster had no leader until {name} restarted")
            }
            None => return None,
        };
        Some(self.entry(HistoryEvent::Voter, id, name, text, outage.evidence()))
    }
}
