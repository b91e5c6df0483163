//! HTTP checks.

use std::io;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::header::{ACCEPT, CONNECTION, HOST, HeaderValue};
use hyper::{Request, StatusCode, Uri};

use super::connect::with_either_trust;
use super::{Outcome, Output, TlsSettings, critical};
use crate::output::truncate;
use agent_client::fetch::{Fetch, parse_url, userinfo};
use agent_config::service_definition::Http;
use agent_env::Env;
use agent_state::CheckStatus;
use agent_types::hide_query;

/// Reading a response body stops after this many bytes, unless the output limit is higher. The body may be endless, and only the
/// status code decides the result.
const BODY_MAX: usize = 64 * 1024;

/// 2xx passes, 429 warns, everything else is critical.
pub(super) async fn run(
    env: &Env,
    check: &Http,
    tls: TlsSettings<'_>,
    output_max: usize,
) -> Outcome {
    let uri = match parse_url(&check.url) {
        Ok(uri) => uri,
        Err(error) if check.url.contains('@') => {
            // The URL is not shown, because the password cannot be located and removed in an invalid URL.
            return critical(format!(
                "{}: the URL is invalid ({error}): special characters in a user name or password must be percent-encoded",
                check.method
            ));
        }
        Err(error) => {
            let url = hide_query(&check.url, &check.url);
            return critical(format!("{} {url:?}: {error}", check.method));
        }
    };

    let url = match userinfo(&uri) {
        Some(secret) => check.url.replacen(&format!("{secret}@"), "", 1),
        None => check.url.clone(),
    };
    let url = truncate(&hide_query(&url, &url), output_max);

    let attempt = |tls| get(env, check, tls, uri.clone(), output_max);
    let (status, body) = match with_either_trust(tls, attempt).await {
        Ok(answer) => answer,
        Err(error) => return critical(format!("{} {url:?}: {error}", check.method)),
    };

    let reason = status.canonical_reason().unwrap_or_default();
    let output = format!(
        "HTTP {} {url}: {} {reason} Output: {}",
        check.method,
        status.as_u16(),
        body.text()
    );
    let result = match status {
        status if status.is_success() => CheckStatus::Passing,
        StatusCode::TOO_MANY_REQUESTS => CheckStatus::Warning,
        _ => CheckStatus::Critical,
    };
    (result, output)
}

/// Sends the request and follows redirects. Returns the last response.
async fn get(
    env: &Env,
    check: &Http,
    tls: TlsSettings<'_>,
    uri: Uri,
    output_max: usize,
) -> io::Result<(StatusCode, Output)> {
    let mut request = Request::builder().method(check.method.as_str()).uri(uri);
    for (name, values) in &check.header {
        for value in values {
            request = request.header(name, value.as_bytes());
        }
    }
    let request = request.body(Bytes::from(check.body.clone()));
    let mut request = request.map_err(io::Error::other)?;

    let accepted = HeaderValue::from_static("text/plain, text/*, */*");
    let headers = request.headers_mut();
    headers.entry(ACCEPT).or_insert(accepted);
    // A body without a length ends only when the server closes the connection.
    headers
        .entry(CONNECTION)
        .or_insert(HeaderValue::from_static("close"));
    if headers.get(HOST).is_some_and(HeaderValue::is_empty) {
        headers.remove(HOST);
    }

    let fetch = Fetch {
        net: &*env.net,
        tls: &|| tls.load(&[b"http/1.1"]),
        server_name: tls.server_name(),
        // A check tests the service itself, so it does not go through an HTTP proxy.
        proxies: None,
        follows_redirects: !check.disable_redirects,
        user_agent: "Consul Health Check",
    };
    let (head, mut body) = fetch.send(request).await?.into_parts();

    let mut output = Output::new(output_max);
    while output.len() < BODY_MAX.max(output_max)
        && let Some(Ok(frame)) = body.frame().await
    {
        if let Some(data) = frame.data_ref() {
            output.push(data);
        }
    }
    Ok((head.status, output))
}
