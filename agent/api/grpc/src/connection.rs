//! Serves one HTTP/2 connection: its limits, its calls, and its graceful shutdown.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::call::Call;
use super::{Server, route};
use agent_env::BoxStream;
use agent_env::connection_limit::refuse;
use agent_node::Phase;

/// The HTTP/2 client connection preface.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Time limit for the preface. After it, keepalive pings detect silent clients.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for in-flight calls to finish when the connection closes. It exceeds the default time that a request waits for a leader.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of concurrent calls on one connection. A dataplane has two streams, and one call for each pending DNS query.
const STREAMS_MAX: u32 = 256;

/// HTTP/2 flow-control windows for one stream and for the whole connection.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 256 << 10;

/// Send buffer size per stream. The next message is not produced while the buffer is full.
const SEND_BUFFER_BYTES: usize = 64 << 10;

const NOT_HTTP2: &str = "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\nThis is a gRPC port, which needs HTTP/2. The HTTP API has a port of its own.\n";

/// Whether a listener uses TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Plaintext,
    Tls,
}

/// Serves a connection until the client closes it, or until the agent requires the client to reconnect.
pub(super) async fn serve(
    server: Arc<Server>,
    stream: BoxStream,
    from: SocketAddr,
    transport: Transport,
) {
    let mut outdated = pin!(until_outdated(&server, transport));
    let stream = tokio::select! {
        biased;
        () = &mut outdated => return,
        // Box this future, so that its buffers are freed after the preface instead of staying in the connection's task.
        opened = Box::pin(read_preface(stream)) => match opened {
            Ok(stream) => stream,
            Err(error) => return tracing::debug!(target: "grpc", %from, %error, "Handshake failed"),
        },
    };

    let _open = server.usage.connections.open();
    let closing = CancellationToken::new();
    let service = hyper::service::service_fn(|request| {
        let call = Call::new(request, from, closing.clone());
        route::respond(Arc::clone(&server), call).map(Ok::<_, Infallible>)
    });

    let mut calls = Calls::default();
    let settings = &server.node.config().grpc;
    let mut connection = http2::Builder::new(calls.started.clone())
        .timer(TokioTimer::new())
        .keep_alive_interval(settings.keepalive_interval)
        .keep_alive_timeout(settings.keepalive_timeout)
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .auto_date_header(false)
        .serve_connection(TokioIo::new(stream), service);

    let ended = tokio::select! {
        biased;
        ended = poll_fn(|context| calls.poll_with(&mut connection, context)) => ended,
        () = &mut outdated => {
            std::pin::Pin::new(&mut connection).graceful_shutdown();
            closing.cancel();
            let draining = poll_fn(|context| calls.poll_with(&mut connection, context));
            Box::pin(timeout(DRAIN_TIMEOUT, draining)).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = ended {
        tracing::debug!(target: "grpc", %from, %error, "Connection failed");
    }
}

/// Completes when the agent leaves or stops, or when the connection may no longer meet the TLS settings.
async fn until_outdated(server: &Server, transport: Transport) {
    let mut phase = server.node.phase();
    let mut tls = server.node.tls().watch_grpc();
    tokio::select! {
        biased;
        () = server.shutdown.cancelled() => {}
        _ = phase.wait_for(|phase| *phase != Phase::Running) => {}
        _ = tls.changed(), if transport == Transport::Tls => {}
    }
}

/// Reads the preface with a timeout, which hyper lacks, and returns a stream that replays the preface.
async fn read_preface(
    mut stream: BoxStream,
) -> io::Result<impl AsyncRead + AsyncWrite + Unpin + Send> {
    let mut start = [0; PREFACE.len()];
    timeout(PREFACE_TIMEOUT, stream.read_exact(&mut start)).await??;
    if start != PREFACE {
        refuse(stream, NOT_HTTP2).await;
        return Err(io::Error::other("the client does not use HTTP/2"));
    }
    let (reader, writer) = tokio::io::split(stream);
    Ok(tokio::io::join(PREFACE.chain(reader), writer))
}

/// The calls of a connection. They run in the connection's task, so they move between threads and end together with it.
#[derive(Default)]
struct Calls {
    started: Started,
    running: FuturesUnordered<BoxFuture<'static, ()>>,
}

/// hyper's executor: collects the calls that the connection starts while it is polled.
#[derive(Clone, Default)]
struct Started(Arc<Mutex<Vec<BoxFuture<'static, ()>>>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Started {
    fn execute(&self, call: F) {
        let mut started = self.0.lock();
        started.push(call.boxed());
    }
}

impl Calls {
    /// Polls the connection, then the calls that are ready to make progress.
    fn poll_with<C: Future + Unpin>(
        &mut self,
        connection: &mut C,
        context: &mut Context<'_>,
    ) -> Poll<C::Output> {
        let ended = connection.poll_unpin(context);
        let started = std::mem::take(&mut *self.started.0.lock());
        self.running.extend(started);
        while self.running.poll_next_unpin(context) == Poll::Ready(Some(())) {}
        ended
    }
}
