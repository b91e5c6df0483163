//! The task of one connection: handles its requests one after the other.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream as BoxedStream;
use hyper::Method;
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::gzip;
use super::http1::{Framing, Http1Stream, RequestHead, Unread, chunk, encode};
use crate::Server;
use crate::list::List;
use crate::request::BODY_TIMEOUT;
use crate::response::{self, Body, Response};
use agent_env::BoxStream;
use agent_env::connection_limit::ConnectionPermit;

/// Timeout for receiving a request's head, which is also the idle timeout of a connection. Consul's client drops idle connections
/// after 90 s, so it never reuses a connection that is just being closed.
const HEAD_TIMEOUT: Duration = Duration::from_secs(120);

/// How long requests may continue after the shutdown began.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a connection must have been idle before the shutdown closes it. A client that has just connected, or has just read a
/// response, is probably sending a request.
const SHUTDOWN_IDLE_TIME: Duration = Duration::from_millis(250);

/// How much of a refused body is read before the connection is closed: eight times the largest value.
///
/// Many clients send the whole body before they read the response. Closing the connection earlier would reset it and lose the
/// response.
const MAX_DISCARDED_BYTES: usize = 4 << 20;

/// How long to wait for the client to close its side after the last response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// Initial capacity for a response's head, in bytes.
const HEAD_BYTES: usize = 384;

/// Serves a connection until it ends, or for a bounded time after the shutdown.
///
/// Each blocking query holds this future. As an `async fn` it would store its arguments twice, which is 88 bytes more.
pub(crate) fn serve(
    server: Arc<Server>,
    stream: BoxStream,
    from: SocketAddr,
    permit: ConnectionPermit,
) -> impl Future<Output = ()> + Send {
    let tls_changes = server.context.process().tls_changes();
    let http1 = Http1Stream::new(
        stream,
        server.context.settings().header_bytes_max,
        tls_changes,
    );
    if server.is_audited() {
        http1.keep_client_headers();
    }
    async move {
        let shutdown = server.context.shutdown();
        let ended = tokio::select! {
            biased;
            ended = requests(&server, &http1, &from, shutdown) => ended,
            () = drain_deadline(shutdown) => {
                tracing::debug!(target: "http", %from, "Closed a connection in the middle of a request");
                Ok(())
            }
        };
        if let Err(error) = ended {
            // The client disconnected or was too slow, which is not a server error.
            tracing::debug!(target: "http", %from, %error, "Connection failed");
        }
        drop(permit);
    }
}

async fn drain_deadline(shutdown: &CancellationToken) {
    shutdown.cancelled().await;
    // Boxed: the timer would add 112 bytes to every connection.
    Box::pin(sleep(DRAIN_TIMEOUT)).await;
}

/// Answers the requests of a connection in turn.
///
/// The futures of rare steps are boxed. Inline, they would add 128 bytes to every connection.
async fn requests(
    server: &Server,
    http1: &Http1Stream,
    from: &SocketAddr,
    shutdown: &CancellationToken,
) -> io::Result<()> {
    let mut stopped = pin!(shutdown.cancelled());
    let mut idle = pin!(IdleTimer::new(HEAD_TIMEOUT));
    loop {
        let head = if shutdown.is_cancelled() {
            let end = idle.since + SHUTDOWN_IDLE_TIME;
            match Box::pin(timeout_at(end, http1.head())).await {
                Ok(head) => head?,
                Err(_) => return Ok(()),
            }
        } else {
            tokio::select! {
                biased;
                head = http1.head() => head?,
                () = idle.as_mut().expired() => return Err(io::ErrorKind::TimedOut.into()),
                () = stopped.as_mut() => continue,
            }
        };
        let head = match head {
            Ok(Some(head)) => head,
            Ok(None) => return Ok(()),
            Err(status) => {
                let framing = Framing {
                    http10: false,
                    keep_alive: false,
                    without_body: false,
                };
                send(server, http1, response::empty(status), framing).await?;
                return Box::pin(linger(http1)).await;
            }
        };

        let http10 = head.http10;
        let asked = head.keep_alive;
        let gzip = head.gzip;
        let without_body = head.method == Method::HEAD;
        let Some(mut response) = answer(server, http1, head, *from).await else {
            return Ok(());
        };

        if gzip && gzip::should_compress(&response) {
            response = Box::pin(gzip::compress(response)).await;
        } else if !gzip && gzip::is_packed(&response) {
            gzip::unpack_body(&mut response);
        }

        let must_end =
            !server.keeps_alive() || http1.tls_changes() != server.context.process().tls_changes();
        let framing = Framing {
            http10,
            keep_alive: asked && !must_end && !(http10 && is_stream(&response)),
            without_body,
        };
        send(server, http1, response, framing).await?;
        http1.end_request();
        agent_env::leave_pool().await;

        if !framing.keep_alive {
            return Box::pin(linger(http1)).await;
        }
        // The body has almost always been read already, so there is nothing to wait for.
        if !http1.has_read_body() && !Box::pin(skip_body(http1)).await {
            return Box::pin(linger(http1)).await;
        }
        idle.as_mut().restart();
    }
}

