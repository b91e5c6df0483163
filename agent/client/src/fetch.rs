//! Requests to user-supplied URLs: health checks, watch handlers and S3. Behaves like Go's HTTP client.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryFutureExt as _;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{
    AUTHORIZATION, CONTENT_LENGTH, COOKIE, HOST, HeaderValue, LOCATION, PROXY_AUTHORIZATION,
    USER_AGENT, WWW_AUTHENTICATE,
};
use hyper::{Method, Request, Response, StatusCode, Uri};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio_rustls::rustls::ClientConfig;
use tokio_util::io::{InspectWriter, ReaderStream, StreamReader};
use tokio_util::sync::CancellationToken;
use url::Url;

use crate::outgoing::{self, Target, basic_auth};
use crate::{Address, Proxy};
use agent_io::{BoxStream, Net};

/// Maximum number of redirects to follow. Source: Go.
const REDIRECTS_MAX: usize = 10;

/// Maximum number of headers in a response. It is generous, because Go's client limits only the size of the headers, not their
/// number.
const HEADERS_MAX: usize = 1000;

/// Characters that must be escaped in a request line, although users write them unescaped in paths and queries.
const ILLEGAL: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

/// [`ILLEGAL`], plus the characters that are escaped only in paths. Source: Go.
const ILLEGAL_IN_PATH: &AsciiSet = &ILLEGAL.add(b'{').add(b'}').add(b'|').add(b'^').add(b'\\');

/// Looks up an environment variable.
pub type Variables<'a> = dyn Fn(&str) -> Option<String> + Sync + 'a;

/// Settings for sending requests.
pub struct Fetch<'a> {
    /// The network.
    pub net: &'a dyn Net,
    /// Loads the TLS settings. Called only for `https`.
    pub tls: &'a (dyn Fn() -> Result<Arc<ClientConfig>, crate::tls::Error> + Sync),
    /// Name in the server's certificate; `None` for the host of the URL.
    pub server_name: Option<&'a str>,
    /// Lookup function for `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`; `None` for direct connections.
    pub proxies: Option<&'a Variables<'a>>,
    /// Whether [`Fetch::send`] follows redirects.
    pub follows_redirects: bool,
    /// Default `User-Agent` for requests that do not set one.
    pub user_agent: &'static str,
}

