//! Builds DNS records from the state. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{A, AAAA, CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use super::name::hex_address;
use agent_config::Dns;
use agent_state::{CheckStatus, Node, Query, Service, ServiceHealth, SmallMap};

/// Maximum length of a string in a TXT record.
const TXT_STRING_MAX: usize = 255;

/// The content of a response, before it is limited to the allowed size.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Content {
    pub(super) code: ResponseCode,
    pub(super) groups: Vec<Group>,
    pub(super) authorities: Vec<Record>,
    /// The state query and index behind this response, used to validate a cached copy. Set only if the response comes from a
    /// single query and the order of the groups does not matter.
    pub(super) basis: Option<Basis>,
}

/// A state query and the index of its result. A cached DNS answer is valid while that result is unchanged.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Basis {
    pub(super) query: Query,
    pub(super) index: u64,
}

/// Records that a size-limited response includes or omits together, such as an SRV record and its target's address.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Group {
    pub(super) answers: Vec<Record>,
    pub(super) additionals: Vec<Record>,
}

impl Content {
    /// A response without records.
    pub(super) fn without_records(code: ResponseCode) -> Self {
        Self {
            code,
            groups: Vec::new(),
            authorities: Vec::new(),
            basis: None,
        }
    }
}

/// Builds the records of a response.
pub(super) struct RecordBuilder<'a> {
    pub(super) settings: &'a Dns,
    pub(super) datacenter: &'a str,
    /// The domain from the question. Names in the answer use the same domain.
    pub(super) domain: &'a Name,
    /// The name in the question.
    pub(super) name: &'a Name,
    pub(super) kind: RecordType,
    /// Whether the answer has WAN addresses.
    pub(super) is_translated: bool,
    pub(super) unix_seconds: u64,
}

