//! Consul's responses for features that are disabled or unsupported: ACLs, cluster peering, `/debug/pprof/`, and the metrics
//! of its web interface.

use std::time::Duration;

use super::catalog::named;
use crate::Context;
use crate::blocking::{self, Headers};
use crate::error::Error;
use crate::request::Request;
use crate::response::{Response, empty, text};
use hyper::StatusCode;

/// The error of every ACL and token route while ACLs are disabled.
pub(crate) fn acl_disabled() -> Error {
    Error {
        status: StatusCode::UNAUTHORIZED,
        text: "ACL support disabled".into(),
    }
}

/// `/v1/peerings` and the lists of services of peers. They never change, so a blocking query waits for its timeout.
pub(crate) async fn empty_list(context: &Context, request: &Request) -> Result<Response, Error> {
    let options = blocking::options(context.settings(), context.random(), &request.params)?;
    let waited = tokio::time::sleep(options.wait);
    // A shutdown ends the wait with the same answer.
    context.shutdown().run_until_cancelled(waited).await;
    let headers = Headers::new(1, true, Duration::ZERO, options.consistency);
    Ok(headers.add_to(context.json::<[(); 0]>(&request.params, &[])))
}

/// `/v1/peering/NAME`: no peering exists.
pub(crate) fn peering(request: &Request, name: String) -> Result<Response, Error> {
    let name = named(name, "Must specify a name to fetch.")?;
    match request.method.as_str() {
        // Deletes are idempotent.
        "DELETE" => Ok(empty(StatusCode::OK)),
        _ => Err(Error::not_found(format!("Peering not found for {name:?}"))),
    }
}

/// The error of requests that would create a peering, with the text of a Consul server whose peering is disabled.
pub(crate) fn peering_disabled() -> Error {
    Error::internal(
        "rpc error: code = FailedPrecondition desc = peering must be enabled to use this endpoint: this agent has no cluster peering",
    )
}

/// The error of `/v1/internal/ui/metrics-proxy/`, through which Consul's web interface queries Prometheus.
pub(crate) fn no_metrics_proxy(context: &Context) -> Error {
    Error::not_found(if context.settings().ui.enabled {
        "Metrics proxy is not enabled"
    } else {
        "UI is not enabled"
    })
}

/// `/debug/pprof/`: profiles of the Go runtime, which this program does not have.
pub(crate) fn profile(context: &Context, name: &str) -> Result<Response, Error> {
    if !context.settings().enable_debug {
        return Err(Error::not_found(
            "Invalid URL path: not a recognized HTTP API endpoint",
        ));
    }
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