/// Parses a URL, and escapes spaces and non-ASCII characters in its path and query.
///
/// # Errors
/// When the URL is invalid. The message omits the URL, which may contain a password.
pub fn parse_url(text: &str) -> io::Result<Uri> {
    let authority = text.find("://").map_or(0, |at| at + 3);
    let path = text[authority..].find(['/', '?']);
    let (origin, rest) = text.split_at(path.map_or(text.len(), |at| authority + at));
    let (path, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
    let path = percent_encode(path.as_bytes(), ILLEGAL_IN_PATH);
    let escaped = format!(
        "{origin}{path}{}",
        percent_encode(query.as_bytes(), ILLEGAL)
    );
    let uri: Uri = escaped.parse().map_err(io::Error::other)?;
    let after_address = host_header(&uri).rsplit(']').next().unwrap_or_default();
    match after_address.rsplit_once(':') {
        Some((_, port)) if !port.is_empty() && port.parse::<u16>().is_err() => {
            Err(io::Error::other("invalid port"))
        }
        _ => Ok(uri),
    }
}

/// The user name and password of a URL, still percent-encoded.
pub fn userinfo(uri: &Uri) -> Option<&str> {
    let (userinfo, _) = uri.authority()?.as_str().rsplit_once('@')?;
    Some(userinfo)
}

/// The host and port of a URL, formatted for the `Host` header.
fn host_header(uri: &Uri) -> &str {
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    authority.rsplit('@').next().unwrap_or_default()
}

impl Fetch<'_> {
    /// Sends a request with an absolute URL, and returns the last response. Has no timeout; callers must set one.
    ///
    /// # Errors
    /// The errors of [`Fetch::connect`] and [`Fetch::send_over`], or too many redirects.
    pub async fn send(&self, mut request: Request<Bytes>) -> io::Result<Response<Incoming>> {
        let first = request.uri().clone();
        for _ in 0..=REDIRECTS_MAX {
            let stream = self.connect(request.uri()).await?;
            let response = self.send_over(stream, request.clone()).await?;
            let location = response.headers().get(LOCATION);
            let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
            match location {
                Some(location) if is_redirect && self.follows_redirects => {
                    redirect(&mut request, &first, response.status(), location)?;
                }
                _ => return Ok(response),
            }
        }
        let text = format!("stopped after {REDIRECTS_MAX} redirects");
        Err(io::Error::other(text))
    }

    /// Connects to the server of a URL, or to its proxy.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidInput`] for an unsupported scheme or invalid TLS settings; otherwise a DNS, TCP, proxy or TLS
    /// error.
    pub async fn connect(&self, uri: &Uri) -> io::Result<BoxStream> {
        let (host, port, is_tls) = endpoint(uri)?;
        let config = is_tls.then(self.tls).transpose();
        let config = config.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let proxy = self.proxy(uri)?;
        let target = Target {
            host,
            port,
            tls: config.map(|config| (config, self.server_name.unwrap_or(host))),
            proxy: proxy.as_ref(),
        };
        target.connect(self.net).await
    }

    /// Sends one request with an absolute URL over a connection from [`Fetch::connect`].
    ///
    /// # Errors
    /// The connection broke, or the response is not HTTP.
    pub async fn send_over(
        &self,
        stream: BoxStream,
        mut request: Request<Bytes>,
    ) -> io::Result<Response<Incoming>> {
        let uri = request.uri().clone();
        let host = host_header(&uri);
        let headers = request.headers_mut();
        let host_value = host.parse().map_err(io::Error::other)?;
        headers.entry(HOST).or_insert(host_value);
        let user_agent = HeaderValue::from_static(self.user_agent);
        headers.entry(USER_AGENT).or_insert(user_agent);
        if let Some(userinfo) = userinfo(&uri) {
            headers.entry(AUTHORIZATION).or_insert(basic_auth(userinfo));
        }

        let query = uri.query().map_or(String::new(), |text| format!("?{text}"));
        let mut target = format!("{}{query}", uri.path());
        // Only plain HTTP needs the absolute URL and the proxy's credentials. An HTTPS request goes through a tunnel, so the
        // proxy does not see it.
        if let (Some(proxy), Some("http")) = (self.proxy(&uri)?, uri.scheme_str()) {
            target = format!("http://{host}{target}");
            headers.extend(
                proxy
                    .authorization
                    .map(|value| (PROXY_AUTHORIZATION, value)),
            );
        }

        // hyper omits `Content-Length` for an empty body, and Amazon and IIS reject such requests.
        if request.body().is_empty() && matches!(*request.method(), Method::PUT | Method::POST) {
            request.headers_mut().insert(CONTENT_LENGTH, 0.into());
        }
        *request.uri_mut() = target.parse().map_err(io::Error::other)?;

        // Some appliances require title-case header names, and send headers in obsolete formats.
        let mut settings = http1::Builder::new();
        settings
            .title_case_headers(true)
            .max_headers(HEADERS_MAX)
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .ignore_invalid_headers_in_responses(true);
        let sent = outgoing::send_with(&settings, lenient(stream), request.map(Full::new)).await;
        Ok(sent.map_err(io::Error::other)?.0)
    }

    fn proxy(&self, uri: &Uri) -> io::Result<Option<Proxy>> {
        let (host, port, is_tls) = endpoint(uri)?;
        let host = host.to_owned();
        let address = if is_tls {
            Address::Tls { host, port }
        } else {
            Address::Tcp { host, port }
        };
        Ok(self.proxies.and_then(|env| Proxy::of(&address, env)))
    }
}

/// Wraps a stream to tolerate two things that hyper treats as errors:
///
/// - A response that arrives before the request is written. Scripts behind `nc` or xinetd respond that early.
/// - Several spaces before the status code.
fn lenient(stream: BoxStream) -> BoxStream {
    let (reader, writer) = tokio::io::split(stream);
    let written = CancellationToken::new();
    let is_written = written.clone().cancelled_owned();
    let chunks = async move {
        is_written.await;
        let mut reader = BufReader::new(reader);
        let mut start = Vec::new();
        let mut version = (&mut reader).take("HTTP/1.1 ".len() as u64);
        version.read_until(b' ', &mut start).await?;
        while reader.fill_buf().await?.first() == Some(&b' ') {
            reader.consume(1);
        }
        io::Result::Ok(ReaderStream::new(io::Cursor::new(start).chain(reader)))
    };
    let reader = StreamReader::new(Box::pin(chunks.try_flatten_stream()));
    let writer = InspectWriter::new(writer, move |_| written.cancel());
    Box::new(tokio::io::join(reader, writer))
}

