//! `translate_wan_addrs`: answers about another datacenter contain the WAN addresses of nodes and services. Pure.

use std::sync::Arc;

use agent_state::{Answer, Node, Service};

/// Name of the WAN address in tagged addresses.
const WAN: &str = "wan";

/// Replaces the address of each node and service by its WAN address, if it has one.
pub fn to_wan(answer: &mut Answer) {
    match answer {
        Answer::Node(found) => found.iter_mut().for_each(node),
        Answer::Nodes(found) => found.iter_mut().for_each(node),
        Answer::ServiceNodes(found) => {
            for entry in found {
                node(&mut entry.node);
                service(&mut entry.service);
            }
        }
        Answer::ServiceHealth(found) => {
            for entry in found {
                node(&mut entry.node);
                service(&mut entry.service);
            }
        }
        Answer::NodeInfos(found) => {
            for entry in found {
                node(&mut entry.node);
                entry.services.iter_mut().for_each(service);
            }
        }
        Answer::NodeServices(Some(found)) => {
            node(&mut found.node);
            found.services.iter_mut().for_each(service);
        }
        _ => {}
    }
}

fn node(node: &mut Arc<Node>) {
    if let Some(address) = wan_address(&node.address, |tag| node.tagged_addresses.get(tag)) {
        Arc::make_mut(node).address = address;
    }
}

fn service(service: &mut Arc<Service>) {
    let tagged = &service.tagged_addresses;
    let port = tagged.get(WAN).map_or(0, |wan| wan.port);
    if let Some(address) = wan_address(&service.address, |tag| Some(&tagged.get(tag)?.address)) {
        Arc::make_mut(service).address = address;
    }
    if port != 0 {
        Arc::make_mut(service).port = port;
    }
}

/// Returns the address with the tag `wan`, or else the WAN address of the same IP family as `own`. `None` if there is none, or if
/// it equals `own`.
fn wan_address<'a>(own: &str, tagged: impl Fn(&str) -> Option<&'a String>) -> Option<String> {
    let family = if own.contains(':') {
        "wan_ipv6"
    } else {
        "wan_ipv4"
    };
    let found = [WAN, family]
        .into_iter()
        .filter_map(tagged)
        .find(|address| !address.is_empty());
    found.filter(|address| *address != own).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_state::{ServiceAddress, ServiceHealth};

    #[test]
    fn translation_falls_back_to_the_wan_address_of_the_same_ip_family() {
        for (own, wan, wanted) in [("lan", "wan", "wan"), ("lan", "", "v4"), ("::1", "", "::1")] {
            let tagged = [
                (WAN.to_owned(), wan.to_owned()),
                ("wan_ipv4".to_owned(), "v4".to_owned()),
            ];
            let mut row = Arc::new(Node {
                address: own.into(),
                tagged_addresses: tagged.into(),
                ..Node::default()
            });
            node(&mut row);
            assert_eq!(row.address, wanted);
        }
    }

    #[test]
    fn wan_addresses_replace_node_and_service_addresses() {
        let node = Node {
            address: "10.0.0.1".into(),
            tagged_addresses: [(WAN.to_owned(), "9.9.9.9".to_owned())].into(),
            ..Node::default()
        };
        let plain = Service {
            address: "10.0.0.2".into(),
            port: 80,
            ..Service::default()
        };
        let address = ServiceAddress {
            address: "8.8.8.8".into(),
            port: 81,
        };
        let tagged = Service {
            tagged_addresses: [(WAN.to_owned(), address)].into(),
            ..plain.clone()
        };
        let entry = |service: Service| ServiceHealth {
            node: node.clone().into(),
            service: service.into(),
            checks: Vec::new(),
        };
        let mut answer = Answer::ServiceHealth(vec![entry(plain), entry(tagged)]);
        to_wan(&mut answer);
        let Answer::ServiceHealth(found) = answer else {
            panic!("the same kind");
        };
        let shown: Vec<_> = found
            .iter()
            .map(|e| (&e.node.address[..], &e.service.address[..], e.service.port))
            .collect();
        assert_eq!(
            shown,
            [("9.9.9.9", "10.0.0.2", 80), ("9.9.9.9", "8.8.8.8", 81)]
        );
        let mut answer = Answer::Nodes(vec![Arc::new(Node::default())]);
        to_wan(&mut answer);
        assert_eq!(answer, Answer::Nodes(vec![Arc::new(Node::default())]));
    }
}
