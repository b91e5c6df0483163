//! A compiled discovery chain, as `/v1/discovery-chain/` shows it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Duration;

use super::read::{Timeout, records};
use super::{Headers, LoadBalancer, MeshGateway, Read, Route, Subset, TransparentProxy};

records! {
    /// The routers, splitters and resolvers that lead from the name of an upstream to its targets.
    pub struct Chain {
        service_name: String,
        datacenter: String,
        protocol: String,
        /// Whether no router, splitter or resolver applies.
        default: bool,
        /// A hash of the upstream's overrides, if any of them changed the chain.
        customization_hash: Option<String>,
        auto_virtual_ips: Vec<String>,
        manual_virtual_ips: Vec<String>,
        start_node: String,
        nodes: BTreeMap<String, Node>,
        targets: BTreeMap<String, Target>,
    }

    /// A router, a splitter or a resolver: one of the first three fields is set.
    pub(crate) struct Node {
        /// The routes of a router. The last route matches all requests.
        routes: Vec<RouteStep>,
        splits: Vec<Split>,
        resolver: Resolver,
        load_balancer: LoadBalancer,
    }

    pub(crate) struct RouteStep {
        definition: Route,
        next_node: String,
    }

    pub(crate) struct Split {
        definition: Headers,
        /// A percentage with two decimals.
        weight: f64,
        next_node: String,
    }

    pub(crate) struct Resolver {
        target: String,
        failover: Failover,
        connect_timeout: Option<Duration>,
        request_timeout: Option<Timeout>,
    }

    pub(crate) struct Failover {
        targets: Vec<String>,
    }

    pub(crate) struct Target {
        name: Option<String>,
        sni: String,
        service: String,
        datacenter: String,
        peer: Option<String>,
        subset: Subset,
        connect_timeout: Option<Duration>,
        mesh_gateway: MeshGateway,
        transparent_proxy: TransparentProxy,
    }
}

impl Chain {
    /// Reads the answer to a query for a chain.
    ///
    /// # Errors
    /// If the response is not valid JSON.
    pub fn parse(json: &str) -> Result<Self, serde_json::Error> {
        let answer = serde_json::from_str(json)?;
        Ok(Self::read_field(&answer, "Chain").unwrap_or_default())
    }

    pub(crate) fn start(&self) -> &Node {
        self.node(&self.start_node)
    }

    /// The node that a route or a split leads to.
    pub(crate) fn node(&self, name: &str) -> &Node {
        static NONE: LazyLock<Node> = LazyLock::new(Node::default);
        self.nodes.get(name).unwrap_or(&NONE)
    }

    pub(crate) fn resolvers(&self) -> impl Iterator<Item = &Node> {
        let nodes = self.nodes.values();
        nodes.filter(|node| !node.resolver.target.is_empty())
    }

    /// The primary target of a resolver node, followed by its failover targets.
    pub(crate) fn targets_of(&self, Node { resolver, .. }: &Node) -> Vec<&Target> {
        let ids = [&resolver.target].into_iter();
        let ids = ids.chain(&resolver.failover.targets);
        ids.filter_map(|id| self.targets.get(id)).collect()
    }

    /// The name of the cluster of a resolver node.
    pub(crate) fn cluster_of(&self, node: &Node) -> String {
        let id = &node.resolver.target;
        let name = self.targets.get(id).and_then(|target| target.name.as_ref());
        match &self.customization_hash {
            None => name.unwrap_or(id).to_owned(),
            Some(hash) => format!("{hash}~{}", name.unwrap_or(id)),
        }
    }

    pub(crate) fn virtual_ips(&self) -> impl Iterator<Item = IpAddr> {
        let all = self.auto_virtual_ips.iter().chain(&self.manual_virtual_ips);
        all.filter_map(|address| address.parse().ok())
    }

    /// The metrics prefix of the chain's listener. The bootstrap configuration extracts tags from it.
    pub(crate) fn stat_prefix(&self) -> String {
        let service = &self.service_name;
        let datacenter = &self.datacenter;
        format!("upstream.{service}.default.default.{datacenter}")
    }
}
