//! The HTTP/1 protocol of one connection, as far as this API needs it.
//!
//! hyper's server is not used, because it keeps an 8 KB buffer and a header map for every connection: ten thousand blocking
//! queries would take 160 MB, and a read would spend most of its time there. Here a waiting connection holds no buffer in either
//! direction, and a request's head is parsed once, in place. Unsupported features are refused: pipelined requests are answered
//! sequentially, `Transfer-Encoding` must be `chunked`, and there are no protocol upgrades. Parsing is done by `httparse`, which
//! hyper uses too.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use hyper::StatusCode;
use parking_lot::Mutex;
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::time::{Sleep, sleep};
use tokio_util::io::poll_read_buf;

use super::cross_origin::Suspicion;
use agent_env::BoxStream;
use agent_rpc::traffic::Sample;

mod chunked;
mod client_headers;
mod request_head;
mod response_encoder;

use chunked::ChunkedDecoder;
use client_headers::ClientHeaders;
pub(crate) use request_head::{BodyLength, ENTITY_TAG, RequestHead};
pub(crate) use response_encoder::{Framing, chunk, encode};

/// Size of the read buffer that all connections of a thread share, in bytes.
const READ_BYTES: usize = 64 * 1024;

/// Maximum capacity of the buffer that an idle connection keeps, in bytes: about one small request.
const IDLE_BUFFER_BYTES: usize = 512;

/// How long a response write may make no progress.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// Why a body could not be read.
#[derive(Debug)]
pub(crate) enum BodyError {
    /// The body exceeds the limit and has at least this many bytes.
    TooLong(u64),
    /// The client disconnected, or the body is malformed.
    Broken(io::Error),
}

/// Input that the client may still be sending when a connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unread {
    /// Nothing, as far as known.
    Nothing,
    /// The rest of a body.
    Body,
    /// Unknown data, such as another request.
    Unknown,
}

/// A connection. Shared by its task and the current request, which are polled by the same task.
#[derive(Clone)]
pub(crate) struct Http1Stream(Arc<Mutex<Inner>>);

struct Inner {
    stream: BoxStream,
    head_bytes_max: usize,
    tls_changes: u64,
    /// Input that has not been consumed yet.
    buffer: Vec<u8>,
    /// The rest of the current request's body.
    body: RemainingBody,
    /// The rest of the `100 Continue` that the client expects before it sends the body.
    pending_continue: &'static [u8],
    /// Whether the current request may be a blocking query.
    may_block: bool,
    /// The current request's `Host` and `User-Agent`, if they are kept.
    client_headers: Option<Box<ClientHeaders>>,
    /// The current request's traffic sample, if it is sampled.
    sample: Option<Box<Sample>>,
}

enum RemainingBody {
    Known(u64),
    Chunked(ChunkedDecoder),
}

impl RemainingBody {
    fn is_over(&self) -> bool {
        match self {
            RemainingBody::Known(left) => *left == 0,
            RemainingBody::Chunked(chunks) => chunks.is_over(),
        }
    }
}

