//! Reads the network interfaces from Linux: names and addresses over netlink, the default route from `/proc/net`.

use std::fs::File;
use std::io::{self, Read as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with,
};

use super::{InterfaceAddress, Network, Prefix};

/// `rtnetlink` message types: the two requests, and the messages in their responses.
const GET_LINKS: u16 = 18;
const GET_ADDRESSES: u16 = 22;
const LINK: u16 = 16;
const ADDRESS: u16 = 20;
const DONE: u16 = 3;
const ERROR: u16 = 2;

/// `NLM_F_REQUEST | NLM_F_DUMP`: a request for all entries.
const ALL_ENTRIES: u16 = 0x301;

/// Lengths in bytes of a netlink message header, and of the fixed fields that follow it in link and address messages.
const HEADER_BYTES: usize = 16;
const LINK_BYTES: usize = 16;
const ADDRESS_BYTES: usize = 8;

/// The netlink attribute types `IFLA_IFNAME`, `IFA_ADDRESS` and `IFA_LOCAL`. The two address attributes differ only on a tunnel
/// endpoint.
const LINK_NAME: u16 = 3;
const REMOTE_ADDRESS: u16 = 1;
const LOCAL_ADDRESS: u16 = 2;

/// Size of the receive buffer. Linux sends at most 32 KiB at once.
const BUFFER_BYTES: usize = 64 << 10;

/// Maximum number of bytes to read from a routing table. The IPv4 table may have millions of routes, but lists the default route
/// first.
const ROUTES_BYTES: u64 = 1 << 20;

impl Network {
    /// Reads the interfaces of this machine.
    pub fn detect() -> Self {
        let entries = dump(GET_LINKS).and_then(|links| Ok((links, dump(GET_ADDRESSES)?)));
        let (addresses, problem) = match entries {
            Ok((links, addresses)) => (join(&links, &addresses), None),
            Err(error) => (Vec::new(), Some(error.to_string())),
        };
        let default = default_of_ipv4(&routes("/proc/net/route"));
        Self {
            addresses,
            default_interface: default.or_else(|| default_of_ipv6(&routes("/proc/net/ipv6_route"))),
            problem,
        }
    }
}

/// Sends a netlink dump request, and returns the messages of the response: all links or all addresses.
fn dump(message_type: u16) -> io::Result<Vec<u8>> {
    let socket = socket_with(
        AddressFamily::NETLINK,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        None,
    )?;

    // The request is a header followed by the address family, where 0 means any.
    let mut request = [0; HEADER_BYTES + 4];
    let length = request.len() as u32;
    request[..4].copy_from_slice(&length.to_ne_bytes());
    request[4..6].copy_from_slice(&message_type.to_ne_bytes());
    request[6..8].copy_from_slice(&ALL_ENTRIES.to_ne_bytes());
    send(&socket, &request, SendFlags::empty())?;

    let mut answer = Vec::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        // Linux has the next part ready as soon as the previous one is read, so a non-blocking read suffices and cannot hang.
        let (size, _) = recv(&socket, &mut buffer[..], RecvFlags::DONTWAIT)?;
        let part = &buffer[..size];
        answer.extend_from_slice(part);
        match messages(part).last() {
            Some((DONE, _)) => return Ok(answer),
            Some((ERROR, _)) | None => return Err(io::Error::other("the netlink request failed")),
            Some(_) => {}
        }
    }
}

/// Splits a buffer into messages, as (type, payload). Each message is aligned to four bytes.
fn messages(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = u32::from_ne_bytes(*rest.first_chunk()?) as usize;
        let kind = u16::from_ne_bytes(*rest.get(4..)?.first_chunk()?);
        let content = rest.get(HEADER_BYTES..length)?;
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, content))
    })
}

/// Finds the value of the netlink attribute `wanted`.
fn attribute(mut rest: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(*rest.first_chunk()?));
        let kind = u16::from_ne_bytes(*rest.get(2..)?.first_chunk()?);
        let value = rest.get(4..length)?;
        if kind == wanted {
            return Some(value);
        }
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
}

