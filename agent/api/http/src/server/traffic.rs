//! Counts requests for `agent top`, and applies per-token and per-address rate limits.

use hyper::StatusCode;
use tokio::time::Instant;

use crate::Context;
use crate::endpoint::{Endpoint, Limit, Subject};
use crate::error::Error;
use crate::request::Request;
use agent_entries::Kind;
use agent_rpc::traffic;
use agent_state::{CheckStatus, Command};

impl Context {
    /// Counts a request, and sets [`Request::is_over_limit`].
    ///
    /// The [`Limit`] of an endpoint mirrors the kinds in `node::limits::operations`, which apply to the same requests when they
    /// come through a client agent.
    ///
    /// # Errors
    /// 429 if its token or address is over its limit.
    pub(super) fn admit(
        &self,
        endpoint: &Endpoint,
        request: &mut Request,
        now: Instant,
    ) -> Result<(), Error> {
        let limiter = self.node().limiter();
        let address = request.client_ip();
        let is_exempt = match endpoint.limit {
            Limit::Applies | Limit::UnlessBadNews => false,
            Limit::Unless(is_exempt) => is_exempt(request),
            Limit::Exempt => true,
        };
        request.is_over_limit = !is_exempt && !limiter.admits_client(&request.token.0, address);

        if let Some(mut sample) = limiter.sample_request(&request.token.0, now) {
            let subject = match endpoint.subject {
                Some(Subject::Key) => traffic::Subject::Key(request.rest()),
                Some(Subject::Service) => traffic::Subject::Service(request.rest()),
                None => traffic::Subject::Nothing,
            };
            let route = [endpoint.method, " ", endpoint.path].concat();
            sample.describe(address, route, subject);
            sample.is_write = !endpoint.is_get();
            request.keep_sample(sample, endpoint.is_stream);
        }

        let handler_decides = matches!(endpoint.limit, Limit::UnlessBadNews);
        refuse_if(request, request.is_over_limit && !handler_decides)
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
            request.is_over_limit
                && !matches!(kind.parse(), Ok(Kind::RateLimit | Kind::ServiceIntentions)),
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
