//! Walks a discovery chain, and names its clusters.

use std::net::IpAddr;
use std::sync::LazyLock;

use crate::values::non_empty;
use agent_entries::chain::{Chain, Node, Target};

/// The methods of a [`Chain`] that only proxies need.
pub(crate) trait ChainExt {
    fn start(&self) -> &Node;

    /// The node that a route or a split leads to.
    fn node(&self, name: &str) -> &Node;

    fn resolvers(&self) -> impl Iterator<Item = &Node>;

    /// The primary target of a resolver node, followed by its failover targets.
    fn targets_of(&self, node: &Node) -> Vec<&Target>;

    /// The name of the cluster of a resolver node.
    fn cluster_of(&self, node: &Node) -> String;

    fn virtual_ips(&self) -> impl Iterator<Item = IpAddr>;

    /// The metrics prefix of the chain's listener. The bootstrap configuration extracts tags from it.
    fn stat_prefix(&self) -> String;
}

impl ChainExt for Chain {
    fn start(&self) -> &Node {
        self.node(&self.start_node)
    }

    fn node(&self, name: &str) -> &Node {
        static NONE: LazyLock<Node> = LazyLock::new(Node::default);
        self.nodes.get(name).unwrap_or(&NONE)
    }

    fn resolvers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.resolver.is_set())
    }

    fn targets_of(&self, Node { resolver, .. }: &Node) -> Vec<&Target> {
        [&resolver.target]
            .into_iter()
            .chain(&resolver.failover.targets)
            .filter_map(|id| self.targets.get(id))
            .collect()
    }

    fn cluster_of(&self, node: &Node) -> String {
        let id = &node.resolver.target;
        let target = self.targets.get(id);
        let name = target
            .and_then(|target| non_empty(&target.name))
            .unwrap_or(id);
        match self.customization_hash.as_str() {
            "" => name.to_owned(),
            hash => format!("{hash}~{name}"),
        }
    }

    fn virtual_ips(&self) -> impl Iterator<Item = IpAddr> {
        let all = self.auto_virtual_ips.iter().chain(&self.manual_virtual_ips);
        all.filter_map(|address| address.parse().ok())
    }

    fn stat_prefix(&self) -> String {
        let service = &self.service_name;
        let datacenter = &self.datacenter;
        format!("upstream.{service}.default.default.{datacenter}")
    }
}