/// The response to a request; `None` if the client has abandoned it.
///
/// As an `async fn` it would hold the head while the request waits, which is 160 bytes more.
fn answer(
    server: &Server,
    http1: &Http1Stream,
    head: RequestHead,
    from: SocketAddr,
) -> impl Future<Output = Option<Response>> + Send {
    let response = server.respond(head, http1.clone(), from);
    async move {
        tokio::select! {
            biased;
            response = response => Some(response),
            () = http1.abandoned() => None,
        }
    }
}

fn is_stream(response: &Response) -> bool {
    !matches!(response.body, Body::Whole(_))
}

/// Sends a response. The futures of long bodies are boxed, which saves 168 bytes in every connection.
fn send(
    server: &Server,
    http1: &Http1Stream,
    response: Response,
    framing: Framing,
) -> impl Future<Output = io::Result<()>> + Send {
    let body = match &response.body {
        Body::Whole(bytes) => bytes.len(),
        Body::List(_) | Body::Stream(_) => 0,
    };
    let mut out = Vec::with_capacity(HEAD_BYTES + body);
    let more = &server.context.settings().response_headers;
    with_date(server.context.unix_ms(), |date| {
        encode(&response, framing, date, more, &mut out);
    });
    let compressed = gzip::is_packed(&response);
    let rest: Option<BoxFuture<'_, _>> = match response.body {
        Body::List(list) if !framing.without_body => {
            Some(Box::pin(send_list(http1, list, compressed, framing)))
        }
        Body::Stream(stream) if !framing.without_body => {
            Some(Box::pin(send_stream(http1, stream, framing)))
        }
        _ => None,
    };
    async move {
        http1.write_in_time(out).await?;
        match rest {
            Some(rest) => rest.await,
            None => Ok(()),
        }
    }
}

async fn send_list(
    http1: &Http1Stream,
    list: Arc<List>,
    compressed: bool,
    framing: Framing,
) -> io::Result<()> {
    if compressed {
        http1.write_in_time(chunk(framing, &gzip::START)).await?;
    }

    let mut next = Some(0);
    let mut checksum = flate2::Crc::new();
    while let Some(first) = next {
        agent_env::move_to_pool().await;
        let framed = {
            let piece = list.piece(first, compressed);
            checksum.combine(&piece.checksum);
            next = piece.next;
            chunk(framing, &piece.bytes)
        };
        http1.write_in_time(framed).await?;
    }

    // Drop the list on the pool, because it may hold the last reference to many rows.
    agent_env::move_to_pool().await;
    drop(list);
    let mut end = if compressed {
        chunk(framing, &gzip::end(&checksum))
    } else {
        Vec::new()
    };
    end.extend(chunk(framing, b""));
    http1.write_in_time(end).await
}

