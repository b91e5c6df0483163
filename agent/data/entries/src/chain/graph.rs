//! A compiled discovery chain, in the order and spelling of Consul's JSON.

#![expect(missing_docs, reason = "the fields are those of Consul's reference")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};

use crate::lenient;
use crate::model::{
    Block, Extension, FailoverPolicy, LoadBalancer, Map, MeshGateway, Nanos, Route, Split, Subset,
    Timeout, TransparentProxy, as_text, blocks, is_default,
};
use crate::name::is_same_name;

/// The routers, splitters and resolvers that lead from the name of a service to its targets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Chain {
    pub service_name: String,
    #[serde(skip_deserializing)]
    pub namespace: DefaultScope,
    #[serde(skip_deserializing)]
    pub partition: DefaultScope,
    pub datacenter: String,
    /// A hash of the request's overrides, if any of them changed the chain.
    #[serde(skip_serializing_if = "is_default")]
    pub customization_hash: String,
    /// Whether no router, splitter or resolver applies.
    #[serde(skip_serializing_if = "is_default")]
    pub default: bool,
    /// The protocol of all services in the chain.
    #[serde(skip_serializing_if = "is_default")]
    pub protocol: String,
    #[serde(skip_serializing_if = "is_default")]
    pub service_meta: Map<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub envoy_extensions: Vec<Extension>,
    #[serde(rename = "AutoVirtualIPs", skip_serializing_if = "is_default")]
    pub auto_virtual_ips: Vec<String>,
    #[serde(rename = "ManualVirtualIPs", skip_serializing_if = "is_default")]
    pub manual_virtual_ips: Vec<String>,
    pub start_node: String,
    pub nodes: BTreeMap<String, Node>,
    pub targets: BTreeMap<String, Target>,
}

/// The only namespace and partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub enum DefaultScope {
    #[default]
    #[serde(rename = "default")]
    Default,
}

/// A step of a chain. Of `routes`, `splits` and `resolver`, only the field of its type is set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Node {
    pub r#type: NodeType,
    pub name: String,
    /// The last route matches all requests.
    #[serde(skip_serializing_if = "is_default")]
    pub routes: Vec<RouteEdge>,
    #[serde(skip_serializing_if = "is_default")]
    pub splits: Vec<SplitEdge>,
    #[serde(skip_serializing_if = "is_default")]
    pub resolver: Block<Resolver>,
    #[serde(skip_serializing_if = "is_default")]
    pub load_balancer: Block<LoadBalancer>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeType {
    Router,
    Splitter,
    #[default]
    Resolver,
}

/// A route, and the node that it leads to.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RouteEdge {
    pub definition: Route,
    pub next_node: String,
}

/// A split, and the node that it leads to.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SplitEdge {
    pub definition: Split,
    /// The percentage after nested splitters have been merged, with two decimals.
    #[serde(serialize_with = "shortest", skip_serializing_if = "is_default")]
    pub weight: f32,
    pub next_node: String,
}

/// The last step of a chain.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Resolver {
    #[serde(serialize_with = "as_text", skip_serializing_if = "is_default")]
    pub connect_timeout: Nanos,
    /// Whether the service has no resolver with any settings.
    #[serde(skip_serializing_if = "is_default")]
    pub default: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub request_timeout: Timeout,
    /// The ID of the target.
    pub target: String,
    #[serde(skip_serializing_if = "is_default")]
    pub failover: Block<FailoverTargets>,
}

/// Where traffic goes when a target has no healthy instances.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FailoverTargets {
    /// The IDs of the targets, in the order in which they are tried.
    pub targets: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub policy: Block<FailoverPolicy>,
}

/// The instances of a service or subset in one datacenter.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Target {
    #[serde(serialize_with = "as_text", skip_serializing_if = "is_default")]
    pub connect_timeout: Nanos,
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(skip_serializing_if = "is_default")]
    pub service: String,
    #[serde(skip_serializing_if = "is_default")]
    pub service_subset: String,
    #[serde(skip_deserializing)]
    pub namespace: DefaultScope,
    #[serde(skip_deserializing)]
    pub partition: DefaultScope,
    #[serde(skip_serializing_if = "is_default")]
    pub datacenter: String,
    #[serde(skip_serializing_if = "is_default")]
    pub peer: String,
    pub mesh_gateway: MeshGateway,
    pub subset: Subset,
    pub transparent_proxy: TransparentProxy,
    /// Whether the service has an `ExternalSNI`.
    #[serde(skip_serializing_if = "is_default")]
    pub external: bool,
    #[serde(rename = "SNI", skip_serializing_if = "is_default")]
    pub sni: String,
    /// The name of Envoy's cluster; empty for the service of a peer.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
}

blocks!(Resolver, FailoverTargets);

/// The response of `/v1/discovery-chain/`, which is also what servers send.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Response {
    chain: Chain,
}

impl Chain {
    /// Reads the answer to a query for a chain.
    ///
    /// # Errors
    /// If it is not JSON.
    pub fn parse(json: &str) -> Result<Self, serde_json::Error> {
        let (Response { chain }, _) = lenient::read(serde_json::from_str(json)?);
        Ok(chain)
    }

    /// The answer to a query for this chain.
    pub fn into_json(self) -> String {
        serde_json::to_string(&Response { chain: self }).expect("all keys are strings")
    }

    /// Whether the chain has neither router nor splitter.
    pub fn starts_with_resolver(&self) -> bool {
        let start = self.nodes.get(&self.start_node);
        start.is_some_and(|node| node.r#type == NodeType::Resolver)
    }

    /// Whether a local service with this name is a target, in any datacenter. Services of peers do not count.
    pub fn leads_to(&self, service: &str) -> bool {
        let mut targets = self.targets.values();
        targets.any(|target| target.peer.is_empty() && is_same_name(&target.service, service))
    }
}

impl Node {
    /// The keys of the nodes that follow. A failover is not followed.
    pub(super) fn next(&self) -> impl Iterator<Item = &str> {
        let routes = self.routes.iter().map(|route| route.next_node.as_str());
        routes.chain(self.splits.iter().map(|split| split.next_node.as_str()))
    }
}

/// Writes a weight as the shortest JSON number that identifies it.
fn shortest<S: Serializer>(weight: &f32, serializer: S) -> Result<S::Ok, S::Error> {
    if weight.fract() == 0.0 {
        serializer.serialize_i64(*weight as i64)
    } else {
        serializer.serialize_f32(*weight)
    }
}