impl RecordBuilder<'_> {
    /// The response for a name that does not exist.
    pub(super) fn nx_domain(&self) -> Content {
        Content {
            authorities: vec![self.soa()],
            ..Content::without_records(ResponseCode::NXDomain)
        }
    }

    /// The response for a name that exists. There may be no records of the requested type.
    pub(super) fn found(&self, groups: Vec<Group>) -> Content {
        let nothing = groups.iter().all(|group| group.answers.is_empty());
        Content {
            code: ResponseCode::NoError,
            authorities: if nothing {
                vec![self.soa()]
            } else {
                Vec::new()
            },
            groups,
            basis: None,
        }
    }

    /// The SOA record of the domain.
    pub(super) fn soa(&self) -> Record {
        let settings = self.settings.soa;
        let name_in_domain = |label: &str| {
            self.name_in_domain(&[label])
                .unwrap_or_else(|| self.domain.clone())
        };
        let soa = SOA::new(
            name_in_domain("ns"),
            name_in_domain("hostmaster"),
            // Serial numbers may wrap around.
            self.unix_seconds as u32,
            settings.refresh,
            settings.retry,
            settings.expire,
            settings.min_ttl,
        );
        Record::from_rdata(self.domain.clone(), settings.min_ttl, RData::SOA(soa))
    }

    /// The NS records of the domain, with the servers' addresses.
    pub(super) fn name_servers(&self, servers: &[ServiceHealth]) -> Vec<Group> {
        let ttl = seconds(self.settings.node_ttl);
        let group = |entry: &ServiceHealth| {
            let target = self.node_name(&entry.node.node)?;
            let data = RData::NS(NS(target.clone()));
            Some(Group {
                answers: vec![Record::from_rdata(self.domain.clone(), ttl, data)],
                additionals: address_records(&target, &entry.node.address, ttl, RecordType::ANY),
            })
        };
        servers.iter().filter_map(group).collect()
    }

    /// The records of a node.
    pub(super) fn node(&self, node: &Node) -> Content {
        let ttl = seconds(self.settings.node_ttl);
        let mut group = Group {
            answers: address_records(self.name, self.node_address(node), ttl, self.kind),
            additionals: Vec::new(),
        };
        let texts = meta_records(self.name, &node.meta, ttl);
        match self.kind {
            RecordType::TXT | RecordType::ANY => group.answers.extend(texts),
            RecordType::A | RecordType::AAAA
                if self.settings.enable_additional_node_meta_txt && !group.answers.is_empty() =>
            {
                group.additionals.extend(texts);
            }
            _ => {}
        }
        self.found(vec![group])
    }

    /// The records of a service's instances, in this order. Without instances, the name does not exist.
    pub(super) fn service(&self, name: &str, instances: &[ServiceHealth]) -> Content {
        self.instances(name, instances, None)
    }

    /// Like [`RecordBuilder::service`], with a given TTL.
    pub(super) fn instances(
        &self,
        name: &str,
        instances: &[ServiceHealth],
        ttl: Option<Duration>,
    ) -> Content {
        if instances.is_empty() {
            return self.nx_domain();
        }
        let ttl = ttl.unwrap_or_else(|| service_ttl(&self.settings.service_ttl, name));
        let ttl = seconds(ttl);
        self.found(match self.kind {
            RecordType::SRV => self.srv_records(instances, ttl),
            _ => self.addresses(instances, ttl),
        })
    }

    /// Returns the instances' address records or, if there are none, one CNAME. A name with a CNAME must have no other record
    /// (RFC 1034, 3.6.2).
    fn addresses(&self, instances: &[ServiceHealth], ttl: u32) -> Vec<Group> {
        let limit = match self.settings.a_record_limit {
            0 => usize::MAX,
            limit => limit,
        };
        let mut added = BTreeSet::new();
        let mut groups = Vec::new();
        let mut alias = None;
        for entry in instances {
            let address = self.instance_address(&entry.node, &entry.service);
            let group = Group {
                answers: address_records(self.name, address, ttl, self.kind),
                additionals: Vec::new(),
            };
            match group.answers.first().map(Record::record_type) {
                Some(RecordType::CNAME) => alias = alias.or(Some(group)),
                Some(_) if added.insert(address) => groups.push(group),
                _ => {}
            }
            if groups.len() == limit {
                break;
            }
        }
        if groups.is_empty() {
            groups.extend(alias);
        }
        groups
    }

    fn srv_records(&self, instances: &[ServiceHealth], ttl: u32) -> Vec<Group> {
        let mut added = BTreeSet::new();
        let groups = instances.iter().filter_map(|entry| {
            let node = &entry.node;
            let service = &entry.service;
            if !added.insert((&node.node, &service.address, service.port)) {
                return None;
            }
            let (target, address) = self.target(node, service)?;
            let srv = SRV::new(1, weight(entry), service.port, target.clone());
            Some(Group {
                answers: vec![Record::from_rdata(self.name.clone(), ttl, RData::SRV(srv))],
                additionals: address_records(&target, address, ttl, RecordType::ANY),
            })
        });
        groups.collect()
    }

    /// Returns the SRV target name of an instance, and its address.
    fn target<'n>(&self, node: &'n Node, service: &'n Service) -> Option<(Name, &'n str)> {
        let address = self.instance_address(node, service);
        let Ok(ip) = address.parse::<IpAddr>() else {
            // Use a host name directly as the target, because an SRV target must not be an alias. It is resolved separately.
            return Some((host_name(address)?, ""));
        };
        let of_node = (address == node.address).then(|| self.node_name(&node.node));
        let name = of_node
            .flatten()
            .or_else(|| self.name_in_domain(&[&hex_address(ip), "addr", self.datacenter]))?;
        Some((name, address))
    }

    /// The address of an instance. If the instance has an address in the requested IP family, that one is returned.
    fn instance_address<'n>(&self, node: &'n Node, service: &'n Service) -> &'n str {
        let own = service.address.as_str();
        let is_own_name =
            || own.parse::<IpAddr>().is_err() && host_name(own).as_ref() == Some(self.name);
        let uses_node = own.is_empty() || is_own_name();
        let address = if uses_node {
            self.node_address(node)
        } else {
            own
        };
        let tagged = self
            .other_family(if uses_node {
                node.address.as_str()
            } else {
                own
            })
            .and_then(|tag| service.tagged_addresses.get(tag));
        tagged.map_or(address, |tagged| &tagged.address)
    }

    /// The address of a node. If the node has an address in the requested IP family, that one is returned.
    fn node_address<'n>(&self, node: &'n Node) -> &'n str {
        let tagged = self
            .other_family(&node.address)
            .and_then(|tag| node.tagged_addresses.get(tag));
        tagged.unwrap_or(&node.address)
    }

    /// Returns the tagged-address key for the requested IP family, if `address` is of the other family.
    fn other_family(&self, address: &str) -> Option<&'static str> {
        let (lan, wan) = match (self.kind, address.parse::<IpAddr>().ok()?) {
            (RecordType::A, IpAddr::V6(_)) => ("lan_ipv4", "wan_ipv4"),
            (RecordType::AAAA, IpAddr::V4(_)) => ("lan_ipv6", "wan_ipv6"),
            _ => return None,
        };
        Some(if self.is_translated { wan } else { lan })
    }

    /// The records for an `addr` name, which encodes an IP address.
    pub(super) fn address(&self, ip: IpAddr) -> Content {
        let ttl = seconds(self.settings.node_ttl);
        let answers = address_records(self.name, &ip.to_string(), ttl, self.kind);
        self.found(vec![Group {
            answers,
            additionals: Vec::new(),
        }])
    }

    /// The PTR records of an address: its nodes, or if it has none, its services.
    pub(super) fn pointer(&self, nodes: &[Arc<Node>], services: &[Arc<Service>]) -> Content {
        let node_names = nodes.iter().filter_map(|node| self.node_name(&node.node));
        let service_names = services
            .iter()
            .filter_map(|s| self.name_in_domain(&[&s.service, "service", self.datacenter]));
        let mut names: Vec<Name> = node_names.collect();
        if names.is_empty() {
            names.extend(service_names);
        }
        let mut groups: Vec<Group> = Vec::new();
        for name in names {
            let data = RData::PTR(PTR(name));
            let group = Group {
                answers: vec![Record::from_rdata(self.name.clone(), 0, data)],
                additionals: Vec::new(),
            };
            if !groups.contains(&group) {
                groups.push(group);
            }
        }
        Content {
            groups,
            ..Content::without_records(ResponseCode::NoError)
        }
    }

    fn node_name(&self, node: &str) -> Option<Name> {
        self.name_in_domain(&[node, "node", self.datacenter])
    }

    /// A name in the domain; `None` if a part is not valid in a name.
    fn name_in_domain(&self, parts: &[&str]) -> Option<Name> {
        let labels = parts.iter().flat_map(|part| part.split('.'));
        let labels = labels.map(str::as_bytes).chain(self.domain.iter());
        Name::from_labels(labels).ok()
    }
}

