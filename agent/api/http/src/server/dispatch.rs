//! The way of a request to its handler: route it, admit it, check its parameters, authorize it, and choose its datacenter.

use std::net::SocketAddr;

use futures::future::{BoxFuture, ready};
use hyper::{Method, StatusCode};
use tokio::time::Instant;

use super::datacenter::{self, Destination, destination};
use super::http1::{Http1Stream, RequestHead};
use super::route::{PathMatch, ROUTES, match_path, with_single_slashes};
use super::unchanged::Cause;
use super::{Server, audit, parameters, restrictions};
use crate::endpoint::{Endpoint, ResponseFuture};
use crate::endpoints::acl;
use crate::error::{Error, wrong_method};
use crate::request::Request;
use crate::response::{self, Response, Value};
use crate::{Context, pages};
use agent_metrics::Timer;

/// A request that its endpoint will handle.
struct Routed<'s> {
    request: Request,
    endpoint: &'static Endpoint,
    timer: &'s Timer,
    /// The warning about ignored parameters.
    warning: Option<Box<str>>,
}

/// What the debug log shows of a request. Allocated only if that log is enabled.
struct Logged {
    method: Method,
    url: String,
    from: SocketAddr,
    started: Instant,
}

/// The response to a request that reaches no handler: a refusal, a redirect or a file of the web interface.
type Unrouted<'s> = BoxFuture<'s, Response>;

impl Server {
    /// Handles one request.
    pub(super) fn respond_unaudited(
        &self,
        head: RequestHead,
        http1: Http1Stream,
        from: SocketAddr,
    ) -> BoxFuture<'_, Response> {
        let started = Instant::now();
        let logged = tracing::enabled!(target: "http", tracing::Level::DEBUG).then(|| {
            let path = head.target.split('?').next().unwrap_or_default();
            Box::new(Logged {
                method: head.method.clone(),
                url: audit::path_for_log(path),
                from,
                started,
            })
        });
        let is_of_api = head.target.starts_with("/v1/");

        match self.route(head, http1, from, started) {
            Ok(mut routed) => Box::pin(async move {
                let result = routed.dispatch(&self.context).await;
                routed.timer.record(started.elapsed());
                self.finish(routed.response(result), is_of_api, logged)
            }),
            Err(response) => {
                Box::pin(async move { self.finish(response.await, is_of_api, logged) })
            }
        }
    }

    /// Adds the header that every response of the API has, and logs the request.
    fn finish(
        &self,
        mut response: Response,
        is_of_api: bool,
        logged: Option<Box<Logged>>,
    ) -> Response {
        if is_of_api {
            let policy = self.context.default_policy();
            response.set("X-Consul-Default-Acl-Policy", Value::Static(policy));
        }
        if let Some(Logged {
            method,
            url,
            from,
            started,
        }) = logged.as_deref()
        {
            let latency = started.elapsed();
            tracing::debug!(target: "http", %method, url, %from, ?latency, "Request finished");
        }
        response
    }

    /// Finds the endpoint of a request, and makes all checks that need no token.
    fn route(
        &self,
        head: RequestHead,
        http1: Http1Stream,
        from: SocketAddr,
        started: Instant,
    ) -> Result<Routed<'_>, Unrouted<'_>> {
        let settings = self.context.settings();
        restrictions::check_origin(settings, &head, &http1).map_err(now)?;
        let mut request = Request::new(head, http1, from).map_err(now)?;

        let at = self.match_route(&mut request)?;
        let endpoints = ROUTES[at].endpoints;
        let Some(by_method) = endpoints
            .iter()
            .position(|row| request.method == row.method)
        else {
            let allowed: Vec<_> = endpoints.iter().map(|row| row.method).collect();
            return Err(now(wrong_method(request.method.as_str(), &allowed)));
        };
        let endpoint = &endpoints[by_method];

        restrictions::check_write(settings, &request.method, request.client_ip()).map_err(now)?;
        self.context
            .admit(endpoint, &mut request, started)
            .map_err(now)?;
        let warning = parameters::check(endpoint, &mut request.params).map_err(now)?;
        datacenter::apply_alias(endpoint, &mut request.params);
        Ok(Routed {
            request,
            endpoint,
            timer: &self.timers[at][by_method],
            warning,
        })
    }

    /// Returns the index of the request's route in [`ROUTES`], and marks where the rest of its path starts.
    fn match_route(&self, request: &mut Request) -> Result<usize, Unrouted<'_>> {
        loop {
            restrictions::check_path(self.context.settings(), &request.path).map_err(now)?;
            match match_path(&request.path) {
                PathMatch::Route(at, rest) => {
                    request.rest_start = (request.path.len() - rest.len()) as u32;
                    return Ok(at);
                }
                PathMatch::MissingSlash => return Err(now(add_slash(request))),
                PathMatch::NotFound => match with_single_slashes(&request.path) {
                    Some(path) => request.path = path,
                    None => return Err(pages::respond(&self.context, request)),
                },
            }
        }
    }
}

