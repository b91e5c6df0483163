//! Addresses with a prefix length, and the address blocks that RFCs define.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use agent_types::cidr::IpNet;

/// An address and the length of its network's prefix: `10.1.2.3/8`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Prefix {
    /// The address.
    pub ip: IpAddr,
    /// At most 32 for IPv4, and 128 for IPv6.
    pub length: u8,
}

impl Prefix {
    /// Number of bits of an address.
    pub(super) fn width(&self) -> u8 {
        if self.ip.is_ipv4() { 32 } else { 128 }
    }

    /// The address as a number.
    pub(super) fn number(&self) -> u128 {
        match self.ip {
            IpAddr::V4(ip) => u32::from(ip).into(),
            IpAddr::V6(ip) => ip.into(),
        }
    }

    /// Converts a number to an address of the same family. Excess high bits are ignored.
    pub(super) fn address(&self, number: u128) -> IpAddr {
        match self.ip {
            IpAddr::V4(_) => Ipv4Addr::from(number as u32).into(),
            IpAddr::V6(_) => Ipv6Addr::from(number).into(),
        }
    }

    /// The mask of the host bits for a prefix of this length.
    pub(super) fn host_mask(&self, length: u8) -> u128 {
        let host_bits = u32::from(self.width() - length);
        1_u128
            .checked_shl(host_bits)
            .map_or(u128::MAX, |size| size - 1)
    }

    /// The first address of the network.
    pub(super) fn first(&self) -> u128 {
        self.number() & !self.host_mask(self.length)
    }

    /// The last address of the network.
    pub(super) fn last(&self) -> u128 {
        self.number() | self.host_mask(self.length)
    }

    /// Whether this network contains the whole network of `other`.
    pub(super) fn contains(&self, other: &Prefix) -> bool {
        let network = |prefix: &Prefix| IpNet::new(prefix.ip, prefix.length).ok();
        let networks = network(self).zip(network(other));
        networks.is_some_and(|(outer, inner)| outer.contains(&inner))
    }

    /// Whether one of the blocks contains the network.
    pub(super) fn is_in(&self, blocks: &[&str]) -> bool {
        let mut blocks = blocks
            .iter()
            .filter_map(|block| block.parse::<Prefix>().ok());
        blocks.any(|block| block.contains(self))
    }
}

impl FromStr for Prefix {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (ip, length) = match text.split_once('/') {
            Some((ip, length)) => (ip, Some(length)),
            None => (text, None),
        };
        let ip: IpAddr = ip.parse().map_err(|_| ())?;
        let host = Prefix { ip, length: 0 }.width();
        let length = match length {
            Some(length) => length.parse().map_err(|_| ())?,
            None => host,
        };
        if length <= host {
            Ok(Self { ip, length })
        } else {
            Err(())
        }
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.length == self.width() {
            self.ip.fmt(f)
        } else {
            write!(f, "{}/{}", self.ip, self.length)
        }
    }
}

/// Addresses that routers do not forward. In templates, `forwardable` matches all other addresses.
pub(super) const NOT_FORWARDABLE: &[&str] = &[
    "0.0.0.0/8",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "240.0.0.0/4",
    "::1/128",
    "::/128",
    "::ffff:0:0/96",
    "2001:db8::/32",
    "2001:10::/28",
    "fe80::/10",
];

/// Special-purpose addresses (RFC 6890). In templates, `private` matches these addresses.
pub(super) const PRIVATE: &[&str] = &[
    "0.0.0.0/8",
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "192.88.99.0/24",
    "192.168.0.0/16",
    "198.18.0.0/15",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "240.0.0.0/4",
    "::1/128",
    "::/128",
    "64:ff9b::/96",
    "::ffff:0:0/96",
    "100::/64",
    "2001::/16",
    "2002::/16",
    "fc00::/7",
    "fe80::/10",
];

/// The address blocks that an RFC defines; `None` for an unsupported RFC number.
pub(super) fn blocks(rfc: &str) -> Option<&'static [&'static str]> {
    Some(match rfc {
        "919" => &["255.255.255.255/32"],
        "1112" | "3171" => &["224.0.0.0/4"],
        "1122" => &["0.0.0.0/8", "127.0.0.0/8"],
        "1918" => &["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"],
        "2544" => &["198.18.0.0/15"],
        "2765" => &["::ffff:0:0/96"],
        "2928" => &["2001::/16"],
        "3056" => &["2002::/16"],
        "3068" => &["192.88.99.0/24", "2002:c058:6301::/120"],
        "3330" => &[
            "0.0.0.0/8",
            "10.0.0.0/8",
            "127.0.0.0/8",
            "169.254.0.0/16",
            "172.16.0.0/12",
            "192.0.2.0/24",
            "192.88.99.0/24",
            "192.168.0.0/16",
            "198.18.0.0/15",
            "224.0.0.0/4",
            "240.0.0.0/4",
        ],
        "3849" => &["2001:db8::/32"],
        "3927" => &["169.254.0.0/16"],
        "4038" => &["::ffff:0:0/96"],
        "4193" => &["fc00::/7"],
        "4291" => &[
            "::/96",
            "::ffff:0:0/96",
            "fe80::/10",
            "fec0::/10",
            "ff00::/8",
        ],
        "4380" => &["2001::/32"],
        "4773" => &["2001::/23"],
        "4843" => &["2001:10::/28"],
        "5180" => &["2001:200::/48"],
        "5735" => &[
            "192.0.2.0/24",
            "198.51.100.0/24",
            "203.0.113.0/24",
            "198.18.0.0/15",
        ],
        "5737" => &["192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24"],
        "6052" => &["64:ff9b::/96"],
        "6333" | "7335" => &["192.0.0.0/29"],
        "6598" => &["100.64.0.0/10"],
        "6666" => &["100::/64"],
        "6890" => PRIVATE,
        _ => return None,
    })
}
