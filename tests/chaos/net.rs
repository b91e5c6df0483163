//! A test network: each server has its own network namespace, with a link to every other server and to the clients.
//! Each direction of a link can be cut without an error at either end.

use std::net::Ipv4Addr;

use tests::ip;

/// A hardware address that does not exist.
const UNUSED_MAC: &str = "02:00:00:00:00:01";

/// Address of a server. Number 0 is the address of the clients.
pub(crate) fn address(number: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, 100 + number as u8)
}

/// Network namespace of a server.
pub(crate) fn namespace(number: usize) -> String {
    format!("s{number}")
}

fn link(from: usize, to: usize) -> String {
    format!("v{from}to{to}")
}

/// Option `-n NAME ` of `ip` for a server; empty for the clients, which run in the namespace of this process.
fn netns_option(number: usize) -> String {
    match number {
        0 => String::new(),
        number => format!("-n {} ", namespace(number)),
    }
}

/// Creates the network for servers 1 to `servers`. This process must have its own network namespace.
pub(crate) fn create(servers: usize) {
    ip("link set lo up");
    for number in 1..=servers {
        ip(&format!("netns add {}", namespace(number)));
    }
    for number in 0..=servers {
        let netns_option = netns_option(number);
        ip(&format!("{netns_option}link set lo up"));
        ip(&format!(
            "{netns_option}addr add {}/32 dev lo",
            address(number)
        ));
    }
    for first in 0..=servers {
        for other in first + 1..=servers {
            connect(first, other);
        }
    }
}

fn connect(first: usize, other: usize) {
    let there = match first {
        0 => String::new(),
        number => format!(" netns {}", namespace(number)),
    };
    ip(&format!(
        "link add name {}{there} type veth peer name {} netns {}",
        link(first, other),
        link(other, first),
        namespace(other)
    ));
    for (from, to) in [(first, other), (other, first)] {
        ip(&format!(
            "{}link set {} up",
            netns_option(from),
            link(from, to)
        ));
    }
    for (from, to) in [(first, other), (other, first)] {
        ip(&format!(
            "{}route add {}/32 dev {} src {}",
            netns_option(from),
            address(to),
            link(from, to),
            address(from)
        ));
    }
}

/// Drops traffic from `from` to `to` by adding a neighbour entry with a nonexistent MAC address.
pub(crate) fn cut(from: usize, to: usize) {
    ip(&format!(
        "{}neigh replace {} lladdr {UNUSED_MAC} dev {} nud permanent",
        netns_option(from),
        address(to),
        link(from, to)
    ));
}

/// Restores the direction from `from` to `to`.
pub(crate) fn heal(from: usize, to: usize) {
    ip(&format!(
        "{}neigh del {} dev {}",
        netns_option(from),
        address(to),
        link(from, to)
    ));
}
