//! The catalog of datacenters, nodes and services.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Request, escape_path, escape_segment};

/// A catalog node. The entries for service instances contain the same node fields.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Node {
    /// Node ID; empty for an external node.
    #[serde(rename = "ID", default)]
    pub id: String,
    /// Node name.
    pub node: String,
    /// Address of the node.
    pub address: String,
    /// Datacenter.
    #[serde(default)]
    pub datacenter: String,
    /// Further addresses, such as `wan`.
    #[serde(default)]
    pub tagged_addresses: Option<BTreeMap<String, String>>,
    /// Node metadata.
    #[serde(alias = "NodeMeta", default)]
    pub meta: Option<BTreeMap<String, String>>,
}

/// The services of a node.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeServices {
    /// The instances by service ID.
    pub services: BTreeMap<String, NodeService>,
}

/// One instance of [`NodeServices`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeService {
    /// Service name.
    pub service: String,
    /// Tags of the instance.
    #[serde(default)]
    pub tags: Option<Vec<String>>,
}

/// Lists the names of the datacenters.
pub fn datacenters() -> Request<Vec<String>> {
    Request::get("/v1/catalog/datacenters")
}

/// Lists the nodes.
pub fn nodes() -> Request<Vec<Node>> {
    Request::get("/v1/catalog/nodes")
}

/// Lists the service names, each with its tags.
pub fn services() -> Request<BTreeMap<String, Vec<String>>> {
    Request::get("/v1/catalog/services")
}

/// Lists the node of each instance of a service.
pub fn service(name: &str) -> Request<Vec<Node>> {
    Request::get(format!("/v1/catalog/service/{}", escape_segment(name)))
}

/// Reads the services of a node; `None` if the node does not exist.
pub fn node(name: &str) -> Request<Option<NodeServices>> {
    Request::get(format!("/v1/catalog/node/{}", escape_segment(name)))
}

/// Reads a node and its services. Unlike in [`node`], the services are a list, not a map.
pub fn node_services(name: &str) -> Request<Value> {
    Request::get(format!("/v1/catalog/node-services/{}", escape_path(name)))
}

/// Registers or updates one check, and leaves its node unchanged.
pub fn register_check(node: &str, check: &Value) -> Request {
    let body = json!({ "Node": node, "SkipNodeUpdate": true, "Check": check });
    Request::put("/v1/catalog/register").with_json(&body)
}

/// Deregisters one service instance and its checks.
pub fn deregister_service(node: &str, service_id: &str) -> Request {
    let body = json!({ "Node": node, "ServiceID": service_id });
    Request::put("/v1/catalog/deregister").with_json(&body)
}
