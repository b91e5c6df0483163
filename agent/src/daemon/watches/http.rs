//! HTTP watch handlers.

use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::Request;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use tokio::time::timeout;

use super::handler::HandlerError;
use crate::config::HttpHandler;
use agent_client::fetch::{Fetch, parse_url};
use agent_client::tls::ClientTls;
use agent_env::Env;
use agent_types::duration::GoDuration;

/// Maximum size of the response body that is read. Only the status determines success.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Sends a watch's result to its HTTP handler. Returns the response body if the status is 2xx.
pub(super) async fn send(
    env: &Env,
    handler: &HttpHandler,
    input: String,
    index: u64,
) -> Result<String, HandlerError> {
    match timeout(handler.timeout, exchange(env, handler, input, index)).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(HandlerError::Timeout(GoDuration(handler.timeout))),
    }
}

async fn exchange(
    env: &Env,
    handler: &HttpHandler,
    input: String,
    index: u64,
) -> io::Result<String> {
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
    // An oversized body is not an error.
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
    let body = body.map(|body| body.to_bytes()).unwrap_or_default();
    let body = String::from_utf8_lossy(&body).into_owned();
    if head.status.is_success() {
        Ok(body)
    } else {
        Err(io::Error::other(format!("{}: {body}", head.status)))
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
