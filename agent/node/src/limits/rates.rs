//! Rate limits for two kinds of requests: those that this server answers (`limits.request_limits`, or the `rate-limit` config
//! entry), and those that this agent sends to servers (`limits.rpc_rate`). Both limits are off by default, and then cost one
//! pointer check per request.
//!
//! Raft and gossip are never limited: they have their own connections and code.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::source_rates::SourceRates;
use crate::Error;
use crate::limits::{Bucket, Operation, ServerRate, operation_name};
use agent_config::{self as config, CallLimit, Config, RequestLimits, RequestMode};
use agent_entries::rate_limit::{LimitedClient, RateLimit};
use agent_entries::source_limit::SourceLimit;
use agent_metrics::{Counter, Metrics};

/// Maximum number of log lines per second about requests over a limit. Further requests are only counted, so that a flood does
/// not fill the log. Consul buffers the same number for a slow log writer.
const LOG_LINES_PER_SECOND: f64 = 100.0;

/// The rate limits of an agent.
pub(crate) struct Rates {
    /// Limits of requests that a server answers; empty if disabled.
    requests: ArcSwapOption<Requests>,
    /// The settings that `requests` are made from.
    settings: Mutex<RequestSettings>,
    /// Limits of the requests of each client agent; empty without such config entries.
    by_source: ArcSwapOption<SourceRates>,
    /// Per-token and per-address limits; empty if there are none.
    by_client: ArcSwapOption<BTreeMap<LimitedClient, Mutex<Bucket>>>,
    /// Limit of requests that the agent sends to servers; empty if disabled.
    calls: ArcSwapOption<Calls>,
    log_lines: Mutex<Bucket>,
    metrics: Arc<Metrics>,
    made_calls: Counter,
    exceeded_calls: Counter,
    pub(crate) failed_calls: Counter,
}

/// The sources of the limits on requests that a server answers.
#[derive(Default)]
struct RequestSettings {
    /// `limits.request_limits`; `None` if disabled.
    config: Option<RequestLimits>,
    /// The `rate-limit` config entry; `None` unless it has priority.
    entry: Option<RateLimit>,
}

/// The limits that are in force.
#[derive(Debug, Clone, PartialEq)]
struct Limits {
    rates: RequestLimits,
    /// Names of operations that are not limited.
    excluded: BTreeSet<&'static str>,
}

impl RequestSettings {
    /// Chooses the limits. Those of the config entry replace the configured ones.
    fn in_force(&self) -> Option<Limits> {
        let Some(entry) = &self.entry else {
            return self.config.map(|rates| Limits {
                rates,
                excluded: BTreeSet::new(),
            });
        };
        let rates = RequestLimits {
            mode: RequestMode::Enforcing,
            read_rate: entry.read_rate,
            write_rate: entry.write_rate,
        };
        let excluded = entry.excluded.iter();
        let excluded = excluded.filter_map(|name| operation_name(name)).collect();
        Some(Limits { rates, excluded })
    }
}

struct Requests {
    limits: Limits,
    reads: Option<Mutex<Bucket>>,
    writes: Option<Mutex<Bucket>>,
    recoveries: Option<Mutex<Bucket>>,
}

struct Calls {
    limit: CallLimit,
    bucket: Mutex<Bucket>,
}

impl Requests {
    fn new(limits: Limits) -> Self {
        let bucket = |rate: Option<f64>| rate.map(Bucket::with_ten_second_burst).map(Mutex::new);
        Self {
            reads: bucket(limits.rates.read_rate),
            recoveries: bucket(limits.rates.write_rate),
            writes: bucket(limits.rates.write_rate),
            limits,
        }
    }
}

/// A request over a limit.
#[derive(Debug, Clone, Copy)]
struct Exceeded {
    operation: Operation,
    /// Name of the limit.
    limit: &'static str,
    mode: RequestMode,
    /// The address of the agent that sent the request; `None` for a request to this agent's own API.
    from: Option<SocketAddr>,
}

/// Result of the check of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Within,
    /// The request exceeds the limit with this name.
    Over(&'static str),
}

impl Requests {
    fn check(&self, operation: Operation, now: Instant) -> Verdict {
        let (bucket, name) = match operation.rules().rate {
            Some(ServerRate::Read) => (&self.reads, "global/read"),
            Some(ServerRate::Write) => (&self.writes, "global/write"),
            Some(ServerRate::Recovery) => (&self.recoveries, "global/write"),
            None => return Verdict::Within,
        };
        match bucket {
            Some(_) if self.limits.excluded.contains(operation.name) => Verdict::Within,
            Some(bucket) if !take(bucket, now) => Verdict::Over(name),
            _ => Verdict::Within,
        }
    }
}

