//! Sends one request to S3, to the API of a cloud or to a source of credentials, over a connection of its own.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::header::RETRY_AFTER;
use hyper::{Method, Request, StatusCode};
use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_rustls::rustls::ClientConfig;
use url::Url;

use agent_client::fetch::Fetch;
use agent_client::tls::ClientTls;
use agent_client::with_causes;
use agent_env::bounded_file::snapshot_bytes_max;
use agent_env::{BoxStream, Net};

/// Time limit for one request, including its body.
pub const TIME_MAX: Duration = Duration::from_secs(600);
/// Time limit for connecting.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// Idle timeout: the maximum time without a byte in either direction.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Maximum size of the body of an error response.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Headers of a request, which are part of its signature.
pub type Headers<'a> = &'a [(&'static str, String)];

/// A response with its whole body.
pub struct Answer {
    /// The status.
    pub status: StatusCode,
    /// The body.
    pub body: Bytes,
    /// The header `Retry-After`, if it has seconds.
    pub retry_after: Option<Duration>,
    /// Number of times that the request was sent.
    pub attempts: u32,
}

impl Answer {
    /// The error code in the XML body of an error response.
    pub fn code(&self) -> Option<String> {
        self.word("Code")
    }

    /// The correct region or host, from an error response about a wrong region.
    pub fn right_place(&self) -> Option<String> {
        self.word("Region").or_else(|| self.word("Endpoint"))
    }

    /// The content of an XML element, if it is one word or a host name.
    fn word(&self, element: &str) -> Option<String> {
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
        self.text(element).filter(|word| word.bytes().all(is_valid))
    }

    /// The text in the first XML element of that name, unless it is empty.
    pub fn text(&self, element: &str) -> Option<String> {
        xml_text(&String::from_utf8_lossy(&self.body), element)
    }
}

/// The text in the first XML element of that name, unless it is empty.
pub fn xml_text(xml: &str, element: &str) -> Option<String> {
    let mut reader = Reader::from_str(xml);
    loop {
        match reader.read_event().ok()? {
            Event::Start(start) if start.local_name().as_ref() == element => {
                let raw = reader.read_text(start.name()).ok()?.into_inner();
                // If the text has an invalid character reference, keep it unchanged.
                let text = unescape(&raw).unwrap_or_else(|_| raw.clone());
                return (!text.is_empty()).then(|| text.into_owned());
            }
            Event::Eof => return None,
            _ => {}
        }
    }
}

/// The stage at which a request failed without a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// There are no credentials to sign the request with.
    Credentials,
    /// TLS cannot be set up, or does not trust the server.
    Settings,
    /// There is no connection.
    Connecting,
    /// The connection broke or became silent. The request may have been carried out.
    Connected,
}

/// Why a request has no answer.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct NoAnswer {
    /// The stage at which the request failed.
    pub stage: Stage,
    /// The error message for users.
    pub text: String,
}

impl NoAnswer {
    /// The request was not sent, because there are no credentials for it.
    pub fn without_credentials(cause: impl std::error::Error) -> Self {
        let stage = Stage::Credentials;
        let text = cause.to_string();
        Self { stage, text }
    }
}

/// An HTTP client with proxy settings and request limits. Cloning is cheap.
#[derive(Clone)]
pub struct Transport {
    net: Arc<dyn Net>,
    /// The proxy variables of the environment.
    proxies: Arc<[(String, String)]>,
    /// The TLS configuration, loaded on first use.
    tls: Arc<OnceLock<Arc<ClientConfig>>>,
    time_max: Duration,
    body_bytes_max: usize,
}

impl Transport {
    /// Uses the proxies of the environment, and has limits that suit a snapshot.
    pub fn new(net: Arc<dyn Net>, env: crate::Variables<'_>) -> Self {
        let names = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"].into_iter();
        let names = names.flat_map(|name| [name.to_owned(), name.to_lowercase()]);
        Self {
            net,
            proxies: names
                .filter_map(|name| env(&name).map(|value| (name, value)))
                .collect(),
            tls: Arc::default(),
            time_max: TIME_MAX,
            body_bytes_max: snapshot_bytes_max(),
        }
    }

    /// A copy of this transport that bypasses proxies.
    pub(crate) fn direct(&self) -> Self {
        Self {
            proxies: Arc::default(),
            ..self.clone()
        }
    }

    /// Replaces the limits for the duration of a request and the size of its response body.
    pub(crate) fn limited(self, time_max: Duration, body_bytes_max: usize) -> Self {
        Self {
            time_max,
            body_bytes_max,
            ..self
        }
    }