async fn send_stream(
    http1: &Http1Stream,
    mut stream: BoxedStream<'static, Bytes>,
    framing: Framing,
) -> io::Result<()> {
    loop {
        let next = tokio::select! {
            biased;
            next = stream.next() => next,
            () = http1.closed_by_client() => return Err(io::ErrorKind::ConnectionReset.into()),
        };
        match next {
            // An empty chunk would be taken for the end.
            Some(bytes) if bytes.is_empty() => {}
            Some(bytes) => http1.write_in_time(chunk(framing, &bytes)).await?,
            None => return http1.write_in_time(chunk(framing, b"")).await,
        }
    }
}

/// Discards the rest of a body. False if the next request cannot be found after it.
async fn skip_body(http1: &Http1Stream) -> bool {
    let skipped = timeout(BODY_TIMEOUT, http1.skip_body(MAX_DISCARDED_BYTES));
    skipped.await == Ok(true)
}

/// Closes the connection gracefully so that the client can still read the response. Closing with unread input would reset the
/// connection.
async fn linger(http1: &Http1Stream) -> io::Result<()> {
    http1.shutdown_write().await?;
    let patience = match http1.unread() {
        Unread::Nothing => return Ok(()),
        Unread::Body => BODY_TIMEOUT,
        Unread::Unknown => LINGER_TIMEOUT,
    };
    // Ignore the result, because the connection is closed either way.
    let _ = timeout(patience, http1.discard_input(MAX_DISCARDED_BYTES)).await;
    Ok(())
}

/// Measures how long a client has been idle, without resetting a timer for each request.
struct IdleTimer {
    limit: Duration,
    since: Instant,
    timer: Pin<Box<Sleep>>,
}

impl IdleTimer {
    fn new(limit: Duration) -> Self {
        let since = Instant::now();
        Self {
            limit,
            since,
            timer: Box::pin(sleep_until(since + limit)),
        }
    }

    /// Restarts the idle time.
    fn restart(mut self: Pin<&mut Self>) {
        self.since = Instant::now();
    }

    /// Returns when the client has been idle for too long.
    async fn expired(mut self: Pin<&mut Self>) {
        loop {
            self.timer.as_mut().await;
            let end = self.since + self.limit;
            if self.timer.deadline() >= end {
                return;
            }
            self.timer.as_mut().reset(end);
        }
    }
}

thread_local! {
    /// The last formatted `Date` and its time in Unix seconds.
    static DATE: RefCell<(u64, String)> = const { RefCell::new((u64::MAX, String::new())) };
}

/// Calls `with` with the value of the `Date` header, which is formatted once per second.
fn with_date(unix_ms: u64, with: impl FnOnce(&str)) {
    let second = unix_ms / 1000;
    DATE.with_borrow_mut(|(shown, text)| {
        if *shown != second {
            *text = date(second);
            *shown = second;
        }
        with(text);
    });
}

/// Formats a date as in RFC 9110.
fn date(unix_seconds: u64) -> String {
    let timestamp = i64::try_from(unix_seconds)
        .ok()
        .and_then(|seconds| jiff::Timestamp::from_second(seconds).ok())
        .unwrap_or_default();
    jiff::fmt::rfc2822::DateTimePrinter::new()
        .timestamp_to_rfc9110_string(&timestamp)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_use_the_http_format() {
        assert_eq!(date(784_111_777), "Sun, 06 Nov 1994 08:49:37 GMT");
        let mut seen = Vec::new();
        for unix_ms in [0, 999, 1000] {
            with_date(unix_ms, |date| seen.push(date.to_owned()));
        }
        assert_eq!(seen[0], seen[1]);
        assert_ne!(seen[1], seen[2]);
    }

    #[tokio::test]
    async fn restarting_the_idle_timer_postpones_its_expiry() {
        let limit = Duration::from_millis(20);
        let mut idle = pin!(IdleTimer::new(limit));
        tokio::time::sleep(limit / 2).await;
        let begin = Instant::now();
        idle.as_mut().restart();
        idle.as_mut().expired().await;
        assert!(begin.elapsed() >= limit);
    }
}
