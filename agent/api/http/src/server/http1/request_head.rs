//! The head of a request. Pure.

use std::mem::MaybeUninit;

use hyper::{Method, StatusCode, Uri};

use crate::server::cross_origin::{self, Suspicion};
use agent_node::CacheControl;
use agent_types::Secret;

/// The query parameter in [`RequestHead::target`] that carries the `If-None-Match` header.
pub(crate) const ENTITY_TAG: &str = "if-none-match";

/// Maximum number of header fields. The same as in hyper.
pub(super) const FIELDS_MAX: usize = 100;

/// The parts of a request's head that the API uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestHead {
    pub(crate) method: Method,
    /// Path and query, not decoded.
    pub(crate) target: String,
    /// Whether the client speaks HTTP/1.0.
    pub(crate) http10: bool,
    /// Whether the client may send another request on this connection.
    pub(crate) keep_alive: bool,
    pub(crate) length: BodyLength,
    /// `Expect: 100-continue`: the client waits for a response before it sends the body.
    pub(crate) expects_continue: bool,
    /// Whether `Accept-Encoding` contains gzip.
    pub(crate) gzip: bool,
    /// Whether `Accept` contains a text format of Prometheus.
    pub(crate) prometheus: bool,
    /// Whether there is a `User-Agent`.
    pub(crate) has_user_agent: bool,
    /// `Cache-Control`.
    pub(crate) cache_control: CacheControl,
    /// The first header of Consul Enterprise that is set and not empty.
    pub(crate) enterprise: Option<EnterpriseHeader>,
    /// Why a page of another site may have sent this request.
    pub(crate) suspicion: Option<Suspicion>,
    /// `X-Consul-Token`, else the token of `Authorization: Bearer`.
    pub(crate) token: Option<Secret>,
}

impl RequestHead {
    /// Whether the request has a blocking-query parameter (`index` or `hash`).
    pub(super) fn may_block(&self) -> bool {
        if !self.target.as_bytes().contains(&b'=') {
            return false;
        }
        let waits = |pair: &str| match pair.split_once('=') {
            Some(("index" | "hash", value)) => !matches!(value, "" | "0"),
            _ => false,
        };
        let query = self.target.split_once('?');
        query.is_some_and(|(_, query)| query.split('&').any(waits))
    }
}

/// A header of Consul Enterprise, by its name after `X-Consul-`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EnterpriseHeader {
    Namespace,
    Partition,
}

/// How the end of the body is determined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyLength {
    Known(u64),
    Chunked,
}