    /// Sends a request. `endpoint` names the server in errors.
    ///
    /// # Errors
    /// No complete response was received.
    pub async fn send(
        &self,
        endpoint: &str,
        method: &Method,
        url: &Url,
        headers: Headers<'_>,
        body: Bytes,
    ) -> Result<Answer, NoAnswer> {
        let fetch = Fetch {
            net: &*self.net,
            tls: &|| self.tls(),
            server_name: None,
            proxies: Some(&|name| self.proxy_variable(name)),
            // Signatures and tokens are valid only for this URL.
            follows_redirects: false,
            user_agent: concat!("consulcluster/", env!("CARGO_PKG_VERSION")),
        };

        let mut request = Request::builder().method(method).uri(url.as_str());
        for (name, value) in headers {
            request = request.header(*name, value);
        }
        let request = request.body(body).map_err(|error| NoAnswer {
            stage: Stage::Settings,
            text: format!("{endpoint}: {error}"),
        })?;

        let connected = timeout(
            CONNECT_TIME_MAX.min(self.time_max),
            fetch.connect(request.uri()),
        )
        .await;
        let connected = connected.unwrap_or_else(|_| Err(io::Error::other("no answer")));
        let stream = connected.map_err(|error| NoAnswer {
            stage: match error.kind() {
                ErrorKind::InvalidData | ErrorKind::InvalidInput => Stage::Settings,
                _ => Stage::Connecting,
            },
            text: format!("cannot connect to {endpoint}: {error}"),
        })?;

        let lost = |text: String| NoAnswer {
            stage: Stage::Connected,
            text: format!("{endpoint}: {text}"),
        };
        match timeout(
            self.time_max,
            exchange(&fetch, stream, request, self.body_bytes_max),
        )
        .await
        {
            Ok(answer) => answer.map_err(|error| lost(with_causes(&*error))),
            Err(_) => Err(lost(format!(
                "no answer within {} s",
                self.time_max.as_secs()
            ))),
        }
    }

    fn tls(&self) -> Result<Arc<ClientConfig>, agent_client::tls::Error> {
        if let Some(loaded) = self.tls.get() {
            return Ok(Arc::clone(loaded));
        }
        // SSL_CERT_FILE replaces the system's CA certificates if it is set.
        let loaded = ClientTls::default().load()?;
        Ok(Arc::clone(self.tls.get_or_init(|| loaded)))
    }

    fn proxy_variable(&self, name: &str) -> Option<String> {
        let (_, value) = self.proxies.iter().find(|(known, _)| known == name)?;
        Some(value.clone())
    }
}

async fn exchange(
    fetch: &Fetch<'_>,
    stream: BoxStream,
    request: Request<Bytes>,
    body_bytes_max: usize,
) -> Result<Answer, Box<dyn std::error::Error + Send + Sync>> {
    let stream = SilenceLimit::new(stream, SILENCE_MAX);
    let method = request.method().clone();
    let response = fetch.send_over(Box::new(stream), request).await?;

    let status = response.status();
    let seconds = response
        .headers()
        .get(RETRY_AFTER)
        .and_then(|value| value.to_str().ok()?.parse::<u32>().ok());
    let most = if status.is_success() {
        body_bytes_max
    } else {
        ERROR_BYTES_MAX
    };
    let body = Limited::new(response.into_body(), most)
        .collect()
        .await?
        .to_bytes();

    let mut answer = Answer {
        status,
        body,
        retry_after: seconds.map(|seconds| Duration::from_secs(seconds.into())),
        attempts: 1,
    };
    // For a copy request, S3 sends the success status before the copy is complete, so the body may still report an error.
    if method == Method::PUT && status.is_success() && answer.code().is_some() {
        answer.status = StatusCode::INTERNAL_SERVER_ERROR;
    }
    Ok(answer)
}

/// A connection that fails when no byte moves in either direction for some time.
struct SilenceLimit {
    stream: BoxStream,
    limit: Duration,
    end: Pin<Box<Sleep>>,
}

impl SilenceLimit {
    fn new(stream: BoxStream, limit: Duration) -> Self {
        Self {
            stream,
            limit,
            end: Box::pin(sleep(limit)),
        }
    }

    /// Returns the result of an I/O poll, or a timeout error if the connection has been idle for too long.
    fn limited<T>(
        &mut self,
        cx: &mut Context<'_>,
        moved: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if moved.is_ready() {
            self.end.as_mut().reset(Instant::now() + self.limit);
            return moved;
        }
        ready!(self.end.as_mut().poll(cx));
        let text = format!("no data for {} s", self.limit.as_secs());
        Poll::Ready(Err(io::Error::new(ErrorKind::TimedOut, text)))
    }
}

impl AsyncRead for SilenceLimit {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let moved = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.limited(cx, moved)
    }
}

impl AsyncWrite for SilenceLimit {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let moved = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.limited(cx, moved)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[test]
    fn text_is_read_from_xml() {
        let answer = |body: &'static str| Answer {
            status: StatusCode::OK,
            body: Bytes::from_static(body.as_bytes()),
            retry_after: None,
            attempts: 1,
        };
        for (xml, text) in [
            ("<Key>a+/=</Key>", Some("a+/=")),
            ("<Key>&lt;&#39;&#x41;&amp;amp;&gt;</Key>", Some("<'A&amp;>")),
            ("<Key>&no; &#xffffffff;</Key>", Some("&no; &#xffffffff;")),
            ("<!-- <Key>a</Key> --><Key id='1'>b</Key>", Some("b")),
            ("<Key></Key>", None),
            ("<Key>cut", None),
            ("<KeyId>other</KeyId>", None),
        ] {
            assert_eq!(answer(xml).text("Key").as_deref(), text, "{xml}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connection_times_out_but_a_slow_one_does_not() {
        let limit = Duration::from_secs(60);
        let (own, mut other) = tokio::io::duplex(16);
        let mut own = SilenceLimit::new(Box::new(own), limit);
        for _ in 0..5 {
            sleep(limit * 3 / 4).await;
            other.write_all(b"x").await.expect("it is read");
            assert_eq!(own.read_u8().await.expect("in time"), b'x');
        }
        let began = Instant::now();
        let error = own.read_u8().await.expect_err("nothing comes");
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert_eq!(error.to_string(), "no data for 60 s");
        assert_eq!(began.elapsed().as_secs(), limit.as_secs());
    }
}
