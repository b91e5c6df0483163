//! Applies the limits to each request, and samples requests for `agent top`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tokio::time::Instant;

use super::Operation;
use super::rates::Rates;
use super::request_limit::RequestLimit;
use crate::security::access::policy::EffectivePolicy;
use crate::{AgentTokens, Caller, Error, LimitedBy, Membership, Scope, Server};
use agent_config::Config;
use agent_metrics::Metrics;
use agent_rpc::Request;
use agent_rpc::traffic::{Sample, Subject, Traffic};
use agent_state::{ANONYMOUS_SECRET, Command, Mergeable, Query, Stamped, TxnOp};

/// The rate and concurrency limits of an agent, and its request counts.
pub struct Limiter {
    membership: Arc<Membership>,
    server: Option<Arc<Server>>,
    tokens: Arc<AgentTokens>,
    policy: Arc<EffectivePolicy>,
    pub(crate) rates: Rates,
    pub(crate) concurrency: RequestLimit,
    /// The requests of the last minute.
    pub(crate) traffic: Arc<Traffic>,
}

impl Limiter {
    pub(crate) fn new(
        config: &Arc<Config>,
        membership: &Arc<Membership>,
        server: Option<&Arc<Server>>,
        tokens: &Arc<AgentTokens>,
        policy: &Arc<EffectivePolicy>,
        metrics: &Arc<Metrics>,
    ) -> Arc<Self> {
        Arc::new(Self {
            membership: membership.clone(),
            server: server.cloned(),
            tokens: tokens.clone(),
            policy: policy.clone(),
            rates: Rates::new(config, metrics),
            concurrency: RequestLimit::default(),
            traffic: Traffic::new(),
        })
    }

    /// Counts a request of this agent's clients or of the agent itself, before any work is done.
    ///
    /// # Errors
    /// If a rate limit is exceeded.
    pub(crate) fn check_rate_limit(
        &self,
        scope: &Scope,
        operation: impl Fn() -> Operation,
    ) -> Result<(), Error> {
        if scope.limited_by != LimitedBy::All {
            return Ok(());
        }
        self.rates.count_call(&operation)?;
        match &self.server {
            Some(server) => self.rates.count_request(operation, || server.leads(), None),
            None => Ok(()),
        }
    }

    /// Counts a request that another node sent.
    ///
    /// # Errors
    /// See [`Self::check_rate_limit`].
    pub(crate) fn check_rate_limit_of(
        &self,
        scope: &Scope,
        from: SocketAddr,
        request: &Request,
    ) -> Result<(), Error> {
        let Some(server) = &self.server else {
            return Ok(());
        };
        if scope.limited_by == LimitedBy::Nobody {
            return Ok(());
        }
        let operation = || self.operation_of(request);
        let rates = &self.rates;
        rates.count_request(operation, || server.leads(), Some(from))?;
        let is_server = || {
            let servers = self.membership.alive_servers();
            let from = from.ip().to_canonical();
            servers
                .iter()
                .any(|server| server.ip().to_canonical() == from)
        };
        rates.count_source(operation, || server.leads(), from, is_server)
    }

    /// Classifies a request of another agent.
    fn operation_of(&self, request: &Request) -> Operation {
        match (request, &self.server) {
            (Request::WithToken { request, .. } | Request::Identified { request, .. }, _) => {
                self.operation_of(request)
            }
            (Request::Propose(bytes), Some(server)) => match Stamped::decode_shared(bytes) {
                Ok(stamped) if server.leads() => {
                    Operation::of_write(&stamped.command, &server.shared.load())
                }
                // On a follower, classify the command without the state: that state may be stale, and the follower only redirects
                // the sender to the leader.
                Ok(stamped) => Operation::of_command(&stamped.command)
                    .or_bad_news(stamped.command.may_be_bad_news()),
                Err(_) => Operation::of_request(request),
            },
            _ => Operation::of_request(request),
        }
    }

    /// Counts a request to this agent's HTTP API against the limits of its token and address. False if either is exceeded.
    pub fn admits_client(&self, secret: &str, address: Option<IpAddr>) -> bool {
        self.is_within_limits(|| self.tokens.or_default(secret), address)
    }

