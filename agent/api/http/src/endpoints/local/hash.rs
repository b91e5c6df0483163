//! The content hash of an agent's service.
//!
//! The hash matches Consul's, which is computed over `api.AgentService` of its Go client. Only `Proxy` and `Connect` differ: they
//! are hashed as JSON.

use agent_state::Service;
use agent_types::go_hash::{ABSENT, flag, list, map, number, structure, text};

/// The hash that changes whenever the service does.
pub(super) fn content_hash(service: &Service) -> String {
    let addresses = service.tagged_addresses.iter().map(|(purpose, address)| {
        let fields = [
            ("Address", text(&address.address)),
            ("Port", number(address.port.into())),
        ];
        (purpose.as_str(), structure("ServiceAddress", fields))
    });
    let meta = service.meta.iter();
    let weights = [
        ("Passing", number(service.weights.passing.into())),
        ("Warning", number(service.weights.warning.into())),
    ];
    let (proxy, connect) = match service.mesh.as_deref() {
        Some(mesh) => (json(&mesh.proxy), json(&mesh.connect)),
        None => (ABSENT, ABSENT),
    };
    let hash = structure(
        "AgentService",
        [
            ("Kind", text(&service.kind)),
            ("ID", text(&service.id)),
            ("Service", text(&service.service)),
            ("Tags", list(service.tags.iter().map(|tag| text(tag)))),
            (
                "Meta",
                map(meta.map(|(key, value)| (key.as_str(), text(value)))),
            ),
            ("Port", number(service.port.into())),
            ("Address", text(&service.address)),
            ("SocketPath", text(&service.socket_path)),
            ("TaggedAddresses", map(addresses)),
            ("Weights", structure("AgentWeights", weights)),
            ("EnableTagOverride", flag(service.enable_tag_override)),
            // These are empty when Consul computes the hash.
            ("CreateIndex", number(0)),
            ("ModifyIndex", number(0)),
            ("ContentHash", text("")),
            ("PeerName", text("")),
            ("Proxy", proxy),
            ("Connect", connect),
        ],
    );
    format!("{hash:x}")
}

/// The hash of JSON that is stored as text.
fn json(stored: &str) -> u64 {
    match stored {
        "" | "{}" => ABSENT,
        stored => text(stored),
    }
}

#[cfg(test)]
mod tests {
    use agent_state::{Locality, ServiceAddress, ServicePort, Weights};

    use super::*;

    #[test]
    fn hash_matches_consul() {
        let service = Service {
            id: "foo".into(),
            service: "foo".into(),
            tags: ["bar".into(), "baz".into()].into(),
            port: 8000,
            ..Service::default()
        };
        // From the tests of Consul's Go client.
        assert_eq!(content_hash(&service), "3e352f348d44f7eb");
    }

    #[test]
    fn every_field_changes_the_hash() {
        let service = Service::default;
        let address = ServiceAddress::default();
        let changed = [
            service(),
            Service {
                kind: "a".into(),
                ..service()
            },
            Service {
                id: "a".into(),
                ..service()
            },
            Service {
                service: "a".into(),
                ..service()
            },
            Service {
                tags: ["a".into()].into(),
                ..service()
            },
            Service {
                tags: ["a".into(), "b".into()].into(),
                ..service()
            },
            Service {
                tags: ["b".into(), "a".into()].into(),
                ..service()
            },
            Service {
                address: "a".into(),
                ..service()
            },
            Service {
                tagged_addresses: [("a".into(), address)].into(),
                ..service()
            },
            Service {
                meta: [("a".into(), "b".into())].into(),
                ..service()
            },
            Service {
                meta: [("b".into(), "a".into())].into(),
                ..service()
            },
            Service {
                port: 1,
                ..service()
            },
            Service {
                socket_path: "a".into(),
                ..service()
            },
            Service {
                weights: Weights {
                    passing: 1,
                    warning: 2,
                },
                ..service()
            },
            Service {
                enable_tag_override: true,
                ..service()
            },
            service().with_locality(Some(Locality::default())),
            service().with_ports(&[ServicePort::default()]),
        ];
        let mut hashes: Vec<_> = changed.iter().map(content_hash).collect();
        hashes.sort_unstable();
        hashes.dedup();
        assert_eq!(hashes.len(), changed.len());
    }
}