/// The addresses of each link, in the order of the links.
fn join(links: &[u8], addresses: &[u8]) -> Vec<InterfaceAddress> {
    let number =
        |fields: &[u8], at: usize| Some(u32::from_ne_bytes(*fields.get(at..)?.first_chunk()?));
    let links = messages(links).filter(|(kind, _)| *kind == LINK);
    let links = links.filter_map(|(_, link)| {
        let index = number(link, 4)?;
        let flags = number(link, 8)?;
        let name = attribute(link.get(LINK_BYTES..)?, LINK_NAME)?;
        let name = name.strip_suffix(&[0]).unwrap_or(name);
        Some((index, flags, String::from_utf8_lossy(name).into_owned()))
    });
    let addresses = messages(addresses).filter(|(kind, _)| *kind == ADDRESS);
    let addresses: Vec<_> = addresses
        .filter_map(|(_, entry)| Some((number(entry, 4)?, address(entry)?)))
        .collect();
    links
        .flat_map(|(index, flags, interface)| {
            let own = addresses.iter().filter(move |(of, _)| *of == index);
            own.map(move |(_, address)| InterfaceAddress {
                interface: interface.clone(),
                flags,
                address: *address,
            })
        })
        .collect()
}

fn address(entry: &[u8]) -> Option<Prefix> {
    let attributes = entry.get(ADDRESS_BYTES..)?;
    let bytes = attribute(attributes, LOCAL_ADDRESS);
    let bytes = bytes.or_else(|| attribute(attributes, REMOTE_ADDRESS))?;
    let ip = match bytes.len() {
        4 => IpAddr::from(Ipv4Addr::from(*bytes.first_chunk::<4>()?)),
        _ => IpAddr::from(Ipv6Addr::from(*bytes.first_chunk::<16>()?)),
    };
    let length = *entry.get(1)?;
    Some(Prefix { ip, length })
}

fn routes(path: &str) -> String {
    let mut text = Vec::new();
    // The file is missing if the kernel has no support for this address family.
    if let Ok(file) = File::open(path) {
        let _ = file.take(ROUTES_BYTES).read_to_end(&mut text);
    }
    String::from_utf8_lossy(&text).into_owned()
}

/// Finds the interface of the IPv4 default route, which is the route whose destination and mask are 0.
fn default_of_ipv4(routes: &str) -> Option<String> {
    routes.lines().find_map(|line| {
        let columns: Vec<_> = line.split_whitespace().collect();
        match columns[..] {
            [interface, "00000000", _, _, _, _, _, "00000000", ..] => Some(interface.to_owned()),
            _ => None,
        }
    })
}