/// Parses a head, and returns its size in bytes; `None` if it is incomplete.
///
/// # Errors
/// The status of the response. The connection must be closed, because the next request cannot be found.
pub(super) fn parse(bytes: &[u8]) -> Result<Option<(RequestHead, usize)>, StatusCode> {
    let mut fields = [const { MaybeUninit::uninit() }; FIELDS_MAX];
    let mut request = httparse::Request::new(&mut []);
    let used = match request.parse_with_uninit_headers(bytes, &mut fields) {
        Ok(httparse::Status::Complete(used)) => used,
        Ok(httparse::Status::Partial) => return Ok(None),
        Err(httparse::Error::TooManyHeaders) => {
            return Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
        }
        Err(_) => return Err(StatusCode::BAD_REQUEST),
    };

    let bad = StatusCode::BAD_REQUEST;
    let (Some(method), Some(target), Some(version)) =
        (request.method, request.path, request.version)
    else {
        return Err(bad);
    };

    let http10 = version == 0;
    let method = Method::from_bytes(method.as_bytes()).map_err(|_| bad)?;
    let mut head = bare(method, origin(target)?, http10);

    // Only these requests can be suspected, so the others skip the inspection.
    let mut may_be_browser = false;
    let mut lengths = None;
    let mut entity_tag = None;
    for field in request.headers.iter() {
        let is = |name: &str| field.name.eq_ignore_ascii_case(name);
        // Match on the name's length first, because most headers are none of these.
        match field.name.len() {
            6 if is("accept") => head.prometheus |= accepts_prometheus(field.value),
            6 if is("expect") => {
                head.expects_continue = !http10 && has(field.value, "100-continue")
            }
            6 if is("origin") => may_be_browser = true,
            10 if is("connection") => {
                if has(field.value, "close") {
                    head.keep_alive = false;
                } else if http10 && has(field.value, "keep-alive") {
                    head.keep_alive = true;
                }
            }
            10 if is("user-agent") => {
                head.has_user_agent = true;
                may_be_browser |= field.value.starts_with(b"Mozilla/");
            }
            13 if is("authorization") => head.token = head.token.or_else(|| bearer(field.value)),
            13 if is("if-none-match") => entity_tag = tag(field.value),
            13 if is("cache-control") => read_cache_control(field.value, &mut head.cache_control),
            14 if is("x-consul-token") => head.token = secret(field.value).or(head.token),
            14 if is("content-length") => {
                let length = number(field.value).ok_or(bad)?;
                if lengths.is_some_and(|other| other != length) {
                    return Err(bad);
                }
                lengths = Some(length);
            }
            14 if is("sec-fetch-site") => may_be_browser = true,
            15 if is("accept-language") => may_be_browser = true,
            15 if is("accept-encoding") => head.gzip |= crate::server::gzip::accepts(field.value),
            17 if is("transfer-encoding") => {
                if http10 || head.length == BodyLength::Chunked {
                    return Err(bad);
                }
                if !field.value.trim_ascii().eq_ignore_ascii_case(b"chunked") {
                    return Err(StatusCode::NOT_IMPLEMENTED);
                }
                head.length = BodyLength::Chunked;
            }
            18 if is("x-consul-namespace") && !field.value.is_empty() => {
                head.enterprise.get_or_insert(EnterpriseHeader::Namespace);
            }
            18 if is("x-consul-partition") && !field.value.is_empty() => {
                head.enterprise.get_or_insert(EnterpriseHeader::Partition);
            }
            _ => {}
        }
    }

    if may_be_browser {
        head.suspicion = cross_origin::inspect(&head.method, request.headers);
    }

    match (lengths, head.length) {
        // Reject ambiguous framing: a proxy in front may have used the other header (request smuggling).
        (Some(_), BodyLength::Chunked) => return Err(bad),
        (Some(length), BodyLength::Known(_)) => head.length = BodyLength::Known(length),
        (None, _) => {}
    }

    // Only files of the web UI have entity tags. Pass the tag as a query parameter, because a separate field would take memory in
    // every waiting request.
    if let Some(tag) = entity_tag
        && !head.target.starts_with("/v1/")
    {
        let separator = if head.target.contains('?') { '&' } else { '?' };
        head.target.push(separator);
        head.target.push_str(ENTITY_TAG);
        head.target.push('=');
        head.target.push_str(tag);
    }
    Ok(Some((head, used)))
}

/// The entity tag in `If-None-Match`, without quotes; `None` if it is not in the format that this agent generates.
fn tag(field: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(field).ok()?.trim();
    let tag = text.strip_prefix("W/").unwrap_or(text).trim_matches('"');
    let is_own = !tag.is_empty() && tag.bytes().all(|b| b.is_ascii_hexdigit());
    is_own.then_some(tag)
}

/// A head without header fields.
fn bare(method: Method, target: String, http10: bool) -> RequestHead {
    RequestHead {
        method,
        target,
        http10,
        keep_alive: !http10,
        length: BodyLength::Known(0),
        expects_continue: false,
        gzip: false,
        prometheus: false,
        has_user_agent: false,
        cache_control: CacheControl::default(),
        enterprise: None,
        suspicion: None,
        token: None,
    }
}

/// Parses a token; `None` if the field is empty or not text.
fn secret(field: &[u8]) -> Option<Secret> {
    let text = std::str::from_utf8(field.trim_ascii()).ok()?;
    (!text.is_empty()).then(|| Secret(text.to_owned()))
}

/// The token of `Authorization: Bearer`.
fn bearer(field: &[u8]) -> Option<Secret> {
    let (scheme, token) = field.split_at_checked(7)?;
    scheme
        .eq_ignore_ascii_case(b"bearer ")
        .then(|| secret(token))?
}

