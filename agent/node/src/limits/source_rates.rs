//! Rate limits for each address that requests come from, from `control-plane-request-limit` config entries.

use std::collections::HashMap;
use std::net::IpAddr;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::{Bucket, Operation, ServerRate};
use agent_entries::source_limit::SourceLimit;

/// Idle buckets, which have refilled completely, are removed only once there are at least this many buckets.
const BUCKETS_MIN: usize = 1024;

/// The limits, and a token bucket for each source address.
pub(crate) struct SourceRates {
    pub limits: Vec<SourceLimit>,
    buckets: Mutex<Buckets>,
}

struct Buckets {
    /// Keyed by address, index of the limit, and whether the request is a read. A missing bucket counts as full.
    used: HashMap<(IpAddr, usize, bool), Bucket>,
    /// Size of `used` that triggers the next cleanup.
    cleaned_at: usize,
}

impl SourceRates {
    pub(crate) fn new(limits: Vec<SourceLimit>) -> Self {
        let buckets = Buckets {
            used: HashMap::new(),
            cleaned_at: BUCKETS_MIN,
        };
        Self {
            limits,
            buckets: Mutex::new(buckets),
        }
    }

    /// Counts a request. Returns `None` if it is within all limits, `Some(true)` if it exceeds an enforced limit, and
    /// `Some(false)` if it exceeds only permissive limits.
    pub(crate) fn exceeded(
        &self,
        source: IpAddr,
        operation: Operation,
        now: Instant,
    ) -> Option<bool> {
        let is_read = operation.rules().rate? == ServerRate::Read;
        let category = operation.name.split('.').next().unwrap_or_default();
        let mut buckets = self.buckets.lock();
        let mut exceeded = None;
        for (place, limit) in self.limits.iter().enumerate() {
            let rate = if is_read {
                limit.read_rate
            } else {
                limit.write_rate
            };
            let Some(rate) = rate else {
                continue;
            };
            if !limit.category.is_empty() && limit.category != category {
                continue;
            }
            let bucket = buckets.used.entry((source, place, is_read));
            let bucket = bucket.or_insert_with(|| Bucket::with_ten_second_burst(rate));
            if !bucket.take(now) {
                exceeded = Some(exceeded == Some(true) || limit.is_enforced);
            }
        }
        buckets.clean(now);
        exceeded
    }
}

impl Buckets {
    /// Removes the buckets of idle addresses. The cost is amortized over the insertions.
    fn clean(&mut self, now: Instant) {
        if self.used.len() >= self.cleaned_at {
            self.used.retain(|_, bucket| !bucket.is_full(now));
            self.cleaned_at = BUCKETS_MIN.max(2 * self.used.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use super::*;

    const READ: Operation = Operation::DATACENTERS;

    fn limit(category: &str, is_enforced: bool) -> SourceLimit {
        SourceLimit {
            is_enforced,
            category: category.to_owned(),
            read_rate: Some(0.1),
            write_rate: None,
        }
    }

    fn address(number: u32) -> IpAddr {
        Ipv4Addr::from_bits(number).into()
    }

    #[test]
    fn each_address_has_its_own_limit() {
        let rates = SourceRates::new(vec![limit("Catalog", true)]);
        let now = Instant::now();
        for source in [address(1), address(2)] {
            assert_eq!(rates.exceeded(source, READ, now), None);
            assert_eq!(rates.exceeded(source, READ, now), Some(true));
            // Other categories and writes are not limited.
            let other = Operation {
                name: "KVS.Get",
                ..READ
            };
            assert_eq!(rates.exceeded(source, other, now), None);
            assert_eq!(rates.exceeded(source, Operation::FIRE, now), None);
        }
        let later = now + Duration::from_secs(10);
        assert_eq!(rates.exceeded(address(1), READ, later), None);
    }

    #[test]
    fn request_is_refused_if_any_exceeded_limit_is_enforced() {
        for (first, second, refused) in [
            (true, false, true),
            (false, true, true),
            (false, false, false),
        ] {
            let rates = SourceRates::new(vec![limit("", first), limit("", second)]);
            let now = Instant::now();
            assert_eq!(rates.exceeded(address(1), READ, now), None);
            assert_eq!(rates.exceeded(address(1), READ, now), Some(refused));
        }
    }

    #[test]
    fn buckets_of_idle_addresses_are_removed() {
        let rates = SourceRates::new(vec![limit("", true)]);
        let mut now = Instant::now();
        for number in 0..10_000 {
            rates.exceeded(address(number), READ, now);
            now += Duration::from_secs(1);
        }
        assert!(rates.buckets.lock().used.len() <= BUCKETS_MIN);
    }
}
