//! The xDS streams that this agent serves, and how the last one of each proxy ended. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::list::is_more_current;
use agent_rpc::{ProxyState, ProxyStatus};

/// How long an in-sync proxy may take to acknowledge a change before it counts as behind.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(2);

/// The reason shown for a proxy that is behind although its agent is healthy.
const UNACKNOWLEDGED: &str = "Envoy has not yet acknowledged its current configuration: it is starting, overloaded, or gets changes faster than it applies them";

/// Time after which a refused proxy counts as disconnected. Envoy tries again within 30 s.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(120);

/// Limits on how many ended streams are remembered, and on the length of their names. Needed because any caller can open a stream
/// under any name.
const ENDED_MAX: usize = 8192;
const NAME_BYTES_MAX: usize = 512;

/// The streams of an agent.
#[derive(Default)]
pub struct Streams {
    open: BTreeMap<u64, OpenStream>,
    /// Ended streams by node and proxy ID, with the time at which they ended.
    ended: BTreeMap<(String, String), (Instant, ProxyStatus)>,
}

/// A stream whose token was accepted.
#[derive(Clone, PartialEq)]
pub struct OpenStream {
    /// The status that the stream reports.
    pub status: ProxyStatus,
    /// When an in-sync proxy started waiting for a change that it has not yet acknowledged.
    pub changing_since: Option<Instant>,
}

impl Streams {
    /// Records the status of the stream with this number.
    pub fn set(&mut self, number: u64, stream: OpenStream) {
        self.open.insert(number, stream);
    }

    /// Records the end of a stream.
    pub fn end(&mut self, number: u64, status: ProxyStatus, now: Instant) {
        self.open.remove(&number);
        if status.node.len() + status.id.len() > NAME_BYTES_MAX {
            return;
        }
        if self.ended.len() >= ENDED_MAX {
            let mut times: Vec<Instant> = self.ended.values().map(|(at, _)| *at).collect();
            let median = *times.select_nth_unstable(ENDED_MAX / 2).1;
            self.ended.retain(|_, (at, _)| *at > median);
        }
        let key = (status.node.clone(), status.id.clone());
        self.ended.insert(key, (now, status));
    }

    /// One status for each proxy. Forgets those that are no longer registered.
    pub(super) fn statuses(
        &mut self,
        now: Instant,
        is_registered: impl Fn(&str, &str) -> bool,
    ) -> Vec<ProxyStatus> {
        self.ended.retain(|(node, id), _| is_registered(node, id));
        let mut all = BTreeMap::new();
        for (key, (at, status)) in &self.ended {
            let mut status = status.clone();
            if now - *at > REFUSAL_AGE_MAX {
                status.state = ProxyState::Disconnected;
            }
            all.insert(key.clone(), status);
        }
        for stream in self.open.values() {
            let mut status = stream.status.clone();
            let is_late = |since: Instant| now - since > CHANGE_TIME_MAX;
            if status.state == ProxyState::InSync && stream.changing_since.is_some_and(is_late) {
                status.state = ProxyState::Behind;
            }
            if status.state == ProxyState::Behind && status.reason.is_empty() {
                status.reason = UNACKNOWLEDGED.to_owned();
            }
            let key = (status.node.clone(), status.id.clone());
            if all
                .get(&key)
                .is_none_or(|old| !is_more_current(old, &status))
            {
                all.insert(key, status);
            }
        }
        all.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(id: &str, state: ProxyState) -> ProxyStatus {
        ProxyStatus {
            id: id.to_owned(),
            state,
            ..ProxyStatus::default()
        }
    }

    fn states(streams: &mut Streams, now: Instant) -> Vec<ProxyState> {
        let all = streams.statuses(now, |_, id| id != "deregistered");
        all.iter().map(|proxy| proxy.state).collect()
    }

    #[test]
    fn proxy_with_an_open_stream_is_not_shown_as_refused_and_old_states_expire() {
        let mut streams = Streams::default();
        let now = Instant::now();
        let open = OpenStream {
            status: status("a", ProxyState::InSync),
            changing_since: Some(now),
        };
        streams.set(1, open);
        for id in ["a", "b", "deregistered"] {
            streams.end(2, status(id, ProxyState::Refused), now);
        }
        assert_eq!(
            states(&mut streams, now),
            [ProxyState::InSync, ProxyState::Refused]
        );
        let later = states(&mut streams, now + REFUSAL_AGE_MAX * 2);
        assert_eq!(later, [ProxyState::Behind, ProxyState::Disconnected]);
        let later = streams.statuses(now + REFUSAL_AGE_MAX, |_, _| true);
        assert_eq!(later[0].reason, UNACKNOWLEDGED);
    }

    #[test]
    fn number_of_remembered_ended_streams_is_bounded() {
        let mut streams = Streams::default();
        let now = Instant::now();
        streams.end(
            0,
            status(&"n".repeat(NAME_BYTES_MAX + 1), ProxyState::Refused),
            now,
        );
        assert!(streams.ended.is_empty());
        for number in 0..=ENDED_MAX as u64 {
            let at = now + Duration::from_millis(number);
            streams.end(number, status(&number.to_string(), ProxyState::Refused), at);
        }
        assert_eq!(streams.ended.len(), ENDED_MAX / 2);
    }
}
