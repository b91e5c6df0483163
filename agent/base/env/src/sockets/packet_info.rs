//! Reads and sets the local address of a datagram (`IP_PKTINFO`).
//!
//! On a socket that is bound to all addresses, the kernel chooses the source of a datagram by its route. A response can then come
//! from another address than the one that was asked, and the client discards it.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};
use tokio::net::UdpSocket;

/// Room for one control message of either address family, with the alignment of its header.
#[repr(align(8))]
struct ControlBuffer([u8; 64]);

/// Makes the kernel report the local address of each received datagram.
pub(super) fn enable(socket: &UdpSocket) -> io::Result<()> {
    if socket.local_addr()?.is_ipv6() {
        // This also covers IPv4 datagrams, whose addresses are reported in IPv4-mapped form.
        Ok(setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?)
    } else {
        Ok(setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?)
    }
}

/// Receives a datagram without waiting. Returns its length, its sender and the local address, both as the kernel reports them.
pub(super) fn receive(
    socket: &UdpSocket,
    buffer: &mut [u8],
) -> io::Result<(usize, SocketAddr, Option<IpAddr>)> {
    let mut control = ControlBuffer([0; 64]);
    let mut slices = [IoSliceMut::new(buffer)];
    let message = recvmsg::<SockaddrStorage>(
        socket.as_raw_fd(),
        &mut slices,
        Some(&mut control.0[..]),
        MsgFlags::empty(),
    )?;
    let sender = message.address.as_ref().and_then(socket_address);
    let sender = sender.ok_or_else(|| io::Error::other("a datagram has no sender"))?;
    let local = message.cmsgs()?.find_map(local_address);
    Ok((message.bytes, sender, local))
}

/// Sends a datagram from the local address `from` without waiting.
pub(super) fn send(
    socket: &UdpSocket,
    data: &[u8],
    from: IpAddr,
    to: SocketAddr,
) -> io::Result<usize> {
    let send_with = |source: ControlMessage<'_>| {
        sendmsg(
            socket.as_raw_fd(),
            &[IoSlice::new(data)],
            &[source],
            MsgFlags::empty(),
            Some(&SockaddrStorage::from(to)),
        )
    };
    // The interface is 0, so that the routing table chooses it.
    let sent = match from {
        IpAddr::V4(ip) => send_with(ControlMessage::Ipv4PacketInfo(&in_pktinfo {
            ipi_ifindex: 0,
            ipi_spec_dst: in_addr {
                s_addr: u32::from_ne_bytes(ip.octets()),
            },
            ipi_addr: in_addr { s_addr: 0 },
        })),
        IpAddr::V6(ip) => send_with(ControlMessage::Ipv6PacketInfo(&in6_pktinfo {
            ipi6_ifindex: 0,
            ipi6_addr: in6_addr {
                s6_addr: ip.octets(),
            },
        })),
    };
    Ok(sent?)
}

fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    let ipv4 = address
        .as_sockaddr_in()
        .map(|ipv4| SocketAddr::V4((*ipv4).into()));
    ipv4.or_else(|| Some(SocketAddr::V6((*address.as_sockaddr_in6()?).into())))
}

fn local_address(message: ControlMessageOwned) -> Option<IpAddr> {
    match message {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some(Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()).into())
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => {
            Some(Ipv6Addr::from(info.ipi6_addr.s6_addr).into())
        }
        _ => None,
    }
}
