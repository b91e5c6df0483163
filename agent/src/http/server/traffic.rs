//! Counts requests for `agent top`, and applies the limits of single tokens and addresses.

use std::net::IpAddr;

use hyper::StatusCode;
use tokio::time::Instant;

use super::Server;
use super::route::{Agent, Catalog, Config, Health, Operator, Route, Ui};
use crate::http::Api;
use crate::http::error::Error;
use crate::http::request::Request;
use crate::traffic::Subject;
use agent_state::entries::rate_limit;

/// A request that has found its route.
pub(super) struct Arrival<'a> {
    pub(super) route: Route,
    pub(super) pattern: &'static str,
    /// The path after the pattern.
    pub(super) rest: &'a str,
    pub(super) address: Option<IpAddr>,
    pub(super) at: Instant,
}

impl<A: Api> Server<A> {
    /// Counts a request.
    ///
    /// # Errors
    /// 429 if its token or address is over its limit.
    pub(super) fn admit(&self, request: &Request, arrival: &Arrival<'_>) -> Result<(), Error> {
        let secret = &request.token.0;
        let is_admitted = arrival.is_exempt() || self.api().admits_client(secret, arrival.address);
        if let Some(mut sample) = self.api().sample_request(secret, arrival.at) {
            let route = format!("{} {}", request.method, arrival.pattern);
            sample.describe(arrival.address, route, arrival.subject());
            (sample.is_write, sample.is_refused) = (request.method != "GET", !is_admitted);
            let is_stream = matches!(
                arrival.route,
                Route::Agent(Agent::Monitor | Agent::MetricsStream)
            );
            request.keep_sample(sample, is_stream);
        }
        is_admitted.then_some(()).ok_or(Error {
            status: StatusCode::TOO_MANY_REQUESTS,
            text: "rate limit exceeded for this token or address: 'agent operator limit' lists and removes such limits".into(),
        })
    }
}

impl Arrival<'_> {
    /// Whether it may be needed to see or remove a limit, or to keep this agent running.
    fn is_exempt(&self) -> bool {
        match self.route {
            Route::Config(Config::Entries) => self.rest.starts_with(rate_limit::KIND),
            // The kind of the entry is in the body.
            Route::Config(Config::Apply)
            | Route::Operator(Operator::Top)
            | Route::Ui(Ui::Cluster)
            | Route::Agent(Agent::Ready) => true,
            _ => false,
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
