//! The rules of the NAT table, as input for `iptables-restore`. Pure.
//!
//! The chains have Consul's names, so that these rules replace those created by Consul's own command.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use ipnet::IpNet;

const INBOUND: &str = "CONSUL_PROXY_INBOUND";
const INBOUND_REDIRECT: &str = "CONSUL_PROXY_IN_REDIRECT";
const OUTBOUND: &str = "CONSUL_PROXY_OUTPUT";
const OUTBOUND_REDIRECT: &str = "CONSUL_PROXY_REDIRECT";
const DNS: &str = "CONSUL_DNS_REDIRECT";
const CHAINS: [&str; 5] = [INBOUND, INBOUND_REDIRECT, OUTBOUND, OUTBOUND_REDIRECT, DNS];

/// Describes which traffic is redirected to the proxy.
pub struct Redirection {
    /// The port of the proxy's public listener.
    pub inbound_port: u16,
    /// The port of the proxy's outbound listener.
    pub outbound_port: u16,
    /// Whether outbound IPv6 traffic is redirected. Inbound traffic always is, or it would bypass the intentions.
    pub has_outbound_ipv6: bool,
    /// The address to redirect DNS queries to.
    pub dns_ip: Option<IpAddr>,
    /// The port to redirect DNS queries to. If it is set, only the queries that are sent to `dns_ip` are redirected.
    pub dns_port: Option<u16>,
    /// Inbound ports that are not redirected.
    pub excluded_inbound_ports: Vec<Ports>,
    /// Outbound ports that are not redirected.
    pub excluded_outbound_ports: Vec<Ports>,
    /// Networks to which traffic is not redirected.
    pub excluded_networks: Vec<IpNet>,
    /// Users whose traffic is not redirected, including the proxy's own user.
    pub excluded_users: Vec<User>,
}

/// An IP address family. Each has its own tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    V4,
    V6,
}

impl Family {
    fn contains(self, ip: IpAddr) -> bool {
        ip.is_ipv4() == (self == Self::V4)
    }
}

/// A port, or the range `FIRST:LAST`.
#[derive(Debug, Clone, Copy)]
pub struct Ports(u16, u16);

impl Ports {
    /// A single port.
    pub fn one(port: u16) -> Self {
        Self(port, port)
    }

    fn matcher(&self) -> String {
        match *self {
            Self(first, last) if first == last => format!("-p tcp --dport {first}"),
            Self(first, last) => format!("-p tcp --dport {first}:{last}"),
        }
    }
}

impl FromStr for Ports {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (first, last) = text.split_once(':').unwrap_or((text, text));
        match (first.parse(), last.parse()) {
            (Ok(first), Ok(last)) if first <= last => Ok(Self(first, last)),
            _ => Err("expected a port, or FIRST:LAST"),
        }
    }
}

/// Parses a network, or a single IP address, which `IpNet`'s own parser refuses.
pub fn parse_network(text: &str) -> Result<IpNet, &'static str> {
    let network = || match text.split_once('/') {
        Some((ip, length)) => IpNet::new(ip.parse().ok()?, length.parse().ok()?).ok(),
        None => text.parse::<IpAddr>().ok().map(IpNet::from),
    };
    network().ok_or("expected an IP address, or a network such as 10.0.0.0/8")
}

/// A user's ID or name, or a range of IDs. It is validated to be a single word, because it becomes part of a rule.
#[derive(Debug, Clone)]
pub struct User(String);

impl FromStr for User {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
        if !text.is_empty() && !text.starts_with('-') && text.chars().all(is_plain) {
            Ok(Self(text.to_owned()))
        } else {
            Err("expected the ID or the name of a user")
        }
    }
}

