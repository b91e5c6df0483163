//! HTTP watch handlers.

use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::Request;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use tokio::time::timeout;

use super::handler::HandlerError;
use agent_client::fetch::{Fetch, parse_url};
use agent_client::tls::ClientTls;
use agent_config::HttpHandler;
use agent_env::Env;
use agent_types::duration::GoDuration;

/// Maximum size of the response body that is read. Only the status determines success.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Sends a watch's result to its HTTP handler. A status other than 2xx is an error.
pub(super) async fn send(
    env: &Env,
    handler: &HttpHandler,
    input: String,
    index: u64,
) -> Result<(), HandlerError> {
    match timeout(handler.timeout, exchange(env, handler, input, index)).await {
        Ok(result) => result,
        Err(_) => Err(HandlerError::Timeout(GoDuration(handler.timeout))),
    }
}

/// The host in the handler's URL.
pub(super) fn host_of(handler: &HttpHandler) -> String {
    let uri = parse_url(&handler.url).unwrap_or_default();
    uri.host().unwrap_or_default().to_owned()
}

async fn exchange(
    env: &Env,
    handler: &HttpHandler,
    input: String,
    index: u64,
) -> Result<(), HandlerError> {
    let tls = ClientTls {
        skip_verify: handler.skip_verify,
        ..ClientTls::default()
    };
    let fetch = Fetch {
        net: &*env.net,
        tls: &|| tls.load(),
        server_name: None,
        proxies: None,
        follows_redirects: true,
        user_agent: crate::USER_AGENT,
    };
    let response = fetch.send(request(handler, input, index)?).await?;
    let (head, body) = response.into_parts();
    // Let the handler finish its response before the connection closes. A failure to read it is not an error.
    drop(Limited::new(body, BODY_BYTES_MAX).collect().await);
    if head.status.is_success() {
        Ok(())
    } else {
        Err(HandlerError::Status(head.status))
    }
}

fn request(handler: &HttpHandler, input: String, index: u64) -> io::Result<Request<Bytes>> {
    let mut request = Request::builder()
        .method(handler.method.as_str())
        .uri(parse_url(&handler.url)?);
    for (name, values) in &handler.header {
        for value in values {
            request = request.header(name, value.as_bytes());
        }
    }
    let mut request = request.body(input.into()).map_err(io::Error::other)?;
    let headers = request.headers_mut();
    let json = HeaderValue::from_static("application/json");
    headers.entry(CONTENT_TYPE).or_insert(json);
    headers
        .entry("connection")
        .or_insert(HeaderValue::from_static("close"));
    headers.entry("x-consul-index").or_insert(index.into());
    Ok(request)
}
