//! Blocking queries and consistency modes: the query parameters that all reads share.

use std::time::Duration;

use super::error::Error;
use super::request::Params;
use super::{Context, Settings};
use agent_env::Random;
use agent_node::translate;
use agent_node::{self as node, CacheControl, Consistency, Found, ReadOptions, Reply};
use agent_state::queries::{FromAnswer, TypedQuery};
use agent_state::{Answer, Mergeable, Query};
use agent_types::duration;

mod headers;

use headers::has_effective;
pub(super) use headers::{
    BodyMeta, FILTERED_BY_ACLS, Headers, INDEX, effective, mark_filtered, set_leader_headers,
};

/// The options of one read, derived from the request's parameters and the agent's settings.
pub(super) struct Read {
    options: ReadOptions,
    /// Set for `?cached`, if the endpoint supports it.
    cache: Option<CacheControl>,
    /// Whether the response has `X-Consul-Effective-Consistency`.
    has_effective: bool,
}

impl Read {
    /// Parses the read options of a request.
    ///
    /// # Errors
    /// 400 for invalid parameters.
    pub(super) fn new(context: &Context, params: &Params, query: &Query) -> Result<Self, Error> {
        let settings = context.settings();
        check_scope(params)?;
        let mut read = Self {
            options: options(settings, context.random(), params)?,
            cache: None,
            has_effective: has_effective(query),
        };
        if is_cached(query) {
            // As in Consul, these cache entries are refreshed in the background, so a client agent ignores `Cache-Control` and
            // never expires them.
            let control = if settings.server {
                params.cache_control
            } else {
                CacheControl::default()
            };
            read.use_cache(context, params, control);
        }

        let options = &mut read.options;
        let may_be_old = settings.discovery_max_stale;
        if !may_be_old.is_zero()
            && options.consistency == Consistency::Default
            && query.is_of_catalog()
            && !params.has("leader")
        {
            options.consistency = Consistency::Stale;
            // `?cached` asks for the last known result, whatever its age.
            options.max_stale = read.cache.is_none().then_some(may_be_old);
        }
        Ok(read)
    }

    /// A read for a prepared query, which ignores `?index=` and `?wait=`.
    ///
    /// # Errors
    /// 400 for invalid parameters.
    pub(super) fn for_prepared_query(context: &Context, params: &Params) -> Result<Self, Error> {
        let mut read = Self {
            options: options_without_wait(context, params)?,
            cache: None,
            has_effective: true,
        };
        read.use_cache(context, params, params.cache_control);
        Ok(read)
    }

    fn use_cache(&mut self, context: &Context, params: &Params, control: CacheControl) {
        if !(context.settings().use_cache && params.has("cached")) {
            return;
        }
        self.cache = Some(control);
        if has_own_state(context) && self.options.consistency == Consistency::Default {
            // A server uses its own state as the cache, and the time since the last leader contact counts as the entry's age.
            // While that age is within `stale-if-error`, the server does not try to reach the leader, because it has no contact
            // with the leader anyway.
            self.options.consistency = Consistency::Stale;
            let seconds = control
                .max_age
                .map(|age| age.max(control.stale_if_error.unwrap_or(0)));
            self.options.max_stale = seconds.map(|seconds| Duration::from_secs(seconds.into()));
        }
    }

    /// Whether the request has `?index=`.
    pub(super) fn blocks(&self) -> bool {
        self.options.min_index > 0
    }

    pub(super) fn consistency(&self) -> Consistency {
        self.options.consistency
    }

    /// Waits until the query can be answered. The shutdown ends the wait like a timeout, also if the query waits at another agent.
    pub(super) async fn find(
        &self,
        context: &Context,
        query: &Query,
    ) -> Result<Found, node::Error> {
        if self.blocks() {
            tokio::select! {
                biased;
                found = context.node().find(query, &self.options, self.cache) => return found,
                () = context.shutdown().cancelled() => {}
            }
        }

        let options = ReadOptions {
            wait: Duration::ZERO,
            ..self.options.clone()
        };
        context.node().find(query, &options, self.cache).await
    }

