//! Handlers that are HTTP requests.

use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Method, Request};
use tokio::time::timeout;
use url::{Position, Url};

use crate::config::HttpHandler;
use agent_client::outgoing::{self, Target, basic_auth};
use agent_client::tls::ClientTls;
use agent_env::Env;

/// Longest response that is read. Only its status counts.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Sends the data. Returns the response's body if the status is 2xx.
pub(super) async fn send(
    env: &Env,
    handler: &HttpHandler,
    input: String,
    index: u64,
) -> Result<String, String> {
    match timeout(handler.timeout, exchange(env, handler, input, index)).await {
        Ok(Ok(body)) => Ok(body),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => {
            let waited = agent_types::duration::print(handler.timeout);
            Err(format!("no response within {waited}"))
        }
    }
}

async fn exchange(
    env: &Env,
    handler: &HttpHandler,
    input: String,
    index: u64,
) -> io::Result<String> {
    let url: Url = handler.url.parse().map_err(io::Error::other)?;
    let tls = ClientTls {
        skip_verify: handler.skip_verify,
        ..ClientTls::default()
    };
    let stream = Target::of_url(&url, &tls)?.connect(&*env.net).await?;
    let sent = outgoing::send(stream, request(&url, handler, input, index)?).await;
    let (head, body) = sent.map_err(io::Error::other)?.0.into_parts();
    // A body that is too long does not matter.
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
    let body = body.map(|body| body.to_bytes()).unwrap_or_default();
    let body = String::from_utf8_lossy(&body).into_owned();
    match head.status.is_success() {
        true => Ok(body),
        false => Err(io::Error::other(format!("{}: {body}", head.status))),
    }
}

fn request(
    url: &Url,
    handler: &HttpHandler,
    input: String,
    index: u64,
) -> io::Result<Request<Full<Bytes>>> {
    let method = Method::from_bytes(handler.method.as_bytes()).map_err(io::Error::other)?;
    let mut request = outgoing::request_to(url)
        .method(method)
        .header(CONTENT_TYPE, "application/json")
        .header("x-consul-index", index)
        .body(Full::new(Bytes::from(input)))
        .map_err(io::Error::other)?;
    if !url.username().is_empty() {
        let userinfo = &url[Position::BeforeUsername..Position::AfterPassword];
        let value = basic_auth(userinfo);
        request.headers_mut().insert(AUTHORIZATION, value);
    }
    for (name, values) in &handler.header {
        let name: HeaderName = name.parse().map_err(io::Error::other)?;
        request.headers_mut().remove(&name);
        for value in values {
            let value: HeaderValue = value.parse().map_err(io::Error::other)?;
            request.headers_mut().append(&name, value);
        }
    }
    Ok(request)
}
