//! An HTTP client for agents, used by the command line, the operator and the tests.
//!
//! It uses HTTP/1.1 over TCP, TLS or a Unix socket, reuses connections, and has a timeout for every step. It works with
//! Consul's agents too.
//!
//! May use the group `base`.

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::header::{AUTHORIZATION, HOST, HeaderMap, HeaderValue, PROXY_AUTHORIZATION};
use hyper::{Method, Request, StatusCode};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::rustls::ClientConfig;

use crate::tls::ClientTls;
use agent_io::{BoxStream, Net, OutgoingNet};
use agent_types::percent;

mod address;
pub mod api;
mod call;
pub mod fetch;
mod kv_pages;
pub mod outgoing;
mod proxy;
mod state_comparison;
mod stream;
#[cfg(test)]
mod tests;
pub mod tls;

use address::Endpoint;
pub use address::{Address, AddressError};
pub use agent_types::archive;
pub use api::agent::{AgentMember, AgentSelf, MemberStatus, SelfConfig};
pub use api::kv::{KvPair, KvPut};
pub use api::raft::{RaftConfiguration, RaftPeer};
pub use api::{escape_path, query};
pub use call::with_causes;
use call::{Call, reason};
pub use kv_pages::{KvChanges, KvPage, KvPosition};
use outgoing::Target;
pub use proxy::Proxy;
pub use state_comparison::{ComparedServer, FileResult, StateComparison, StateResult};
pub use stream::Stream;

/// Connect timeout. A refused connection fails at once.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
/// Default of [`Client::with_timeout`]. Long enough for a graceful leave, which is the slowest request.
const REQUEST_TIME_DEFAULT: Duration = Duration::from_secs(60);
/// Default limit for the size of a response body. Responses from agents stay far below it.
const BODY_SIZE_MAX_BYTES: usize = 256 << 20;
/// Maximum number of idle connections. Only load tests need more than a few.
const IDLE_CONNECTIONS_MAX: usize = 64;

/// A client of one agent. Cloning is cheap; clones share connections.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    timeout: Duration,
    /// Target datacenter; `None` for the agent's own.
    datacenter: Option<Arc<str>>,
    answer_bytes_max: usize,
    answer_spare_bytes: usize,
}

struct Inner {
    endpoint: Endpoint,
    net: Arc<dyn Net>,
    /// TLS settings. By default the system's CA certificates are trusted.
    tls: OnceLock<Arc<ClientConfig>>,
    /// Server name in the agent's certificate, if it is not the host of the address.
    server_name: Option<String>,
    headers: HeaderMap,
    proxy: Option<Proxy>,
    idle: Mutex<Vec<SendRequest<Full<Bytes>>>>,
}

impl Inner {
    fn without_connections(&self) -> Self {
        Self {
            endpoint: self.endpoint.clone(),
            net: Arc::clone(&self.net),
            tls: self.tls.clone(),
            server_name: self.server_name.clone(),
            headers: self.headers.clone(),
            proxy: self.proxy.clone(),
            idle: Mutex::default(),
        }
    }
}

/// A complete response with any status; see [`Response::success`].
#[derive(Debug, Clone)]
pub struct Response {
    /// The status code.
    pub status: StatusCode,
    /// The response headers, including `X-Consul-Index`.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

/// Why a request failed. Messages are shown to users.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The agent's address cannot be used.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// A certificate, a key or a CA certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] crate::tls::Error),
    /// The connection failed. Nothing was sent.
    #[error("{} {url:?}: dial {place}: {reason}", verb(method))]
    Connect {
        /// Method of the request.
        method: Method,
        /// URL of the request.
        url: String,
        /// `tcp HOST:PORT` or `unix PATH`.
        place: String,
        /// The system error.
        reason: String,
    },
    /// The request timed out. It is unknown whether the agent carried it out.
    #[error("{} {url:?}: no response within {}", verb(method), agent_types::duration::print(*waited))]
    Timeout {
        /// Method of the request.
        method: Method,
        /// URL of the request.
        url: String,
        /// The timeout.
        waited: Duration,
    },
    /// The connection broke, or the response is not HTTP. Whether the request was carried out is unknown.
    #[error("{} {url:?}: {reason}", verb(method))]
    Transport {
        /// Method of the request.
        method: Method,
        /// URL of the request.
        url: String,
        /// The error.
        reason: String,
    },
    /// The agent answered with an error.
    #[error("Unexpected response code: {} ({body})", status.as_u16())]
    Status {
        /// The status code.
        status: StatusCode,
        /// The body, trimmed.
        body: String,
    },
    /// The response body has an unexpected format.
    #[error("{url:?}: cannot parse the response: {source}")]
    Decode {
        /// URL of the request.
        url: String,
        /// The JSON error.
        source: serde_json::Error,
    },
    /// The pages of a listing did not fit together, in several attempts.
    #[error(
        "the leader or the token's permissions kept changing while the keys were read: try again"
    )]
    UnstableListing,
}