/// Whether `Accept` contains a Prometheus text format. By default, Prometheus scrapers send this header and no `?format=`.
fn accepts_prometheus(field: &[u8]) -> bool {
    let mut kinds = std::str::from_utf8(field).unwrap_or_default().split(',');
    kinds.any(|kind| {
        let mut parts = kind.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        name.eq_ignore_ascii_case("application/openmetrics-text")
            // `text/plain` without a version is not specific to Prometheus.
            || name.eq_ignore_ascii_case("text/plain")
                && parts.any(|part| part.starts_with("version="))
    })
}

/// Adds the directives of `Cache-Control` that the agent cache knows. `must-revalidate` is a maximum age of 0.
fn read_cache_control(field: &[u8], control: &mut CacheControl) {
    let field = String::from_utf8_lossy(field).to_ascii_lowercase();
    for directive in field.split(',').map(str::trim) {
        match directive.split_once('=') {
            Some(("max-age", seconds)) if control.max_age != Some(0) => {
                control.max_age = seconds.parse().ok()
            }
            Some(("stale-if-error", seconds)) => control.stale_if_error = seconds.parse().ok(),
            None if directive == "must-revalidate" => control.max_age = Some(0),
            _ => {}
        }
    }
}

/// Path and query of a request target. Absolute URLs, as proxies send them, lose their scheme and host.
fn origin(target: &str) -> Result<String, StatusCode> {
    if target.starts_with('/') || target == "*" {
        return Ok(target.to_owned());
    }
    let uri: Uri = target.parse().map_err(|_| StatusCode::BAD_REQUEST)?;
    match (uri.scheme(), uri.path_and_query()) {
        (Some(_), Some(path)) => Ok(path.as_str().to_owned()),
        _ => Err(StatusCode::BAD_REQUEST),
    }
}

/// Whether a comma-separated list contains a word, in any case.
fn has(list: &[u8], word: &str) -> bool {
    list.split(|b| *b == b',')
        .any(|part| part.trim_ascii().eq_ignore_ascii_case(word.as_bytes()))
}

