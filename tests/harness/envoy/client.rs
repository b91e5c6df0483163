use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent_client::tls::{ChainVerifier, crypto_provider};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::RUNTIME;
use super::backend::key_pair;
use crate::http::Reply;
use crate::wait::eventually;

/// Request timeout. It only guards against a request that hangs.
const TIMEOUT: Duration = Duration::from_secs(30);

type Failure = Box<dyn Error + Send + Sync>;

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// An HTTP client for requests to a proxy. It does not normalize paths, and opens a connection for each request.
#[derive(Debug, Clone)]
pub struct Client {
    target: Target,
    host: String,
    headers: Vec<(String, String)>,
    tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
    is_http2: bool,
}

#[derive(Debug, Clone)]
enum Target {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

/// An open connection of a [`Client`].
pub struct ClientSession {
    client: Client,
    sender: Sender,
}

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl Client {
    /// A client of a TCP address.
    pub fn to(address: SocketAddr) -> Self {
        Self::new(Target::Tcp(address), address.to_string())
    }

    /// A client of a Unix socket.
    pub fn to_socket(path: &Path) -> Self {
        Self::new(Target::Unix(path.to_owned()), "localhost".to_owned())
    }

    fn new(target: Target, host: String) -> Self {
        Self {
            target,
            host,
            headers: Vec::new(),
            tls: None,
            is_http2: false,
        }
    }

    /// Returns a copy with another `Host` header.
    pub fn host(&self, host: &str) -> Self {
        let host = host.to_owned();
        Self {
            host,
            ..self.clone()
        }
    }

    /// Returns a copy with an additional header.
    pub fn header(&self, name: &str, value: &str) -> Self {
        let mut client = self.clone();
        client.headers.push((name.to_owned(), value.to_owned()));
        client
    }

    /// Returns a copy that uses HTTP/2.
    pub fn http2(&self) -> Self {
        Self {
            is_http2: true,
            ..self.clone()
        }
    }

    /// Returns a copy that uses TLS. The server needs a certificate for `name`, issued by one of the PEM certificates in `roots`.
    pub fn tls(&self, name: &str, roots: &str) -> Self {
        self.with_tls(Some(name), roots, None)
    }

    /// Returns a copy that uses mesh mTLS, where certificates have no host names. `own` holds the client's certificate chain and
    /// key in PEM.
    pub fn mutual_tls(&self, roots: &str, own: Option<&str>) -> Self {
        self.with_tls(None, roots, own)
    }

    fn with_tls(&self, name: Option<&str>, roots: &str, own: Option<&str>) -> Self {
        let mut store = RootCertStore::empty();
        let provider = Arc::new(crypto_provider());
        store.add_parsable_certificates(CertificateDer::pem_slice_iter(roots.as_bytes()).flatten());
        let verifier = ChainVerifier::new(store.into(), provider.clone(), name.is_some());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring has them")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match own.map(key_pair) {
            Some((chain, key)) => config.with_client_auth_cert(chain, key).expect("a pair"),
            None => config.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        let name = name.unwrap_or("mesh").to_owned().try_into();
        Self {
            tls: Some((Arc::new(config), name.expect("a host name"))),
            ..self.clone()
        }
    }

    /// Opens a connection for several requests.
    ///
    /// # Errors
    /// If the connection or a handshake fails.
    pub fn connect(&self) -> Result<ClientSession, String> {
        let sender = in_time(async {
            let mut stream: Box<dyn Stream> = match &self.target {
                Target::Unix(path) => Box::new(UnixStream::connect(path).await?),
                Target::Tcp(address) => {
                    let stream = TcpStream::connect(address).await?;
                    stream.set_nodelay(true)?;
                    Box::new(stream)
                }
            };
            if let Some((config, name)) = self.tls.clone() {
                stream = Box::new(TlsConnector::from(config).connect(name, stream).await?);
            }
            let stream = TokioIo::new(stream);
            if self.is_http2 {
                let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
                tokio::spawn(connection);
                return Ok(Sender::Http2(sender));
            }
            let (sender, connection) = http1::handshake(stream).await?;
            tokio::spawn(connection);
            Ok(Sender::Http1(sender))
        })?;
        let client = self.clone();
        Ok(ClientSession { client, sender })
    }

    /// Sends a request.
    ///
    /// # Errors
    /// If there is no complete response.
    pub fn request(&self, method: &str, path: &str, body: &str) -> Result<Reply, String> {
        self.connect()?.request(method, path, body)
    }

    /// Sends a GET.
    ///
    /// # Errors
    /// If there is no complete response.
    pub fn get(&self, path: &str) -> Result<Reply, String> {
        self.request("GET", path, "")
    }

    /// Sends a GET and summarizes the result: the backend's name for status 200, any other status code, or `closed`.
    pub fn outcome(&self, path: &str) -> String {
        outcome(&self.get(path))
    }

    /// The [outcome](Self::outcome) of a request that was sent.
    pub fn outcome_of(result: &Result<Reply, String>) -> String {
        outcome(result)
    }

    /// Repeats a GET until it has this [outcome](Self::outcome), and returns the response if there is one.
    #[track_caller]
    pub fn wait_for(&self, path: &str, wanted: &str) -> Option<Reply> {
        let what = format!("{:?} {}{path} gives {wanted}", self.target, self.host);
        eventually(&what, || match self.get(path) {
            result if outcome(&result) == wanted => Ok(result.ok()),
            Ok(reply) => Err(format!("{} {}", outcome(&Ok(reply.clone())), reply.text())),
            Err(error) => Err(error),
        })
    }

    /// How often each [outcome](Self::outcome) occurs in `count` requests.
    pub fn tally(&self, path: &str, count: usize) -> BTreeMap<String, usize> {
        let mut tally = BTreeMap::new();
        for _ in 0..count {
            *tally.entry(self.outcome(path)).or_default() += 1;
        }
        tally
    }

    /// Waits until 20 requests in a row have exactly these [outcomes](Self::outcome), in alphabetical order.
    #[track_caller]
    pub fn wait_for_all(&self, path: &str, wanted: &[&str]) {
        eventually(&format!("{}{path} gives {wanted:?}", self.host), || {
            let tally = self.tally(path, 20);
            let is_wanted = tally.keys().eq(wanted);
            is_wanted.then_some(()).ok_or(format!("{tally:?}"))
        });
    }
}

impl ClientSession {
    /// Sends a request. Trailers of the response are appended to its headers.
    ///
    /// # Errors
    /// If there is no complete response.
    pub fn request(&mut self, method: &str, path: &str, body: &str) -> Result<Reply, String> {
        let Client { host, headers, .. } = &self.client;
        let mut request = match self.sender {
            Sender::Http1(_) => Request::builder().uri(path).header("host", host),
            Sender::Http2(_) => Request::builder().uri(format!("http://{host}{path}")),
        };
        for (name, value) in headers {
            request = request.header(name, value);
        }
        in_time(async {
            let request = request.method(method).body(Full::from(body.to_owned()))?;
            let response = match &mut self.sender {
                Sender::Http1(sender) => {
                    sender.ready().await?;
                    sender.send_request(request).await?
                }
                Sender::Http2(sender) => sender.send_request(request).await?,
            };
            let (head, body) = response.into_parts();
            let body = body.collect().await?;
            let trailers = body.trailers().into_iter().flatten();
            let headers = head.headers.iter().chain(trailers).map(|(name, value)| {
                let value = String::from_utf8_lossy(value.as_bytes());
                (name.to_string(), value.into_owned())
            });
            Ok(Reply {
                status: head.status.as_u16(),
                headers: headers.collect(),
                body: body.to_bytes().into(),
            })
        })
    }

    /// As [`Client::outcome`].
    pub fn outcome(&mut self, path: &str) -> String {
        outcome(&self.request("GET", path, ""))
    }
}

fn outcome(result: &Result<Reply, String>) -> String {
    match result {
        Ok(reply) => match (reply.status, reply.header("x-backend")) {
            (200, Some(backend)) => backend.to_owned(),
            (status, _) => status.to_string(),
        },
        Err(error) if error == "timeout" => error.clone(),
        Err(_) => "closed".to_owned(),
    }
}

fn in_time<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, String> {
    match RUNTIME.block_on(async { tokio::time::timeout(TIMEOUT, work).await }) {
        Ok(result) => result.map_err(|error| format!("{error:?}")),
        Err(_) => Err("timeout".to_owned()),
    }
}
