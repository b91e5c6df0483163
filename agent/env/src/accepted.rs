//! An accepted TCP connection, whose task may move to another thread.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::threads::{ROLE, Role};

/// A stream that registers with the runtime that uses it. Otherwise the thread that accepted it would have to wake
/// the other one for each request.
///
/// Tasks that use it at the same time must be on the same thread.
pub(crate) struct Accepted {
    /// `None` if it could not be registered, and is closed.
    stream: Option<TcpStream>,
    registered: Option<Role>,
}

impl Accepted {
    pub(crate) fn new(stream: TcpStream) -> Self {
        Self {
            stream: Some(stream),
            registered: ROLE.get(),
        }
    }

    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        let role = ROLE.get();
        if role != self.registered && role.is_some() {
            self.registered = role;
            let moved = self.stream.take().map(TcpStream::into_std).transpose()?;
            self.stream = moved.map(TcpStream::from_std).transpose()?;
        }
        let stream = self.stream.as_mut().map(Pin::new);
        stream.ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(context)
    }
}
