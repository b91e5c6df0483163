//! Counts the copies of a write that may have been applied without a response that says so.

use std::sync::atomic::{AtomicU32, Ordering};

use crate::{Error, Route};
use agent_rpc::{Request, Response};

/// The number of unanswered copies of one write.
#[derive(Default)]
pub(crate) struct Unanswered(AtomicU32);

/// A copy that is about to be sent. It stays unanswered if this value is only dropped, as when the router gives up on a server.
pub(crate) struct SentCopy<'a>(Option<&'a Unanswered>);

impl Unanswered {
    pub(super) fn any(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

impl<'a> Route<'a> {
    /// The same route, which counts the copies that it sends.
    pub(super) fn counting(self, unanswered: &'a Unanswered) -> Self {
        let unanswered = Some(unanswered);
        Self { unanswered, ..self }
    }

    /// Counts a request that is about to be sent, if it is a copy of a write.
    pub(crate) fn count_copy(self, request: &Request) -> SentCopy<'a> {
        match self.unanswered {
            Some(unanswered) if request.is_identified() => {
                unanswered.0.fetch_add(1, Ordering::Relaxed);
                SentCopy(Some(unanswered))
            }
            Some(_) | None => SentCopy(None),
        }
    }
}

impl SentCopy<'_> {
    /// Records the response to this copy. A server that stops may have proposed the copy before.
    pub(crate) fn answered(self, response: &Response) {
        if !matches!(response.0, Err(Error::Unknown(_) | Error::ShuttingDown)) {
            self.withdraw();
        }
    }

    /// Records that this copy has not left the agent.
    pub(crate) fn withdraw(self) {
        if let Some(unanswered) = self.0 {
            unanswered.0.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