/// Whether an instance is included in answers.
pub(super) fn is_healthy(entry: &ServiceHealth, only_passing: bool) -> bool {
    entry.checks.iter().all(|check| match check.status {
        CheckStatus::Passing => true,
        CheckStatus::Warning => !only_passing,
        CheckStatus::Critical => false,
    })
}

/// Makes the port with this name the instance's port in answers. Returns whether the instance has such a port.
pub(super) fn select_port(entry: &mut ServiceHealth, name: &str) -> bool {
    let ports = entry.service.ports();
    let mut ports = ports.iter();
    let Some(port) = ports.find(|port| port.name.eq_ignore_ascii_case(name)) else {
        return false;
    };
    // The default port is already set, and may have been translated to its WAN port.
    if !port.default {
        Arc::make_mut(&mut entry.service).port = port.port;
    }
    true
}

/// A host name as a fully qualified name, with or without a final dot.
fn host_name(text: &str) -> Option<Name> {
    let labels = text.trim_end_matches('.').split('.').map(str::as_bytes);
    Name::from_labels(labels).ok()
}

fn weight(entry: &ServiceHealth) -> u16 {
    let weights = entry.service.weights;
    let warns = |status| status == CheckStatus::Warning;
    let weight = if entry.checks.iter().any(|check| warns(check.status)) {
        weights.warning
    } else {
        weights.passing
    };
    u16::try_from(weight).unwrap_or(u16::MAX)
}