impl Rates {
    pub(crate) fn new(config: &Config, metrics: &Arc<Metrics>) -> Self {
        let rates = Self::unlimited(metrics);
        rates.reload(config);
        rates
    }

    fn unlimited(metrics: &Arc<Metrics>) -> Self {
        Self {
            requests: ArcSwapOption::empty(),
            settings: Mutex::default(),
            by_source: ArcSwapOption::empty(),
            by_client: ArcSwapOption::empty(),
            calls: ArcSwapOption::empty(),
            log_lines: Mutex::new(Bucket::new(LOG_LINES_PER_SECOND, LOG_LINES_PER_SECOND)),
            metrics: metrics.clone(),
            made_calls: metrics.counter("client.rpc", &[]),
            exceeded_calls: metrics.counter("client.rpc.exceeded", &[]),
            failed_calls: metrics.counter("client.rpc.failed", &[]),
        }
    }

    /// Applies the limits of a new configuration. A limit that has not changed keeps its token bucket, so that a reload does not
    /// refill it.
    pub(crate) fn reload(&self, config: &Config) {
        self.set_limits(config.server, config.rates);
    }

    fn set_limits(&self, server: bool, rates: config::Rates) {
        let config::Rates { requests, calls } = rates;
        let is_limited = server && requests.mode != RequestMode::Disabled;
        self.change_settings(|settings| settings.config = is_limited.then_some(requests));
        match (calls.rate, &*self.calls.load()) {
            (None, _) => self.calls.store(None),
            (Some(_), Some(now)) if now.limit == calls => {}
            (Some(rate), _) => self.calls.store(Some(Arc::new(Calls {
                limit: calls,
                bucket: Mutex::new(Bucket::new(rate, f64::from(calls.max_burst))),
            }))),
        }
    }

    /// Applies the `rate-limit` config entry; `None` if there is none with priority.
    pub(crate) fn set_entry(&self, entry: Option<RateLimit>) {
        self.change_settings(|settings| settings.entry = entry);
    }

    /// Applies the `control-plane-request-limit` config entries. Unchanged limits keep their state.
    pub(crate) fn set_source_limits(&self, limits: Vec<SourceLimit>) {
        match &*self.by_source.load() {
            Some(now) if now.limits == limits => {}
            _ if limits.is_empty() => self.by_source.store(None),
            _ => {
                let rates = SourceRates::new(limits);
                self.by_source.store(Some(Arc::new(rates)));
            }
        }
    }

    /// Applies the per-token and per-address limits. The burst of each is one second's worth of requests.
    pub(crate) fn set_client_rates(&self, rates: BTreeMap<LimitedClient, f64>) {
        let bucket =
            |(client, rate): (_, f64)| (client, Mutex::new(Bucket::new(rate, rate.ceil())));
        let buckets = (!rates.is_empty()).then(|| rates.into_iter().map(bucket).collect());
        self.by_client.store(buckets.map(Arc::new));
    }

    /// Whether any token or address has a limit.
    pub(crate) fn has_client_limits(&self) -> bool {
        self.by_client.load().is_some()
    }

    /// Counts a request against the limits of its token and address. False if either is exceeded.
    pub(crate) fn count_client(
        &self,
        accessor: impl FnOnce() -> Option<Uuid>,
        address: Option<IpAddr>,
    ) -> bool {
        let Some(buckets) = &*self.by_client.load() else {
            return true;
        };
        let token = accessor().map(|id| ("token", LimitedClient::Token(id)));
        let address = address.map(|ip| ("address", LimitedClient::Address(ip.to_canonical())));
        let exceeded = token.into_iter().chain(address).find(|(_, client)| {
            (buckets.get(client)).is_some_and(|bucket| !take(bucket, Instant::now()))
        });
        if let Some((kind, _)) = exceeded {
            self.metrics
                .count("rpc.rate_limit.client_exceeded", &[("limit_type", kind)]);
        }
        exceeded.is_none()
    }

    fn change_settings(&self, change: impl FnOnce(&mut RequestSettings)) {
        let mut settings = self.settings.lock();
        change(&mut settings);
        match (settings.in_force(), &*self.requests.load()) {
            (None, _) => self.requests.store(None),
            (Some(limits), Some(now)) if now.limits == limits => {}
            (Some(limits), _) => self.requests.store(Some(Arc::new(Requests::new(limits)))),
        }
    }