/// Parses a number that consists only of digits.
fn number(value: &[u8]) -> Option<u64> {
    let digits = std::str::from_utf8(value.trim_ascii()).ok()?;
    let only = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    only.then(|| digits.parse().ok())?
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn whole(text: &str) -> RequestHead {
        let (head, used) = parse(text.as_bytes()).unwrap().unwrap();
        assert_eq!(used, text.len());
        head
    }

    fn refused(fields: &str) -> u16 {
        let text = format!("PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\n{fields}\r\n");
        parse(text.as_bytes()).unwrap_err().as_u16()
    }

    #[test]
    fn head_is_parsed_only_when_complete() {
        let text = "PUT /v1/kv/a?b=%2F HTTP/1.1\r\nHost: x\r\nContent-Length: 12\r\n\r\n";
        let head = whole(text);
        assert_eq!(
            (head.method, head.target.as_str()),
            (Method::PUT, "/v1/kv/a?b=%2F")
        );
        assert_eq!(head.length, BodyLength::Known(12));
        assert!(head.keep_alive && !head.http10 && !head.expects_continue);
        for len in 0..text.len() {
            assert_eq!(parse(&text.as_bytes()[..len]), Ok(None), "{len}");
        }
    }

    #[test]
    fn keep_alive_depends_on_http_version_and_connection_header() {
        let kept = |version: &str, field: &str| {
            whole(&format!("GET / HTTP/{version}\r\n{field}\r\n")).keep_alive
        };
        assert!(kept("1.1", ""));
        assert!(!kept("1.1", "Connection: Close\r\n"));
        assert!(!kept("1.1", "Connection: te, close\r\n"));
        assert!(!kept("1.0", ""));
        assert!(kept("1.0", "Connection: Keep-Alive\r\n"));
    }

    #[test]
    fn body_framing_must_be_unambiguous() {
        let length = |fields: &str| whole(&format!("PUT / HTTP/1.1\r\n{fields}\r\n")).length;
        assert_eq!(length(""), BodyLength::Known(0));
        assert_eq!(
            length("Transfer-Encoding: Chunked\r\n"),
            BodyLength::Chunked
        );
        assert_eq!(
            length("Content-Length: 5\r\ncontent-length: 5\r\n"),
            BodyLength::Known(5)
        );
        assert_eq!(refused("Content-Length: 5\r\nContent-Length: 6\r\n"), 400);
        assert_eq!(
            refused("Content-Length: 5\r\nTransfer-Encoding: chunked\r\n"),
            400
        );
        for bad in ["", "x", "-1", "+1", "1,1", "99999999999999999999"] {
            assert_eq!(refused(&format!("Content-Length: {bad}\r\n")), 400, "{bad}");
        }
        assert_eq!(refused("Transfer-Encoding: gzip, chunked\r\n"), 501);
        let twice = "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n";
        assert_eq!(refused(twice), 400);
        let http10 = b"PUT / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n";
        assert_eq!(parse(http10), Err(StatusCode::BAD_REQUEST));
    }

    #[test]
    fn absolute_form_target_is_reduced_to_path_and_query() {
        let target = |target: &str| whole(&format!("GET {target} HTTP/1.1\r\n\r\n")).target;
        assert_eq!(target("http://a:1/v1/kv/x?y"), "/v1/kv/x?y");
        assert_eq!(target("*"), "*");
        let bad = parse(b"CONNECT a:1 HTTP/1.1\r\n\r\n");
        assert_eq!(bad, Err(StatusCode::BAD_REQUEST));
    }

    #[test]
    fn if_none_match_becomes_a_parameter_for_ui_paths() {
        let target = |target: &str, tag: &str| {
            whole(&format!(
                "GET {target} HTTP/1.1\r\nIf-None-Match: {tag}\r\n\r\n"
            ))
            .target
        };
        assert_eq!(target("/ui/", "W/\"1f\""), "/ui/?if-none-match=1f");
        assert_eq!(target("/ui/?a", "\"1f\""), "/ui/?a&if-none-match=1f");
        for other in ["*", "\"a\", \"b\"", "\"x\"", ""] {
            assert_eq!(target("/ui/", other), "/ui/", "{other}");
        }
        assert_eq!(target("/v1/kv/a", "\"1f\""), "/v1/kv/a");
    }

    #[test]
    fn too_many_fields_are_refused() {
        let fields = "X: y\r\n".repeat(FIELDS_MAX);
        assert_eq!(refused(&fields), 431);
    }

    #[test]
    fn no_request_head_makes_the_parsers_panic() {
        let seeds = [
            "GET /v1/kv/a?recurse&index=7&wait=10s HTTP/1.1\r\nHost: x\r\n\r\n",
            "PUT /v1/kv/a%20b?cas=3&flags=9 HTTP/1.1\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n",
            "PUT http://h/v1/x HTTP/1.0\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n",
        ]
        .map(|text| text.as_bytes().to_vec());
        agent_testing::fuzz::run("http-head", &seeds, |bytes| match parse(bytes) {
            Err(status) => ["bad", "large", "other"][match status {
                StatusCode::BAD_REQUEST => 0,
                StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => 1,
                _ => 2,
            }]
            .to_owned(),
            Ok(None) => "more".to_owned(),
            Ok(Some((head, used))) => {
                assert!(used <= bytes.len());
                let query = head.target.split_once('?').map_or("", |(_, query)| query);
                let params = crate::request::Params::parse(query);
                let index = params.number("index").map_err(|error| error.text);
                let wait = params.get("wait").map(agent_types::duration::parse);
                format!(
                    "{} {} {} {} {:?}",
                    head.method.is_safe(),
                    head.keep_alive,
                    head.length == BodyLength::Chunked,
                    index.is_ok(),
                    wait.map(|wait| wait.is_ok())
                )
            }
        });
    }

    proptest! {
        #[test]
        fn request_parser_never_panics_on_random_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = parse(&bytes);
            let _ = parse(&[b"PUT / HTTP/1.1\r\n".as_slice(), &bytes, b"\r\n\r\n"].concat());
        }
    }
}
