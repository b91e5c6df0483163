//! Dual-stack kernel sockets, which serve both IPv4 and IPv6.
//!
//! As in Go, and therefore in Consul, 0.0.0.0 means all addresses of the machine, including IPv6 addresses. It is implemented as
//! one socket on `[::]`, where the kernel reports IPv4 addresses in IPv4-mapped form (`::ffff:10.0.0.1`). This module translates
//! them, so other code never sees that form.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::os::fd::OwnedFd;

use futures::future::{BoxFuture, FutureExt as _};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, listen, socket_with, sockopt};
use tokio::io::Interest;
use tokio::net::{TcpListener, UdpSocket};

use super::{Datagrams, ReturnPath};

mod packet_info;

/// Maximum number of connections that wait to be accepted, as in Go on a default Linux. With the standard library's backlog of
/// 128, clients that connect at the same time would wait one more second for every 128 connections.
const BACKLOG: i32 = 4096;

/// Listens on `address`. 0.0.0.0 includes IPv6 addresses if the machine supports IPv6.
///
/// # Errors
/// As [`TcpListener::bind`].
pub async fn listen_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    match for_both_families(address, SocketType::STREAM) {
        Some(socket) => TcpListener::from_std(socket.into()),
        None => {
            let listener = TcpListener::bind(address).await?;
            listen(&listener, BACKLOG)?;
            Ok(listener)
        }
    }
}

/// A datagram socket of the kernel.
pub(crate) struct KernelDatagrams {
    socket: UdpSocket,
    is_ipv6: bool,
    /// Whether the socket is bound to all addresses of the machine.
    is_wildcard: bool,
}

impl KernelDatagrams {
    /// Binds a socket. 0.0.0.0 is treated as in [`listen_tcp`].
    pub(crate) async fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = match for_both_families(address, SocketType::DGRAM) {
            Some(socket) => UdpSocket::from_std(socket.into())?,
            None => UdpSocket::bind(address).await?,
        };
        let is_ipv6 = socket.local_addr()?.is_ipv6();
        let is_wildcard = address.ip().is_unspecified();
        if is_wildcard {
            packet_info::enable(&socket)?;
        }
        Ok(Self {
            socket,
            is_ipv6,
            is_wildcard,
        })
    }
}

impl Datagrams for KernelDatagrams {
    fn send_to<'a>(&'a self, data: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        self.socket.send_to(data, mapped(to, self.is_ipv6)).boxed()
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        async move {
            let (length, from) = self.socket.recv_from(buffer).await?;
            Ok((length, unmapped(from)))
        }
        .boxed()
    }

    fn connect(&self, peer: SocketAddr) -> BoxFuture<'_, io::Result<()>> {
        self.socket.connect(mapped(peer, self.is_ipv6)).boxed()
    }

    fn recv_request<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, ReturnPath)>> {
        async move {
            loop {
                self.socket.readable().await?;
                match self.try_recv_request(buffer) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    received => return received,
                }
            }
        }
        .boxed()
    }

    fn respond<'a>(&'a self, data: &'a [u8], path: ReturnPath) -> BoxFuture<'a, io::Result<usize>> {
        async move {
            loop {
                self.socket.writable().await?;
                match self.try_respond(data, path) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    sent => return sent,
                }
            }
        }
        .boxed()
    }

    fn try_respond(&self, data: &[u8], path: ReturnPath) -> io::Result<usize> {
        let socket = &self.socket;
        let to = mapped(path.remote, self.is_ipv6);
        let Some(from) = path.local else {
            return socket.try_send_to(data, to);
        };
        let send = || packet_info::send(socket, data, from, to);
        match socket.try_io(Interest::WRITABLE, send) {
            // A broadcast address cannot be a source, and the machine may have lost the address since the request.
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => socket.try_send_to(data, to),
            sent => sent,
        }
    }

    fn try_recv_request(&self, buffer: &mut [u8]) -> io::Result<(usize, ReturnPath)> {
        let socket = &self.socket;
        let (length, remote, local) = if self.is_wildcard {
            socket.try_io(Interest::READABLE, || packet_info::receive(socket, buffer))?
        } else {
            let (length, remote) = socket.try_recv_from(buffer)?;
            (length, remote, None)
        };
        let remote = unmapped(remote);
        Ok((length, ReturnPath { remote, local }))
    }
}

/// Converts an IPv4 address to its IPv4-mapped form if it is used on an IPv6 socket.
fn mapped(address: SocketAddr, for_ipv6: bool) -> SocketAddr {
    match address {
        SocketAddr::V4(ipv4) if for_ipv6 => (ipv4.ip().to_ipv6_mapped(), ipv4.port()).into(),
        _ => address,
    }
}

