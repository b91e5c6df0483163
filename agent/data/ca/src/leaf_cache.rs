//! Cache of the service certificates that an agent has requested.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Signed;

/// Maximum number of cached certificates. It exceeds the number of services on any agent. An eviction only costs another signing
/// request.
const CAPACITY: usize = 1024;

/// Maximum length in bytes of a cached service name. Needed because an entry is created before the request's token is checked.
const NAME_BYTES_MAX: usize = 1024;

/// A service's certificate and private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leaf {
    /// Name of the service.
    pub service: String,
    /// The private key in PEM.
    pub private_key: String,
    /// The certificate.
    pub signed: Signed,
    /// Grows with each new certificate of the service.
    pub index: u64,
    /// When the certificate was issued, in milliseconds since the Unix epoch.
    pub made_ms: u64,
    /// When the certificate is due for renewal, in milliseconds since the Unix epoch.
    pub renew_at_ms: u64,
}

/// A certificate shared by several requests.
pub type SharedLeaf = Arc<Leaf>;

/// When to renew a certificate: after 60% to 90% of its validity, so that certificates issued together are not renewed
/// together. `random` is any number.
pub fn renewal_time(made_ms: u64, valid_before_ms: u64, random: u64) -> u64 {
    let life = valid_before_ms.saturating_sub(made_ms);
    made_ms + life / 10 * 6 + agent_env::bounded(life / 10 * 3, random)
}

/// Whether a certificate must be renewed: its renewal time has come, or another root is active.
pub fn needs_renewal(leaf: &Leaf, now_ms: u64, active_root: Option<&str>) -> bool {
    now_ms >= leaf.renew_at_ms || active_root.is_some_and(|id| id != leaf.signed.root_id)
}

/// The cache entry of one service. Only the request that holds the lock asks for a new certificate.
pub type Slot = Arc<tokio::sync::Mutex<Option<SharedLeaf>>>;

/// Certificates by service.
#[derive(Default)]
pub struct LeafCache(Mutex<Slots>);

#[derive(Default)]
struct Slots {
    by_service: BTreeMap<(String, Vec<String>), (Slot, u64)>,
    /// Number of lookups so far.
    lookups: u64,
}

impl LeafCache {
    /// Returns the entry for a service's certificate with these host names, and creates it if necessary.
    pub fn slot(&self, service: &str, hosts: &[String]) -> Slot {
        if service.len() > NAME_BYTES_MAX {
            return Slot::default();
        }
        let key = (service.to_owned(), hosts.to_vec());
        // The map is consistent even after a panic.
        let mut slots = self.0.lock();
        slots.lookups += 1;
        let lookups = slots.lookups;
        if let Some((slot, used)) = slots.by_service.get_mut(&key) {
            *used = lookups;
            return slot.clone();
        }

        if slots.by_service.len() >= CAPACITY {
            // Evict the least recently used entry that is not in use.
            let idle = slots.by_service.iter();
            let idle = idle.filter(|(_, (slot, _))| Arc::strong_count(slot) == 1);
            let oldest = idle.min_by_key(|(_, (_, used))| *used);
            if let Some(oldest) = oldest.map(|(service, _)| service.clone()) {
                slots.by_service.remove(&oldest);
            }
        }
        let slot = Slot::default();
        slots.by_service.insert(key, (slot.clone(), lookups));
        slot
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_service_name_is_not_cached() {
        let cache = LeafCache::default();
        let is_kept = |name: &str| Arc::ptr_eq(&cache.slot(name, &[]), &cache.slot(name, &[]));
        assert!(is_kept("web") && !is_kept(&"n".repeat(NAME_BYTES_MAX + 1)));
    }

    fn leaf() -> Leaf {
        Leaf {
            service: "web".into(),
            private_key: String::new(),
            signed: Signed {
                serial_number: "1".into(),
                cert: String::new(),
                uri: String::new(),
                valid_after_ms: 940_000,
                valid_before_ms: 2_000_000,
                root_id: "r1".into(),
                index: 5,
            },
            index: 5,
            made_ms: 1_000_000,
            renew_at_ms: 1_700_000,
        }
    }

    #[test]
    fn certificates_are_renewed_after_60_to_90_percent_of_their_validity() {
        assert_eq!(renewal_time(1_000_000, 2_000_000, 0), 1_600_000);
        let last = renewal_time(1_000_000, 2_000_000, u64::MAX);
        assert!((1_899_000..1_900_000).contains(&last), "{last}");
        assert_eq!(renewal_time(5, 1, u64::MAX), 5, "already expired");
    }

    #[test]
    fn certificate_is_renewed_when_its_time_comes_or_the_root_changes() {
        let leaf = leaf();
        assert!(!needs_renewal(&leaf, 1_699_999, Some("r1")));
        assert!(!needs_renewal(&leaf, 1_699_999, None), "roots unknown");
        assert!(needs_renewal(&leaf, 1_700_000, Some("r1")));
        assert!(needs_renewal(&leaf, 1_000_001, Some("r2")));
    }

    #[test]
    fn least_recently_used_certificate_is_evicted() {
        let cache = LeafCache::default();
        let held = cache.slot("0", &[]);
        for service in 1..CAPACITY {
            cache.slot(&service.to_string(), &[]);
        }
        cache.slot("1", &[]);
        cache.slot("one more", &[]);
        let slots = cache.0.lock();
        let cached = |service: &str| {
            slots
                .by_service
                .contains_key(&(service.to_owned(), Vec::new()))
        };
        assert_eq!(slots.by_service.len(), CAPACITY);
        assert!(cached("0") && cached("1") && cached("one more") && !cached("2"));
        drop(held);
    }
}