    /// As [`Self::admits_client`], for a DNS query without a token.
    pub fn admits_dns_client(&self, address: IpAddr) -> bool {
        self.is_within_limits(|| self.tokens.dns(), Some(address))
    }

    /// As [`Self::admits_client`], for a request of another agent.
    pub(crate) fn admits_call(&self, request: &Request, from: IpAddr) -> bool {
        if !self.rates.has_client_limits() {
            return true;
        }
        let (secret, _) = request.unwrapped();
        !self.operation_of(request).rules().has_client_limit
            || self.is_within_limits(|| Caller::Token(secret.into()), Some(from))
    }

    fn is_within_limits(&self, caller: impl FnOnce() -> Caller, address: Option<IpAddr>) -> bool {
        let accessor = || {
            let server = self.server.as_ref()?;
            server
                .permissions(&server.shared.load(), &caller())
                .ok()?
                .accessor()
        };
        self.rates.count_client(accessor, address)
    }

    /// Samples a request to this agent's HTTP API. The sample records the token `secret`; if `secret` is empty, it records the
    /// default token.
    pub fn sample_request(&self, secret: &str, now: Instant) -> Option<Box<Sample>> {
        let mut sample = self.traffic.sample(now)?;
        if self.policy.get().is_some() {
            sample.set_token(self.tokens.or_default(secret).secret());
        }
        Some(sample)
    }

    /// As [`Self::sample_request`], for a DNS query without a token.
    pub fn sample_dns_query(&self, now: Instant) -> Option<Box<Sample>> {
        let mut sample = self.traffic.sample(now)?;
        if self.policy.get().is_some() {
            sample.set_token(self.tokens.dns().secret());
        }
        Some(sample)
    }

    /// Samples an RPC request from another agent.
    pub(crate) fn sample_call(&self, request: &Request, from: IpAddr) -> Option<Box<Sample>> {
        let mut sample = self.traffic.sample(Instant::now())?;
        let (secret, request) = request.unwrapped();
        if self.policy.get().is_some() {
            sample.set_token(if secret.is_empty() {
                ANONYMOUS_SECRET
            } else {
                secret
            });
        }

        let command = match request {
            Request::Propose(bytes) => Stamped::decode_shared(bytes)
                .ok()
                .map(|stamped| stamped.command),
            _ => None,
        };
        let (operation, subject) = match (request, &command) {
            (_, Some(command)) => (Operation::of_command(command), subject_of_command(command)),
            (Request::Read(query, _), _) => (Operation::of_query(query), subject_of_query(query)),
            _ => (Operation::of_request(request), Subject::Nothing),
        };

        sample.is_write = command.is_some();
        sample.describe(Some(from), format!("RPC {}", operation.name), subject);
        if request.is_blocking() {
            sample.wait();
        }
        Some(sample)
    }
}

fn subject_of_command(command: &Command) -> Subject<'_> {
    match command {
        Command::Kv(command) => Subject::Key(&command.key),
        Command::Txn(ops) => match ops.first() {
            Some(TxnOp::Kv(command)) => Subject::Key(&command.key),
            _ => Subject::Nothing,
        },
        Command::Register(register) => {
            let own = register.services.iter().map(|instance| &instance.service);
            let mut names = own.chain(register.checks.iter().map(|check| &check.service_name));
            let name = names.find(|name| !name.is_empty());
            name.map_or(Subject::Nothing, |name| Subject::Service(name))
        }
        _ => Subject::Nothing,
    }
}

fn subject_of_query(query: &Query) -> Subject<'_> {
    match query {
        Query::KvGet { key } => Subject::Key(key),
        Query::KvList { prefix } | Query::KvKeys { prefix, .. } => Subject::Key(prefix),
        Query::KvPage(query) => Subject::Key(&query.prefix),
        Query::ServiceNodes { service, .. }
        | Query::ServiceChecks { service }
        | Query::ServiceHealth { service, .. }
        | Query::MeshHealth { service, .. }
        | Query::IngressHealth { service, .. }
        | Query::Merged(
            Mergeable::Instances { service, .. }
            | Mergeable::Health { service, .. }
            | Mergeable::Mesh { service, .. }
            | Mergeable::Ingress { service, .. },
        ) => Subject::Service(service),
        _ => Subject::Nothing,
    }
}
