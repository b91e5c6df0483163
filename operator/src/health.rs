//! HTTP server for `/healthz`, `/readyz` and `/metrics`.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use operator_runtime::Metrics;

/// Time limit for receiving the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of open connections; more wait in the kernel's queue. Clients are probes and
/// Prometheus.
const CONNECTIONS_MAX: usize = 64;
/// Maximum lifetime of a connection.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(60);
/// Delay after a failed `accept`. The cause is a lack of file descriptors, so an immediate retry would only waste CPU.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// State that the endpoints report.
#[derive(Debug, Default)]
pub struct Health {
    /// Whether the API server has responded.
    pub ready: AtomicBool,
    /// Whether this replica is the leader.
    pub leads: AtomicBool,
    /// Metrics of the controller.
    pub metrics: Arc<Metrics>,
}

impl Health {
    fn answer(&self, method: &Method, path: &str) -> (StatusCode, String) {
        if method != Method::GET && method != Method::HEAD {
            return (
                StatusCode::METHOD_NOT_ALLOWED,
                format!("method {method} not allowed\n"),
            );
        }
        let leads = self.leads.load(Ordering::Relaxed);
        match path {
            "/healthz" => (StatusCode::OK, "ok\n".to_owned()),
            "/readyz" if self.ready.load(Ordering::Relaxed) => (StatusCode::OK, "ok\n".to_owned()),
            "/readyz" => (
                StatusCode::SERVICE_UNAVAILABLE,
                "the API server has not responded yet\n".to_owned(),
            ),
            "/metrics" => (StatusCode::OK, self.metrics.text(leads)),
            _ => (
                StatusCode::NOT_FOUND,
                "use /healthz, /readyz or /metrics\n".to_owned(),
            ),
        }
    }
}

/// Serves until the future is dropped.
pub async fn serve(listener: TcpListener, health: Arc<Health>) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(place) = Arc::clone(&places).acquire_owned().await {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };

        let health = Arc::clone(&health);
        tokio::spawn(async move {
            let _place = place;
            let service = service_fn(|request: Request<Incoming>| {
                let (status, text) = health.answer(request.method(), request.uri().path());
                let mut response = Response::new(Full::new(Bytes::from(text)));
                *response.status_mut() = status;
                let kind =
                    http::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
                response
                    .headers_mut()
                    .insert(http::header::CONTENT_TYPE, kind);
                std::future::ready(Ok::<_, Infallible>(response))
            });

            let mut server = http1::Builder::new();
            server
                .timer(TokioTimer::new())
                .header_read_timeout(HEAD_TIMEOUT);
            let served = server.serve_connection(TokioIo::new(stream), service);
            if let Ok(Err(error)) = timeout(CONNECTION_TIME_MAX, served).await {
                tracing::debug!(%error, "connection failed");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    #[test]
    fn only_readyz_fails_until_the_api_server_responds() {
        let health = Health::default();
        let status = |method, path| health.answer(&method, path).0;
        assert_eq!(status(Method::GET, "/healthz"), 200);
        assert_eq!(status(Method::GET, "/readyz"), 503);
        health.ready.store(true, Ordering::Relaxed);
        assert_eq!(status(Method::GET, "/readyz"), 200);
        assert_eq!(status(Method::POST, "/readyz"), 405);
        assert_eq!(status(Method::GET, "/"), 404);
        assert_eq!(status(Method::GET, "/metrics"), 200);

        health.metrics.status_writes.inc_by(7);
        let (_, text) = health.answer(&Method::GET, "/metrics");
        let series =
            "# TYPE operator_status_writes_total counter\noperator_status_writes_total 7\n";
        assert!(text.contains(series), "{text}");
    }

    /// At the limit, a new connection waits until an open one is closed.
    #[tokio::test]
    async fn the_number_of_connections_is_limited() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(serve(listener, Arc::default()));
        let ask = async || {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let request = b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n";
            stream.write_all(request).await.unwrap();
            stream
        };
        let answer = async |stream: &mut TcpStream| stream.read_exact(&mut [0; 15]).await.map(drop);
        let mut held = Vec::new();
        for _ in 0..CONNECTIONS_MAX {
            let mut stream = ask().await;
            answer(&mut stream).await.unwrap();
            held.push(stream);
        }
        let mut next = ask().await;
        // This timeout cannot make a correct server fail the test.
        let early = timeout(Duration::from_millis(200), answer(&mut next)).await;
        assert!(early.is_err(), "more than {CONNECTIONS_MAX} are served");
        drop(held.pop());
        answer(&mut next).await.unwrap();
        server.abort();
    }
}