impl Routed<'_> {
    fn dispatch<'a>(&'a mut self, context: &'a Context) -> ResponseFuture<'a> {
        let Self {
            endpoint, request, ..
        } = self;
        match Cause::of(endpoint, &request.params, context.has_acls()) {
            Some(cause) => Box::pin(context.dispatch_until_changed(endpoint, request, cause)),
            None => context.dispatch(endpoint, request),
        }
    }

    /// Turns the handler's result into a response, and logs a server error.
    fn response(self, result: Result<Response, Error>) -> Response {
        let mut response = result.unwrap_or_else(|error| {
            if error.status.is_server_error() {
                tracing::error!(
                    target: "http",
                    method = self.endpoint.method,
                    url = self.endpoint.path,
                    from = %self.request.from,
                    error = %audit::without_misplaced_tokens(&error.text),
                    "Request error"
                );
            }
            error.into()
        });
        if let Some(text) = self.warning {
            response.set(parameters::WARNING, Value::Text(text.into()));
        }
        response
    }
}

/// These steps return boxed futures, so that a request holds only those that it needs: 208 bytes for a token, and 312 for another
/// datacenter. For comparison, a blocking query holds about 4,000 bytes in all.
impl Context {
    /// Runs the handler in the request's datacenter, with its token's permissions if it has a token.
    pub(super) fn dispatch<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        request: &'a Request,
    ) -> ResponseFuture<'a> {
        let to = destination(self.settings(), endpoint, &request.params);
        // With ACLs, a request without a token has the anonymous token.
        if self.has_acls() || !request.token.0.is_empty() {
            return Box::pin(self.dispatch_with_token(endpoint, request, to));
        }
        self.dispatch_to(endpoint, request, to)
    }

    /// Runs the handler at its [`Destination`], or else in this datacenter.
    pub(super) fn dispatch_to<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        request: &'a Request,
        to: Option<Destination<'a>>,
    ) -> ResponseFuture<'a> {
        match to {
            Some(to) => Box::pin(self.call_at(endpoint, request, to)),
            None => self.call(endpoint, request),
        }
    }

    /// Runs the handler with this context.
    pub(super) fn call<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        request: &'a Request,
    ) -> ResponseFuture<'a> {
        if endpoint.needs_acls {
            return Box::pin(acl::call(self, endpoint, request));
        }
        (endpoint.handler)(self, request)
    }
}

/// Wraps a response in a ready future.
pub(crate) fn now<'a>(response: impl Into<Response>) -> BoxFuture<'a, Response> {
    Box::pin(ready(response.into()))
}

/// A redirect to the same path with a final slash, and the same parameters.
fn add_slash(request: &Request) -> Response {
    let mut response = response::empty(StatusCode::MOVED_PERMANENTLY);
    let path = &request.path;
    let query = request.params.to_query();
    response.set("Location", Value::Text(format!("{path}/{query}")));
    response
}