/// Like [`default_of_ipv4`], for IPv6: destination and prefix length are 0. Linux also lists such a route for `lo`, which is
/// ignored.
fn default_of_ipv6(routes: &str) -> Option<String> {
    routes.lines().find_map(|line| {
        let columns: Vec<_> = line.split_whitespace().collect();
        match columns[..] {
            [destination, "00", .., interface] if interface != "lo" => {
                let is_default = destination.bytes().all(|digit| digit == b'0');
                is_default.then(|| interface.to_owned())
            }
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A message with its header, padded to a multiple of four bytes.
    fn message(kind: u16, fields: &[u8], attributes: &[(u16, &[u8])]) -> Vec<u8> {
        let mut content = fields.to_vec();
        for (kind, value) in attributes {
            content.extend((value.len() as u16 + 4).to_ne_bytes());
            content.extend(kind.to_ne_bytes());
            content.extend_from_slice(value);
            content.resize(content.len().next_multiple_of(4), 0);
        }
        let mut message = ((HEADER_BYTES + content.len()) as u32)
            .to_ne_bytes()
            .to_vec();
        message.extend(kind.to_ne_bytes());
        message.resize(HEADER_BYTES, 0);
        message.extend(content);
        message
    }

    fn link(index: u32, flags: u32, name: &str) -> Vec<u8> {
        let fields = [0, index, flags, 0].map(u32::to_ne_bytes).concat();
        // Start with another attribute, whose length is not a multiple of four.
        message(
            LINK,
            &fields,
            &[(1, &[9; 6]), (LINK_NAME, format!("{name}\0").as_bytes())],
        )
    }

    fn address(index: u32, length: u8, attributes: &[(u16, &[u8])]) -> Vec<u8> {
        let fields = [[0, length, 0, 0], index.to_ne_bytes()].concat();
        message(ADDRESS, &fields, attributes)
    }

    #[test]
    fn addresses_are_listed_by_interface() {
        let links = [
            link(1, 0x49, "lo"),
            link(7, 0x1043, "eth0"),
            message(DONE, &[0; 4], &[]),
        ];
        let v6 = "2001:db8::5".parse::<Ipv6Addr>().unwrap().octets();
        let addresses = [
            address(
                7,
                32,
                &[
                    (REMOTE_ADDRESS, &[10, 0, 0, 9]),
                    (LOCAL_ADDRESS, &[10, 0, 0, 5]),
                ],
            ),
            address(1, 8, &[(REMOTE_ADDRESS, &[127, 0, 0, 1])]),
            address(7, 64, &[(REMOTE_ADDRESS, &v6)]),
        ];
        let found = join(&links.concat(), &addresses.concat());
        let found: Vec<_> = found
            .iter()
            .map(|of| (of.interface.as_str(), of.flags, of.address.to_string()))
            .collect();
        let wanted = [
            ("lo", 0x49, "127.0.0.1/8"),
            ("eth0", 0x1043, "10.0.0.5"),
            ("eth0", 0x1043, "2001:db8::5/64"),
        ];
        assert_eq!(
            found,
            wanted.map(|(name, flags, text)| (name, flags, text.to_owned()))
        );
    }

    #[test]
    fn truncated_netlink_messages_are_ignored() {
        let whole = address(1, 8, &[(LOCAL_ADDRESS, &[127, 0, 0, 1])]);
        for length in 0..whole.len() {
            assert_eq!(messages(&whole[..length]).count(), 0, "{length}");
        }
        assert_eq!(messages(&[0; 64]).count(), 0);
        assert_eq!(attribute(&[0; 64], LINK_NAME), None);
    }

    #[test]
    fn loopback_of_this_machine_is_found() {
        let network = Network::detect();
        assert_eq!(network.problem, None);
        let mut addresses = network.addresses.iter().map(|of| of.address.ip);
        assert!(addresses.any(|ip| ip == Ipv4Addr::LOCALHOST));
    }

    #[test]
    fn default_interface_is_read_from_the_route_tables() {
        let ipv4 = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
            tun0\t00000000\t00000000\t0001\t0\t0\t0\t00000080\t0\t0\t0\n\
            eth0\t00000000\t0101A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
            eth1\t0000000A\t00000000\t0001\t0\t0\t0\t000000FF\t0\t0\t0\n";
        assert_eq!(default_of_ipv4(ipv4).as_deref(), Some("eth0"));
        assert_eq!(default_of_ipv4("Iface\tDestination\n"), None);
        let zero = "0".repeat(32);
        let row = |destination: &str, length: &str, interface: &str| {
            format!(
                "{destination} {length} {zero} 00 {zero} 00000400 00000001 00000000 00000003 {interface}\n"
            )
        };
        let local = row(&"fe80".repeat(8), "40", "eth1");
        let ipv6 = [local, row(&zero, "00", "lo"), row(&zero, "00", "eth0")].concat();
        assert_eq!(default_of_ipv6(&ipv6).as_deref(), Some("eth0"));
        assert_eq!(default_of_ipv6(""), None);
    }
}
