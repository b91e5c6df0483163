//! An accepted TCP connection, whose task may move to another thread.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::threads::{ROLE, Role};

/// A TCP stream that re-registers itself with the runtime of whichever thread uses it. Otherwise the accepting thread would have
/// to wake the serving thread for each request.
///
/// The stream re-registers only when input arrives. Thousands of blocking queries change threads when they wake, and
/// re-registering for each response would delay it by two system calls and an iteration of the event loop.
pub(crate) struct Accepted {
    /// `None` if the registration failed, which closes the connection.
    stream: Option<TcpStream>,
    registered: Option<Role>,
    /// Whether a write is waiting for the socket. A new registration would lose the waker of that write.
    has_pending_write: bool,
}

impl Accepted {
    pub(crate) fn new(stream: TcpStream) -> Self {
        Self {
            stream: Some(stream),
            registered: ROLE.get(),
            has_pending_write: false,
        }
    }

    fn register_here(&mut self) -> io::Result<()> {
        let role = ROLE.get();
        if role != self.registered && role.is_some() && !self.has_pending_write {
            self.registered = role;
            let moved = self.stream.take().map(TcpStream::into_std).transpose()?;
            self.stream = moved.map(TcpStream::from_std).transpose()?;
        }
        Ok(())
    }

    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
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
        ready!(self.stream()?.poll_read(context, buffer))?;
        Poll::Ready(self.register_here())
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.stream()?.poll_write(context, bytes);
        self.has_pending_write = written.is_pending();
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.stream()?.poll_write_vectored(context, slices);
        self.has_pending_write = written.is_pending();
        written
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

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn socket_moves_to_another_thread_only_on_input_while_no_write_is_pending() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let mut server = Accepted::new(listener.accept().await.unwrap().0);
        server.write_u8(0).await.unwrap();

        ROLE.set(Some(Role::Requests(1)));
        assert!(server.write_u8(0).now_or_never().is_some());
        assert!(server.read_u8().now_or_never().is_none());
        assert_eq!(server.registered, None);
        client.write_u16(0).await.unwrap();
        server.read_u8().await.unwrap();
        assert_eq!(server.registered, Some(Role::Requests(1)));

        ROLE.set(Some(Role::Requests(2)));
        while server.write(&[0; 1 << 16]).now_or_never().is_some() {}
        server.read_u8().await.unwrap();
        assert_eq!(server.registered, Some(Role::Requests(1)));
    }
}
