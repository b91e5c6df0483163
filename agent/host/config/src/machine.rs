//! Detects the host name and addresses, on which defaults depend.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::{Path, PathBuf};

use crate::sockaddr::Network;
use agent_env::{OsRandom, Random as _};

/// Properties of the machine that determine defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    /// The host's name; empty when unknown.
    pub hostname: String,
    /// Private IPv4 addresses (RFC 1918, RFC 6598) of its interfaces, sorted.
    pub private_ipv4: Vec<Ipv4Addr>,
    /// Public IPv6 addresses of its interfaces, sorted.
    pub public_ipv6: Vec<Ipv6Addr>,
    /// Its network interfaces, for templates.
    pub network: Network,
    /// A directory for temporary data, which does not exist yet.
    pub temporary_dir: PathBuf,
}

impl Machine {
    /// Detects the properties of this machine.
    pub fn detect() -> Self {
        let hostname = rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned();
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let mut ipv4 = local_ipv4(&read("/proc/net/fib_trie"));
        if ipv4.is_empty() {
            ipv4.extend(outgoing_ipv4());
        }
        ipv4.retain(is_private);
        let mut ipv6 = local_ipv6(&read("/proc/net/if_inet6"));
        ipv6.retain(is_public);
        Self {
            hostname,
            private_ipv4: ipv4,
            public_ipv6: ipv6,
            network: Network::detect(),
            temporary_dir: temporary_dir(),
        }
    }

    /// Whether this machine is reachable only over IPv6. False if the interfaces could not be listed, since they may have IPv4
    /// addresses.
    pub(super) fn has_only_ipv6(&self) -> bool {
        let mut ips = self.network.addresses.iter().map(|own| own.address.ip);
        let has_ipv4 = !self.private_ipv4.is_empty()
            || self.network.problem.is_some()
            || ips.any(|ip| match ip {
                // Ignore link-local addresses: IPv6-only pods on EKS have a link-local IPv4 address, but cannot be reached at it.
                IpAddr::V4(ip) => !ip.is_loopback() && !ip.is_link_local(),
                IpAddr::V6(_) => false,
            });
        let has_ipv6 = !self.public_ipv6.is_empty() || !self.unique_local_ipv6().is_empty();
        has_ipv6 && !has_ipv4
    }

    /// The unique local IPv6 addresses (RFC 4193) of the machine's interfaces, sorted.
    pub(super) fn unique_local_ipv6(&self) -> Vec<Ipv6Addr> {
        let own = self.network.addresses.iter();
        let mut found: Vec<_> = own
            .filter_map(|own| match own.address.ip {
                IpAddr::V6(ip) if ip.is_unique_local() => Some(ip),
                _ => None,
            })
            .collect();
        found.sort();
        found.dedup();
        found
    }
}

/// Returns a new random path for a temporary directory. The process ID would not make the name unique: a killed process leaves
/// its directory behind, and process IDs are reused, especially in containers.
fn temporary_dir() -> PathBuf {
    let name = format!("agent-dev-{}", OsRandom.uuid().simple());
    let preferred = std::env::temp_dir();
    // An image may have no /tmp, or a read-only one. Every container has /dev/shm.
    let candidates = [&*preferred, Path::new("/var/tmp"), Path::new("/dev/shm")];
    first_writable(&candidates).unwrap_or(&preferred).join(name)
}

fn first_writable<'a>(directories: &[&'a Path]) -> Option<&'a Path> {
    let is_writable = |path: &&Path| {
        path.is_dir() && rustix::fs::access(*path, rustix::fs::Access::WRITE_OK).is_ok()
    };
    directories.iter().copied().find(is_writable)
}

/// Extracts the local addresses from `/proc/net/fib_trie`. In that file, a local address is followed by a `/32 host LOCAL` line.
fn local_ipv4(fib_trie: &str) -> Vec<Ipv4Addr> {
    let mut found = Vec::new();
    let mut last: Option<Ipv4Addr> = None;
    for line in fib_trie.lines() {
        let line = line.trim();
        if let Some(address) = line.strip_prefix("|-- ") {
            last = address.parse().ok();
        } else if line.starts_with("/32 host LOCAL") {
            found.extend(last);
        }
    }
    found.sort();
    found.dedup();
    found
}

