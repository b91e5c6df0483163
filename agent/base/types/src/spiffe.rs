//! SPIFFE ids, the URIs in certificates. Pure.

use uuid::Uuid;

use crate::percent::{SEGMENT, decode, encode};

/// The id of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceId {
    /// The trust domain.
    pub host: String,
    /// Always `default` without Consul Enterprise.
    pub namespace: String,
    /// The datacenter of the service.
    pub datacenter: String,
    /// Name of the service.
    pub service: String,
}

/// The id of a client agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentId {
    /// The trust domain.
    pub host: String,
    /// The datacenter of the agent.
    pub datacenter: String,
    /// Node name of the agent.
    pub agent: String,
}

/// A SPIFFE id in one of Consul's forms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Id {
    /// `spiffe://HOST/ns/NAMESPACE/dc/DATACENTER/svc/SERVICE`
    Service(ServiceId),
    /// `spiffe://HOST/agent/client/dc/DATACENTER/id/NODE`
    Agent(AgentId),
    /// The id of a server, a gateway or a CA.
    Other,
}

/// The trust domain of a cluster.
pub fn trust_domain(cluster_id: Uuid) -> String {
    format!("{cluster_id}.consul")
}

/// The id of a CA.
pub fn of_authority(cluster_id: Uuid) -> String {
    format!("spiffe://{}", trust_domain(cluster_id))
}

/// The id of a service.
pub fn of_service(trust_domain: &str, datacenter: &str, service: &str) -> String {
    let datacenter = encode(datacenter, SEGMENT);
    let service = encode(service, SEGMENT);
    format!("spiffe://{trust_domain}/ns/default/dc/{datacenter}/svc/{service}")
}

/// The id of an agent.
pub fn of_agent(trust_domain: &str, datacenter: &str, node: &str) -> String {
    let datacenter = encode(datacenter, SEGMENT);
    let node = encode(node, SEGMENT);
    format!("spiffe://{trust_domain}/agent/client/dc/{datacenter}/id/{node}")
}

/// Parses an id; `None` if it has none of Consul's forms.
pub fn parse(text: &str) -> Option<Id> {
    let scheme = text.get(..9)?;
    if !scheme.eq_ignore_ascii_case("spiffe://") || text.contains(['?', '#']) {
        return None;
    }
    let rest = text.get(9..)?;
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let mut parts: Vec<&str> = path.split('/').skip(1).collect();
    if let ["ap", partition, ..] = parts[..] {
        if partition.is_empty() {
            return None;
        }
        parts.drain(..2);
    }
    if parts.iter().any(|part| part.is_empty()) {
        return None;
    }
    let id = match parts[..] {
        ["ns", namespace, "dc", datacenter, "svc", service] => Id::Service(ServiceId {
            host: host.to_owned(),
            namespace: decode(namespace)?.into_owned(),
            datacenter: decode(datacenter)?.into_owned(),
            service: decode(service)?.into_owned(),
        }),
        ["agent", "client", "dc", datacenter, "id", agent] => Id::Agent(AgentId {
            host: host.to_owned(),
            datacenter: decode(datacenter)?.into_owned(),
            agent: decode(agent)?.into_owned(),
        }),
        ["agent", "server", "dc", _] | ["gateway", "mesh", "dc", _] => Id::Other,
        [] if host.split_once('.').is_some_and(|(id, _)| !id.is_empty()) => Id::Other,
        _ => return None,
    };
    Some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_ids_round_trip() {
        let domain = trust_domain(Uuid::from_u128(1));
        for service in ["web", "a b/ü%", "x:y@z"] {
            let text = of_service(&domain, "dc1", service);
            assert!(text.is_ascii(), "{text}");
            let Some(Id::Service(id)) = parse(&text) else {
                panic!("{text}");
            };
            assert_eq!(
                (
                    id.host.as_str(),
                    id.datacenter.as_str(),
                    id.service.as_str()
                ),
                (domain.as_str(), "dc1", service)
            );
            assert_eq!(id.namespace, "default");
        }
        assert_eq!(
            of_service("d.consul", "dc1", "web"),
            "spiffe://d.consul/ns/default/dc/dc1/svc/web"
        );
        let partition = "spiffe://d.consul/ap/p/ns/default/dc/dc1/svc/web";
        assert!(matches!(parse(partition), Some(Id::Service(_))));
    }

    #[test]
    fn agent_ids_round_trip() {
        let text = of_agent("d.consul", "dc1", "a b");
        assert_eq!(text, "spiffe://d.consul/agent/client/dc/dc1/id/a%20b");
        let id = AgentId {
            host: "d.consul".into(),
            datacenter: "dc1".into(),
            agent: "a b".into(),
        };
        assert_eq!(parse(&text), Some(Id::Agent(id)));
    }

    #[test]
    fn server_and_gateway_ids_parse_as_other_and_malformed_ids_are_rejected() {
        for other in [
            "spiffe://11111111-2222-3333-4444-555555555555.consul",
            "spiffe://d.consul/agent/server/dc/dc1",
            "spiffe://d.consul/gateway/mesh/dc/dc1",
        ] {
            assert_eq!(parse(other), Some(Id::Other), "{other}");
        }
        for bad in [
            "",
            "web",
            "http://d.consul/ns/default/dc/dc1/svc/web",
            "spiffe://d",
            "spiffe://.consul",
            "spiffe://d.consul/",
            "spiffe://d.consul/ns/default/dc/dc1/svc/",
            "spiffe://d.consul/ns//dc/dc1/svc/web",
            "spiffe://d.consul/ns/default/dc/dc1/svc/web/more",
            "spiffe://d.consul/ap//ns/default/dc/dc1/svc/web",
            "spiffe://d.consul/ns/default/dc/dc1/svc/%zz",
            "spiffe://d.consul/ns/default/dc/dc1/svc/%ff",
            "spiffe://d.consul/ns/default/dc/dc1/svc/%4",
            "spiffe://d.consul/ns/default/dc/dc1/svc/web?x",
            "spiffe:/é",
        ] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
