//! Parses the name in a question. Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hickory_proto::rr::{Name, RecordType};

/// The domains that this server is authoritative for.
#[derive(Debug, Clone)]
pub(super) struct Domains {
    /// The domain that is used in answers to reverse lookups.
    pub(super) main: Name,
    /// Alternative domains that serve the same names.
    pub(super) others: Vec<Name>,
    /// The default datacenter, for names without one.
    pub(super) datacenter: String,
    /// Name of this agent's node.
    pub(super) node: String,
}

/// What a name in a domain refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NameTarget {
    /// The domain itself.
    Apex,
    /// A node.
    Node(String),
    /// Healthy instances of a service.
    Service {
        /// Name of the service.
        name: String,
        /// Only instances with this tag.
        tag: Option<String>,
        /// Only instances that have a port with this name. Answers then contain that port.
        port: Option<String>,
    },
    /// Healthy instances of a service with the tag `udp`, or all if no instance has that tag.
    UdpService(String),
    /// Healthy instances that accept mesh connections for a service.
    Connect(String),
    /// Healthy ingress gateways for a service.
    Ingress(String),
    /// Healthy API gateways with a route to a service.
    ApiGateway(String),
    /// The virtual address of a service.
    Virtual(String),
    /// A prepared query, by name or id.
    Query(String),
    /// An IP address encoded in the name.
    Address(IpAddr),
    /// A target in another datacenter.
    OtherDatacenter(String, Box<NameTarget>),
    /// A name that does not exist.
    Unknown,
}

impl NameTarget {
    /// The name of the requested service, if any.
    pub(super) fn service(&self) -> Option<&str> {
        match self {
            Self::Service { name, .. }
            | Self::UdpService(name)
            | Self::Connect(name)
            | Self::Ingress(name)
            | Self::ApiGateway(name)
            | Self::Virtual(name) => Some(name),
            Self::OtherDatacenter(_, target) => target.service(),
            _ => None,
        }
    }

    /// Whether the answer may depend on the client's address.
    pub(super) fn depends_on_client(&self) -> bool {
        match self {
            Self::Query(_) => true,
            Self::OtherDatacenter(_, target) => target.depends_on_client(),
            _ => false,
        }
    }
}

/// A parsed name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ParsedName {
    /// A name in one of the domains, with that domain.
    InDomain(NameTarget, Name),
    /// A reverse lookup of an address, which may belong to a node or a service.
    Reverse(IpAddr),
    /// A name outside the domains.
    External,
}

impl ParsedName {
    /// The service that the name asks for, if any.
    pub(super) fn service(&self) -> Option<&str> {
        match self {
            Self::InDomain(target, _) => target.service(),
            Self::Reverse(_) | Self::External => None,
        }
    }
}

impl Domains {
    /// Parses a name.
    pub(super) fn parse(&self, name: &Name, kind: RecordType) -> ParsedName {
        let domains = std::iter::once(&self.main).chain(&self.others);
        let parsed = domains.filter(|domain| domain.zone_of(name)).map(|domain| {
            let count = name.iter().count() - domain.iter().count();
            let labels = name.iter().take(count);
            let labels = labels.map(|label| std::str::from_utf8(label).map(str::to_lowercase));
            let labels = labels.collect::<Result<Vec<_>, _>>();
            let target = labels.map_or(NameTarget::Unknown, |labels| {
                self.parse_labels(&labels, kind)
            });
            (target, domain)
        });
        // One domain may be a subdomain of the other. Prefer the more specific domain if the name is valid in it.
        let best = parsed
            .max_by_key(|(target, domain)| (*target != NameTarget::Unknown, domain.iter().count()));
        if let Some((target, domain)) = best {
            return ParsedName::InDomain(target, domain.clone());
        }
        match reverse(name) {
            Some(ip) => ParsedName::Reverse(ip),
            None => ParsedName::External,
        }
    }