/// Builds the A or AAAA record for an IP address, or the CNAME record for a host name. Empty if it does not match the requested
/// type.
fn address_records(name: &Name, address: &str, ttl: u32, kind: RecordType) -> Vec<Record> {
    let data = match (address.parse().map(|ip: IpAddr| ip.to_canonical()), kind) {
        (Ok(IpAddr::V4(ip)), RecordType::A | RecordType::ANY) => RData::A(A(ip)),
        (Ok(IpAddr::V6(ip)), RecordType::AAAA | RecordType::ANY) => RData::AAAA(AAAA(ip)),
        (Ok(_), _) => return Vec::new(),
        (Err(_), RecordType::A | RecordType::AAAA | RecordType::CNAME | RecordType::ANY)
            if !address.is_empty() =>
        {
            match host_name(address) {
                Some(host) => RData::CNAME(CNAME(host)),
                None => return Vec::new(),
            }
        }
        (Err(_), _) => return Vec::new(),
    };
    vec![Record::from_rdata(name.clone(), ttl, data)]
}

fn meta_records(name: &Name, meta: &SmallMap, ttl: u32) -> Vec<Record> {
    let record = |(key, value): (&String, &String)| {
        let text = if key.to_lowercase().starts_with("rfc1035-") {
            value.clone()
        } else {
            format!("{key}={value}")
        };
        let mut strings: Vec<&[u8]> = text.as_bytes().chunks(TXT_STRING_MAX).collect();
        if strings.is_empty() {
            strings.push(b"");
        }
        // Fails only if the text is too long for any DNS message.
        let text = TXT::try_new(strings.into_iter()).ok()?;
        Some(Record::from_rdata(name.clone(), ttl, RData::TXT(text)))
    };
    meta.iter().filter_map(record).collect()
}

/// The TTL for the exact name, otherwise for the longest pattern `PREFIX*` that matches.
fn service_ttl(ttls: &BTreeMap<String, Duration>, name: &str) -> Duration {
    if let Some(ttl) = ttls.get(name) {
        return *ttl;
    }
    let matching = ttls.iter().filter_map(|(pattern, ttl)| {
        let prefix = pattern.strip_suffix('*')?;
        name.starts_with(prefix).then_some((prefix.len(), *ttl))
    });
    matching.max().map_or(Duration::ZERO, |(_, ttl)| ttl)
}

fn seconds(ttl: Duration) -> u32 {
    u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_matching_pattern_determines_the_ttl() {
        let ttls = [("web", 5), ("*", 1), ("we*", 2), ("web*", 3)];
        let ttls = ttls.map(|(name, s)| (name.to_owned(), Duration::from_secs(s)));
        let ttls = BTreeMap::from(ttls);
        for (name, wanted) in [("web", 5), ("web2", 3), ("wex", 2), ("db", 1)] {
            assert_eq!(service_ttl(&ttls, name).as_secs(), wanted, "{name}");
        }
        assert_eq!(service_ttl(&BTreeMap::new(), "web"), Duration::ZERO);
    }

    #[test]
    fn metadata_is_encoded_as_txt_records() {
        let meta = [
            ("rack".to_owned(), "r1".to_owned()),
            ("RFC1035-x".to_owned(), "v=1".to_owned()),
            ("long".to_owned(), "y".repeat(300)),
        ];
        let name = Name::root();
        let records = meta_records(&name, &meta.into(), 0);
        let texts: Vec<_> = records.iter().map(|r| r.data.to_string()).collect();
        assert_eq!((texts[0].as_str(), texts[2].as_str()), ("v=1", "rack=r1"));
        let RData::TXT(long) = &records[1].data else {
            panic!("is a TXT");
        };
        assert_eq!(long.txt_data.len(), 2);
    }
}
