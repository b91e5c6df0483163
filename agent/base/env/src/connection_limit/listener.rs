//! Keeps the connections of a listener within the file descriptor budget.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};

use super::LimitWarning;
use crate::{BoxStream, DescriptorPermit, DescriptorUse, Descriptors, Listener};

/// How long a refused client may take to read the response.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to wait for the start of the request before the refusal is sent.
const REQUEST_WAIT_MAX: Duration = Duration::from_millis(200);

const HTTP_REFUSAL: &str = "HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nContent-Length: 64\r\nConnection: close\r\nRetry-After: 1\r\n\r\nThis agent has too many connections for its limit of open files\n";

/// The protocol of a [`LimitedListener`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// Excess connections are refused with status 429.
    Http,
    /// Excess connections are closed, because a response would need a TLS handshake.
    Https,
    /// Excess connections are closed. Shares the descriptor budget of HTTP.
    Grpc,
    /// Excess connections are closed.
    Dns,
}

/// A listener that refuses connections for which no descriptor is left.
pub struct LimitedListener {
    inner: Box<dyn Listener>,
    descriptors: Descriptors,
    protocol: Protocol,
    warning: LimitWarning,
}

impl LimitedListener {
    /// Wraps a listener.
    pub fn boxed(
        inner: Box<dyn Listener>,
        descriptors: Descriptors,
        protocol: Protocol,
    ) -> Box<dyn Listener> {
        Box::new(Self {
            inner,
            descriptors,
            protocol,
            warning: LimitWarning::new(),
        })
    }

    fn admit(&self, stream: BoxStream) -> Option<BoxStream> {
        let (purpose, effect) = match self.protocol {
            Protocol::Http => (DescriptorUse::Http, "refusing HTTP connections"),
            Protocol::Https => (DescriptorUse::Http, "refusing HTTPS connections"),
            Protocol::Grpc => (DescriptorUse::Http, "refusing gRPC connections"),
            Protocol::Dns => (DescriptorUse::Dns, "refusing DNS connections"),
        };
        if let Some(permit) = self.descriptors.take(purpose) {
            return Some(Box::new(CountedStream {
                stream,
                _permit: permit,
            }));
        }
        self.warning.log(effect, &self.descriptors);
        if self.protocol == Protocol::Http
            && let Some(permit) = self.descriptors.take(DescriptorUse::Refusal)
        {
            crate::spawn(refuse(stream, HTTP_REFUSAL).map(|()| drop(permit)));
        }
        None
    }
}

impl Listener for LimitedListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async move {
            loop {
                let (stream, from) = self.inner.accept().await?;
                if let Some(stream) = self.admit(stream) {
                    return Ok((stream, from));
                }
            }
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

/// Sends `response` regardless of the request, and closes the connection.
pub async fn refuse(mut stream: BoxStream, response: &'static str) {
    let mut rest = [0; 1024];
    // Wait for the request first, because a client treats an earlier response as a broken connection. A client that sends nothing
    // still gets the response after the timeout.
    let _ = tokio::time::timeout(REQUEST_WAIT_MAX, stream.read(&mut rest)).await;
    let response = async {
        stream.write_all(response.as_bytes()).await?;
        stream.shutdown().await?;
        // Closing with unread input would reset the connection, and the client might not see the response.
        while stream.read(&mut rest).await? > 0 {}
        io::Result::Ok(())
    };
    // The connection is closed even if the client did not read the response.
    let _ = tokio::time::timeout(REFUSAL_TIMEOUT, response).await;
}

/// A stream that holds its permit until it is closed.
struct CountedStream {
    stream: BoxStream,
    _permit: DescriptorPermit,
}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn refusal_is_sent_after_the_request_arrives() {
        let (mut client, server) = tokio::io::duplex(1024);
        crate::spawn(refuse(Box::new(server), HTTP_REFUSAL));
        let early = tokio::time::timeout(REQUEST_WAIT_MAX / 2, client.read_u8()).await;
        assert!(early.is_err(), "{early:?}");
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert_eq!(response, HTTP_REFUSAL);
    }
}