/// Builds one transaction that replaces this command's earlier rules and keeps all other rules. `current` is the NAT table as
/// `iptables -S` prints it.
pub(crate) fn plan(redirection: &Redirection, family: Family, current: &str) -> String {
    let mut lines = vec!["*nat".to_owned()];
    // Declaring a chain creates it, or flushes it if it exists.
    lines.extend(CHAINS.map(|chain| format!(":{chain} - [0:0]")));
    let jumps = current.lines().filter_map(jump_to_our_chains);
    lines.extend(jumps.map(|rule| format!("-D {rule}")));
    // Put the DNS rules first, so that DNS queries over TCP are not redirected to the proxy.
    lines.extend(dns(redirection, family));
    if family == Family::V4 || redirection.has_outbound_ipv6 {
        lines.extend(outbound(redirection, family));
    }
    lines.extend(inbound(redirection));
    lines.push("COMMIT\n".to_owned());
    lines.join("\n")
}

/// Extracts the rule from a line of `iptables -S`, if it jumps from a built-in chain to one of our chains.
fn jump_to_our_chains(line: &str) -> Option<&str> {
    let rule = line.trim_end().strip_prefix("-A ")?;
    let (chain, _) = rule.split_once(' ')?;
    let (_, target) = rule.rsplit_once(" -j ")?;
    (matches!(chain, "PREROUTING" | "OUTPUT") && CHAINS.contains(&target)).then_some(rule)
}

fn dns(redirection: &Redirection, family: Family) -> Vec<String> {
    let Some(ip) = redirection.dns_ip.filter(|ip| family.contains(*ip)) else {
        return Vec::new();
    };
    let (only, destination) = match redirection.dns_port {
        Some(port) => (format!(" -d {ip}"), SocketAddr::new(ip, port).to_string()),
        None => (String::new(), ip.to_string()),
    };
    let rules = ["udp", "tcp"].map(|protocol| {
        let matcher = format!("-p {protocol}{only} --dport 53");
        [
            format!("-A {DNS} {matcher} -j DNAT --to-destination {destination}"),
            format!("-A OUTPUT {matcher} -j {DNS}"),
        ]
    });
    rules.concat()
}

fn outbound(redirection: &Redirection, family: Family) -> Vec<String> {
    let loopback = [
        IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(Ipv6Addr::LOCALHOST),
    ]
    .map(IpNet::from);
    let users = redirection.excluded_users.iter();
    let users = users.map(|User(user)| format!("-m owner --uid-owner {user}"));
    let networks = loopback.iter().chain(&redirection.excluded_networks);
    let networks = networks.filter(|network| family.contains(network.addr()));
    let networks = networks.map(|network| format!("-d {network}"));
    let ports = redirection
        .excluded_outbound_ports
        .iter()
        .map(Ports::matcher);
    let excluded = users.chain(networks).chain(ports);
    let chains = ["OUTPUT", OUTBOUND, OUTBOUND_REDIRECT];
    redirect(chains, excluded, redirection.outbound_port)
}

fn inbound(redirection: &Redirection) -> Vec<String> {
    let excluded = redirection
        .excluded_inbound_ports
        .iter()
        .map(Ports::matcher);
    let chains = ["PREROUTING", INBOUND, INBOUND_REDIRECT];
    redirect(chains, excluded, redirection.inbound_port)
}