    /// Whether any limit is enabled.
    pub(crate) fn is_enabled(&self) -> bool {
        self.requests.load().is_some() || self.calls.load().is_some()
    }

    /// Counts a request that this agent sends, and refuses it over the limit.
    pub(super) fn count_call(&self, operation: impl Fn() -> Operation) -> Result<(), Error> {
        self.made_calls.count();
        match &*self.calls.load() {
            Some(calls)
                if operation().rules().rate.is_some() && !take(&calls.bucket, Instant::now()) =>
            {
                self.exceeded_calls.count();
                Err(Error::CallRateExceeded)
            }
            _ => Ok(()),
        }
    }

    /// Counts a request that this server answers, and refuses it over the limit. `from` is `None` for clients of this
    /// agent's API.
    pub(super) fn count_request(
        &self,
        operation: impl FnOnce() -> Operation,
        leads: impl FnOnce() -> bool,
        from: Option<SocketAddr>,
    ) -> Result<(), Error> {
        let requests = self.requests.load();
        let Some(requests) = &*requests else {
            return Ok(());
        };
        let operation = operation();
        let now = Instant::now();
        let Verdict::Over(limit) = requests.check(operation, now) else {
            return Ok(());
        };
        let exceeded = Exceeded {
            operation,
            limit,
            mode: requests.limits.rates.mode,
            from,
        };
        self.report(exceeded, leads, now)
    }

    /// Counts a request from another agent, and refuses it if it exceeds the limits for its address. Servers are exempt, because
    /// they forward the requests of others.
    pub(super) fn count_source(
        &self,
        operation: impl FnOnce() -> Operation,
        leads: impl FnOnce() -> bool,
        from: SocketAddr,
        is_server: impl FnOnce() -> bool,
    ) -> Result<(), Error> {
        let rates = self.by_source.load();
        let Some(rates) = &*rates else {
            return Ok(());
        };
        let operation = operation();
        let now = Instant::now();
        let mode = match rates.exceeded(from.ip().to_canonical(), operation, now) {
            Some(true) => RequestMode::Enforcing,
            Some(false) => RequestMode::Permissive,
            None => return Ok(()),
        };
        if is_server() {
            return Ok(());
        }
        let exceeded = Exceeded {
            operation,
            limit: match operation.rules().rate {
                Some(ServerRate::Write | ServerRate::Recovery) => "ip/write",
                Some(ServerRate::Read) | None => "ip/read",
            },
            mode,
            from: Some(from),
        };
        self.report(exceeded, leads, now)
    }

    /// Counts and logs a request over a limit, and refuses it if the limit is enforced.
    fn report(
        &self,
        exceeded: Exceeded,
        leads: impl FnOnce() -> bool,
        now: Instant,
    ) -> Result<(), Error> {
        let Exceeded {
            operation,
            limit,
            mode,
            ..
        } = exceeded;
        let labels = [
            ("limit_type", limit),
            ("op", operation.name),
            ("mode", mode.name()),
        ];
        self.metrics.count("rpc.rate_limit.exceeded", &labels);
        if tracing::enabled!(target: "rpc", tracing::Level::DEBUG) {
            self.log(exceeded, now);
        }
        match (mode, operation.rules().rate) {
            (RequestMode::Disabled | RequestMode::Permissive, _) => Ok(()),
            // Use a distinct error, because retrying a write on another server cannot help.
            (RequestMode::Enforcing, Some(rate)) if rate != ServerRate::Read && leads() => {
                Err(Error::LeaderRateExceeded)
            }
            (RequestMode::Enforcing, _) => Err(Error::RateExceeded),
        }
    }

    fn log(&self, exceeded: Exceeded, now: Instant) {
        if take(&self.log_lines, now) {
            let from = exceeded.from;
            let source_addr = from.map_or_else(|| "own".to_owned(), |from| from.to_string());
            let limit_enforced = exceeded.mode == RequestMode::Enforcing;
            tracing::debug!(target: "rpc", rpc = exceeded.operation.name, source_addr, limit_type = exceeded.limit, limit_enforced, "RPC exceeded allowed rate limit");
        } else {
            self.metrics.count("rpc.rate_limit.log_dropped", &[]);
        }
    }
}

fn take(bucket: &Mutex<Bucket>, now: Instant) -> bool {
    bucket.lock().take(now)
}

#[cfg(test)]
mod tests;
