//! Routes a read: to this server's own state, to the leader, or to any server.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, FutureExt as _, ready};
use tokio::time::Instant;

use super::{CALL_TIMEOUT, CacheControl, read_index};
use crate::limits::Operation;
use crate::{Consistency, Error, Found, ReadOptions, Reply, Route};
use agent_gossip::Member;
use agent_rpc::{Answer, Call as _, Request, call};
use agent_state::Query;
use agent_state::queries::{FromAnswer, TypedQuery};

/// Time after the start of a blocking query within which a further attempt still waits for a change. It covers the servers that
/// refuse the query at once.
const RESUME_TIME_MAX: Duration = Duration::from_secs(1);

impl<'a> Route<'a> {
    /// See [`Node::read`](crate::Node::read).
    pub(crate) fn read<T: FromAnswer>(
        self,
        query: TypedQuery<T>,
        options: ReadOptions,
    ) -> impl Future<Output = Result<Reply<T>, Error>> + Send {
        self.read_untyped(query.into(), options)
            .map(|reply| reply?.typed())
    }

    /// As [`Route::read`], for code that passes on any query.
    pub(crate) fn read_untyped(
        self,
        query: Query,
        options: ReadOptions,
    ) -> impl Future<Output = Result<Reply, Error>> + Send {
        let found = match self.find_at_once(&query, &options) {
            Some(Ok(found)) if !found.is_large(&query) => {
                return Either::Left(ready(Ok(found.reply_here(&query))));
            }
            Some(Err(error)) => return Either::Left(ready(Err(error))),
            Some(Ok(large)) => Some(Box::new(large)),
            None => None,
        };
        // Boxed: 1.1 KB, which an immediate read does not need.
        Either::Right(Box::pin(async move {
            let found = match found {
                Some(found) => *found,
                None => self.find_later(&query, &options).await?,
            };
            Ok(found.reply(&query).await)
        }))
    }

