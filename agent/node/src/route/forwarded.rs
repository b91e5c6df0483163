//! Reads that another agent answers: all reads on a client, and a server's reads for another datacenter.
//!
//! Identical blocking queries share one request, so that any number of watchers costs the servers as much as one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

use super::CALL_TIMEOUT;
use super::cache::{self, Cache};
use super::stale::LastFound;
use crate::bounded_cache::MemoryLimit;
use crate::{Caller, Consistency, Error, Found, ReadOptions, Reply, Route, Router};
use agent_rpc::Request;
use agent_state::Query;

/// A shared blocking query may end early or late by up to its wait time divided by this number. Consul's jitter is similar.
const TOLERANCE_FRACTION: u32 = 16;

/// Maximum number of concurrent whole-catalog reads on a client. The next constant is how long further reads wait. The limit
/// exists because each reply is one frame, which takes memory on both sides, and delays session renewals on the same connection.
const WHOLE_CATALOG_READS_MAX: usize = 2;
const WHOLE_CATALOG_WAIT_MAX: Duration = Duration::from_secs(30);

type PendingRead = BoxFuture<'static, Result<Arc<Reply>, Error>>;

/// The shared blocking queries and the cache of an agent.
pub(crate) struct ForwardedReads {
    /// The latest request in flight for each blocking query, with the time at which it will time out.
    in_flight: Mutex<BTreeMap<Key, (Instant, WeakShared<PendingRead>)>>,
    pub(super) cache: Cache,
    pub(super) last_found: LastFound,
    whole_catalog_reads: Arc<Semaphore>,
}

impl ForwardedReads {
    pub(super) fn new(memory_limit: MemoryLimit) -> Self {
        Self {
            in_flight: Mutex::default(),
            cache: cache::new(memory_limit),
            last_found: LastFound::default(),
            whole_catalog_reads: Arc::new(Semaphore::new(WHOLE_CATALOG_READS_MAX)),
        }
    }
}

/// Identifies a read by its datacenter, token, query and options, except for the wait time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(Option<Arc<str>>, Caller, Bytes);

impl Key {
    /// The size of the key in bytes. It depends on the caller's query and token, and so may be large.
    pub(super) fn bytes(&self) -> usize {
        let Self(datacenter, caller, read) = self;
        let secret = match caller {
            Caller::Agent => "",
            Caller::Token(secret) => secret,
        };
        datacenter.as_deref().map_or(0, str::len) + secret.len() + read.len()
    }
}

/// Removes a request's `in_flight` entry when the request completes, or its last waiter is dropped.
struct InFlight {
    router: Arc<Router>,
    key: Key,
    ends: Instant,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut all = self.router.forwarded.in_flight.lock();
        if all
            .get(&self.key)
            .is_some_and(|(ends, _)| *ends == self.ends)
        {
            all.remove(&self.key);
        }
    }
}

impl Route<'_> {
    /// Whether another agent answers the reads of this route.
    pub(super) fn forwards_reads(&self) -> bool {
        self.router.server.is_none() || self.scope.remote_datacenter.is_some()
    }

    pub(super) fn key_of(&self, query: &Query, options: &ReadOptions) -> Key {
        let options = ReadOptions {
            wait: Duration::ZERO,
            ..options.clone()
        };
        let read = Request::Read(query.clone(), options).encode();
        Key(
            self.scope.remote_datacenter.clone(),
            self.scope.caller.clone(),
            read,
        )
    }

    /// Sends a read to the servers, without sharing the request.
    pub(super) async fn read_from_servers(
        &self,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<Arc<Reply>, Error> {
        // The deadline applies to all attempts together.
        let until = Instant::now() + options.wait;
        let reply = match &self.scope.remote_datacenter {
            Some(datacenter) => {
                Box::pin(self.read_in_datacenter(datacenter, query, options, until)).await
            }
            None => {
                let attempt = || self.forward_read(query, options, until);
                self.router
                    .retry_local_read(until + CALL_TIMEOUT, attempt)
                    .await
            }
        };
        reply.map(Arc::new)
    }

    /// Sends a read to the servers. Identical blocking queries share one request. `consistent` queries never do, because the
    /// shared request's reply may have left the server before this read began.
    pub(super) fn read_forwarded<'r>(
        &'r self,
        query: &'r Query,
        options: &'r ReadOptions,
    ) -> BoxFuture<'r, Result<Found, Error>> {
        Box::pin(async move {
            if options.min_index > 0 && options.consistency != Consistency::Consistent {
                return self.read_shared(query, options).await.map(Found::from);
            }
            let mut permit = None;
            if options.min_index == 0
                && self.scope.remote_datacenter.is_none()
                && is_of_whole_catalog(query)
            {
                let turn = self
                    .router
                    .forwarded
                    .whole_catalog_reads
                    .clone()
                    .acquire_owned();
                permit = Box::pin(timeout(WHOLE_CATALOG_WAIT_MAX, turn))
                    .await
                    .map_err(|_| Error::Busy)?
                    .ok();
            }
            let mut found = Found::from(Box::pin(self.read_from_servers(query, options)).await?);
            found.permit = permit;
            Ok(found)
        })
    }

    async fn read_shared(&self, query: &Query, options: &ReadOptions) -> Result<Arc<Reply>, Error> {
        let until = Instant::now() + options.wait;
        let tolerance = options.wait / TOLERANCE_FRACTION;
        // The reply of a request that timed out without a change. It stays valid while the next request waits.
        let mut unchanged = None;
        loop {
            let latest_end = unchanged.is_none().then_some(until + tolerance);
            let (ends, request) = self.share_request(query, options, latest_end);
            let reply = match unchanged {
                None => request.await?,
                Some(unchanged) => timeout_at(until, request).await.unwrap_or(Ok(unchanged))?,
            };
            let now = Instant::now();
            // Allow a small tolerance, because servers measure the wait time in whole milliseconds.
            let has_timed_out =
                reply.index == options.min_index && now + Duration::from_millis(2) >= ends;
            if !has_timed_out || now + tolerance >= until {
                return Ok(reply);
            }
            unchanged = Some(reply);
        }
    }

    /// Shares an identical request in flight if it times out by `latest_end`, or else starts a new one. Also returns the
    /// request's deadline.
    fn share_request(
        &self,
        query: &Query,
        options: &ReadOptions,
        latest_end: Option<Instant>,
    ) -> (Instant, Shared<PendingRead>) {
        let key = self.key_of(query, options);
        let mut all = self.router.forwarded.in_flight.lock();
        if let Some((ends, request)) = all.get(&key)
            && latest_end.is_none_or(|latest| *ends <= latest)
            && let Some(request) = request.upgrade()
        {
            return (*ends, request);
        }
        let ends = Instant::now() + options.wait;
        let entry = InFlight {
            router: self.router.clone(),
            key: key.clone(),
            ends,
        };
        let scope = self.scope.clone();
        let query = query.clone();
        let options = options.clone();
        let request = async move {
            let route = entry.router.route(&scope);
            let reply = route.read_from_servers(&query, &options).await;
            drop(entry);
            reply
        };
        let request = request.boxed().shared();
        all.extend(request.downgrade().map(|weak| (key, (ends, weak))));
        (ends, request)
    }
}

/// Whether the answer has roughly one row per instance in the catalog.
fn is_of_whole_catalog(query: &Query) -> bool {
    match query {
        Query::Instances { .. } | Query::NodeInfos { node: None } => true,
        Query::StateChecks { state } => ["any", "passing"].contains(&state.as_str()),
        _ => false,
    }
}