impl Http1Stream {
    /// Wraps a stream. `head_bytes_max` limits the size of a request's head and of data that is read ahead. `tls_changes` is the
    /// number of TLS configuration changes before the connection was accepted.
    pub(crate) fn new(stream: BoxStream, head_bytes_max: usize, tls_changes: u64) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            stream,
            head_bytes_max,
            tls_changes,
            buffer: Vec::new(),
            body: RemainingBody::Known(0),
            pending_continue: b"",
            may_block: false,
            client_headers: None,
            sample: None,
        })))
    }

    /// Keeps the headers for [`Http1Stream::client_headers`] from now on.
    pub(crate) fn keep_client_headers(&self) {
        self.0.lock().client_headers = Some(Box::default());
    }

    /// The current request's headers. They are kept for the audit log, and if the request's host is unverified.
    pub(crate) fn client_headers(&self) -> ClientHeaders {
        let inner = self.0.lock();
        inner.client_headers.as_deref().cloned().unwrap_or_default()
    }

    /// Attaches a traffic sample to the connection until [`Http1Stream::end_request`]. The bytes of the current request and its
    /// response are added to the sample.
    pub(crate) fn keep_sample(&self, mut sample: Box<Sample>, is_stream: bool) {
        let mut inner = self.0.lock();
        if inner.may_block || is_stream {
            sample.wait();
        }
        inner.sample = Some(sample);
    }

    /// Marks the current request's traffic sample as refused by a limit.
    pub(crate) fn count_as_refused(&self) {
        if let Some(sample) = &mut self.0.lock().sample {
            sample.is_refused = true;
        }
    }

    /// Notes that the response has been sent.
    pub(crate) fn end_request(&self) {
        self.0.lock().sample = None;
    }

    /// The number of TLS configuration changes before the connection was accepted.
    pub(crate) fn tls_changes(&self) -> u64 {
        self.0.lock().tls_changes
    }

    /// The head of the next request; `None` when the client has closed the connection. Cancel safe.
    ///
    /// # Errors
    /// The inner error is the status of the response to send before closing.
    pub(crate) async fn head(&self) -> io::Result<Result<Option<RequestHead>, StatusCode>> {
        poll_fn(|context| self.0.lock().poll_head(context)).await
    }

    /// Reads the current request's body, of at most `limit` bytes. After cancellation the connection must be closed.
    pub(crate) async fn body(&self, limit: usize) -> Result<Bytes, BodyError> {
        let mut body = Vec::new();
        poll_fn(|context| {
            let mut inner = self.0.lock();
            let read = ready!(inner.poll_body(context, &mut body, limit));
            inner.count(body.len());
            Poll::Ready(read)
        })
        .await?;
        Ok(body.into())
    }

    /// Returns when the client has closed its side of the connection. Reads ahead, but not into an unread body.
    pub(crate) async fn closed_by_client(&self) {
        poll_fn(|context| self.0.lock().poll_end_of_input(context).map(drop)).await;
    }

    /// Completes when the current request should be cancelled: the connection has failed, or the client of a blocking query has
    /// half-closed it. Other clients, such as netcat, may half-close and still wait for the response.
    pub(crate) async fn abandoned(&self) {
        poll_fn(|context| {
            let mut inner = self.0.lock();
            match ready!(inner.poll_end_of_input(context)) {
                Ok(()) if !inner.may_block => Poll::Pending,
                Ok(()) | Err(_) => Poll::Ready(()),
            }
        })
        .await;
    }

    /// Whether the current request has been received completely.
    pub(crate) fn has_read_body(&self) -> bool {
        let inner = self.0.lock();
        inner.pending_continue.is_empty() && inner.body.is_over()
    }

    /// Discards the rest of the current request's body. False if the next request cannot be found after it.
    ///
    /// Reads at most `limit` bytes.
    pub(crate) async fn skip_body(&self, limit: usize) -> bool {
        if !self.0.lock().pending_continue.is_empty() {
            // The client may or may not send the body without `100 Continue`, so the start of the next request is unknown.
            return false;
        }
        let mut left = limit;
        let mut forgotten = Vec::new();
        loop {
            let step = poll_fn(|context| {
                let mut inner = self.0.lock();
                forgotten.clear();
                inner.poll_some_body(context, &mut forgotten)
            });
            match step.await {
                Ok(true) => return true,
                Ok(false) if forgotten.len() <= left => left -= forgotten.len(),
                _ => return false,
            }
        }
    }

    /// Reports which input the client may still be sending.
    pub(crate) fn unread(&self) -> Unread {
        let inner = self.0.lock();
        if !inner.pending_continue.is_empty() {
            Unread::Unknown
        } else if !inner.body.is_over() {
            Unread::Body
        } else if inner.buffer.is_empty() {
            Unread::Nothing
        } else {
            Unread::Unknown
        }
    }

    /// Discards input until the client closes its side, or after about `limit` bytes.
    pub(crate) async fn discard_input(&self, limit: usize) {
        let mut left = limit;
        while left > 0 {
            let read = poll_fn(|context| {
                let mut inner = self.0.lock();
                inner.buffer.clear();
                inner.poll_fill(context)
            });
            match read.await {
                Ok(0) | Err(_) => return,
                Ok(read) => left = left.saturating_sub(read),
            }
        }
    }

    /// Writes all bytes. Fails if the client reads nothing for [`WRITE_TIMEOUT`], because a pending response holds memory.
    pub(crate) fn write_in_time(
        &self,
        bytes: Vec<u8>,
    ) -> impl Future<Output = io::Result<()>> + Send {
        let mut written = 0;
        // The timer is allocated only if the client is slow.
        let mut timer: Option<Pin<Box<Sleep>>> = None;
        poll_fn(move |context| {
            let mut rest = &bytes[written..];
            let before = rest.len();
            let result = self.0.lock().poll_write(context, &mut rest);
            if result.is_ready() {
                return result;
            }
            written += before - rest.len();
            timer.take_if(|_| rest.len() < before);
            let timer = timer.get_or_insert_with(|| Box::pin(sleep(WRITE_TIMEOUT)));
            timer
                .as_mut()
                .poll(context)
                .map(|()| Err(io::ErrorKind::TimedOut.into()))
        })
    }

    /// Closes the connection for writing.
    pub(crate) async fn shutdown_write(&self) -> io::Result<()> {
        poll_fn(|context| Pin::new(&mut self.0.lock().stream).poll_shutdown(context)).await
    }
}