/// Extracts the addresses from `/proc/net/if_inet6`. Each line has the address as 32 hexadecimal digits, then index, prefix,
/// scope, flags and name.
fn local_ipv6(if_inet6: &str) -> Vec<Ipv6Addr> {
    let mut found: Vec<_> = if_inet6
        .lines()
        .filter_map(|line| u128::from_str_radix(line.split(' ').next()?, 16).ok())
        .map(Ipv6Addr::from)
        .collect();
    found.sort();
    found.dedup();
    found
}

/// The source address of outgoing packets, as a fallback for systems without `/proc/net/fib_trie`. Connecting a UDP socket sends
/// nothing.
fn outgoing_ipv4() -> Option<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    // TEST-NET-1 (RFC 5737): routed like any other address, but reserved for documentation.
    socket.connect((Ipv4Addr::new(192, 0, 2, 1), 9)).ok()?;
    match socket.local_addr().ok()?.ip() {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

fn is_private(address: &Ipv4Addr) -> bool {
    let [a, b, ..] = address.octets();
    address.is_private() || (a == 100 && (64..128).contains(&b))
}

fn is_public(address: &Ipv6Addr) -> bool {
    address.segments()[0] & 0xe000 == 0x2000
}

/// A network whose interface has these addresses.
#[cfg(test)]
pub(super) fn network(ips: &[&str]) -> Network {
    let own = |ip: &&str| crate::sockaddr::InterfaceAddress {
        interface: "eth0".into(),
        flags: 0,
        address: ip.parse().expect("an address"),
    };
    Network {
        addresses: ips.iter().map(own).collect(),
        ..Network::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_directory_name_is_unique() {
        assert_ne!(temporary_dir(), temporary_dir());
    }

    #[test]
    fn temporary_data_goes_to_a_directory_that_exists() {
        let folder = tempfile::tempdir().unwrap();
        let missing = folder.path().join("tmp");
        assert_eq!(
            first_writable(&[&missing, folder.path()]),
            Some(folder.path())
        );
        assert_eq!(first_writable(&[&missing]), None);
    }

    #[test]
    fn local_addresses_are_read_from_the_route_table() {
        let table = "Main:
  +-- 0.0.0.0/0 3 0 5
     |-- 0.0.0.0
        /0 universe UNICAST
     +-- 10.2.0.0/16 2 0 2
        |-- 10.2.0.0
           /16 link UNICAST
        |-- 10.2.0.15
           /32 host LOCAL
        |-- 10.2.255.255
           /32 link BROADCAST
     |-- 127.0.0.1
        /32 host LOCAL
Local:
        |-- 10.2.0.15
           /32 host LOCAL
";
        let wanted = [Ipv4Addr::new(10, 2, 0, 15), Ipv4Addr::LOCALHOST];
        assert_eq!(local_ipv4(table), wanted);
        assert!(is_private(&wanted[0]) && !is_private(&wanted[1]));
        assert!(is_private(&Ipv4Addr::new(100, 64, 0, 1)));
        assert!(!is_private(&Ipv4Addr::new(100, 128, 0, 1)));
    }

    #[test]
    fn machine_with_only_loopback_and_link_local_ipv4_counts_as_ipv6_only() {
        let with = |ips: &[&str]| Machine {
            hostname: String::new(),
            private_ipv4: Vec::new(),
            public_ipv6: Vec::new(),
            network: network(ips),
            temporary_dir: PathBuf::new(),
        };
        let only_ipv6 = ["127.0.0.1/8", "::1", "fe80::5/64", "fd00::5/64"];
        assert!(with(&only_ipv6).has_only_ipv6());
        assert!(!with(&only_ipv6[..3]).has_only_ipv6(), "nothing to reach");
        assert!(!with(&["192.0.2.1/24", "fd00::5/64"]).has_only_ipv6());
        assert!(with(&["169.254.172.2/22", "fd00::5/64"]).has_only_ipv6());
        let mut unknown = with(&only_ipv6);
        unknown.network.problem = Some("refused".into());
        assert!(!unknown.has_only_ipv6());
    }

    #[test]
    fn ipv6_addresses_are_read_from_the_interface_table() {
        let table = "00000000000000000000000000000001 01 80 10 80       lo
20010db8000000000000000000000005 02 40 00 80     eth0
fe800000000000000042acfffe110002 02 40 20 80     eth0\n";
        let public: Vec<_> = local_ipv6(table).into_iter().filter(is_public).collect();
        assert_eq!(public, ["2001:db8::5".parse::<Ipv6Addr>().expect("valid")]);
    }
}
