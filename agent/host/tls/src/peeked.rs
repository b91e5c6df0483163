//! A stream whose first byte can be inspected before reading.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use agent_env::BoxStream;

/// First byte of every TLS handshake: the content type "handshake" (RFC 8446, section 5.1).
const HANDSHAKE: u8 = 0x16;

/// Whether a connection with this first byte uses TLS.
pub(super) fn is_handshake(first: u8) -> bool {
    first == HANDSHAKE
}

/// A stream whose first byte has been received, and is returned again by the first read.
pub(super) struct PeekedStream {
    first: u8,
    is_read: bool,
    stream: BoxStream,
}

impl PeekedStream {
    /// Waits for the first byte.
    pub(super) async fn peek(mut stream: BoxStream) -> io::Result<Self> {
        let first = stream.read_u8().await?;
        Ok(Self {
            first,
            is_read: false,
            stream,
        })
    }

    pub(super) fn first(&self) -> u8 {
        self.first
    }
}

impl AsyncRead for PeekedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.is_read && buffer.remaining() > 0 {
            buffer.put_slice(&[self.first]);
            self.is_read = true;
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for PeekedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // Usually there is only one record, and a plain write is cheaper than a vectored one.
        match bytes {
            [record] => Pin::new(&mut self.stream).poll_write(cx, record),
            bytes => Pin::new(&mut self.stream).poll_write_vectored(cx, bytes),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