impl Inner {
    fn poll_head(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<Result<Option<RequestHead>, StatusCode>>> {
        loop {
            if !self.buffer.is_empty() {
                match request_head::parse(&self.buffer) {
                    Ok(Some((head, used))) => {
                        if head.suspicion == Some(Suspicion::UnverifiedHost) {
                            self.client_headers.get_or_insert_default();
                        }
                        if let Some(kept) = &mut self.client_headers {
                            **kept = ClientHeaders::parse(&self.buffer[..used]);
                        }
                        self.take(used);
                        self.may_block = head.may_block();
                        self.body = match head.length {
                            BodyLength::Known(bytes) => RemainingBody::Known(bytes),
                            BodyLength::Chunked => {
                                RemainingBody::Chunked(ChunkedDecoder::default())
                            }
                        };
                        let expects = head.expects_continue && !self.body.is_over();
                        self.pending_continue = if expects { CONTINUE } else { b"" };
                        return Poll::Ready(Ok(Ok(Some(head))));
                    }
                    Ok(None) if self.buffer.len() < self.head_bytes_max => {}
                    Ok(None) => {
                        return Poll::Ready(Ok(Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE)));
                    }
                    Err(status) => return Poll::Ready(Ok(Err(status))),
                }
            }
            if ready!(self.poll_fill(context))? == 0 {
                return Poll::Ready(Ok(Ok(None)));
            }
        }
    }

    fn poll_body(
        &mut self,
        context: &mut Context<'_>,
        body: &mut Vec<u8>,
        limit: usize,
    ) -> Poll<Result<(), BodyError>> {
        if let RemainingBody::Known(left) = self.body {
            let whole = body.len() as u64 + left;
            match usize::try_from(whole) {
                Ok(whole) if whole <= limit => body.reserve_exact(whole - body.len()),
                _ => return Poll::Ready(Err(BodyError::TooLong(whole))),
            }
        }
        loop {
            let over = ready!(self.poll_some_body(context, body)).map_err(BodyError::Broken)?;
            if body.len() > limit {
                return Poll::Ready(Err(BodyError::TooLong(body.len() as u64)));
            }
            if over {
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Appends available input to `body`. Returns whether the body is complete.
    fn poll_some_body(
        &mut self,
        context: &mut Context<'_>,
        body: &mut Vec<u8>,
    ) -> Poll<io::Result<bool>> {
        loop {
            let used = match &mut self.body {
                RemainingBody::Known(left) => {
                    let used = usize::try_from(*left)
                        .map_or(self.buffer.len(), |left| left.min(self.buffer.len()));
                    body.extend_from_slice(&self.buffer[..used]);
                    *left -= used as u64;
                    used
                }
                RemainingBody::Chunked(chunks) => chunks.decode(&self.buffer, body)?,
            };

            self.take(used);
            if self.body.is_over() {
                // A client that has sent the whole body no longer needs `100 Continue`.
                self.pending_continue = b"";
                return Poll::Ready(Ok(true));
            }
            if used > 0 {
                return Poll::Ready(Ok(false));
            }

            let mut pending = self.pending_continue;
            let said = self.poll_write(context, &mut pending);
            self.pending_continue = pending;
            ready!(said)?;

            if let RemainingBody::Known(left) = &mut self.body
                && *left >= READ_BYTES as u64
            {
                // Read directly into the body, which saves two copies of a large value.
                if body.len() == body.capacity() {
                    body.reserve(READ_BYTES);
                }
                let mut place = body.limit(usize::try_from(*left).unwrap_or(usize::MAX));
                let stream = Pin::new(&mut self.stream);
                let read = ready!(poll_read_buf(stream, context, &mut place))?;
                if read == 0 {
                    return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                }
                *left -= read as u64;
                return Poll::Ready(Ok(*left == 0));
            }

            if ready!(self.poll_fill(context))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
        }
    }

    fn poll_end_of_input(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Free the empty buffer, because the response may not be ready for minutes.
        if self.buffer.is_empty() {
            self.buffer = Vec::new();
        }
        while self.body.is_over() && self.buffer.len() < self.head_bytes_max {
            if ready!(self.poll_fill(context))? == 0 {
                return Poll::Ready(Ok(()));
            }
        }
        Poll::Pending
    }

    /// Reads available input into the buffer. Returns 0 at the end of the stream.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        SCRATCH.with_borrow_mut(|scratch| {
            let mut read = ReadBuf::new(scratch);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut read))?;
            self.buffer.extend_from_slice(read.filled());
            Poll::Ready(Ok(read.filled().len()))
        })
    }

    fn poll_write(&mut self, context: &mut Context<'_>, bytes: &mut &[u8]) -> Poll<io::Result<()>> {
        while !bytes.is_empty() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.count(written);
            *bytes = &bytes[written..];
        }
        // Flush even if nothing was written, because TLS may still buffer bytes from the previous call.
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn count(&mut self, bytes: usize) {
        if let Some(sample) = &mut self.sample {
            sample.bytes += bytes as u64;
        }
    }

    /// Removes consumed input from the buffer.
    fn take(&mut self, used: usize) {
        self.buffer.drain(..used);
        if self.buffer.is_empty() && self.buffer.capacity() > IDLE_BUFFER_BYTES {
            self.buffer = Vec::new();
        }
    }
}

#[cfg(test)]
mod tests;
