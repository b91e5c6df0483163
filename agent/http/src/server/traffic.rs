//! Counts requests for `agent top`, and applies per-token and per-address rate limits.

use std::net::IpAddr;

use hyper::StatusCode;
use tokio::time::Instant;

use super::Context;
use super::route::{Acl, Agent, Catalog, Config, Health, Local, Operator, Route, Tokens, Ui};
use crate::error::Error;
use crate::request::Request;
use agent_rpc::traffic::Subject;
use agent_state::entries::{intentions, rate_limit};
use agent_state::{CheckStatus, Command};
use agent_types::go_bool;

/// A request that has been matched to a route.
pub(super) struct Arrival<'a> {
    pub(super) route: Route,
    pub(super) pattern: &'static str,
    /// The path after the pattern.
    pub(super) rest: &'a str,
    pub(super) address: Option<IpAddr>,
    pub(super) at: Instant,
}

/// How a client's rate limit applies to a route.
#[derive(PartialEq)]
enum Limit {
    Applies,
    /// The limit applies unless the handler exempts the request, for example because it reports a failure. See
    /// [`Context::admit_command`], [`Context::admit_entry`] and [`Context::admit_check_status`].
    UnlessBadNews,
    Exempt,
}

impl Context {
    /// Counts a request. Returns [`Request::is_over_limit`].
    ///
    /// # Errors
    /// 429 if its token or address is over its limit.
    pub(super) fn admit(&self, request: &Request, arrival: &Arrival<'_>) -> Result<bool, Error> {
        let secret = &request.token.0;
        let limit = arrival.limit(request);
        let is_admitted =
            limit == Limit::Exempt || self.node().limiter().admits_client(secret, arrival.address);
        if let Some(mut sample) = self.node().limiter().sample_request(secret, arrival.at) {
            let route = [request.method.as_str(), " ", arrival.pattern].concat();
            sample.describe(arrival.address, route, arrival.subject());
            sample.is_write = request.method != "GET";
            let is_stream = matches!(
                arrival.route,
                Route::Agent(Agent::Monitor | Agent::MetricsStream)
            );
            request.keep_sample(sample, is_stream);
        }
        refuse_if(request, !is_admitted && limit == Limit::Applies)?;
        Ok(!is_admitted)
    }

    /// Refuses a catalog write from a rate-limited client, unless the write makes health worse.
    pub(crate) fn admit_command(&self, request: &Request, command: &Command) -> Result<(), Error> {
        refuse_if(
            request,
            request.is_over_limit && !self.node().route().is_bad_news(command),
        )
    }

    /// Refuses a config entry from a rate-limited client. Rate limit entries and intentions are exempt, because they can lift the
    /// limit or deny connections.
    pub(crate) fn admit_entry(&self, request: &Request, kind: &str) -> Result<(), Error> {
        refuse_if(
            request,
            request.is_over_limit && ![rate_limit::KIND, intentions::KIND].contains(&kind),
        )
    }

    /// Refuses a TTL update from a rate-limited client, unless it worsens the check's status.
    pub(crate) fn admit_check_status(
        &self,
        request: &Request,
        id: &str,
        status: CheckStatus,
    ) -> Result<(), Error> {
        let current = self.local().reported_status(id)?;
        refuse_if(
            request,
            request.is_over_limit && current.is_none_or(|current| status <= current),
        )
    }
}

fn refuse_if(request: &Request, is_refused: bool) -> Result<(), Error> {
    if !is_refused {
        return Ok(());
    }
    request.count_as_refused();
    Err(Error {
        status: StatusCode::TOO_MANY_REQUESTS,
        text: "rate limit exceeded for this token or address: 'agent operator limit' lists and removes such limits".into(),
    })
}

impl Arrival<'_> {
    /// Classifies the request. Mirrors the kinds in `node::limits::operations`, which apply to the same requests when they come
    /// through a client agent.
    fn limit(&self, request: &Request) -> Limit {
        let enables = || request.params.get("enable").and_then(go_bool::parse) == Some(true);
        match self.route {
            Route::Catalog(Catalog::Register | Catalog::Deregister)
            | Route::Local(Local::CheckWarn | Local::CheckFail | Local::CheckUpdate) => {
                Limit::UnlessBadNews
            }
            // Enabling maintenance takes instances out of service, and repeating the request writes nothing.
            Route::Local(Local::Maintenance | Local::ServiceMaintenance) if enables() => {
                Limit::Exempt
            }
            Route::Local(Local::ServiceDeregister | Local::CheckDeregister) => Limit::Exempt,
            Route::Config(Config::Entries) if self.rest.starts_with(rate_limit::KIND) => {
                Limit::Exempt
            }
            Route::Operator(Operator::Usage | Operator::Keyring) => Limit::Applies,
            // The handler decides, because the exemption depends on the entry's kind, which is in the request body.
            Route::Config(Config::Apply) => Limit::UnlessBadNews,
            Route::Status(_)
            | Route::Agent(_)
            | Route::Operator(_)
            | Route::Snapshot
            | Route::Acl(Acl::TokenSelf | Acl::Replication)
            | Route::Tokens(Tokens::Authorize | Tokens::SetAgentToken)
            | Route::Ui(Ui::Cluster) => Limit::Exempt,
            Route::Kv
            | Route::History(_)
            | Route::Undo(_)
            | Route::Local(_)
            | Route::Catalog(_)
            | Route::Health(_)
            | Route::Session(_)
            | Route::Query(_)
            | Route::Coordinate(_)
            | Route::Config(_)
            | Route::Connect(_)
            | Route::Event(_)
            | Route::Mesh(_)
            | Route::Ui(_)
            | Route::Txn
            | Route::Acl(_)
            | Route::Unsupported(_) => Limit::Applies,
        }
    }

    fn subject(&self) -> Subject<'_> {
        match self.route {
            Route::Kv => Subject::Key(self.rest),
            Route::Catalog(Catalog::Service | Catalog::Connect)
            | Route::Health(Health::Service | Health::Connect | Health::Ingress | Health::Checks) => {
                Subject::Service(self.rest)
            }
            _ => Subject::Nothing,
        }
    }
}
