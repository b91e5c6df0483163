//! Limit of concurrent requests on a node. Requests over the limit are refused at once instead of queued, so that the
//! client can retry or ask another server, and accepted requests finish in time.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Maximum number of concurrent proposals from this node's clients and from other nodes. A leader writes this many in well under
/// a second on any disk.
const PROPOSALS: usize = 8192;

/// Maximum total size of concurrent proposals. Equal to the size of the log's buffer for a slow disk.
const PROPOSAL_BYTES: usize = 64 << 20;

/// Maximum number of other concurrent requests from other nodes. These include blocking queries, which take a few KiB each while
/// they wait.
const REQUESTS: usize = 65_536;

/// A counter with an upper bound.
#[derive(Debug)]
struct Limit {
    used: AtomicUsize,
    max: usize,
}

impl Limit {
    fn new(max: usize) -> Self {
        Self {
            used: AtomicUsize::new(0),
            max,
        }
    }

    fn take(&self, amount: usize) -> bool {
        // Relaxed: only the sum matters, no other memory depends on it.
        let before = self.used.fetch_add(amount, Ordering::Relaxed);
        // Always admit a request if no other is in progress. Otherwise a request that is larger than the limit could never be
        // accepted.
        let fits = before == 0 || before.saturating_add(amount) <= self.max;
        if !fits {
            self.give_back(amount);
        }
        fits
    }

    fn give_back(&self, amount: usize) {
        self.used.fetch_sub(amount, Ordering::Relaxed);
    }
}

/// Limits of the requests that one node works on.
#[derive(Debug)]
pub(crate) struct RequestLimit {
    proposals: Limit,
    bytes: Limit,
    requests: Limit,
}

/// Permit for one request; dropping it releases its share of the limit.
#[derive(Debug)]
pub(crate) struct RequestPermit<'g> {
    count: &'g Limit,
    bytes: Option<(&'g Limit, usize)>,
}

impl Drop for RequestPermit<'_> {
    fn drop(&mut self) {
        self.count.give_back(1);
        if let Some((limit, amount)) = self.bytes {
            limit.give_back(amount);
        }
    }
}

impl Default for RequestLimit {
    fn default() -> Self {
        Self::with_limits(PROPOSALS, PROPOSAL_BYTES, REQUESTS)
    }
}

impl RequestLimit {
    fn with_limits(proposals: usize, bytes: usize, requests: usize) -> Self {
        Self {
            proposals: Limit::new(proposals),
            bytes: Limit::new(bytes),
            requests: Limit::new(requests),
        }
    }

    /// Permits a proposal of this size in bytes; `None` over the limit.
    pub(crate) fn proposal(&self, bytes: usize) -> Option<RequestPermit<'_>> {
        if !self.proposals.take(1) {
            return None;
        }
        let mut permit = RequestPermit {
            count: &self.proposals,
            bytes: None,
        };
        if !self.bytes.take(bytes) {
            return None;
        }
        permit.bytes = Some((&self.bytes, bytes));
        Some(permit)
    }

    /// Permits another node's request that is not a proposal; `None` over the limit.
    pub(crate) fn request(&self) -> Option<RequestPermit<'_>> {
        if !self.requests.take(1) {
            return None;
        }
        Some(RequestPermit {
            count: &self.requests,
            bytes: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_over_the_limit_is_refused_until_a_permit_is_dropped() {
        let limit = RequestLimit::with_limits(2, 100, 1);
        let first = limit.proposal(60).unwrap();
        assert!(limit.proposal(41).is_none(), "too many bytes");
        let second = limit.proposal(40).unwrap();
        assert!(limit.proposal(0).is_none(), "too many");
        drop(first);
        let third = limit.proposal(60).unwrap();
        drop((second, third));
        assert!(limit.proposal(1000).is_some(), "one alone always passes");
        assert!(limit.proposal(100).is_some(), "nothing is left behind");
    }

    #[test]
    fn refused_request_releases_no_permit() {
        let limit = RequestLimit::with_limits(1, 1, 1);
        let permit = limit.request().unwrap();
        assert!(limit.request().is_none());
        assert!(limit.request().is_none());

        drop(permit);
        assert!(limit.request().is_some());
    }
}
