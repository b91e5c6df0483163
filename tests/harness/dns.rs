use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};

use crate::{Agent, eventually};

/// How long to wait for a response before the query is sent again.
const RETRY: Duration = Duration::from_secs(1);

/// Queries an agent's DNS server over UDP.
#[track_caller]
pub fn resolve(agent: &Agent, name: &str, kind: RecordType) -> Message {
    resolve_at(SocketAddr::from((agent.ip, 8600)), name, kind)
}

/// Like [`resolve`], for a DNS server at any address. A busy machine may drop a datagram, so the query is retried until there is
/// a response.
#[track_caller]
pub fn resolve_at(server: SocketAddr, name: &str, kind: RecordType) -> Message {
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
    let question = message.to_vec().expect("short enough");
    let own: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((own, 0)).expect("a socket");
    socket.set_read_timeout(Some(RETRY)).expect("a time");
    let mut buffer = [0; 65_535];
    let len = eventually(&format!("DNS answers for {name}"), || {
        socket.send_to(&question, server)?;
        socket.recv(&mut buffer)
    });
    Message::from_vec(&buffer[..len]).expect("a message")
}
