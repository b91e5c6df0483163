//! The client of the API server, with a time limit for each call.
//!
//! By default, the client library repeats a call that is answered with 429, 503 or 504, up to 15
//! times over several minutes, and waits forever for a server that does not respond. The controller
//! repeats whole reconciliations instead, so there is only one layer of retries. A read timeout in
//! [`Config`] would be the wrong limit: it also counts the time in which a watch has nothing to
//! report, and never ends a response that arrives slowly.

use std::time::Duration;

use agent_client::with_causes;
use http::{Request, Response, Uri};
use kube::client::Body;
use kube::runtime::watcher;
use kube::{Client, Config, Error};
use tokio::time::timeout;

/// Time limit for a call of the controller, from connecting to the end of the response.
///
/// It is longer than the default admission webhook timeout of 10 s. Otherwise no write would succeed while a webhook is
/// unresponsive, and the API server's error that names the webhook would never arrive. This limit therefore does not prevent late
/// writes under the next leader. The Lease does: when it ends, the controller stops and cancels all its calls
/// (`controller::lease`).
pub const CALL_TIME_MAX: Duration = Duration::from_secs(12);

/// Time limit for a call of an interactive command, including the client library's retries.
const COMMAND_CALL_TIME_MAX: Duration = Duration::from_secs(30);

/// Duration of a watch in seconds, after which it is renewed. A watch whose connection died counts
/// as ended 5 s later, so this is also the longest time for which a change can go unnoticed. Some
/// load balancers silently drop connections after four minutes without data.
const WATCH_SECONDS: u32 = 120;

/// Replaces the time limit for one request.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeLimit(pub(super) Duration);

/// Marks a request with a streaming response. The time limit applies only to the response headers.
#[derive(Debug, Clone, Copy)]
pub struct Endless;

/// The client of `operator run`. It sends each request once.
///
/// # Errors
/// The configuration is invalid.
pub fn for_controller(mut config: Config) -> Result<Client, Error> {
    config.default_retry = false;
    Ok(limited(Client::try_from(config)?, CALL_TIME_MAX))
}

/// The client for interactive commands.
///
/// # Errors
/// The configuration is invalid.
pub fn for_commands(config: Config) -> Result<Client, Error> {
    Ok(limited(Client::try_from(config)?, COMMAND_CALL_TIME_MAX))
}

/// Settings of the controller's watches.
pub fn watch_settings() -> watcher::Config {
    watcher::Config::default().timeout(WATCH_SECONDS)
}

/// Adds a time limit to all calls.
pub(super) fn limited(client: Client, limit: Duration) -> Client {
    let namespace = client.default_namespace().to_owned();
    let service =
        tower::service_fn(move |request: Request<Body>| send(client.clone(), request, limit));
    Client::new(service, namespace)
}

async fn send(
    client: Client,
    request: Request<Body>,
    limit: Duration,
) -> Result<Response<Body>, Error> {
    let own = request.extensions().get::<TimeLimit>();
    let limit = own.map_or(limit, |own| own.0);
    let is_stream = request.extensions().get::<Endless>().is_some() || is_stream(request.uri());
    let method = request.method().clone();
    let uri = request.uri().clone();

    let call = async {
        let response = client.send(request).await?;
        if is_stream {
            return Ok(response);
        }
        // Read here, so that the limit applies to the whole response.
        let (head, body) = response.into_parts();
        let body = body.collect_bytes().await?;
        Ok::<_, Error>(Response::from_parts(head, Body::from(body)))
    };

    let reason = match timeout(limit, call).await {
        Ok(Err(Error::Service(error))) => with_causes(&*error),
        Ok(Err(Error::HyperError(error))) => with_causes(&error),
        Ok(result) => return result,
        Err(_) => format!("no result within {} s", limit.as_secs()),
    };
    let reason = format!("{method} {}: {reason}", uri.path());
    Err(Error::Service(reason.into()))
}

/// Whether the response is an open-ended stream: a watch, a log (which may be read slowly), or a port-forward.
fn is_stream(uri: &Uri) -> bool {
    let mut parameters = uri.query().unwrap_or_default().split('&');
    let end: Vec<_> = uri.path().rsplit('/').take(3).collect();
    parameters.any(|parameter| parameter == "watch=true")
        || matches!(end.as_slice(), ["log" | "portforward", _, "pods"])
}

#[cfg(test)]
mod tests;
