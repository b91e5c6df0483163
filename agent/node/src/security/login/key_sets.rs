//! Caches the signing key sets (JWKS) of token issuers.

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::error::KeySetError;
use agent_acl::login::{Key, ProviderMetadata, Remote};

/// How long a cached set is used without a new fetch. A revoked signing key is accepted for at most this long.
const FRESH_TIME: Duration = Duration::from_secs(300);

/// Time for which a cached set is used while its issuer is unreachable.
const STALE_TIME_MAX: Duration = Duration::from_secs(3600);

/// Minimum interval between fetches, successful or not, because any client can trigger one by naming an unknown key.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

/// Maximum wait for the refresh of a set that is still usable, to leave time for the rest of the login.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(3);

/// Maximum number of cached sets. Beyond that, the cache is cleared, which costs one fetch per set.
const CACHED_MAX: usize = 64;

/// A published key set.
#[derive(Debug)]
pub(super) struct KeySet {
    pub(super) keys: Vec<Key>,
    /// The issuer's metadata, if the set was found through it.
    pub(super) provider: Option<ProviderMetadata>,
}

/// A cached key set, or the cached error of the last fetch.
type Lookup = Result<Arc<KeySet>, Arc<KeySetError>>;

/// Which key sets a lookup accepts from the cache.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    Any,
    /// Only a set that is newer than the given one. Used when the given set lacks the key that signed a token.
    NewerThan(&'a Arc<KeySet>),
}

#[derive(Default)]
pub(super) struct KeySets(Mutex<HashMap<Remote, Arc<Entry>>>);

#[derive(Default)]
struct Entry {
    cached: Mutex<CachedKeySet>,
    /// Held during a fetch. A login that the cache can serve does not take it.
    fetching: tokio::sync::Mutex<()>,
}

/// Cache entry of one key set.
#[derive(Default)]
struct CachedKeySet {
    set: Option<(Instant, Arc<KeySet>)>,
    /// Time and error of the last fetch.
    last_fetch: Option<(Instant, Option<Arc<KeySetError>>)>,
}

impl KeySets {
    /// Returns the cached set if it is acceptable, else the result of `fetch`. Concurrent callers wait for one fetch.
    pub(super) async fn find<F>(
        &self,
        remote: &Remote,
        wanted: Wanted<'_>,
        fetch: impl FnOnce() -> F,
    ) -> Lookup
    where
        F: Future<Output = Result<KeySet, KeySetError>> + Send + 'static,
    {
        let entry = self.entry(remote);
        if let Some(answer) = entry
            .cached
            .lock()
            .answer_from_cache(wanted, Instant::now())
        {
            return answer;
        }
        let has_fallback =
            matches!(wanted, Wanted::Any) && entry.cached.lock().usable(Instant::now()).is_some();
        if !has_fallback {
            return entry.refresh(wanted, fetch()).await;
        }
        // Refresh in a task that outlives the timeout. Otherwise the keys of a slow issuer would never arrive.
        let refresh = tokio::spawn(Arc::clone(&entry).refresh(Wanted::Any, fetch()));
        if let Ok(Ok(refreshed)) = tokio::time::timeout(REFRESH_WAIT_MAX, refresh).await {
            return refreshed;
        }
        let cached = entry.cached.lock().usable(Instant::now());
        cached.ok_or_else(|| Arc::new(KeySetError::Timeout))
    }

    fn entry(&self, remote: &Remote) -> Arc<Entry> {
        let mut cached = self.0.lock();
        if cached.len() >= CACHED_MAX && !cached.contains_key(remote) {
            cached.clear();
        }
        cached.entry(remote.clone()).or_default().clone()
    }
}

impl Entry {
    /// Runs `fetch`, unless a concurrent fetch makes it unnecessary.
    async fn refresh(
        self: Arc<Self>,
        wanted: Wanted<'_>,
        fetch: impl Future<Output = Result<KeySet, KeySetError>>,
    ) -> Lookup {
        let _fetching = self.fetching.lock().await;
        if let Some(answer) = self.cached.lock().answer_from_cache(wanted, Instant::now()) {
            return answer;
        }
        self.keep(fetch.await)
    }

    /// Records the result of a fetch, and returns the set to use.
    fn keep(&self, fetched: Result<KeySet, KeySetError>) -> Lookup {
        let fetched = fetched.map_err(Arc::new);
        let mut cached = self.cached.lock();
        let now = Instant::now();
        cached.last_fetch = Some((now, fetched.as_ref().err().cloned()));
        match fetched {
            Ok(set) => {
                let set = Arc::new(set);
                cached.set = Some((now, set.clone()));
                Ok(set)
            }
            Err(why) => cached.usable(now).ok_or(why),
        }
    }
}

impl CachedKeySet {
    /// The answer without a fetch; `None` if a fetch is due.
    fn answer_from_cache(&self, wanted: Wanted<'_>, now: Instant) -> Option<Lookup> {
        if let Some((since, set)) = &self.set {
            let enough = match wanted {
                Wanted::Any => now.duration_since(*since) < FRESH_TIME,
                Wanted::NewerThan(seen) => !Arc::ptr_eq(seen, set),
            };
            if enough {
                return Some(Ok(set.clone()));
            }
        }
        let (at, error) = self.last_fetch.as_ref()?;
        if now.duration_since(*at) >= RETRY_PAUSE {
            return None;
        }
        match self.usable(now) {
            Some(set) => Some(Ok(set)),
            None => error.clone().map(Err),
        }
    }