    /// Builds the answer and the response headers from a result of [`Read::find`].
    pub(super) async fn answer<T: FromAnswer>(
        &self,
        context: &Context,
        found: Found,
        query: &TypedQuery<T>,
    ) -> Result<(T, Headers), Error> {
        if found.is_large(query.query()) {
            agent_env::move_to_pool().await;
        }

        let headers = self.headers(context, &found, 0);
        let mut reply = found.reply_here(query.query());
        let headers = Headers {
            index: reply.index.max(1),
            ..headers.filtered(context, reply.filtered)
        };
        reply.answer = translated(context, reply.answer);
        Ok((reply.typed()?.answer, headers))
    }

    /// Builds the response headers for a result with this index.
    pub(super) fn headers(&self, context: &Context, found: &Found, index: u64) -> Headers {
        let is_own = has_own_state(context) && self.options.consistency == Consistency::Stale;
        let age = if is_own {
            Some(found.last_contact)
        } else {
            found.cache_age
        };
        Headers {
            has_effective: self.has_effective,
            cached: self
                .cache
                .map(|_| (age.is_some(), age.unwrap_or_default().as_secs())),
            translated: context.settings().translate_wan_addrs,
            ..Headers::new(
                index,
                found.known_leader,
                found.last_contact,
                self.options.consistency,
            )
        }
    }
}

fn has_own_state(context: &Context) -> bool {
    context.settings().server && !context.is_remote_datacenter()
}

/// Translates the addresses in an answer to WAN addresses, if that is enabled and the answer is from another datacenter.
pub(super) fn translated(context: &Context, mut answer: Answer) -> Answer {
    if context.settings().translate_wan_addrs && context.is_remote_datacenter() {
        translate::to_wan(&mut answer);
    }
    answer
}

/// Reads from the node. Blocks if the request has `?index=`.
pub(super) async fn read<T: FromAnswer>(
    context: &Context,
    params: &Params,
    query: &TypedQuery<T>,
) -> Result<(T, Headers), Error> {
    let read = Read::new(context, params, query.query())?;
    let found = read.find(context, query.query()).await?;
    read.answer(context, found, query).await
}

/// Like [`read`], but derives the result from this agent's last answer to `known` if no leader answers `query`.
pub(super) async fn read_or_last_known<T: FromAnswer, K: FromAnswer>(
    context: &Context,
    params: &Params,
    query: &TypedQuery<T>,
    known: &TypedQuery<K>,
    derive: impl FnOnce(K) -> T,
) -> Result<(T, Headers), Error> {
    let mut cached = Read::new(context, params, known.query())?;
    if cached.consistency() != Consistency::Default || !context.settings().use_cache {
        return read(context, params, query).await;
    }

    cached.cache = Some(CacheControl::default());
    cached.options.consistency = Consistency::Stale;
    let asks_leader = if cached.blocks() {
        false
    } else if has_own_state(context) {
        context.node().route().leader_address().await?.is_some()
    } else {
        // This read also keeps the entry in the cache, so that it is available during an outage. Only the first lookup reaches
        // the servers.
        cached.find(context, known.query()).await?.known_leader
    };

    // Prefer the leader, because the cache may lack a write that the caller has just made.
    if asks_leader {
        match read(context, params, query).await {
            Err(error)
                if error.status.is_server_error()
                    || error.status == hyper::StatusCode::TOO_MANY_REQUESTS => {}
            result => return result,
        }
    }

    let found = cached.find(context, known.query()).await?;
    let (answer, headers) = cached.answer(context, found, known).await?;
    Ok((derive(answer), headers))
}

/// Refuses `?ns=` and `?partition=`, which need Consul Enterprise.
///
/// # Errors
/// 400 with Consul's text.
pub(super) fn check_scope(params: &Params) -> Result<(), Error> {
    for (name, what) in [("ns", "Namespaces"), ("partition", "Partitions")] {
        if params.non_empty(name).is_some() {
            return Err(Error::bad_request(format!(
                "Invalid query parameter: \"{name}\" - {what} are a Consul Enterprise feature"
            )));
        }
    }
    Ok(())
}

