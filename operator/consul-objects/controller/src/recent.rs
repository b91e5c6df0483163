//! A short-lived cache for values that many reconciles need, so that each resource does not read them again.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;

use operator_runtime::Key;

/// How long a cached value is used. The next reconcile corrects a decision that was based on a stale value.
const AGE_SECONDS_MAX: i64 = 15;

/// A short-lived cache of values by namespace and name.
pub(super) struct Recent<V>(Mutex<HashMap<Key, (Timestamp, Arc<V>)>>);

impl<V> Default for Recent<V> {
    fn default() -> Self {
        Recent(Mutex::default())
    }
}

fn is_recent(since: Timestamp, now: Timestamp) -> bool {
    now.as_second().saturating_sub(since.as_second()) < AGE_SECONDS_MAX
}

impl<V> Recent<V> {
    pub(super) fn get(&self, namespace: &str, name: &str, now: Timestamp) -> Option<Arc<V>> {
        let all = self.0.lock();
        let (since, value) = all.get(&(namespace.to_owned(), name.to_owned()))?;
        is_recent(*since, now).then(|| Arc::clone(value))
    }

    /// Caches a value, and evicts expired ones.
    pub(super) fn insert(&self, namespace: &str, name: &str, now: Timestamp, value: V) -> Arc<V> {
        let value = Arc::new(value);
        let mut all = self.0.lock();
        all.retain(|_, (since, _)| is_recent(*since, now));
        let key = (namespace.to_owned(), name.to_owned());
        all.insert(key, (now, Arc::clone(&value)));
        value
    }

    /// Evicts a value unless it was read in the current second.
    pub(super) fn expire(&self, namespace: &str, name: &str, now: Timestamp) {
        let mut all = self.0.lock();
        let key = (namespace.to_owned(), name.to_owned());
        if all
            .get(&key)
            .is_some_and(|(since, _)| since.as_second() < now.as_second())
        {
            all.remove(&key);
        }
    }

    pub(super) fn forget(&self, namespace: &str, name: &str) {
        self.0
            .lock()
            .remove(&(namespace.to_owned(), name.to_owned()));
    }
}