    /// See [`Node::find`](crate::Node::find).
    pub(crate) fn find(
        self,
        query: &'a Query,
        options: &'a ReadOptions,
        cache: Option<CacheControl>,
    ) -> impl Future<Output = Result<Found, Error>> + Send + 'a {
        if let Some(control) = cache
            && self.forwards_reads()
        {
            return Either::Left(Box::pin(self.read_cached(query, options, control)));
        }
        Either::Right(match self.find_at_once(query, options) {
            Some(found) => Either::Left(ready(found)),
            None => Either::Right(Box::pin(self.find_later(query, options))),
        })
    }

    /// See [`Node::is_unchanged`](crate::Node::is_unchanged).
    pub(crate) fn is_unchanged(self, query: &Query, options: &ReadOptions, index: u64) -> bool {
        if self.router.limiter.rates.is_enabled() {
            return false;
        }
        self.server().is_some_and(|server| {
            !self.lacks_primary_token()
                && server.is_unchanged(&self.scope.caller, query, options, index)
        })
    }

    /// The result of a read that is refused, or that can be answered locally without waiting. `None` for other reads.
    fn find_at_once(&self, query: &Query, options: &ReadOptions) -> Option<Result<Found, Error>> {
        if let Err(refused) = self.check_rate_limit(|| Operation::of_query(query)) {
            return Some(Err(refused));
        }
        if matches!(query, Query::PreparedSearch(_)) {
            return None;
        }

        let server = self.local_server()?;
        if self.lacks_primary_token() {
            return None;
        }
        match server.read_at_once(&self.scope.caller, query, options)? {
            // Only the leader is sure to have a new token.
            Err(error)
                if options.consistency == Consistency::Stale
                    && (error.is_unknown_token() || error == Error::NoLeader) =>
            {
                None
            }
            found => Some(found),
        }
    }

    #[expect(
        clippy::manual_async_fn,
        reason = "it would keep its arguments twice, for as long as a blocking query waits"
    )]
    fn find_later(
        self,
        query: &'a Query,
        options: &'a ReadOptions,
    ) -> impl Future<Output = Result<Found, Error>> + Send + 'a {
        async move {
            let Some(server) = self.local_server() else {
                return self.read_forwarded(query, options).await;
            };
            self.fetch_primary_token().await;
            // The deadline applies to all attempts together.
            let until = Instant::now() + options.wait;
            if let Query::PreparedSearch(search) = query {
                return Box::pin(self.router.retry_while_leaderless(
                    until + CALL_TIMEOUT,
                    move || async move {
                        match self.search_prepared(server, search, options).await {
                            Err(Error::NoLeader) if !server.leads() => {
                                self.find_at_leader(query, options, until).await
                            }
                            reply => reply.map(|reply| Found::from(Arc::new(reply))),
                        }
                    },
                ))
                .await;
            }

            if options.consistency == Consistency::Stale {
                self.catch_up_for_token().await;
                let caller = &self.scope.caller;
                if let Some(found) = server.read_stale(caller, query, options, until).await {
                    return found;
                }
            }

            self.router
                .retry_local_read(until + CALL_TIMEOUT, || async move {
                    let until = self.end_of_attempt(options, until);
                    if server.leads() {
                        server.read(&self.scope.caller, query, options, until).await
                    } else if read_index::is_worthwhile(query, options) {
                        Box::pin(self.read_as_follower(server, query, options, until)).await
                    } else {
                        Box::pin(self.find_at_leader(query, options, until)).await
                    }
                })
                .await
        }
    }

    /// Forwards a read of this server to the leader.
    pub(super) async fn find_at_leader(
        &self,
        query: &Query,
        options: &ReadOptions,
        until: Instant,
    ) -> Result<Found, Error> {
        let reply = self.forward_read(query, options, until).await?;
        Ok(Arc::new(reply).into())
    }

    /// Forwards a read to another server, which waits for a change until `until`.
    pub(super) async fn forward_read(
        &self,
        query: &Query,
        options: &ReadOptions,
        until: Instant,
    ) -> Result<Reply, Error> {
        let any_server = options.consistency == Consistency::Stale && options.max_stale.is_none();
        if self.router.server.is_none() && any_server {
            return Box::pin(self.read_preferring_current(query, options, until)).await;
        }
        let request = self.read_request(query, options, until);
        let response = self.ask_leader(&request, until + CALL_TIMEOUT).await;
        call::Read::result(response)
    }

    /// The request for one attempt of a read that ends at `until`.
    pub(super) fn read_request(
        &self,
        query: &Query,
        options: &ReadOptions,
        until: Instant,
    ) -> Request {
        let end = self.end_of_attempt(options, until);
        let options = ReadOptions {
            wait: end.saturating_duration_since(Instant::now()),
            ..options.clone()
        };
        Request::Read(query.clone(), options)
    }

    /// The time until which one attempt of a read may wait for a change.
    ///
    /// With ACLs, a blocking query that is repeated after a failure returns at once. A change of permissions does not raise the
    /// query's index, so a server notices only the changes that it applies while the query waits there.
    fn end_of_attempt(&self, options: &ReadOptions, until: Instant) -> Instant {
        if options.min_index == 0 {
            return until;
        }

        let now = Instant::now();
        let waited = options
            .wait
            .saturating_sub(until.saturating_duration_since(now));
        let has_acls = |server: &Arc<Member>| server.tags.get("acls") == Some("1");
        if waited > RESUME_TIME_MAX && self.router.membership.servers().iter().any(has_acls) {
            until.min(now)
        } else {
            until
        }
    }
}

/// Wraps the reply to a read.
pub(crate) fn read_answer(reply: Reply) -> Answer {
    if reply.filtered {
        Answer::Filtered(Box::new(reply))
    } else {
        Answer::Read(Box::new(reply))
    }
}