    fn usable(&self, now: Instant) -> Option<Arc<KeySet>> {
        let (since, set) = self.set.as_ref()?;
        (now.duration_since(*since) < STALE_TIME_MAX).then(|| set.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use agent_acl::login::HttpsEndpoint as Address;

    struct Fixture {
        sets: KeySets,
        fetched: Arc<AtomicUsize>,
    }

    fn at(host: &str) -> Remote {
        Remote::Set(Address::read(&format!("https://{host}/"), "").unwrap())
    }

    impl Fixture {
        fn new() -> Self {
            Self {
                sets: KeySets::default(),
                fetched: Arc::default(),
            }
        }

        async fn find(&self, wanted: Wanted<'_>, works: bool) -> Lookup {
            let fetched = Arc::clone(&self.fetched);
            let fetch = move || async move {
                fetched.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                if works {
                    Ok(KeySet {
                        keys: Vec::new(),
                        provider: None,
                    })
                } else {
                    Err(KeySetError::FetchKeys("503 (unreachable)".to_owned()))
                }
            };
            self.sets.find(&at("x"), wanted, fetch).await
        }

        fn count(&self) -> usize {
            self.fetched.load(Ordering::Relaxed)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_set_is_fetched_once_and_again_when_it_is_stale() {
        let fixture = Fixture::new();
        let (first, second) = tokio::join!(
            fixture.find(Wanted::Any, true),
            fixture.find(Wanted::Any, true)
        );
        assert!(Arc::ptr_eq(&first.unwrap(), &second.unwrap()));
        assert_eq!(fixture.count(), 1);
        tokio::time::advance(FRESH_TIME).await;
        fixture.find(Wanted::Any, true).await.unwrap();
        assert_eq!(fixture.count(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn unknown_signing_key_causes_at_most_one_fetch_per_retry_interval() {
        let fixture = Fixture::new();
        let first = fixture.find(Wanted::Any, true).await.unwrap();
        for _ in 0..5 {
            let same = fixture.find(Wanted::NewerThan(&first), true).await.unwrap();
            assert!(Arc::ptr_eq(&same, &first));
        }
        assert_eq!(fixture.count(), 1);
        tokio::time::advance(RETRY_PAUSE).await;
        let newer = fixture.find(Wanted::NewerThan(&first), true).await.unwrap();
        assert!(!Arc::ptr_eq(&newer, &first));
        // A caller that still has the first set needs no fetch.
        tokio::time::advance(RETRY_PAUSE).await;
        let same = fixture.find(Wanted::NewerThan(&first), true).await.unwrap();
        assert!(Arc::ptr_eq(&same, &newer));
        assert_eq!(fixture.count(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn cached_keys_stay_valid_for_an_hour_while_the_issuer_is_unreachable() {
        let fixture = Fixture::new();
        for _ in 0..5 {
            let why = fixture.find(Wanted::Any, false).await.unwrap_err();
            assert!(why.to_string().ends_with("503 (unreachable)"), "{why}");
        }
        assert_eq!(fixture.count(), 1);
        tokio::time::advance(RETRY_PAUSE).await;
        let set = fixture.find(Wanted::Any, true).await.unwrap();
        tokio::time::advance(STALE_TIME_MAX - Duration::from_secs(1)).await;
        let usable = fixture.find(Wanted::Any, false).await.unwrap();
        assert!(Arc::ptr_eq(&usable, &set));
        tokio::time::advance(RETRY_PAUSE).await;
        assert!(fixture.find(Wanted::Any, false).await.is_err());
    }

    #[tokio::test]
    async fn the_cache_has_a_size_limit() {
        let fixture = Fixture::new();
        for number in 0..CACHED_MAX * 2 {
            fixture.sets.entry(&at(&format!("x{number}")));
        }
        assert!(fixture.sets.0.lock().len() <= CACHED_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_issuer_does_not_block_logins_with_a_cached_key() {
        let fixture = Fixture::new();
        let remote = at("x");
        let set = fixture.find(Wanted::Any, true).await.unwrap();
        for (age, wait) in [
            (RETRY_PAUSE, Duration::ZERO),
            (FRESH_TIME, REFRESH_WAIT_MAX),
        ] {
            tokio::time::advance(age).await;
            let unknown_key =
                fixture
                    .sets
                    .find(&remote, Wanted::NewerThan(&set), std::future::pending);
            let known_key = fixture
                .sets
                .find(&remote, Wanted::Any, std::future::pending);
            tokio::select! {
                biased;
                _ = unknown_key => unreachable!(),
                found = tokio::time::timeout(wait, known_key) => assert!(found.unwrap().is_ok()),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn refresh_from_a_slow_issuer_completes_in_the_background() {
        let fixture = Fixture::new();
        let remote = at("x");
        let old = fixture.find(Wanted::Any, true).await.unwrap();
        tokio::time::advance(FRESH_TIME).await;
        let slow = || async {
            tokio::time::sleep(REFRESH_WAIT_MAX * 2).await;
            Ok(KeySet {
                keys: Vec::new(),
                provider: None,
            })
        };
        let cached = fixture.sets.find(&remote, Wanted::Any, slow).await.unwrap();
        assert!(Arc::ptr_eq(&cached, &old));
        let newer = fixture.find(Wanted::NewerThan(&old), false).await.unwrap();
        assert!(!Arc::ptr_eq(&newer, &old));
    }
}
