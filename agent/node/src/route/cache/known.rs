//! The result in an entry of the agent cache, and its age. Pure.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::super::cut_off::LEADERLESS_TIME_MAX;
use super::super::found::decoded_bytes;
use super::super::stale::is_current;
use crate::Reply;

/// The newest result that a server has returned.
#[derive(Clone)]
pub(super) struct Known {
    pub(super) reply: Arc<Reply>,
    /// When the result was last known to match the leader's state; `None` while it is up to date, as confirmed by a server with a
    /// leader.
    confirmed: Option<Instant>,
    /// How often the result has changed at the same index, because the token's permissions changed.
    pub(super) refilterings: u64,
}

impl Known {
    /// The cached result after a reply. A reply from a server without a leader never replaces a newer result. At the same index,
    /// it can only hide rows: that server may have applied a revocation, or may have missed one.
    pub(super) fn after_reply(before: Option<&Self>, reply: Arc<Reply>, now: Instant) -> Self {
        let refilterings = before.map_or(0, |before| {
            before.refilterings + u64::from(before.is_refiltered_by(&reply))
        });
        if is_current(&reply) {
            return Self {
                reply,
                confirmed: None,
                refilterings,
            };
        }
        let confirmed = Some(earlier(now, reply.last_contact));
        match before.map(|before| before.after_failure(now)) {
            Some(before) if reply.index <= before.reply.index && !before.is_narrowed_by(&reply) => {
                before
            }
            before => {
                let confirmed = confirmed.max(before.and_then(|before| before.confirmed));
                Self {
                    reply,
                    confirmed,
                    refilterings,
                }
            }
        }
    }

    /// Whether `reply` has another result at the same index, because the token's permissions have changed.
    pub(super) fn is_refiltered_by(&self, reply: &Reply) -> bool {
        reply.index == self.reply.index
            && (reply.answer != self.reply.answer || reply.filtered != self.reply.filtered)
    }

    fn is_narrowed_by(&self, reply: &Reply) -> bool {
        reply.index == self.reply.index
            && reply.filtered
            && reply.answer.rows() < self.reply.answer.rows()
    }

    /// The cached result after a failed refresh. Its age is counted from `LEADERLESS_TIME_MAX` ago, because the server may have
    /// lost its leader that long before the failure.
    pub(super) fn after_failure(&self, now: Instant) -> Self {
        Self {
            reply: self.reply.clone(),
            confirmed: self.confirmed.or(Some(earlier(now, LEADERLESS_TIME_MAX))),
            refilterings: self.refilterings,
        }
    }

    /// Estimated memory of the result.
    pub(super) fn bytes(&self) -> usize {
        decoded_bytes(self.reply.answer.rows(), &self.reply.answer)
    }

    pub(super) fn is_current(&self) -> bool {
        self.confirmed.is_none()
    }

    /// For how long the result may have been out of date.
    pub(super) fn age(&self, now: Instant) -> Duration {
        self.confirmed
            .map_or(Duration::ZERO, |at| now.saturating_duration_since(at))
    }
}

fn earlier(now: Instant, by: Duration) -> Instant {
    now.checked_sub(by).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_state::Answer;

    /// The reply of a server that has had no leader for `silence` seconds.
    fn reply(index: u64, silence: u64) -> Arc<Reply> {
        Arc::new(Reply {
            answer: Answer::Nothing,
            index,
            known_leader: silence == 0,
            last_contact: Duration::from_secs(silence),
            filtered: false,
            list: None,
        })
    }

    #[test]
    fn leaderless_server_can_hide_cached_rows_but_cannot_reveal_them() {
        let now = Instant::now();
        let filtered = |keys: &[&str], silence| {
            Arc::new(Reply {
                answer: Answer::Keys(keys.iter().map(|key| (*key).into()).collect()),
                filtered: true,
                ..Reply::clone(&reply(9, silence))
            })
        };
        let current = Known::after_reply(None, filtered(&["a", "b"], 0), now);
        let narrowed = Known::after_reply(Some(&current), filtered(&["a"], 5), now);
        let last = Known::after_reply(Some(&narrowed), filtered(&["a", "b"], 5), now);
        assert_eq!((last.reply.answer.rows(), last.refilterings), (1, 1));
    }

    #[test]
    fn outdated_reply_from_a_leaderless_server_does_not_refresh_the_cache() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let seen = |known: &Known, now| (known.reply.index, known.age(at(now)).as_secs());
        let first = Known::after_reply(None, reply(9, 20), at(100));
        assert_eq!(seen(&first, 105), (9, 25));

        let current = Known::after_reply(Some(&first), reply(9, 0), at(110));
        assert_eq!(seen(&current, 200), (9, 0));
        let failed = current.after_failure(at(203)).after_failure(at(210));
        assert_eq!(seen(&failed, 230), (9, 30));
        for (index, silence, wanted) in [(1, 5, (9, 30)), (9, 5, (9, 30)), (10, 5, (10, 5))] {
            let next = Known::after_reply(Some(&failed), reply(index, silence), at(230));
            assert_eq!(seen(&next, 230), wanted);
        }
    }
}