/// Returns the host, the port, and whether the URL uses TLS. As in Go, an empty host means localhost.
fn endpoint(uri: &Uri) -> io::Result<(&str, u16, bool)> {
    let (is_tls, default_port) = match uri.scheme_str() {
        Some("http") => (false, 80),
        Some("https") => (true, 443),
        _ => {
            let text = "unsupported protocol scheme: the URL must begin with http:// or https://";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
    };
    let host = match uri.host().unwrap_or_default().trim_matches(['[', ']']) {
        "" => "localhost",
        host => host,
    };
    Ok((host, uri.port_u16().unwrap_or(default_port), is_tls))
}

/// Rewrites a request to follow a redirect. Pure.
fn redirect(
    request: &mut Request<Bytes>,
    first: &Uri,
    status: StatusCode,
    location: &HeaderValue,
) -> io::Result<()> {
    let location = String::from_utf8_lossy(location.as_bytes());
    let mut from = request.uri().to_string();
    let address = host_header(request.uri());
    if address.starts_with(':') {
        from = from.replacen(address, &format!("localhost{address}"), 1);
    }
    let from = Url::parse(&from);
    let to = from.and_then(|from| from.join(&location));
    let to = parse_url(to.map_err(io::Error::other)?.as_str())?;

    // Send credentials only to the original host and its subdomains.
    let host = |uri: &Uri| {
        endpoint(uri)
            .map_or("", |(host, ..)| host)
            .to_ascii_lowercase()
    };
    let first_host = host(first);
    let host = host(&to);
    let below = host.strip_suffix(&first_host);
    if !below.is_some_and(|below| below.is_empty() || below.ends_with('.')) {
        for name in [AUTHORIZATION, COOKIE, HOST, WWW_AUTHENTICATE] {
            request.headers_mut().remove(name);
        }
        request.headers_mut().remove("cookie2");
    }

    *request.uri_mut() = to;
    if !matches!(status.as_u16(), 307 | 308) {
        request.body_mut().clear();
        if request.method() != Method::HEAD {
            *request.method_mut() = Method::GET;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::ClientTls;
    use agent_io::OutgoingNet;
    use agent_testing::ScriptedServer;
    use tokio::io::AsyncWriteExt as _;

    #[test]
    fn redirects_are_resolved_as_in_go() {
        let first = parse_url("http://a.test/x/y?z").unwrap();
        for (status, location, wanted) in [
            (302, "../b c", "GET http://a.test/b%20c 0 true"),
            (303, "?page=2", "GET http://a.test/x/y?page=2 0 true"),
            (307, "//w.a.test/", "POST http://w.a.test/ 4 true"),
            (308, "https://ba.test", "POST https://ba.test/ 4 false"),
        ] {
            let request = Request::post(first.clone()).header(AUTHORIZATION, "secret");
            let mut request = request.body(Bytes::from("body")).unwrap();
            let status = status.try_into().unwrap();
            let location = location.parse().unwrap();
            redirect(&mut request, &first, status, &location).unwrap();
            let has_secret = request.headers().contains_key(AUTHORIZATION);
            let method = request.method();
            let uri = request.uri();
            let len = request.body().len();
            assert_eq!(format!("{method} {uri} {len} {has_secret}"), wanted);
        }
    }

    #[tokio::test]
    async fn request_through_a_proxy_has_an_absolute_url() {
        let proxy = ScriptedServer::start(&[(200, "")]).await;
        let variables = |name: &str| (name == "HTTP_PROXY").then(|| proxy.address.clone());
        let fetch = Fetch {
            net: &OutgoingNet,
            tls: &|| ClientTls::default().load(),
            server_name: None,
            proxies: Some(&variables),
            follows_redirects: false,
            user_agent: "test",
        };
        let request = Request::get(parse_url("http://u:p@s3.invalid?a b").unwrap());
        let response = fetch.send(request.body(Bytes::new()).unwrap()).await;
        assert_eq!(response.unwrap().status(), 200);
        assert_eq!(proxy.lines(), ["GET http://s3.invalid/?a%20b"]);
    }

    #[tokio::test]
    async fn response_is_accepted_even_if_the_server_never_reads_the_request() {
        let (stream, mut server) = tokio::io::duplex(1024);
        server.write_all(b"HTTP/1.0 200 OK\r\n\r\n").await.unwrap();
        server.shutdown().await.unwrap();
        let fetch = Fetch {
            net: &OutgoingNet,
            tls: &|| ClientTls::default().load(),
            server_name: None,
            proxies: None,
            follows_redirects: false,
            user_agent: "test",
        };
        let request = Request::get("http://localhost/").body(Bytes::new());
        let response = fetch.send_over(Box::new(stream), request.unwrap()).await;
        assert_eq!(response.unwrap().status(), 200);
    }
}
