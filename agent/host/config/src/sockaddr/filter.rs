//! The selectors of the template functions `include` and `exclude`.

use std::net::IpAddr;

use regex_lite::Regex;

use super::InterfaceAddress;
use super::error::ErrorKind;
use super::prefix::{NOT_FORWARDABLE, Prefix, blocks};

/// `IFF_*` flags of Linux.
pub(super) const UP: u32 = 0x1;
const BROADCAST: u32 = 0x2;
const LOOPBACK: u32 = 0x8;
const POINT_TO_POINT: u32 = 0x10;
const RUNNING: u32 = 0x40;
const MULTICAST: u32 = 0x1000;

/// The flags with Go's names, in Go's order.
pub(super) const FLAG_NAMES: [(u32, &str); 6] = [
    (UP, "up"),
    (BROADCAST, "broadcast"),
    (LOOPBACK, "loopback"),
    (POINT_TO_POINT, "pointtopoint"),
    (MULTICAST, "multicast"),
    (RUNNING, "running"),
];

type Condition = fn(&InterfaceAddress) -> bool;

/// A selector for the addresses that `include` keeps and `exclude` removes.
pub(super) enum Filter {
    Address(Regex),
    Name(Regex),
    Port(Regex),
    /// Matches if all of the interface flags are set, or if any of the conditions holds.
    Flags(u32, Vec<Condition>),
    Networks(Vec<Prefix>),
    Blocks(Vec<&'static [&'static str]>),
    Size(u8),
    Kinds(Vec<fn(&IpAddr) -> bool>),
}

impl Filter {
    pub(super) fn new(selector: &str, wanted: &str) -> Result<Self, ErrorKind> {
        let parts = wanted.split('|');
        Ok(match selector.to_lowercase().as_str() {
            "address" => Filter::Address(regex(wanted)?),
            "name" => Filter::Name(regex(wanted)?),
            "port" => Filter::Port(regex(wanted)?),
            "flag" | "flags" => {
                let mut all = 0;
                let mut any = Vec::new();
                for part in parts {
                    let (flags, condition) = flag(&part.to_lowercase())?;
                    all |= flags;
                    any.push(condition);
                }
                Filter::Flags(all, any)
            }
            "network" => {
                let networks = parts.map(|part| {
                    let network = part.parse::<Prefix>();
                    network.map_err(|()| ErrorKind::InvalidNetwork(part.to_owned()))
                });
                Filter::Networks(networks.collect::<Result<_, _>>()?)
            }
            "rfc" | "rfcs" => {
                let known = parts.map(|rfc| {
                    blocks(rfc).ok_or_else(|| ErrorKind::UnsupportedRfc(rfc.to_owned()))
                });
                Filter::Blocks(known.collect::<Result<_, _>>()?)
            }
            "size" => match wanted.parse::<u8>() {
                Ok(length @ 0..=128) => Filter::Size(length),
                _ => return Err(ErrorKind::InvalidPrefixLength(wanted.to_owned())),
            },
            "type" => Filter::Kinds(parts.map(kind).collect::<Result<_, _>>()?),
            _ => return Err(ErrorKind::UnknownSelector(selector.to_owned())),
        })
    }

    pub(super) fn matches(&self, of: &InterfaceAddress) -> bool {
        match self {
            Filter::Address(pattern) => pattern.is_match(&of.address.to_string()),
            Filter::Name(pattern) => pattern.is_match(&of.interface),
            // Addresses of interfaces have no port.
            Filter::Port(pattern) => pattern.is_match("0"),
            Filter::Flags(all, any) => {
                (*all != 0 && of.flags & all == *all) || any.iter().any(|matches| matches(of))
            }
            Filter::Networks(networks) => networks.iter().any(|net| net.contains(&of.address)),
            Filter::Blocks(blocks) => blocks.iter().any(|blocks| of.address.is_in(blocks)),
            Filter::Size(length) => of.address.length == *length,
            Filter::Kinds(kinds) => kinds.iter().any(|is| is(&of.address.ip)),
        }
    }
}

/// Resolves a flag name to its interface flag (0 if it has none), and to an alternative condition on the address.
fn flag(name: &str) -> Result<(u32, Condition), ErrorKind> {
    let flag = match name {
        "up" => UP,
        "broadcast" => BROADCAST,
        "point-to-point" => POINT_TO_POINT,
        "loopback" => LOOPBACK,
        "multicast" => MULTICAST,
        _ => 0,
    };
    let condition: Condition = match name {
        "up" | "broadcast" | "point-to-point" => |_| false,
        "loopback" => |of| of.address.ip.is_loopback(),
        "multicast" => |of| of.address.ip.is_multicast(),
        "down" => |of| of.flags & UP == 0,
        "forwardable" => |of| !of.address.is_in(NOT_FORWARDABLE),
        "unspecified" => |of| of.address.ip.is_unspecified(),
        "link-local unicast" => is_link_local,
        "global unicast" => |of| {
            let ip = of.address.ip;
            let is_special = ip.is_unspecified() || ip.is_loopback() || ip.is_multicast();
            !is_special && !is_link_local(of) && ip != IpAddr::from([255_u8; 4])
        },
        // These never match, because an address that is assigned to an interface is never a multicast address.
        "interface-local multicast" | "link-local multicast" => |_| false,
        _ => return Err(ErrorKind::UnknownFlag(name.to_owned())),
    };
    Ok((flag, condition))
}

fn is_link_local(of: &InterfaceAddress) -> bool {
    of.address.is_in(&["169.254.0.0/16", "fe80::/10"])
}

fn kind(name: &str) -> Result<fn(&IpAddr) -> bool, ErrorKind> {
    let is_kind: fn(&IpAddr) -> bool = match name.to_lowercase().as_str() {
        "ip" => |_| true,
        "ipv4" => |ip| ip.is_ipv4(),
        "ipv6" => |ip| ip.is_ipv6(),
        "unix" => |_| false,
        _ => return Err(ErrorKind::UnknownType(name.to_owned())),
    };
    Ok(is_kind)
}

pub(super) fn regex(pattern: &str) -> Result<Regex, ErrorKind> {
    Regex::new(pattern).map_err(|error| ErrorKind::InvalidRegex {
        pattern: pattern.to_owned(),
        error,
    })
}