/// Formats a method as Go's client prints it: `Get`.
fn verb(method: &Method) -> String {
    let (first, rest) = method.as_str().split_at(1);
    format!("{first}{}", rest.to_lowercase())
}

impl Error {
    /// Whether the request failed before it was sent, so that a retry is safe.
    pub fn is_before_sending(&self) -> bool {
        matches!(
            self,
            Error::Address(_) | Error::Tls(_) | Error::Connect { .. }
        )
    }
}

impl Response {
    /// Returns the response if its status is 2xx.
    ///
    /// # Errors
    /// [`Error::Status`] otherwise.
    pub fn success(self) -> Result<Self, Error> {
        if self.status.is_success() {
            return Ok(self);
        }
        let body = String::from_utf8_lossy(&self.body).trim().to_owned();
        let status = self.status;
        Err(Error::Status { status, body })
    }

    /// The `X-Consul-Index` header, if present.
    pub fn index(&self) -> Option<u64> {
        self.headers
            .get("x-consul-index")?
            .to_str()
            .ok()?
            .parse()
            .ok()
    }

    /// The `X-Consul-ContentHash` header, if present.
    pub fn content_hash(&self) -> Option<&str> {
        self.headers.get("x-consul-contenthash")?.to_str().ok()
    }
}

impl Client {
    /// Creates a client for the agent at `address`: `HOST:PORT`, `http://HOST:PORT`, `https://HOST:PORT` or `unix://PATH`. A URL
    /// may include the path under which a reverse proxy serves the API. The default port is 80 or 443 for a URL, and 8500 without
    /// a scheme. No connection is opened yet.
    ///
    /// # Errors
    /// [`Error::Address`].
    pub fn new(address: &str) -> Result<Self, Error> {
        Self::with_net(address, Arc::new(OutgoingNet))
    }

    /// Like [`Client::new`], but connects through the given [`Net`]. Unix sockets bypass it and always use the operating system.
    ///
    /// # Errors
    /// [`Error::Address`].
    pub fn with_net(address: &str, net: Arc<dyn Net>) -> Result<Self, Error> {
        let inner = Inner {
            endpoint: address.parse()?,
            net,
            tls: OnceLock::new(),
            server_name: None,
            headers: HeaderMap::new(),
            proxy: None,
            idle: Mutex::default(),
        };
        Ok(Self {
            inner: Arc::new(inner),
            timeout: REQUEST_TIME_DEFAULT,
            datacenter: None,
            answer_bytes_max: BODY_SIZE_MAX_BYTES,
            answer_spare_bytes: 0,
        })
    }