    fn parse_labels(&self, labels: &[String], kind: RecordType) -> NameTarget {
        if labels.is_empty() {
            return NameTarget::Apex;
        }
        // Search from the right, so that a service may be called `node`.
        for (at, label) in labels.iter().enumerate().rev() {
            let parts = &labels[..at];
            let rest = &labels[at + 1..];
            let target = match label.as_str() {
                "node" => node(parts),
                "service" => service(parts),
                "addr" => address(parts),
                "query" => query(parts),
                "connect" => single_service(parts, NameTarget::Connect),
                "ingress" => single_service(parts, NameTarget::Ingress),
                "api-gateway" => single_service(parts, NameTarget::ApiGateway),
                "virtual" => single_service(parts, NameTarget::Virtual),
                // With SRV, `service` may be omitted: _web._tcp.consul.
                label if kind == RecordType::SRV && label.starts_with('_') => {
                    let parts = &labels[..=at];
                    return self.in_datacenter(rest, service(parts));
                }
                _ => continue,
            };
            return self.in_datacenter(rest, target);
        }
        NameTarget::Unknown
    }

    /// Applies the optional datacenter to `target`. `rest` holds the labels between the type (such as `service`) and the domain.
    fn in_datacenter(&self, rest: &[String], target: NameTarget) -> NameTarget {
        let datacenter = match rest {
            [] => return target,
            [datacenter] => datacenter,
            [datacenter, word] if word == "dc" => datacenter,
            _ => return NameTarget::Unknown,
        };
        match target {
            // An `addr` name encodes the IP address itself, so the datacenter does not matter.
            target @ (NameTarget::Unknown | NameTarget::Address(_)) => target,
            target if *datacenter == self.datacenter => target,
            target => NameTarget::OtherDatacenter(datacenter.clone(), Box::new(target)),
        }
    }
}

/// Parses a node's name, which may contain dots.
fn node(parts: &[String]) -> NameTarget {
    match parts {
        [] => NameTarget::Unknown,
        parts => NameTarget::Node(parts.join(".")),
    }
}

/// Parses the name of a service without tags.
fn single_service(parts: &[String], target: fn(String) -> NameTarget) -> NameTarget {
    match parts {
        [name] if !name.is_empty() => target(name.clone()),
        _ => NameTarget::Unknown,
    }
}

/// Parses a service name in one of these forms: `NAME`, `TAG.NAME` (the tag may contain dots), `[TAG.]PORT.port.NAME`, or
/// `_NAME._TAG` as in RFC 2782.
fn service(parts: &[String]) -> NameTarget {
    let joined = |tags: &[String]| (!tags.is_empty()).then(|| tags.join("."));
    let (name, tag, port) = match parts {
        [] => return NameTarget::Unknown,
        [name, tag] if name.len() > 1 && name.starts_with('_') && tag == "_udp" => {
            return NameTarget::UdpService(name[1..].to_owned());
        }
        [name, tag] if name.starts_with('_') && tag.starts_with('_') => {
            // The default protocol, `tcp`, is not treated as a tag.
            let tag = Some(&tag[1..]).filter(|tag| !matches!(*tag, "tcp" | ""));
            (&name[1..], tag.map(str::to_owned), None)
        }
        [tags @ .., port, word, name] if word == "port" => {
            (name.as_str(), joined(tags), Some(port.clone()))
        }
        [tags @ .., name] => (name.as_str(), joined(tags), None),
    };
    if name.is_empty() {
        return NameTarget::Unknown;
    }
    NameTarget::Service {
        name: name.to_owned(),
        tag,
        port,
    }
}

/// Parses the name of a prepared query, which may contain dots, or `_QUERY._PROTOCOL` as in RFC 2782.
fn query(parts: &[String]) -> NameTarget {
    let joined = match parts {
        [first, .., protocol] if first.starts_with('_') && protocol.starts_with('_') => {
            parts[..parts.len() - 1].join(".").split_off(1)
        }
        parts => parts.join("."),
    };
    match joined.as_str() {
        "" => NameTarget::Unknown,
        _ => NameTarget::Query(joined),
    }
}

