//! Handlers that are HTTP requests.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderName, HeaderValue};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use url::{Position, Url};

use crate::ca::spiffe::unescape;
use crate::config::HttpHandler;
use agent_client::tls::{ClientTls, handshake};
use agent_env::{BoxStream, Env, connect_to_host};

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
    let stream = connect(env, &url, handler.skip_verify).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let request = request(&url, handler, input, index)?;
    let response = sender.send_request(request).await;
    let (head, body) = response.map_err(io::Error::other)?.into_parts();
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
    let target = &url[Position::BeforePath..Position::AfterQuery];
    let host = &url[Position::BeforeHost..Position::AfterPort];
    let method = Method::from_bytes(handler.method.as_bytes()).map_err(io::Error::other)?;
    let mut request = Request::builder()
        .method(method)
        .uri(target)
        .header(HOST, host)
        .header(CONTENT_TYPE, "application/json")
        .header("x-consul-index", index)
        .body(Full::new(Bytes::from(input)))
        .map_err(io::Error::other)?;
    if !url.username().is_empty() {
        let plain = |text: &str| unescape(text).unwrap_or_else(|| text.to_owned());
        let password = plain(url.password().unwrap_or_default());
        let credentials = STANDARD.encode(format!("{}:{password}", plain(url.username())));
        let value = HeaderValue::from_str(&format!("Basic {credentials}"));
        let value = value.map_err(io::Error::other)?;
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

async fn connect(env: &Env, url: &Url, skip_verify: bool) -> io::Result<BoxStream> {
    // Brackets of an IPv6 address belong to the URL.
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let port = url.port_or_known_default().unwrap_or(80);
    let stream = connect_to_host(&*env.net, host, port).await?;
    if url.scheme() != "https" {
        return Ok(stream);
    }
    let tls = ClientTls {
        skip_verify,
        ..ClientTls::default()
    };
    handshake(stream, tls.load().map_err(io::Error::other)?, host).await
}
