//! IP networks in CIDR notation, such as `10.0.0.0/8`. Pure.

use std::net::IpAddr;

pub use ipnet::IpNet;

/// Parses a network. Unlike `IpNet::from_str`, this accepts surrounding whitespace, and a prefix length such as `008` or `+8`.
pub fn parse(text: &str) -> Option<IpNet> {
    let (ip, prefix_len) = text.trim().split_once('/')?;
    IpNet::new(ip.parse().ok()?, prefix_len.parse().ok()?).ok()
}

/// Whether a network contains an address. Unlike `IpNet::contains`, this treats an IPv4-mapped IPv6 address as IPv4.
pub fn contains(network: &IpNet, ip: IpAddr) -> bool {
    network.contains(&ip.to_canonical())
}

/// Whether an address cannot come from the internet: loopback, link-local, or in a range for private networks.
pub fn is_private(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            // 100.64.0.0/10, 198.18.0.0/15 and 240.0.0.0/4 are not routed on the internet, and serve as VPN and pod networks.
            let is_reserved = matches!(
                ip.octets(),
                [100, 64..=127, ..] | [198, 18 | 19, ..] | [240..=255, ..]
            );
            ip.is_loopback() || ip.is_private() || ip.is_link_local() || is_reserved
        }
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_the_internet_does_not_route_are_private() {
        let private = "127.9.0.1 10.0.0.1 172.31.0.1 192.168.0.1 100.64.0.1 100.127.0.1 169.254.0.1 198.19.0.1 240.0.0.1 \
                       ::1 fd00::1 fe80::1 ::ffff:10.0.0.1";
        let public = "11.0.0.1 172.32.0.1 100.128.0.1 198.20.0.1 203.0.113.1 2001:db8::1 ::ffff:203.0.113.1 64:ff9b::a00:1";
        for (addresses, wanted) in [(private, true), (public, false)] {
            for ip in addresses.split_whitespace() {
                assert_eq!(is_private(ip.parse().expect("valid")), wanted, "{ip}");
            }
        }
    }

    #[test]
    fn network_contains_only_its_own_addresses() {
        for (net, ip, wanted) in [
            ("127.0.0.0/8", "127.9.9.9", true),
            ("127.0.0.0/8", "128.0.0.1", false),
            ("127.0.0.0/8", "::ffff:127.0.0.1", true),
            ("10.1.2.3/32", "10.1.2.3", true),
            ("10.1.2.3/32", "10.1.2.4", false),
            ("0.0.0.0/0", "8.8.8.8", true),
            ("0.0.0.0/0", "::1", false),
            ("10.1.2.3/8", "10.0.0.1", true),
            ("::/0", "::ffff:127.0.0.1", false),
            ("::1/128", "::1", true),
            ("fd00::/8", "fd12::1", true),
            ("fd00::/8", "fe00::1", false),
        ] {
            let network = parse(net).expect("valid");
            assert_eq!(
                contains(&network, ip.parse().expect("valid")),
                wanted,
                "{net} {ip}"
            );
        }
        for invalid in [
            "",
            "10.0.0.0",
            "10.0.0.0/33",
            "x/8",
            "10.0.0.0/-1",
            "::/129",
        ] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn network_is_printed_with_its_host_bits() {
        for (text, printed) in [
            (" 10.1.2.3/8 ", "10.1.2.3/8"),
            ("10.0.0.0/008", "10.0.0.0/8"),
            ("FD00:0::1/8", "fd00::1/8"),
        ] {
            assert_eq!(parse(text).expect("valid").to_string(), printed);
        }
    }
}