/// Parses an address in hexadecimal: 8 digits for IPv4, 32 for IPv6.
fn address(parts: &[String]) -> NameTarget {
    let [digits] = parts else {
        return NameTarget::Unknown;
    };
    if !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return NameTarget::Unknown;
    }
    let ip = match digits.len() {
        8 => u32::from_str_radix(digits, 16).map(|bits| Ipv4Addr::from(bits).into()),
        32 => u128::from_str_radix(digits, 16).map(|bits| Ipv6Addr::from(bits).into()),
        _ => return NameTarget::Unknown,
    };
    ip.map_or(NameTarget::Unknown, NameTarget::Address)
}

/// Parses a name below `in-addr.arpa` or `ip6.arpa`.
fn reverse(name: &Name) -> Option<IpAddr> {
    let labels: Vec<&[u8]> = name.iter().collect();
    let is = |label: &[u8], word: &[u8]| label.eq_ignore_ascii_case(word);
    match labels.as_slice() {
        [parts @ .., zone, arpa] if is(arpa, b"arpa") && is(zone, b"in-addr") => {
            let parts: &[&[u8]; 4] = parts.try_into().ok()?;
            let mut octets = [0; 4];
            for (octet, label) in octets.iter_mut().rev().zip(parts) {
                *octet = std::str::from_utf8(label).ok()?.parse().ok()?;
            }
            Some(Ipv4Addr::from(octets).into())
        }
        [parts @ .., zone, arpa] if is(arpa, b"arpa") && is(zone, b"ip6") => {
            let parts: &[&[u8]; 32] = parts.try_into().ok()?;
            let mut bits: u128 = 0;
            for label in parts.iter().rev() {
                let &[digit] = *label else { return None };
                bits = bits << 4 | u128::from(char::from(digit).to_digit(16)?);
            }
            Some(Ipv6Addr::from(bits).into())
        }
        _ => None,
    }
}