/// Rules that redirect the TCP traffic of a built-in chain to a local port, unless it matches an exclusion.
fn redirect(
    [built_in, filter, redirect]: [&str; 3],
    excluded: impl Iterator<Item = String>,
    port: u16,
) -> Vec<String> {
    let excluded = excluded.map(|matcher| format!("-A {filter} {matcher} -j RETURN"));
    let rest = [
        format!("-A {filter} -p tcp -j {redirect}"),
        format!("-A {redirect} -p tcp -j REDIRECT --to-ports {port}"),
        format!("-A {built_in} -p tcp -j {filter}"),
    ];
    excluded.chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Redirection {
        Redirection {
            inbound_port: 21000,
            outbound_port: 15001,
            has_outbound_ipv6: true,
            dns_ip: Some([10, 0, 0, 53].into()),
            dns_port: None,
            excluded_inbound_ports: vec!["9000:9002".parse().unwrap()],
            excluded_outbound_ports: vec![Ports::one(8500)],
            excluded_networks: ["10.1.0.0/16", "fd00::1"]
                .map(|text| parse_network(text).unwrap())
                .into(),
            excluded_users: vec!["5995".parse().unwrap()],
        }
    }

    #[test]
    fn iptables_script_keeps_unrelated_rules_and_puts_exclusions_before_redirects() {
        let current = "-P OUTPUT ACCEPT\n-N CONSUL_PROXY_OUTPUT\n-A OUTPUT -j DOCKER\n\
                       -A OUTPUT -p tcp -j CONSUL_PROXY_OUTPUT\n-A CONSUL_PROXY_OUTPUT -j CONSUL_PROXY_REDIRECT\n";
        let wanted = "*nat
:CONSUL_PROXY_INBOUND - [0:0]
:CONSUL_PROXY_IN_REDIRECT - [0:0]
:CONSUL_PROXY_OUTPUT - [0:0]
:CONSUL_PROXY_REDIRECT - [0:0]
:CONSUL_DNS_REDIRECT - [0:0]
-D OUTPUT -p tcp -j CONSUL_PROXY_OUTPUT
-A CONSUL_DNS_REDIRECT -p udp --dport 53 -j DNAT --to-destination 10.0.0.53
-A OUTPUT -p udp --dport 53 -j CONSUL_DNS_REDIRECT
-A CONSUL_DNS_REDIRECT -p tcp --dport 53 -j DNAT --to-destination 10.0.0.53
-A OUTPUT -p tcp --dport 53 -j CONSUL_DNS_REDIRECT
-A CONSUL_PROXY_OUTPUT -m owner --uid-owner 5995 -j RETURN
-A CONSUL_PROXY_OUTPUT -d 127.0.0.1/32 -j RETURN
-A CONSUL_PROXY_OUTPUT -d 10.1.0.0/16 -j RETURN
-A CONSUL_PROXY_OUTPUT -p tcp --dport 8500 -j RETURN
-A CONSUL_PROXY_OUTPUT -p tcp -j CONSUL_PROXY_REDIRECT
-A CONSUL_PROXY_REDIRECT -p tcp -j REDIRECT --to-ports 15001
-A OUTPUT -p tcp -j CONSUL_PROXY_OUTPUT
-A CONSUL_PROXY_INBOUND -p tcp --dport 9000:9002 -j RETURN
-A CONSUL_PROXY_INBOUND -p tcp -j CONSUL_PROXY_IN_REDIRECT
-A CONSUL_PROXY_IN_REDIRECT -p tcp -j REDIRECT --to-ports 21000
-A PREROUTING -p tcp -j CONSUL_PROXY_INBOUND
COMMIT
";
        assert_eq!(plan(&sample(), Family::V4, current), wanted);
    }

    #[test]
    fn ipv6_rules_contain_only_ipv6_addresses() {
        let rules = plan(&sample(), Family::V6, "");
        assert!(rules.contains("-d ::1/128 ") && rules.contains("-d fd00::1/128 "));
        assert!(!rules.contains('.'), "{rules}");
    }

    #[test]
    fn inbound_ipv6_is_redirected_even_if_outbound_ipv6_is_not() {
        let redirection = Redirection {
            has_outbound_ipv6: false,
            ..sample()
        };
        let rules = plan(&redirection, Family::V6, "");
        assert!(rules.contains("-A PREROUTING ") && rules.contains("--dport 9000:9002 -j RETURN"));
        assert!(!rules.contains("-A OUTPUT "), "{rules}");
    }

    #[test]
    fn flag_values_cannot_inject_arguments_into_a_rule() {
        for text in ["", "1 -j ACCEPT", "1\n-F", "-F"] {
            assert!(text.parse::<User>().is_err(), "{text}");
            assert!(text.parse::<Ports>().is_err(), "{text}");
            assert!(parse_network(text).is_err(), "{text}");
        }
        assert!("2:1".parse::<Ports>().is_err());
        assert!(parse_network("10.0.0.0/33").is_err());
    }
}
