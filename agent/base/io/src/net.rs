//! The network as traits, so that a simulation can replace it.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, select_all};
use tokio::io::{AsyncRead, AsyncWrite};

use super::Descriptors;

/// A connected byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

/// A connected byte stream of any kind.
pub type BoxStream = Box<dyn Stream>;

/// The TCP and UDP operations that a node needs.
pub trait Net: Send + Sync {
    /// Listens on `addr`. 0.0.0.0 means all addresses, including IPv6 addresses.
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>>;
    /// Connects to `addr`. Has no timeout; callers must set one.
    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>>;
    /// Like [`Net::connect`], from the local address `source`. Implementations with a single local address ignore `source`.
    fn connect_from(
        &self,
        source: IpAddr,
        addr: SocketAddr,
    ) -> BoxFuture<'_, io::Result<BoxStream>> {
        let _ = source;
        self.connect(addr)
    }
    /// Whether `addr` accepts a connection. The kernel also accepts connections for a frozen process. Has no timeout.
    fn is_listening(&self, addr: SocketAddr) -> BoxFuture<'_, bool> {
        self.connect(addr)
            .map(|connected| connected.is_ok())
            .boxed()
    }
    /// Binds a datagram socket. 0.0.0.0 is treated as in [`Net::listen`].
    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>>;
    /// Resolves `host`, a name or an IP address, to all its addresses, each with `port`.
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;
    /// The descriptor budget for clients and checks. Unlimited unless the implementation uses kernel sockets.
    fn descriptors(&self) -> Descriptors {
        Descriptors::with_limit(u64::MAX)
    }
}

/// How long a connection attempt runs before the host's next address is tried in parallel. Source: Go.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(300);

/// Connects to the first address of a host that accepts the connection. An unresponsive address does not block the others. Has no
/// timeout; callers must set one.
///
/// # Errors
/// If the name cannot be resolved, or all attempts fail. The first connection error is returned, because a resolver lists
/// unusable addresses last.
pub async fn connect_to_host(net: &dyn Net, host: &str, port: u16) -> io::Result<BoxStream> {
    let mut addresses = net.resolve(host, port).await?.into_iter();
    let mut attempts = Vec::new();
    let mut first = None;
    loop {
        attempts.extend(addresses.next().map(|address| net.connect(address)));
        if attempts.is_empty() {
            return Err(
                first.unwrap_or_else(|| io::Error::other("the host name resolves to no address"))
            );
        }
        let (result, position) = tokio::select! {
            biased;
            (result, position, _) = select_all(&mut attempts) => (result, position),
            () = tokio::time::sleep(NEXT_ADDRESS_DELAY), if !addresses.as_slice().is_empty() => continue,
        };
        drop(attempts.remove(position));
        match result {
            Ok(stream) => return Ok(stream),
            Err(error) => first = first.or(Some(error)),
        }
    }
}

/// A listening TCP socket.
pub trait Listener: Send {
    /// Waits for the next connection. Cancel safe.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>>;
    /// The bound address, with the actual port if port 0 was requested.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// The addresses for the response to a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReturnPath {
    /// The sender of the datagram.
    pub remote: SocketAddr,
    /// The address that the datagram was sent to, in the socket's address family. `None` if the socket has only one address.
    pub local: Option<IpAddr>,
}

/// A bound datagram socket.
pub trait Datagrams: Send + Sync {
    /// Sends one datagram.
    fn send_to<'a>(&'a self, data: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>>;
    /// Receives one datagram. Bytes that do not fit into `buffer` are lost. Cancel safe.
    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>>;
    /// Sets the only peer. On a kernel socket, receiving then fails if the peer's port is closed.
    fn connect(&self, peer: SocketAddr) -> BoxFuture<'_, io::Result<()>> {
        let _ = peer;
        std::future::ready(Ok(())).boxed()
    }
    /// As [`Datagrams::recv_from`], for a datagram that needs a response.
    fn recv_request<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, ReturnPath)>> {
        async move {
            let (length, remote) = self.recv_from(buffer).await?;
            let local = None;
            Ok((length, ReturnPath { remote, local }))
        }
        .boxed()
    }
    /// Sends a response from the address that the request was sent to.
    fn respond<'a>(&'a self, data: &'a [u8], path: ReturnPath) -> BoxFuture<'a, io::Result<usize>> {
        self.send_to(data, path.remote)
    }
    /// As [`Datagrams::respond`], but never waits. Returns `WouldBlock` if it would have to, or if this socket does not
    /// support it.
    fn try_respond(&self, data: &[u8], path: ReturnPath) -> io::Result<usize> {
        let _ = (data, path);
        Err(io::ErrorKind::WouldBlock.into())
    }
    /// As [`Datagrams::recv_request`], but never waits. Returns `WouldBlock` like [`Datagrams::try_respond`].
    fn try_recv_request(&self, buffer: &mut [u8]) -> io::Result<(usize, ReturnPath)> {
        let _ = buffer;
        Err(io::ErrorKind::WouldBlock.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OutgoingNet;

    /// A container with `::1 localhost` in its hosts file, and no IPv6. The host `partly-silent` has an address that never
    /// responds, and one that accepts.
    struct WithoutIpv6;

    impl Net for WithoutIpv6 {
        fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
            OutgoingNet.listen(addr)
        }

        fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
            let kind = match addr {
                _ if addr.port() == 2 => return std::future::pending().boxed(),
                _ if addr.port() == 3 => {
                    return async { Ok(Box::new(tokio::io::empty()) as BoxStream) }.boxed();
                }
                SocketAddr::V4(_) => io::ErrorKind::ConnectionRefused,
                SocketAddr::V6(_) => io::ErrorKind::AddrNotAvailable,
            };
            async move { Err(kind.into()) }.boxed()
        }

        fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
            OutgoingNet.bind_udp(addr)
        }

        fn resolve<'a>(
            &'a self,
            host: &'a str,
            _: u16,
        ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
            let addresses = match host {
                "partly-silent" => ["127.0.0.1:2", "127.0.0.1:3"],
                _ => ["127.0.0.1:1", "[::1]:1"],
            };
            let addresses = addresses.map(|text| text.parse().unwrap());
            async move { Ok(addresses.to_vec()) }.boxed()
        }
    }

    #[tokio::test]
    async fn an_unusable_second_address_does_not_hide_the_error_of_the_first() {
        let error = connect_to_host(&WithoutIpv6, "localhost", 1).await.err();
        assert_eq!(error.unwrap().kind(), io::ErrorKind::ConnectionRefused);
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_address_does_not_block_the_next_address() {
        let connected = connect_to_host(&WithoutIpv6, "partly-silent", 1);
        let connected = tokio::time::timeout(Duration::from_secs(1), connected).await;
        assert!(matches!(connected, Ok(Ok(_))));
    }
}
