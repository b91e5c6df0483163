//! Consul's responses for features that are disabled or unsupported: ACLs, cluster peering, `/debug/pprof/`, and the metrics
//! of its web interface.

use std::time::Duration;

use crate::Context;
use crate::blocking::{self, Headers};
use crate::endpoint::Permission::{Agent, Host, Public};
use crate::endpoint::{Endpoint, endpoint};
use crate::error::Error;
use crate::request::Request;
use crate::response::{Response, empty, text};
use agent_acl::{Access, Resource};
use hyper::StatusCode;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(
        GET,
        "/v1/peerings",
        Agent(Resource::Peering, Access::Read),
        empty_list
    )
    .blocks(),
    endpoint!(
        POST,
        "/v1/peering/token",
        Agent(Resource::Peering, Access::Write),
        create_peering
    ),
    endpoint!(
        POST,
        "/v1/peering/establish",
        Agent(Resource::Peering, Access::Write),
        create_peering
    ),
    endpoint!(
        GET,
        "/v1/peering/",
        Agent(Resource::Peering, Access::Read),
        peering
    )
    .blocks(),
    endpoint!(
        DELETE,
        "/v1/peering/",
        Agent(Resource::Peering, Access::Write),
        delete_peering
    ),
    endpoint!(
        GET,
        "/v1/imported-services",
        Agent(Resource::Peering, Access::Read),
        empty_list
    )
    .params(&["peer"])
    .blocks(),
    endpoint!(
        GET,
        "/v1/internal/ui/exported-services",
        Agent(Resource::Peering, Access::Read),
        empty_list
    )
    .params(&["peer"])
    .blocks(),
    endpoint!(GET, "/v1/internal/ui/metrics-proxy/", Public, metrics_proxy).blocks(),
    endpoint!(
        GET,
        "/debug/pprof/",
        Host(Resource::Operator, Access::Read),
        profile
    )
    .blocks(),
];

const MISSING_NAME: &str = "Must specify a name to fetch.";

/// The error of every ACL and token route while ACLs are disabled.
pub(crate) fn acl_disabled() -> Error {
    Error {
        status: StatusCode::UNAUTHORIZED,
        text: "ACL support disabled".into(),
    }
}

/// `/v1/peerings` and the lists of services of peers. They never change, so a blocking query waits for its timeout.
async fn empty_list(context: &Context, request: &Request) -> Result<Response, Error> {
    let options = blocking::options(context.settings(), context.random(), &request.params)?;
    let waited = tokio::time::sleep(options.wait);
    // A shutdown ends the wait with the same answer.
    context.shutdown().run_until_cancelled(waited).await;
    let headers = Headers::new(1, true, Duration::ZERO, options.consistency);
    Ok(headers.add_to(context.json::<[(); 0]>(&request.params, &[])))
}

/// No peering exists.
async fn peering(_: &Context, request: &Request) -> Result<Response, Error> {
    let name = request.name(MISSING_NAME)?;
    Err(Error::not_found(format!("Peering not found for {name:?}")))
}

/// Deletes are idempotent.
async fn delete_peering(_: &Context, request: &Request) -> Result<Response, Error> {
    request.name(MISSING_NAME)?;
    Ok(empty(StatusCode::OK))
}

/// Refuses to create a peering, with the text of a Consul server whose peering is disabled.
async fn create_peering(_: &Context, _: &Request) -> Result<Response, Error> {
    Err(Error::internal(
        "rpc error: code = FailedPrecondition desc = peering must be enabled to use this endpoint: this agent has no cluster peering",
    ))
}

/// Refuses the proxy through which Consul's web interface queries Prometheus.
async fn metrics_proxy(context: &Context, _: &Request) -> Result<Response, Error> {
    Err(Error::not_found(if context.settings().ui.enabled {
        "Metrics proxy is not enabled"
    } else {
        "UI is not enabled"
    }))
}

/// Profiles of the Go runtime, which this program does not have.
async fn profile(context: &Context, request: &Request) -> Result<Response, Error> {
    if !context.settings().enable_debug {
        return Err(Error::not_found(
            "Invalid URL path: not a recognized HTTP API endpoint",
        ));
    }
    let name = request.rest();
    match name {
        "" => Ok(text(
            StatusCode::OK,
            "cmdline\n\nThis agent has no Go runtime: use perf or heaptrack for profiles, and /v1/agent/metrics for metrics.\n",
        )),
        "cmdline" => {
            let arguments: Vec<_> = std::env::args_os()
                .map(|argument| argument.to_string_lossy().into_owned())
                .collect();
            Ok(text(StatusCode::OK, arguments.join("\0")))
        }
        "heap" | "profile" | "goroutine" | "trace" | "allocs" | "block" | "mutex"
        | "threadcreate" | "symbol" => Err(Error {
            status: StatusCode::NOT_IMPLEMENTED,
            text: format!(
                "this agent has no Go runtime, and so no profile {name:?}: use perf or heaptrack on its process"
            )
            .into(),
        }),
        _ => Err(Error::not_found(format!("Unknown profile: {name}"))),
    }
}
