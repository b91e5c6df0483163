//! The agent cache, for `?cached` and `dns_config.use_cache`.
//!
//! Each entry has a task that keeps it up to date with a blocking query. While no server with a leader answers, the
//! entry keeps its last result, and its age grows.

mod known;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::CALL_TIMEOUT;
use super::forwarded::Key;
use super::stale::{is_current, only_current};
use crate::bounded_cache::{BoundedCache, MemoryLimit, Reservation};
use crate::limits::Operation;
use crate::{Error, Found, LimitedBy, ReadOptions, Reply, Route, Scope};
use agent_env::Backoff;
use agent_state::Query;
use known::Known;

/// Maximum number of entries.
const ENTRIES_MAX: usize = 4096;

/// Maximum size of a cached query, including its token. The server also keeps copies of the query while the entry exists.
const KEY_BYTES_MAX: usize = 2048;

/// Time without a read after which an entry is dropped. Consul's value.
const UNUSED_TIME_MAX: Duration = Duration::from_secs(72 * 3600);

/// Time limit of the blocking queries that refresh an entry. Consul's value.
const REFRESH_WAIT: Duration = Duration::from_secs(600);

/// How long a refresh waits before it checks once that the result is still current. A server only notices a change of the token's
/// permissions while a query is waiting there, so a change between two refreshes would otherwise be missed for [`REFRESH_WAIT`].
const RECHECK_DELAY: Duration = Duration::from_secs(30);

/// Refresh interval while no server has a leader. A server may still have newer data than the entry.
const OUTAGE_REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// Pauses after a refresh that has failed, or has returned without a change.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// Limits on the age of cached results that a read accepts, in seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CacheControl {
    /// The age at which the cache is bypassed and the servers are queried.
    pub max_age: Option<u32>,
    /// The age up to which the cached result is still used if the servers cannot be queried.
    pub stale_if_error: Option<u32>,
}

/// The agent cache.
pub(super) type Cache = BoundedCache<Key, Entry>;

pub(super) struct Entry {
    /// The channel closes when the refresh task ends.
    state: watch::Receiver<State>,
    /// The memory of the result. Rows that are shared with other entries count in full, because any entry may outlive the others.
    memory: Mutex<Option<Reservation>>,
    _refresh: AbortOnDropHandle<()>,
}

#[derive(Clone)]
enum State {
    Loading,
    Known(Known),
    /// The first read failed, or the token may no longer read the result. The entry has been removed from the cache.
    Failed(Error),
}

pub(super) fn new(memory_limit: MemoryLimit) -> Cache {
    Cache::new(UNUSED_TIME_MAX)
        .with_entries_max(ENTRIES_MAX)
        .with_memory_limit(memory_limit)
}

impl Cache {
    /// The entry that `state` belongs to, unless it has left the cache.
    fn entry_of(&self, key: &Key, state: &watch::Sender<State>) -> Option<Arc<Entry>> {
        self.peek(key..=key)
            .filter(|entry| entry.state.same_channel(&state.subscribe()))
    }

    /// Reserves memory for the new result of an entry. Returns whether there is enough.
    fn resize_entry(&self, key: &Key, state: &watch::Sender<State>, bytes: usize) -> bool {
        self.entry_of(key, state).is_some_and(|entry| {
            let mut memory = entry.memory.lock();
            // Release the memory of the previous result first.
            *memory = None;
            *memory = self.reserve(bytes);
            memory.is_some()
        })
    }

    /// Removes an entry from the cache, and gives its readers a last state.
    fn close_entry(&self, key: &Key, state: watch::Sender<State>, last: State) {
        if let Some(entry) = self.entry_of(key, &state) {
            self.remove(key, &entry);
        }
        state.send_replace(last);
    }
}

#[cfg(test)]
impl crate::Router {
    /// Reserves all free memory of the agent cache.
    pub(crate) fn exhaust_cache(&self) -> Vec<Reservation> {
        let sizes = (0..32).rev().map(|bit| 1 << bit);
        sizes
            .filter_map(|bytes| self.forwarded.cache.reserve(bytes))
            .collect()
    }
}