/// The reply to a query that never blocks, and its consistency mode: `?index=` and `?wait=` are ignored.
pub(super) async fn reply_now<T: FromAnswer>(
    context: &Context,
    params: &Params,
    query: TypedQuery<T>,
) -> Result<(Reply<T>, Consistency), Error> {
    let options = options_without_wait(context, params)?;
    let consistency = options.consistency;
    Ok((context.node().read(query, options).await?, consistency))
}

fn options_without_wait(context: &Context, params: &Params) -> Result<ReadOptions, Error> {
    let mut options = options(context.settings(), context.random(), params)?;
    options.min_index = 0;
    options.wait = Duration::ZERO;
    Ok(options)
}

/// Reads more data for a response, without blocking.
///
/// Uses the consistency mode of the first read, so that this read does not miss data that the first one found.
pub(super) async fn read_now<T: FromAnswer>(
    context: &Context,
    params: &Params,
    query: TypedQuery<T>,
) -> Result<T, Error> {
    let (reply, _) = reply_now(context, params, query).await?;
    Ok(reply.answer)
}

/// The read options from `?stale`, `?consistent`, `?max_stale=`, `?index=` and `?wait=`.
pub(super) fn options(
    settings: &Settings,
    random: &dyn Random,
    params: &Params,
) -> Result<ReadOptions, Error> {
    let max_stale = match params.non_empty("max_stale") {
        None => None,
        Some(text) => Some(
            duration::parse(text)
                .map_err(|_| Error::bad_request(format!("Invalid max_stale value {text:?}")))?,
        ),
    };

    let stale = params.has("stale") || max_stale.is_some();
    let consistent = params.has("consistent");
    if consistent && (stale || params.has("cached")) {
        let other = if stale { "stale" } else { "cached" };
        return Err(Error::bad_request(format!(
            "Cannot specify ?{other} with ?consistent, conflicting semantics."
        )));
    }

    let consistency = match (stale, consistent) {
        (true, _) => Consistency::Stale,
        (_, true) => Consistency::Consistent,
        _ => Consistency::Default,
    };
    let (min_index, wait) = wait(settings, random, params, false)?;
    Ok(ReadOptions {
        consistency,
        min_index,
        wait,
        max_stale,
    })
}

/// Returns the index that a blocking query waits for, and its maximum wait time including jitter.
///
/// Without `?index=` the wait time is zero, unless `always` is set.
pub(super) fn wait(
    settings: &Settings,
    random: &dyn Random,
    params: &Params,
    always: bool,
) -> Result<(u64, Duration), Error> {
    let wait = requested_wait(settings, params)?;
    let min_index = match params.non_empty("index") {
        None => 0,
        Some(text) => {
            super::request::parse_u64(text).map_err(|_| Error::bad_request("Invalid index"))?
        }
    };
    if min_index == 0 && !always {
        return Ok((0, Duration::ZERO));
    }
    // Jitter: queries that started together should not time out together.
    Ok((min_index, wait + random.time_below(wait / JITTER_FRACTION)))
}

/// The maximum wait time of a blocking query, without jitter.
pub(super) fn requested_wait(settings: &Settings, params: &Params) -> Result<Duration, Error> {
    let requested = match params.non_empty("wait") {
        None => Duration::ZERO,
        Some(text) => duration::parse(text).map_err(|_| Error::bad_request("Invalid wait time"))?,
    };
    Ok(if requested.is_zero() {
        settings.default_query_time
    } else {
        requested.min(settings.max_query_time)
    })
}

/// The maximum jitter of a blocking query is its wait time divided by this number, as in Consul.
const JITTER_FRACTION: u32 = 16;