    /// Returns a client with a different timeout. It covers the whole request, from connecting to the last byte of the response.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout,
            ..self.clone()
        }
    }

    /// Returns a client with a different limit for the size of a response body. Snapshots may need more than the default.
    #[must_use]
    pub fn with_answer_bytes_max(&self, answer_bytes_max: usize) -> Self {
        Self {
            answer_bytes_max,
            ..self.clone()
        }
    }

    /// Returns a client whose response bodies have this much spare capacity, so that they can grow without being copied.
    #[must_use]
    pub fn with_answer_spare_bytes(&self, answer_spare_bytes: usize) -> Self {
        Self {
            answer_spare_bytes,
            ..self.clone()
        }
    }

    /// Returns a client that sends its requests to `datacenter`; `None` for the agent's own.
    #[must_use]
    pub fn in_datacenter(&self, datacenter: Option<&str>) -> Self {
        Self {
            datacenter: datacenter.map(Arc::from),
            ..self.clone()
        }
    }

    /// Appends the `dc` query parameter to a path, if a datacenter is set.
    fn path_with_datacenter<'a>(&self, path: &'a str) -> Cow<'a, str> {
        let Some(datacenter) = &self.datacenter else {
            return Cow::Borrowed(path);
        };
        let join = if path.contains('?') { '&' } else { '?' };
        let datacenter = percent::encode(datacenter, percent::COMPONENT);
        Cow::Owned(format!("{path}{join}dc={datacenter}"))
    }

    /// A client that sends `token` as `X-Consul-Token` with every request.
    ///
    /// # Errors
    /// [`Error::Address`] when the token is not a valid header value.
    pub fn with_token(&self, token: &str) -> Result<Self, Error> {
        self.with_header("x-consul-token", token)
    }

    /// A client that sends `USER:PASSWORD` as basic authentication with every request.
    ///
    /// # Errors
    /// [`Error::Address`] when the credentials do not form a valid header value.
    pub fn with_basic_auth(&self, user_and_password: &str) -> Result<Self, Error> {
        use base64::Engine as _;
        let text = base64::engine::general_purpose::STANDARD.encode(user_and_password);
        self.with_header(AUTHORIZATION.as_str(), &format!("Basic {text}"))
    }

    /// Returns a client with these TLS settings. If `always` is true, it uses HTTPS even if the address has no scheme. Unix
    /// sockets never use TLS.
    ///
    /// # Errors
    /// [`Error::Tls`] when a file cannot be used.
    pub fn with_tls(&self, settings: &ClientTls, always: bool) -> Result<Self, Error> {
        let endpoint = if always {
            self.inner.endpoint.clone().secured()
        } else {
            self.inner.endpoint.clone()
        };
        Ok(self.with_tls_config(endpoint, settings.load()?, settings.server_name.clone()))
    }

    /// Returns a client that uses HTTPS. The server's certificate must be issued by one of the CAs in `pem` and be valid for
    /// `server_name`.
    ///
    /// # Errors
    /// [`Error::Tls`] when `pem` contains no CA certificate.
    pub fn with_authorities(&self, pem: &str, server_name: &str) -> Result<Self, Error> {
        let endpoint = self.inner.endpoint.clone().secured();
        let tls = ClientTls::trusting(pem)?;
        Ok(self.with_tls_config(endpoint, tls, Some(server_name.to_owned())))
    }

    fn with_tls_config(
        &self,
        endpoint: Endpoint,
        tls: Arc<ClientConfig>,
        name: Option<String>,
    ) -> Self {
        self.with_inner(Inner {
            endpoint,
            tls: OnceLock::from(tls),
            server_name: name,
            ..self.inner.without_connections()
        })
    }

    /// Returns a client that uses the proxy selected by `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, following the rules of Go's
    /// client. Only `http` proxies are used. Call this after [`Client::with_tls`], which may change the scheme of the address.
    #[must_use]
    pub fn with_proxy(&self, env: &dyn Fn(&str) -> Option<String>) -> Self {
        self.with_inner(Inner {
            proxy: Proxy::of(&self.inner.endpoint.address, env),
            ..self.inner.without_connections()
        })
    }

    fn with_inner(&self, inner: Inner) -> Self {
        Self {
            inner: Arc::new(inner),
            ..self.clone()
        }
    }

    /// Sends this header with every request.
    ///
    /// # Errors
    /// When `value` is not a valid header value.
    pub fn with_header(&self, name: &'static str, value: &str) -> Result<Self, Error> {
        let mut value = HeaderValue::from_str(value).map_err(|_| AddressError::Header { name })?;
        value.set_sensitive(true);
        let mut headers = self.inner.headers.clone();
        headers.insert(name, value);
        Ok(self.with_inner(Inner {
            headers,
            ..self.inner.without_connections()
        }))
    }

    /// Whether this client sends a token that was set with [`Client::with_token`].
    pub fn has_token(&self) -> bool {
        let token = self.inner.headers.get("x-consul-token");
        token.is_some_and(|token| !token.is_empty())
    }

    /// The agent's address.
    pub fn address(&self) -> &Address {
        &self.inner.endpoint.address
    }

    /// Tries to connect to the agent, and returns whether the attempt fails because the agent's certificate has expired.
    pub async fn has_expired_certificate(&self) -> bool {
        let connected = timeout(CONNECT_TIME_MAX, self.connect()).await;
        matches!(connected, Ok(Err(error)) if crate::tls::is_expiry(&error))
    }

    /// Sends a GET; `path` may carry a query.
    ///
    /// # Errors
    /// Any error except [`Error::Status`] and [`Error::Decode`]. A response is returned whatever its status.
    pub async fn get(&self, path: &str) -> Result<Response, Error> {
        self.request(Method::GET, path, Bytes::new()).await
    }

    /// Sends a PUT; `path` may carry a query.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn put(&self, path: &str, body: impl Into<Bytes>) -> Result<Response, Error> {
        self.request(Method::PUT, path, body.into()).await
    }

    /// Sends a DELETE; `path` may carry a query.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn delete(&self, path: &str) -> Result<Response, Error> {
        self.request(Method::DELETE, path, Bytes::new()).await
    }

    /// Sends a request and reads the whole response.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn request(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response, Error> {
        let deadline = Instant::now() + self.timeout;
        let call = Call::new(self, &method, &self.path_with_datacenter(path));
        let whole = async {
            let (response, sender) = self.exchange(&call, body).await?;
            let (head, body) = response.into_parts();
            let body = http_body_util::Limited::new(body, self.answer_bytes_max)
                .collect()
                .await
                .map_err(|e| call.transport(&*e))?;
            let body = if self.answer_spare_bytes == 0 {
                body.to_bytes()
            } else {
                let frames = body.aggregate();
                let mut whole = Vec::with_capacity(frames.remaining() + self.answer_spare_bytes);
                whole.put(frames);
                whole.into()
            };
            self.put_back(sender);
            Ok(Response {
                status: head.status,
                headers: head.headers,
                body,
            })
        };
        match timeout_at(deadline, whole).await {
            Ok(result) => result,
            Err(_) => Err(call.timeout(self.timeout)),
        }
    }

    /// Sends a GET with a streamed response (`/v1/agent/monitor`). The client's timeout applies only to the response head.
    ///
    /// # Errors
    /// As [`Client::get`], and [`Error::Status`] if the status is not 2xx.
    pub async fn stream(&self, path: &str) -> Result<Stream, Error> {
        let call = Call::new(self, &Method::GET, &self.path_with_datacenter(path));
        let (response, sender) = timeout(self.timeout, self.exchange(&call, Bytes::new()))
            .await
            .map_err(|_| call.timeout(self.timeout))??;
        if response.status().is_success() {
            return Ok(Stream {
                body: response.into_body(),
                call,
                _sender: sender,
            });
        }

        let (head, body) = response.into_parts();
        let body = timeout(
            self.timeout,
            http_body_util::Limited::new(body, BODY_SIZE_MAX_BYTES).collect(),
        )
        .await
        .map_err(|_| call.timeout(self.timeout))?
        .map_err(|e| call.transport(&*e))?
        .to_bytes();
        let status = head.status;
        let body = String::from_utf8_lossy(&body).trim().to_owned();
        Err(Error::Status { status, body })
    }

    /// Sends the request over an idle connection, or over a new connection if none is idle.
    async fn exchange(
        &self,
        call: &Call,
        body: Bytes,
    ) -> Result<(hyper::Response<Incoming>, SendRequest<Full<Bytes>>), Error> {
        let mut request = self.build(call, body)?;
        while let Some(mut sender) = self.take_idle() {
            if sender.ready().await.is_err() {
                continue;
            }
            // The server may close an idle connection at any time. A retry is safe only if no part of the request was sent, and
            // in that case hyper hands the request back.
            match sender.try_send_request(request).await {
                Ok(response) => return Ok((response, sender)),
                Err(mut error) => match error.take_message() {
                    Some(unsent) => request = unsent,
                    None => return Err(call.transport(&error.into_error())),
                },
            }
        }

        let stream = timeout(CONNECT_TIME_MAX, self.connect())
            .await
            .map_err(|_| call.connect("i/o timeout"))?
            .map_err(|e| call.connect(&reason(&e)))?;
        let sent = outgoing::send(stream, request).await;
        sent.map_err(|e| call.transport(&e))
    }

    fn build(&self, call: &Call, body: Bytes) -> Result<Request<Full<Bytes>>, Error> {
        let address = &self.inner.endpoint.address;
        let mut request = Request::builder()
            .method(&call.method)
            .uri(&call.path)
            .header(HOST, address.host_header());
        // Only plain HTTP requests are addressed to the proxy. An HTTPS request goes through a tunnel, so the proxy does not see
        // it.
        if let (Some(proxy), Address::Tcp { .. }) = (&self.inner.proxy, address) {
            request = request.uri(&call.url);
            if let Some(authorization) = &proxy.authorization {
                request = request.header(PROXY_AUTHORIZATION, authorization);
            }
        }
        let mut request = request
            .body(Full::new(body))
            .map_err(|e| call.transport(&e))?;
        request.headers_mut().extend(self.inner.headers.clone());
        Ok(request)
    }

    async fn connect(&self) -> std::io::Result<BoxStream> {
        let address = &self.inner.endpoint.address;
        let (host, port) = match address {
            Address::Tcp { host, port } | Address::Tls { host, port } => (host, *port),
            Address::Unix(path) => {
                return Ok(Box::new(tokio::net::UnixStream::connect(path).await?));
            }
        };
        let name = self.inner.server_name.as_deref().unwrap_or(host);
        let tls = match address {
            Address::Tls { .. } => Some((self.tls_config()?, name)),
            _ => None,
        };
        let proxy = self.inner.proxy.as_ref();
        let target = Target {
            host,
            port,
            tls,
            proxy,
        };
        target.connect(&*self.inner.net).await
    }

    fn tls_config(&self) -> std::io::Result<Arc<ClientConfig>> {
        if let Some(config) = self.inner.tls.get() {
            return Ok(Arc::clone(config));
        }
        let config = ClientTls::default().load().map_err(std::io::Error::other)?;
        Ok(Arc::clone(self.inner.tls.get_or_init(|| config)))
    }

    fn take_idle(&self) -> Option<SendRequest<Full<Bytes>>> {
        self.inner.idle.lock().pop()
    }

    fn put_back(&self, sender: SendRequest<Full<Bytes>>) {
        let mut idle = self.inner.idle.lock();
        if !sender.is_closed() && idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push(sender);
        }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Client({})", self.inner.endpoint.address)
    }
}
