//! HTTP checks.

use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::header::{AUTHORIZATION, HOST, HeaderName, HeaderValue, LOCATION, USER_AGENT};
use hyper::{Method, Request, Response, StatusCode, Uri};

use super::{Outcome, Output, connect, critical, other};
use crate::local::output::truncate;
use crate::service_definition::Http;
use agent_client::outgoing::{self, basic_auth};
use agent_env::Env;
use agent_state::CheckStatus;

/// Maximum number of redirects to follow.
const REDIRECTS_MAX: usize = 10;

/// How much is read of a response's body at least, in bytes. It may be endless, and only the status counts.
const BODY_MAX: usize = 64 * 1024;

/// 2xx passes, 429 warns, everything else is critical.
pub(super) async fn run(env: &Env, check: &Http, output_max: usize) -> Outcome {
    let uri = match parse(&check.url) {
        Ok(uri) => uri,
        Err(error) if check.url.contains('@') => {
            // The URL is not shown, because nobody knows where its password ends.
            return critical(format!(
                "{}: the URL is invalid ({error}): special characters in a user name or password must be percent-encoded",
                check.method
            ));
        }
        Err(error) => return critical(format!("{} {:?}: {error}", check.method, check.url)),
    };
    let url = match userinfo(&uri) {
        Some(secret) => check.url.replacen(&format!("{secret}@"), "", 1),
        None => check.url.clone(),
    };
    let url = truncate(&url, output_max);
    let (status, body) = match get_following_redirects(env, check, uri, output_max).await {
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

/// Parses a URL.
fn parse(url: &str) -> io::Result<Uri> {
    let uri: Uri = url.parse().map_err(io::Error::other)?;
    match host_and_port(&uri).1 {
        Some(port) if !port.is_empty() && port.parse::<u16>().is_err() => {
            Err(other("invalid port"))
        }
        _ => Ok(uri),
    }
}

/// User name and password in a URL, as they are written there.
fn userinfo(uri: &Uri) -> Option<&str> {
    let (userinfo, _) = uri.authority()?.as_str().rsplit_once('@')?;
    Some(userinfo)
}

/// The host with its port, as the header `Host` has them, and the port.
fn host_and_port(uri: &Uri) -> (&str, Option<&str>) {
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let host = authority
        .rsplit_once('@')
        .map_or(authority, |(_, host)| host);
    let after_address = host.rsplit_once(']').map_or(host, |(_, rest)| rest);
    (host, after_address.rsplit_once(':').map(|(_, port)| port))
}

/// Whether a redirect may get the credentials for the first URL: only on the same host, or one below it.
fn is_trusted(first: &Uri, uri: &Uri) -> bool {
    let (first, host) = (first.host().unwrap_or(""), uri.host().unwrap_or(""));
    let below = host.strip_suffix(first);
    below.is_some_and(|below| below.is_empty() || below.ends_with('.'))
}

/// Sends the request and follows redirects. Returns the last response.
async fn get_following_redirects(
    env: &Env,
    check: &Http,
    first: Uri,
    output_max: usize,
) -> io::Result<(StatusCode, Output)> {
    let mut uri = first.clone();
    let mut method = Method::from_bytes(check.method.as_bytes()).map_err(io::Error::other)?;
    for _ in 0..=REDIRECTS_MAX {
        let response = send(env, check, &method, &uri, is_trusted(&first, &uri)).await?;
        let (status, location) = (response.status(), response.headers().get(LOCATION));
        let next = location.filter(|_| status.is_redirection() && !check.disable_redirects);
        let Some(next) = next else {
            let mut body = response.into_body();
            let mut output = Output::new(output_max);
            while output.len() < BODY_MAX.max(output_max)
                && let Some(Ok(frame)) = body.frame().await
            {
                if let Some(data) = frame.data_ref() {
                    output.push(data);
                }
            }
            return Ok((status, output));
        };
        uri = resolve(&uri, next)?;
        let keeps_method = matches!(
            status,
            StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT
        );
        if !keeps_method && method != Method::HEAD {
            method = Method::GET;
        }
    }
    Err(other(format!("stopped after {REDIRECTS_MAX} redirects")))
}

/// The target of a redirect.
fn resolve(from: &Uri, location: &HeaderValue) -> io::Result<Uri> {
    let text = location.to_str().map_err(io::Error::other)?;
    let (scheme, authority) = (from.scheme_str().unwrap_or("http"), authority(from)?);
    // A query may contain another URL.
    let has_scheme = text
        .split_once("://")
        .is_some_and(|(scheme, _)| !scheme.contains(['/', '?', '#']));
    let url = match text {
        text if has_scheme => text.to_owned(),
        text if text.starts_with("//") => format!("{scheme}:{text}"),
        text if text.starts_with('/') => format!("{scheme}://{authority}{text}"),
        text => {
            let folder = from
                .path()
                .rsplit_once('/')
                .map_or("", |(folder, _)| folder);
            format!("{scheme}://{authority}{folder}/{text}")
        }
    };
    url.parse().map_err(io::Error::other)
}

fn authority(uri: &Uri) -> io::Result<&str> {
    let found = uri.authority().map(|authority| authority.as_str());
    found.ok_or_else(|| {
        other("unsupported protocol scheme: the URL must begin with http:// or https://")
    })
}

async fn send(
    env: &Env,
    check: &Http,
    method: &Method,
    uri: &Uri,
    is_trusted: bool,
) -> io::Result<Response<hyper::body::Incoming>> {
    authority(uri)?;
    let tls = match uri.scheme_str() {
        Some("http") => None,
        Some("https") => Some(&check.tls),
        other_scheme => {
            return Err(other(format!(
                "unsupported protocol scheme {other_scheme:?}"
            )));
        }
    };
    let port = uri
        .port_u16()
        .unwrap_or(if tls.is_some() { 443 } else { 80 });
    let name = uri.host().unwrap_or_default();
    let stream = connect::open(env, &format!("{name}:{port}"), tls, &[b"http/1.1"]).await?;
    let mut request = Request::builder()
        .method(method)
        .uri(uri.path_and_query().map_or("/", |path| path.as_str()))
        .header(USER_AGENT, "Consul Health Check")
        .header("accept", "text/plain, text/*, */*")
        .body(Full::new(Bytes::from(check.body.clone())))
        .map_err(io::Error::other)?;
    let headers = request.headers_mut();
    for (name, values) in &check.header {
        let name: HeaderName = name.parse().map_err(io::Error::other)?;
        let is_for_first_host = matches!(
            name.as_str(),
            "authorization" | "cookie" | "cookie2" | "host" | "www-authenticate"
        );
        if is_for_first_host && !is_trusted {
            continue;
        }
        headers.remove(&name);
        for value in values {
            headers.append(&name, value.parse().map_err(io::Error::other)?);
        }
    }
    if !headers.contains_key(HOST) {
        let (host, _) = host_and_port(uri);
        headers.insert(HOST, host.parse().map_err(io::Error::other)?);
    }
    if let Some(userinfo) = userinfo(uri)
        && !headers.contains_key(AUTHORIZATION)
    {
        headers.insert(AUTHORIZATION, basic_auth(userinfo));
    }
    let (response, _) = outgoing::send(stream, request)
        .await
        .map_err(io::Error::other)?;
    Ok(response)
}