/// Converts an IPv4-mapped address back to IPv4.
pub(crate) fn unmapped(mut address: SocketAddr) -> SocketAddr {
    // `set_ip` preserves the scope ID, which link-local addresses need.
    address.set_ip(address.ip().to_canonical());
    address
}

/// Opens a dual-stack socket for 0.0.0.0. Returns `None` if the caller must fall back to IPv4: the kernel has no IPv6, or another
/// socket uses the port on an IPv6 address, as with `client_addr = "::1 0.0.0.0"`.
fn for_both_families(address: SocketAddr, kind: SocketType) -> Option<OwnedFd> {
    if address.ip() != Ipv4Addr::UNSPECIFIED {
        return None;
    }
    open(address.port(), kind).ok()
}

fn open(port: u16, kind: SocketType) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::INET6, kind, flags, None)?;
    // Accept IPv4 explicitly, because the default depends on a system setting.
    sockopt::set_ipv6_v6only(&socket, false)?;
    let is_listener = kind == SocketType::STREAM;
    if is_listener {
        // Otherwise closed connections of an earlier process would keep the port for a minute.
        sockopt::set_socket_reuseaddr(&socket, true)?;
    }
    bind(
        &socket,
        &SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, port, 0, 0),
    )?;
    if is_listener {
        listen(&socket, BACKLOG)?;
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use tokio::net::TcpStream;

    use super::*;
    use crate::{Net as _, RealNet};

    const ANY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

    #[test]
    fn ipv4_addresses_are_mapped_to_ipv6_only_on_ipv6_sockets() {
        for (plain, in_kernel) in [
            ("10.0.0.1:8301", "[::ffff:10.0.0.1]:8301"),
            ("[fd00::1]:8301", "[fd00::1]:8301"),
            ("[::1]:1", "[::1]:1"),
            ("[fe80::1%7]:1", "[fe80::1%7]:1"),
        ] {
            let [plain, in_kernel] =
                [plain, in_kernel].map(|text| text.parse::<SocketAddr>().unwrap());
            assert_eq!(mapped(plain, true), in_kernel);
            assert_eq!(mapped(plain, false), plain);
            assert_eq!(unmapped(in_kernel), plain);
            assert_eq!(unmapped(plain), plain);
        }
    }

    async fn assert_served_on_any_address(ip: IpAddr) {
        let mut listener = RealNet.listen(ANY).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let stream = TcpStream::connect((ip, port)).await.unwrap();
        let (_, from) = listener.accept().await.unwrap();
        assert_eq!(from, stream.local_addr().unwrap());

        let own = KernelDatagrams::bind(ANY).await.unwrap();
        let port = own.socket.local_addr().unwrap().port();
        let mut buffer = [0; 9];
        let other = UdpSocket::bind((ip, 0)).await.unwrap();
        let address = other.local_addr().unwrap();
        other.send_to(b"question", (ip, port)).await.unwrap();
        let received = own.recv_from(&mut buffer).await.unwrap();
        assert_eq!(received, (8, address));
        own.send_to(b"answer", address).await.unwrap();
        let received = other.recv_from(&mut buffer).await.unwrap();
        assert_eq!(received, (6, SocketAddr::new(ip, port)));
    }

    #[tokio::test]
    async fn wildcard_sockets_serve_ipv4() {
        assert_served_on_any_address(Ipv4Addr::LOCALHOST.into()).await;
    }

    #[tokio::test]
    async fn wildcard_socket_responds_from_the_address_that_was_asked() {
        let own = KernelDatagrams::bind(ANY).await.unwrap();
        let port = own.socket.local_addr().unwrap().port();
        let client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let mut buffer = [0; 9];
        for host in [51, 1] {
            let asked = SocketAddr::from(([127, 0, 0, host], port));
            client.send_to(b"question", asked).await.unwrap();
            let (_, path) = own.recv_request(&mut buffer).await.unwrap();
            assert_eq!(path.remote, client.local_addr().unwrap());
            own.respond(b"answer", path).await.unwrap();
            assert_eq!(client.recv_from(&mut buffer).await.unwrap(), (6, asked));
        }
    }

    mod nightly {
        use super::*;

        /// Needs IPv6, which many containers lack.
        #[tokio::test]
        #[ignore = "make test-all"]
        async fn wildcard_sockets_serve_ipv6() {
            assert_served_on_any_address(Ipv6Addr::LOCALHOST.into()).await;
        }
    }
}
