//! A single gRPC call: its ACL token, and the conversion between HTTP bodies and messages.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use hyper::HeaderMap;
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use prost::Message;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::codec::BufferSettings;
use tonic::{Status, Streaming};
use tonic_prost::ProstDecoder;

use super::metrics::Open;

/// Maximum message size on a bidirectional stream, as in other gRPC servers. A reconnecting proxy lists all of its resources in
/// one message.
const STREAM_MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Maximum request size for unary and server-streaming methods: twice the largest DNS message.
const REQUEST_BYTES_MAX: usize = 128 << 10;

/// Timeout for receiving the request of a unary or server-streaming call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Initial size of a call's read buffer: enough for an acknowledgement.
const READ_BUFFER_BYTES: usize = 256;

/// Size of the gRPC message prefix: a compression flag and the message length.
const PREFIX_BYTES: usize = 5;

/// The response to a call.
pub(super) type Response = hyper::Response<Body>;

/// A stream of response messages. The first error ends the stream.
pub(super) type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// A call whose messages have not been read.
pub(super) struct Call {
    request: hyper::Request<Incoming>,
    from: SocketAddr,
    /// Cancelled when the connection is closing and the client must reconnect.
    closing: CancellationToken,
}

/// A response body: encoded messages, followed by the status in trailers. The default is an empty body, for responses that carry
/// the status in their headers.
///
/// tonic's encoder is not used, because it keeps a buffer as large as the largest message for the lifetime of the stream.
#[derive(Default)]
pub(super) struct Body(Option<Messages<Bytes>>);

impl Call {
    pub(super) fn new(
        request: hyper::Request<Incoming>,
        from: SocketAddr,
        closing: CancellationToken,
    ) -> Self {
        Self {
            request,
            from,
            closing,
        }
    }

    /// The address of the client.
    pub(super) fn client(&self) -> SocketAddr {
        self.from
    }

    /// The method: `/PACKAGE.SERVICE/METHOD`.
    pub(super) fn method(&self) -> &str {
        self.request.uri().path()
    }

    /// The ACL token; empty if there is none.
    pub(super) fn token(&self) -> String {
        let token = self.request.headers().get("x-consul-token");
        String::from_utf8_lossy(token.map_or(&[], HeaderValue::as_bytes)).into_owned()
    }

    /// Serves a method with one request and one response.
    pub(super) async fn unary<In, Out, Handled>(
        self,
        handler: impl FnOnce(In) -> Handled,
    ) -> Response
    where
        In: Message + Default + 'static,
        Out: Message + 'static,
        Handled: Future<Output = Result<Out, Status>>,
    {
        let handled = async { handler(read_request(self.request.into_body()).await?).await };
        // Boxed, because otherwise every stream's task would be as large as the largest handler future.
        match Box::pin(handled).await {
            Ok(message) => respond(stream::iter([Ok(message)]).boxed()),
            Err(status) => status.into_http(),
        }
    }

    /// Serves a method with one request and a stream of responses.
    pub(super) async fn server_streaming<In, Out, Handled>(
        self,
        open: Open,
        handler: impl FnOnce(In) -> Handled,
    ) -> Response
    where
        In: Message + Default + 'static,
        Out: Message + 'static,
        Handled: Future<Output = Result<Messages<Out>, Status>>,
    {
        let handled = async { handler(read_request(self.request.into_body()).await?).await };
        match Box::pin(handled).await {
            Ok(messages) => respond(until_closing(messages, self.closing, open)),
            Err(status) => status.into_http(),
        }
    }

    /// Serves a method with streams in both directions.
    pub(super) fn bidirectional<In: Message + Default + 'static, Out: Message + 'static>(
        self,
        open: Open,
        handler: impl FnOnce(Streaming<In>) -> Messages<Out>,
    ) -> Response {
        let requests = decode(self.request.into_body(), STREAM_MESSAGE_BYTES_MAX);
        respond(until_closing(handler(requests), self.closing, open))
    }
}

async fn read_request<In: Message + Default + 'static>(body: Incoming) -> Result<In, Status> {
    let mut messages = decode(body, REQUEST_BYTES_MAX);
    let first = timeout(REQUEST_TIMEOUT, messages.message()).await;
    let first =
        first.map_err(|_| Status::deadline_exceeded("the request did not arrive in time"))?;
    first?.ok_or_else(|| Status::invalid_argument("the call has no request message"))
}

fn decode<In: Message + Default + 'static>(body: Incoming, bytes_max: usize) -> Streaming<In> {
    let decoder = ProstDecoder::new(BufferSettings::new(READ_BUFFER_BYTES, READ_BUFFER_BYTES));
    Streaming::new_request(decoder, body, None, Some(bytes_max))
}

/// Ends a stream with `Unavailable` when its connection is closing, which makes the client reconnect.
fn until_closing<Out: Send + 'static>(
    mut messages: Messages<Out>,
    closing: CancellationToken,
    open: Open,
) -> Messages<Out> {
    let mut closed = Box::pin(closing.cancelled_owned());
    let next = move |context: &mut Context<'_>| {
        let _open = &open;
        match closed.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(Some(Err(Status::unavailable(
                "the agent is leaving, or its TLS settings have changed: connect again",
            )))),
            Poll::Pending => messages.poll_next_unpin(context),
        }
    };
    stream::poll_fn(next).boxed()
}

fn respond<Out: Message + 'static>(messages: Messages<Out>) -> Response {
    let encoded = messages.map(|message| encode(&message?));
    let mut response = Response::new(Body(Some(encoded.boxed())));
    let grpc = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(CONTENT_TYPE, grpc);
    response
}

fn encode(message: &impl Message) -> Result<Bytes, Status> {
    let too_large = || Status::resource_exhausted("the response is larger than 4 GiB");
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(length).map_err(|_| too_large())?);
    message.encode(&mut bytes).map_err(|_| too_large())?;
    Ok(bytes.into())
}

fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    // Ignoring a failure is safe: the status code is added first, and clients treat a missing code as an error.
    let _ = status.add_header(&mut trailers);
    // Envoy logs the message without decoding it, and gRPC allows plain spaces.
    if let Some(message) = trailers.get_mut("grpc-message") {
        let readable = String::from_utf8_lossy(message.as_bytes()).replace("%20", " ");
        if let Ok(readable) = HeaderValue::from_str(readable.trim()) {
            *message = readable;
        }
    }
    trailers
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(messages) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let status = match ready!(messages.poll_next_unpin(context)) {
            Some(Ok(bytes)) => return Poll::Ready(Some(Ok(Frame::data(bytes)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        self.0 = None;
        Poll::Ready(Some(Ok(Frame::trailers(trailers(&status)))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}
