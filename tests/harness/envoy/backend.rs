use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use agent_client::tls::crypto_provider;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Map, json};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use super::RUNTIME;

/// A test application behind a proxy. It stops when it is dropped.
///
/// It answers HTTP/1.1, HTTP/2 and gRPC with its name in the header `x-backend`, and with JSON that has the `method`,
/// `path`, `version` and `headers` of the request. It never answers a path that ends with `/hang`. On a connection that
/// starts with `~`, it sends its name and echoes all bytes.
pub struct Backend {
    /// The listen address.
    pub address: SocketAddr,
    state: Arc<State>,
    task: JoinHandle<()>,
}

struct State {
    name: String,
    requests: AtomicUsize,
    failures_left: AtomicUsize,
}

impl Backend {
    /// Starts a backend without TLS.
    pub fn start(name: &str, address: SocketAddr) -> Self {
        Self::listen(name, address, None)
    }

    /// Starts a backend with TLS. `pem` holds its certificate chain and key. If `client_ca` is set, client certificates are
    /// required.
    ///
    /// # Panics
    /// If the certificates or the key are invalid.
    pub fn start_tls(name: &str, address: SocketAddr, pem: &str, client_ca: Option<&str>) -> Self {
        let (chain, key) = key_pair(pem);
        let config = ServerConfig::builder_with_provider(crypto_provider().into());
        let config = config
            .with_safe_default_protocol_versions()
            .expect("ring has them");

        let config = match client_ca {
            None => config.with_no_client_auth(),
            Some(ca) => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(
                    CertificateDer::pem_slice_iter(ca.as_bytes()).flatten(),
                );
                let verifier = WebPkiClientVerifier::builder_with_provider(
                    roots.into(),
                    crypto_provider().into(),
                );
                config.with_client_cert_verifier(verifier.build().expect("a CA"))
            }
        };

        let config = config.with_single_cert(chain, key).expect("a key pair");
        Self::listen(name, address, Some(Arc::new(config).into()))
    }

    fn listen(name: &str, address: SocketAddr, tls: Option<TlsAcceptor>) -> Self {
        let listener = RUNTIME.block_on(TcpListener::bind(address));
        let listener = listener.unwrap_or_else(|e| panic!("cannot listen on {address}: {e}"));
        let address = listener.local_addr().expect("it is bound");
        let state = Arc::new(State {
            name: name.to_owned(),
            requests: AtomicUsize::new(0),
            failures_left: AtomicUsize::new(0),
        });
        let task = RUNTIME.spawn(accept(listener, tls, state.clone()));
        Self {
            address,
            state,
            task,
        }
    }

    /// The number of requests so far.
    pub fn requests(&self) -> usize {
        self.state.requests.load(Ordering::SeqCst)
    }

    /// Answers the next `count` requests with status 500.
    pub fn fail_next(&self, count: usize) {
        self.state.failures_left.store(count, Ordering::SeqCst);
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.task.abort();
        let _ = RUNTIME.block_on(&mut self.task);
    }
}

/// The certificates and the key in a PEM text.
pub(super) fn key_pair(pem: &str) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten();
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).expect("a key");
    (chain.collect(), key)
}

async fn accept(listener: TcpListener, tls: Option<TlsAcceptor>, state: Arc<State>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let tls = tls.clone();
        let state = state.clone();
        connections.spawn(async move {
            stream.set_nodelay(true).ok()?;
            match tls {
                Some(tls) => serve(tls.accept(stream).await.ok()?, state).await,
                None => serve(stream, state).await,
            }
        });
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, state: Arc<State>) -> Option<()> {
    let mut stream = BufReader::new(stream);
    let start = stream.fill_buf().await.ok()?;
    let is_http2 = start.starts_with(b"PRI");
    if start.starts_with(b"~") {
        let (mut from, mut to) = tokio::io::split(stream);
        to.write_all(state.name.as_bytes()).await.ok()?;
        return tokio::io::copy(&mut from, &mut to).await.ok().map(drop);
    }
    let service = service_fn(move |request| respond(request, state.clone()));
    let stream = TokioIo::new(stream);
    if is_http2 {
        let server = http2::Builder::new(TokioExecutor::new());
        return server.serve_connection(stream, service).await.ok();
    }
    let server = http1::Builder::new();
    server.serve_connection(stream, service).await.ok()
}

async fn respond(
    request: Request<Incoming>,
    state: Arc<State>,
) -> Result<Response<impl Body<Data = Bytes, Error = Infallible>>, hyper::Error> {
    let (request, body) = request.into_parts();
    body.collect().await?;
    state.requests.fetch_add(1, Ordering::SeqCst);
    if request.uri.path().ends_with("/hang") {
        std::future::pending::<()>().await;
    }

    let mut headers = Map::new();
    for name in request.headers.keys() {
        let values = request.headers.get_all(name).iter();
        let values: Vec<&str> = values.filter_map(|value| value.to_str().ok()).collect();
        headers.insert(name.to_string(), values.join(",").into());
    }
    let content_type = headers.get("content-type");
    let is_grpc = content_type.is_some_and(|value| value == "application/grpc");
    let echo = json!({
        "method": request.method.as_str(),
        "path": request.uri.path_and_query().map(|path| path.as_str()),
        "version": format!("{:?}", request.version),
        "headers": headers,
    });

    let take_one = |left: usize| left.checked_sub(1);
    let fails = (state.failures_left).try_update(Ordering::SeqCst, Ordering::SeqCst, take_one);
    let mut response = Response::builder()
        .status(if fails.is_ok() { 500 } else { 200 })
        .header("x-backend", &state.name)
        .header("x-internal", "1");
    let mut trailers = None;
    if is_grpc {
        response = response.header("content-type", "application/grpc");
        let status = ("grpc-status".parse().expect("a name"), 0.into());
        trailers = Some(Ok(HeaderMap::from_iter([status])));
    }
    let body = Full::from(echo.to_string()).with_trailers(std::future::ready(trailers));
    Ok(response.body(body).expect("valid headers"))
}