/// The address in hexadecimal, as in the name `HEX.addr.DATACENTER.DOMAIN`.
pub(super) fn hex_address(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => format!("{:08x}", u32::from(ip)),
        IpAddr::V6(ip) => format!("{:032x}", u128::from(ip)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str, kind: RecordType) -> ParsedName {
        let domains = Domains {
            main: Name::from_ascii("consul.").unwrap(),
            others: vec![Name::from_ascii("other.example.").unwrap()],
            datacenter: "dc1".into(),
            node: "a".into(),
        };
        domains.parse(&Name::from_ascii(name).unwrap(), kind)
    }

    fn asked(name: &str) -> NameTarget {
        match parse(name, RecordType::A) {
            ParsedName::InDomain(target, _) => target,
            other => panic!("{name}: {other:?}"),
        }
    }

    fn web(tag: Option<&str>) -> NameTarget {
        NameTarget::Service {
            name: "web".into(),
            tag: tag.map(str::to_owned),
            port: None,
        }
    }

    #[test]
    fn service_names_are_parsed() {
        for (name, tag) in [
            ("web.service.consul.", None),
            ("WEB.Service.Consul.", None),
            ("web.service.dc1.consul.", None),
            ("web.service.dc1.dc.consul.", None),
            ("web.service.other.example.", None),
            ("v1.web.service.consul.", Some("v1")),
            ("a.b.web.service.consul.", Some("a.b")),
            ("_web._v1.service.consul.", Some("v1")),
            ("_web._tcp.service.dc1.consul.", None),
        ] {
            assert_eq!(asked(name), web(tag), "{name}");
        }
        let ParsedName::InDomain(srv, _) = parse("_web._tcp.consul.", RecordType::SRV) else {
            panic!("in the domain");
        };
        assert_eq!(srv, web(None));
        assert_eq!(asked("_web._tcp.consul."), NameTarget::Unknown);
        let service = NameTarget::Service {
            name: "node".into(),
            tag: None,
            port: None,
        };
        assert_eq!(asked("node.service.consul."), service);
    }

    #[test]
    fn service_name_with_a_named_port_is_parsed() {
        for (name, tag) in [
            ("http.port.web.service.consul.", None),
            ("HTTP.Port.web.service.dc1.consul.", None),
            ("v1.http.port.web.service.consul.", Some("v1")),
        ] {
            let wanted = NameTarget::Service {
                name: "web".into(),
                tag: tag.map(str::to_owned),
                port: Some("http".into()),
            };
            assert_eq!(asked(name), wanted, "{name}");
        }
        // Without a port name before it, `port` is a tag.
        assert_eq!(asked("port.web.service.consul."), web(Some("port")));
    }

    #[test]
    fn names_of_nodes_addresses_and_queries_are_parsed() {
        assert_eq!(asked("N1.node.consul."), NameTarget::Node("n1".into()));
        assert_eq!(
            asked("a.b.node.dc1.consul."),
            NameTarget::Node("a.b".into())
        );
        assert_eq!(asked("consul."), NameTarget::Apex);
        for (name, query) in [
            ("q.query.consul.", "q"),
            ("a.b.query.consul.", "a.b"),
            ("_q.query.consul.", "_q"),
            ("_q._tcp.query.consul.", "q"),
            ("_a.b._tcp.query.dc1.consul.", "a.b"),
            ("q._tcp.query.consul.", "q._tcp"),
        ] {
            assert_eq!(asked(name), NameTarget::Query(query.into()), "{name}");
        }
        let ip = |text: &str| NameTarget::Address(text.parse().unwrap());
        assert_eq!(asked("7f000001.addr.consul."), ip("127.0.0.1"));
        assert_eq!(
            asked("20010db8000000000000000000000001.addr.dc1.consul."),
            ip("2001:db8::1")
        );
    }

    #[test]
    fn names_in_other_datacenters_are_parsed() {
        let remote = |target| NameTarget::OtherDatacenter("dc2".into(), Box::new(target));
        assert_eq!(asked("web.service.dc2.consul."), remote(web(None)));
        assert_eq!(
            asked("v1.web.service.DC2.dc.consul."),
            remote(web(Some("v1")))
        );
        assert_eq!(
            asked("n.node.dc2.consul."),
            remote(NameTarget::Node("n".into()))
        );
        assert_eq!(
            asked("q.query.dc2.consul."),
            remote(NameTarget::Query("q".into()))
        );
        assert_eq!(asked("node.dc2.consul."), NameTarget::Unknown);
        let ip = NameTarget::Address("127.0.0.1".parse().unwrap());
        assert_eq!(asked("7f000001.addr.dc2.consul."), ip);
    }

    #[test]
    fn malformed_consul_names_are_parsed_as_unknown_and_other_domains_as_external() {
        for name in [
            "node.consul.",
            "service.consul.",
            "web.consul.",
            "query.consul.",
            "_._tcp.query.consul.",
            "web.service.dc1.x.consul.",
            "web.service.dc2.x.consul.",
            "7f0001.addr.consul.",
            "a.7f000001.addr.consul.",
            "zz000001.addr.consul.",
        ] {
            assert_eq!(asked(name), NameTarget::Unknown, "{name}");
        }
        for name in ["example.com.", ".", "consul.com.", "1.2.in-addr.arpa."] {
            assert_eq!(parse(name, RecordType::A), ParsedName::External, "{name}");
        }
    }

    #[test]
    fn reverse_names_are_parsed() {
        for (name, ip) in [
            ("9.0.0.127.in-addr.arpa.", "127.0.0.9"),
            (
                "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.B.D.0.1.0.0.2.IP6.ARPA.",
                "2001:db8::1",
            ),
        ] {
            let wanted = ParsedName::Reverse(ip.parse().unwrap());
            assert_eq!(parse(name, RecordType::PTR), wanted, "{name}");
        }
        for name in [
            "256.0.0.127.in-addr.arpa.",
            "x.0.0.127.in-addr.arpa.",
            "g.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa.",
        ] {
            assert_eq!(parse(name, RecordType::PTR), ParsedName::External, "{name}");
        }
        assert_eq!(hex_address("127.0.0.1".parse().unwrap()), "7f000001");
        assert_eq!(hex_address("::1".parse().unwrap()).len(), 32);
    }
}