impl Route<'_> {
    /// Reads through the agent cache. A blocking query waits for the entry to change.
    pub(super) async fn read_cached(
        self,
        query: &Query,
        options: &ReadOptions,
        control: CacheControl,
    ) -> Result<Found, Error> {
        let Some(entry) = self.cache_entry(query)? else {
            return self.read_forwarded(query, options).await;
        };
        let mut changes = entry.state.clone();
        let refilterings = match &*changes.borrow() {
            State::Known(known) => known.refilterings,
            State::Loading | State::Failed(_) => 0,
        };
        let has_result = |state: &State| match state {
            State::Loading => false,
            State::Known(known) => {
                known.reply.index > options.min_index || known.refilterings > refilterings
            }
            State::Failed(_) => true,
        };
        let is_hit = has_result(&changes.borrow());

        let until = Instant::now() + options.wait;
        let is_closed = matches!(
            timeout_at(until, changes.wait_for(has_result)).await,
            Ok(Err(_))
        );
        if is_closed {
            // The cache has no memory for the result, so wait at a server instead.
            drop((entry, changes));
            return Box::pin(async move {
                let options = ReadOptions {
                    wait: until.saturating_duration_since(Instant::now()),
                    ..options.clone()
                };
                self.read_forwarded(query, &options).await
            })
            .await;
        }

        // This wait fails only when the node shuts down.
        let loaded = changes
            .wait_for(|state| !matches!(state, State::Loading))
            .await
            .map(|state| state.clone());
        let known = match loaded {
            Ok(State::Known(known)) => known,
            Ok(State::Failed(error)) => return Err(error),
            Ok(State::Loading) | Err(_) => return Err(Error::ShuttingDown),
        };

        let age = known.age(Instant::now());
        if options.max_stale.is_some_and(|max| age > max) {
            let options = ReadOptions {
                min_index: 0,
                wait: Duration::ZERO,
                ..options.clone()
            };
            return Box::pin(self.read_from_servers(query, &options))
                .await
                .map(Found::from);
        }

        let is_below = |seconds: u32| age < Duration::from_secs(seconds.into());
        // Serve the stale result if the refresh has already failed: another attempt would block each request for
        // `rpc_hold_timeout`.
        let may_serve_stale = !known.is_current() && control.stale_if_error.is_some_and(is_below);
        if is_hit && !may_serve_stale && !control.max_age.is_none_or(is_below) {
            match Box::pin(self.read_from_servers(query, options)).await {
                Ok(fresh) => return Ok(fresh.into()),
                Err(error @ Error::Denied(_)) => return Err(error),
                Err(error) if !control.stale_if_error.is_some_and(is_below) => return Err(error),
                Err(_) => {}
            }
        }

        let mut found = Found::from(known.reply.clone());
        if !known.is_current() {
            found.known_leader = false;
            found.last_contact = age;
        }
        found.cache_age = is_hit.then_some(age);
        Ok(found)
    }

    /// The entry for a query, which is created if necessary; `None` if the query is too long.
    fn cache_entry(&self, query: &Query) -> Result<Option<Arc<Entry>>, Error> {
        let key = self.key_of(query, &ReadOptions::default());
        let cache = &self.router.forwarded.cache;
        if let Some(entry) = cache.get(&key) {
            return Ok(Some(entry));
        }
        self.check_rate_limit(|| Operation::of_query(query))?;
        if key.bytes() > KEY_BYTES_MAX {
            return Ok(None);
        }

        let create = || self.start_entry(key.clone(), query.clone());
        Ok(Some(cache.get_or_insert_with(key.clone(), create)))
    }

    fn start_entry(&self, key: Key, query: Query) -> Entry {
        let (sender, state) = watch::channel(State::Loading);
        let router = self.router.clone();
        let scope = Scope {
            is_cached: true,
            ..self.scope.clone()
        };
        let refresh = async move { router.route(&scope).refresh(&key, &query, sender).await };
        Entry {
            state,
            memory: Mutex::default(),
            _refresh: AbortOnDropHandle::new(tokio::spawn(self.router.env.threads.pooled(refresh))),
        }
    }

    /// Keeps an entry up to date until it is evicted, its token is denied, or there is no memory for its result.
    async fn refresh(self, key: &Key, query: &Query, state: watch::Sender<State>) {
        let cache = &self.router.forwarded.cache;
        let mut pauses = PAUSES;
        let mut known: Option<Known> = None;
        // Refreshes bypass rate limits. A refused refresh would keep a failed instance or a deleted intention in the cache.
        let mut unlimited = self.scope.clone();
        unlimited.limited_by = LimitedBy::Nobody;
        loop {
            let route = known.as_ref().map_or(self, |_| self.with(&unlimited));
            let read = tokio::select! {
                biased;
                read = route.read_for_entry(query, known.as_ref(), REFRESH_WAIT) => read,
                read = route.recheck(query, known.as_ref()) => read,
            };
            let now = Instant::now();
            let next = match (read, &known) {
                (Ok(reply), known) => Known::after_reply(known.as_ref(), reply, now),
                (Err(error @ Error::Denied(_)), _) | (Err(error), None) => {
                    return cache.close_entry(key, state, State::Failed(error));
                }
                (Err(_), Some(known)) => known.after_failure(now),
            };

            let was_current = known.as_ref().is_some_and(Known::is_current);
            let is_current = next.is_current();
            let has_changed = known.is_none_or(|known| {
                known.reply.index != next.reply.index || known.refilterings != next.refilterings
            });
            if has_changed && !cache.resize_entry(key, &state, next.bytes()) {
                return cache.close_entry(key, state, State::Known(next));
            }
            state.send_replace(State::Known(next.clone()));
            known = Some(next);

            if is_current && has_changed {
                pauses.reset();
            } else if is_current || was_current || self.scope.remote_datacenter.is_some() {
                sleep(pauses.next_pause(&*self.router.env.random)).await;
            } else {
                let _ = timeout(OUTAGE_REFRESH_INTERVAL, self.wait_for_current_server()).await;
            }
        }
    }

    /// Reads the result once more after [`RECHECK_DELAY`]. Returns only if that fails, or if ACLs now filter it differently.
    async fn recheck(&self, query: &Query, known: Option<&Known>) -> Result<Arc<Reply>, Error> {
        if let Some(known) = known {
            sleep(RECHECK_DELAY).await;
            // A short blocking query transfers only the changes of a list. Boxed, to keep the task of every entry small.
            let read = self.read_for_entry(query, Some(known), Duration::from_millis(1));
            let reply = Box::pin(read).await?;
            if known.is_refiltered_by(&reply) {
                return Ok(reply);
            }
        }
        std::future::pending().await
    }

    /// Fetches the next result of an entry. If the entry is up to date, sends a blocking query to a server that has a leader.
    async fn read_for_entry(
        &self,
        query: &Query,
        known: Option<&Known>,
        wait: Duration,
    ) -> Result<Arc<Reply>, Error> {
        let min_index = known.filter(|known| known.is_current());
        let min_index = min_index.map_or(0, |known| known.reply.index);
        // Use a stale read, as Consul does, because the result is cached for a while anyway.
        let options = ReadOptions::stale_after(min_index, wait);
        let reply = match (min_index, &self.scope.remote_datacenter) {
            (0, None) => self.read_from_servers(query, &options).await?,
            (0, Some(_)) if known.is_none() => self.read_from_servers(query, &options).await?,
            (_, Some(_)) => {
                self.read_from_servers(query, &only_current(&options))
                    .await?
            }
            (_, None) => {
                let until = Instant::now() + options.wait;
                let options = only_current(&options);
                let read = self.read_from_any(query, &options, until, until + CALL_TIMEOUT);
                Arc::new(read.await?)
            }
        };
        // If the index went backwards, ask the leader: only it can distinguish a rolled-back cluster from a lagging server.
        match known {
            Some(known) if is_current(&reply) && reply.index < known.reply.index => {
                self.read_from_servers(query, &ReadOptions::default()).await
            }
            _ => Ok(reply),
        }
    }
}
