//! Outgoing connections over kernel sockets.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, err};
use rustix::net::sockopt;
use tokio::net::{TcpSocket, TcpStream};

use super::{BoxStream, Datagrams, Descriptors, Listener, Net};

/// TCP keepalive settings: the idle time before the first probe, the interval between probes, and the maximum number of
/// unanswered probes. The idle time is Go's default, which Consul uses.
const IDLE_TIME: Duration = Duration::from_secs(15);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBES_MAX: u32 = 3;

/// How long sent data may remain unacknowledged, in milliseconds. The kernel's default is 15 minutes.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_MS_MAX: u32 = 30_000;

/// Sets the options that outgoing and accepted connections share.
///
/// # Errors
/// If the kernel rejects an option.
pub fn set_tcp_options(stream: &TcpStream) -> io::Result<()> {
    // Frames are written with one call each, so Nagle's algorithm would only delay them.
    stream.set_nodelay(true)?;
    // A connection is not closed when the peer loses power or a firewall drops its state. Without keepalive, a request could wait
    // on such a connection for minutes and miss the change that it waits for.
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, IDLE_TIME)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, PROBES_MAX)?;
    Ok(())
}

fn outgoing(stream: TcpStream) -> io::Result<BoxStream> {
    // If nothing listens on a port of this machine, the kernel may choose that port as the source, and connect the socket
    // to itself.
    if stream.peer_addr().ok() == Some(stream.local_addr()?) {
        // Close with a reset, because TIME_WAIT would prevent the service that owns the port from starting.
        sockopt::set_socket_linger(&stream, Some(Duration::ZERO))?;
        return Err(rustix::io::Errno::CONNREFUSED.into());
    }
    set_tcp_options(&stream)?;
    // Not set on accepted connections, because a client may pause for a long time between reads.
    #[cfg(target_os = "linux")]
    sockopt::set_tcp_user_timeout(&stream, UNACKNOWLEDGED_MS_MAX)?;
    Ok(Box::new(stream))
}

/// Kernel sockets for a client, which connects but never listens. An agent uses `agent_env::RealNet`.
pub struct OutgoingNet;

impl Net for OutgoingNet {
    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        err(io::ErrorKind::Unsupported.into()).boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move { outgoing(TcpStream::connect(addr).await?) }.boxed()
    }

    fn connect_from(
        &self,
        source: IpAddr,
        addr: SocketAddr,
    ) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move {
            let socket = match source {
                IpAddr::V4(_) => TcpSocket::new_v4()?,
                IpAddr::V6(_) => TcpSocket::new_v6()?,
            };
            socket.bind(SocketAddr::new(source, 0))?;
            outgoing(socket.connect(addr).await?)
        }
        .boxed()
    }

    fn bind_udp(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        err(io::ErrorKind::Unsupported.into()).boxed()
    }

    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        super::lookups::resolve(host, port).boxed()
    }

    fn descriptors(&self) -> Descriptors {
        Descriptors::of_process()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_connection_to_itself_is_refused_and_frees_its_port() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        let error = outgoing(socket.connect(address).await.unwrap()).err();
        assert_eq!(error.unwrap().kind(), io::ErrorKind::ConnectionRefused);
        TcpListener::bind(address).await.unwrap();
    }

    #[tokio::test]
    async fn tcp_keepalive_is_enabled_with_the_configured_idle_time() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stream = TcpStream::connect(address).await.unwrap();
        set_tcp_options(&stream).unwrap();
        assert!(sockopt::socket_keepalive(&stream).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&stream).unwrap(), IDLE_TIME);
    }
}