/// Whether Consul's agents cache this read for `?cached`.
fn is_cached(query: &Query) -> bool {
    match query {
        Query::Merged(query) => !matches!(query, Mergeable::Node { .. }),
        Query::Services { .. }
        | Query::Instances { .. }
        | Query::ServiceNodes { .. }
        | Query::ServiceHealth { .. }
        | Query::MeshHealth { .. }
        | Query::IngressHealth { .. }
        | Query::Chain(_) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::settings;

    /// A random source that always returns the largest number.
    struct Most;

    impl Random for Most {
        fn next_u64(&self) -> u64 {
            u64::MAX
        }
    }

    fn parse(query: &str) -> Result<ReadOptions, Error> {
        options(&settings(), &Most, &Params::parse(query))
    }

    fn refused(query: &str) -> String {
        let error = parse(query).unwrap_err();
        assert_eq!(error.status, hyper::StatusCode::BAD_REQUEST);
        error.text.into_owned()
    }

    #[test]
    fn wait_time_uses_consuls_default_maximum_and_jitter() {
        let wait = |query: &str| parse(query).unwrap().wait;
        let with_jitter = |seconds: u64| {
            let most = Duration::from_secs(seconds) + Duration::from_secs(seconds) / 16;
            most - Duration::from_micros(1)
        };
        assert_eq!(wait("index=5"), with_jitter(300));
        assert_eq!(wait("index=5&wait=0"), with_jitter(300));
        assert_eq!(wait("index=5&wait="), with_jitter(300));
        assert_eq!(wait("index=5&wait=32s"), with_jitter(32));
        assert_eq!(wait("index=5&wait=11m"), with_jitter(600));
        // Index 0 never waits.
        assert_eq!(wait("wait=10s"), Duration::ZERO);
        assert_eq!(parse("index=0&wait=10s").unwrap().min_index, 0);
        assert_eq!(parse("index=7").unwrap().min_index, 7);
    }

    #[test]
    fn invalid_read_parameters_are_refused() {
        assert_eq!(refused("index=x"), "Invalid index");
        assert_eq!(refused("index=-1"), "Invalid index");
        assert_eq!(refused("wait=5"), "Invalid wait time");
        assert_eq!(refused("wait=abc&index=1"), "Invalid wait time");
        assert_eq!(refused("wait=-5s&index=1"), "Invalid wait time");
        assert_eq!(refused("max_stale=x"), "Invalid max_stale value \"x\"");
        assert_eq!(
            refused("stale&consistent"),
            "Cannot specify ?stale with ?consistent, conflicting semantics."
        );
        assert_eq!(
            refused("max_stale=5s&consistent"),
            "Cannot specify ?stale with ?consistent, conflicting semantics."
        );
        assert_eq!(
            refused("cached&consistent"),
            "Cannot specify ?cached with ?consistent, conflicting semantics."
        );
    }

    #[test]
    fn stale_and_consistent_parameters_select_the_mode_regardless_of_their_value() {
        let consistency = |query: &str| parse(query).unwrap().consistency;
        assert_eq!(consistency(""), Consistency::Default);
        assert_eq!(consistency("leader"), Consistency::Default);
        assert_eq!(consistency("stale"), Consistency::Stale);
        assert_eq!(consistency("stale=false"), Consistency::Stale);
        assert_eq!(consistency("consistent"), Consistency::Consistent);
        let options = parse("max_stale=10s").unwrap();
        assert_eq!(options.consistency, Consistency::Stale);
        assert_eq!(options.max_stale, Some(Duration::from_secs(10)));
    }

    #[test]
    fn namespaces_and_partitions_are_refused() {
        let check = |query: &str| check_scope(&Params::parse(query));
        assert_eq!(check("dc=dc1"), Ok(()));
        assert_eq!(
            check("ns=x"),
            Err(Error::bad_request(
                "Invalid query parameter: \"ns\" - Namespaces are a Consul Enterprise feature"
            ))
        );
        assert_eq!(
            check("partition=x"),
            Err(Error::bad_request(
                "Invalid query parameter: \"partition\" - Partitions are a Consul Enterprise feature"
            ))
        );
    }
}
