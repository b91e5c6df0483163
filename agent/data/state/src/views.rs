//! Nodes, services and checks in Consul's JSON.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::{
    Check, CheckStatus, Locality, Mesh, Node, NodeInfo, SERVERS_SERVICE, Service, ServiceAddress,
    ServiceHealth, ServiceNode, ServicePort, ServicesOfNode, SmallMap, Weights,
};

/// The key of a node's meta data that holds its version.
const VERSION: &str = "consul-version";

/// An empty object.
#[derive(Default, Serialize)]
struct EmptyObject {}

/// Consul's defaults of `Proxy`.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct NoProxy {
    mode: &'static str,
    mesh_gateway: EmptyObject,
    expose: EmptyObject,
}

/// A node id; an empty string for none.
struct NodeId(Option<Uuid>);

impl Serialize for NodeId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Some(id) => id.serialize(serializer),
            None => serializer.serialize_str(""),
        }
    }
}

/// A service's `Proxy`: the registered fields, and Consul's defaults for the others.
struct Proxy<'a>(Option<&'a Mesh>);

impl Serialize for Proxy<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let given = self.0.map_or("", |mesh| mesh.proxy.as_str());
        if given.is_empty() {
            return NoProxy::default().serialize(serializer);
        }
        let mut shown = json!(NoProxy::default());
        if let (Some(shown), Ok(Value::Object(given))) =
            (shown.as_object_mut(), serde_json::from_str(given))
        {
            shown.extend(given);
        }
        shown.serialize(serializer)
    }
}

/// JSON that is stored as text. Empty text is an empty object.
struct JsonOrEmpty<'a>(&'a str);

impl Serialize for JsonOrEmpty<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = Some(self.0).filter(|text| !text.is_empty());
        match text.and_then(|text| serde_json::from_str::<Value>(text).ok()) {
            Some(value) => value.serialize(serializer),
            None => EmptyObject {}.serialize(serializer),
        }
    }
}

/// An entry of `/v1/catalog/service/`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CatalogService<'a> {
    #[serde(rename = "ID")]
    id: NodeId,
    node: &'a str,
    address: &'a str,
    datacenter: &'a str,
    #[serde(serialize_with = "SmallMap::serialize_or_null")]
    tagged_addresses: &'a SmallMap,
    node_meta: &'a SmallMap,
    service_kind: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    service_address: &'a str,
    #[serde(skip_serializing_if = "SmallMap::is_empty")]
    service_tagged_addresses: &'a SmallMap<ServiceAddress>,
    service_weights: Weights,
    service_meta: &'a SmallMap,
    service_port: u16,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    service_ports: Vec<ServicePort>,
    service_socket_path: &'a str,
    service_enable_tag_override: bool,
    service_proxy: Proxy<'a>,
    service_connect: Map<String, Value>,
    service_locality: Option<Locality>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> CatalogService<'a> {
    /// The view of an instance with its node.
    pub fn of(entry: &'a ServiceNode) -> Self {
        Self::on(&entry.node, &entry.service)
    }

    /// The view of a service on a node.
    pub fn on(node: &'a Node, service: &'a Service) -> Self {
        Self {
            id: NodeId(node.id),
            node: &node.node,
            address: &node.address,
            datacenter: &node.datacenter,
            tagged_addresses: &node.tagged_addresses,
            node_meta: &node.meta,
            service_kind: &service.kind,
            service_id: &service.id,
            service_name: &service.service,
            service_tags: &service.tags,
            service_address: &service.address,
            service_tagged_addresses: &service.tagged_addresses,
            service_weights: service.weights,
            service_meta: &service.meta,
            service_port: service.port,
            service_ports: service.ports(),
            service_socket_path: &service.socket_path,
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: Proxy(service.mesh.as_deref()),
            service_connect: service.connect(),
            service_locality: service.locality(),
            create_index: service.create_index,
            modify_index: service.modify_index,
        }
    }
}

/// A service without the fields of its node.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeService<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'a str,
    #[serde(rename = "ID")]
    id: &'a str,
    service: &'a str,
    tags: &'a [String],
    address: &'a str,
    #[serde(skip_serializing_if = "SmallMap::is_empty")]
    tagged_addresses: &'a SmallMap<ServiceAddress>,
    meta: &'a SmallMap,
    port: u16,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ports: Vec<ServicePort>,
    #[serde(skip_serializing_if = "str::is_empty")]
    socket_path: &'a str,
    weights: Weights,
    enable_tag_override: bool,
    proxy: Proxy<'a>,
    connect: Map<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<Locality>,
    /// Always empty: there is no peering.
    peer_name: &'static str,
    create_index: u64,
    modify_index: u64,
}

impl<'a> NodeService<'a> {
    /// The view of a service.
    pub fn of(service: &'a Service) -> Self {
        Self {
            kind: &service.kind,
            id: &service.id,
            service: &service.service,
            tags: &service.tags,
            address: &service.address,
            tagged_addresses: &service.tagged_addresses,
            meta: &service.meta,
            port: service.port,
            ports: service.ports(),
            socket_path: &service.socket_path,
            weights: service.weights,
            enable_tag_override: service.enable_tag_override,
            proxy: Proxy(service.mesh.as_deref()),
            connect: service.connect(),
            locality: service.locality(),
            peer_name: "",
            create_index: service.create_index,
            modify_index: service.modify_index,
        }
    }
}

/// The response of `/v1/catalog/node/`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeWithServiceMap<'a> {
    node: &'a Node,
    services: BTreeMap<&'a str, NodeService<'a>>,
}

impl<'a> NodeWithServiceMap<'a> {
    /// The view of a node with only the services that `shows` accepts.
    pub fn of(found: &'a ServicesOfNode, shows: impl Fn(&NodeService<'_>) -> bool) -> Self {
        let services = found.services.iter();
        Self {
            node: &found.node,
            services: services
                .map(|s| (s.id.as_str(), NodeService::of(s)))
                .filter(|(_, service)| shows(service))
                .collect(),
        }
    }
}

/// The response of `/v1/catalog/node-services/`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeWithServices<'a> {
    node: Option<&'a Node>,
    services: Option<Vec<NodeService<'a>>>,
}

impl<'a> NodeWithServices<'a> {
    /// The view of a node with only the services that `shows` accepts.
    pub fn of(found: Option<&'a ServicesOfNode>, shows: impl Fn(&NodeService<'_>) -> bool) -> Self {
        let services = |found: &'a ServicesOfNode| {
            let services = found.services.iter().map(|s| NodeService::of(s));
            services.filter(|service| shows(service)).collect()
        };
        Self {
            node: found.map(|found| &*found.node),
            services: found.map(services),
        }
    }
}

/// A check.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CheckView<'a> {
    node: &'a str,
    #[serde(rename = "CheckID")]
    check_id: &'a str,
    name: &'a str,
    status: CheckStatus,
    notes: &'a str,
    output: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    #[serde(rename = "Type")]
    kind: &'a str,
    interval: &'a str,
    timeout: &'a str,
    exposed_port: u16,
    definition: JsonOrEmpty<'a>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> CheckView<'a> {
    /// The view of a check.
    pub fn of(check: &'a Check) -> Self {
        Self {
            node: &check.node,
            check_id: &check.check_id,
            name: &check.name,
            status: check.status,
            notes: &check.notes,
            output: &check.output,
            service_id: &check.service_id,
            service_name: &check.service_name,
            service_tags: &check.service_tags,
            kind: &check.kind,
            interval: &check.interval,
            timeout: &check.timeout,
            exposed_port: check.exposed_port,
            definition: JsonOrEmpty(&check.definition),
            create_index: check.create_index,
            modify_index: check.modify_index,
        }
    }
}

/// An entry of `/v1/health/service/`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthView<'a> {
    node: &'a Node,
    service: NodeService<'a>,
    checks: Vec<CheckView<'a>>,
}

impl<'a> HealthView<'a> {
    /// The view of an instance with its node and checks.
    pub fn of(entry: &'a ServiceHealth) -> Self {
        Self {
            node: &entry.node,
            service: NodeService::of(&entry.service),
            checks: checks(&entry.checks),
        }
    }
}

/// An entry of `/v1/internal/ui/nodes`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeInfoView<'a> {
    #[serde(rename = "ID")]
    id: NodeId,
    node: &'a str,
    address: &'a str,
    #[serde(serialize_with = "SmallMap::serialize_or_null")]
    tagged_addresses: &'a SmallMap,
    meta: Cow<'a, SmallMap>,
    services: Vec<NodeService<'a>>,
    checks: Vec<CheckView<'a>>,
    /// The number of services. Set only in a summary.
    #[serde(skip_serializing_if = "Option::is_none")]
    service_count: Option<usize>,
    /// The release of the node's agent, if the request asked for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
}

impl<'a> NodeInfoView<'a> {
    /// `version` is the node's version from gossip. The node's own metadata takes precedence.
    pub fn of(info: &'a NodeInfo, version: Option<&str>) -> Self {
        Self {
            services: info.services.iter().map(|s| NodeService::of(s)).collect(),
            checks: checks(&info.checks),
            ..Self::without_rows(&info.node, version)
        }
    }

    /// A summary with the number of services. It has only the `consul` service, which marks a server, and the node-level checks.
    pub fn summary(info: &'a NodeInfo, version: Option<&str>) -> Self {
        let services = info
            .services
            .iter()
            .filter(|row| row.service == SERVERS_SERVICE);
        let checks = info.checks.iter().filter(|row| row.service_id.is_empty());
        Self {
            services: services.map(|row| NodeService::of(row)).collect(),
            checks: checks.map(|row| CheckView::of(row)).collect(),
            service_count: Some(info.services.len()),
            ..Self::without_rows(&info.node, version)
        }
    }

    fn without_rows(node: &'a Node, version: Option<&str>) -> Self {
        let mut meta = Cow::Borrowed(&node.meta);
        if let Some(version) = version
            && !meta.contains_key(VERSION)
        {
            meta.to_mut().insert(VERSION.to_owned(), version.to_owned());
        }
        Self {
            id: NodeId(node.id),
            node: &node.node,
            address: &node.address,
            tagged_addresses: &node.tagged_addresses,
            meta,
            services: Vec::new(),
            checks: Vec::new(),
            service_count: None,
            release: None,
        }
    }
}

/// The views of a list of checks.
pub fn checks(checks: &[Arc<Check>]) -> Vec<CheckView<'_>> {
    checks.iter().map(|check| CheckView::of(check)).collect()
}

/// Fields with user-defined lists and maps, which some of Consul's responses show as `null` when they are empty.
const NULLABLE: [&str; 8] = [
    "Datacenters",
    "IgnoreCheckIDs",
    "Meta",
    "NodeMeta",
    "ServiceMeta",
    "ServiceTags",
    "TaggedAddresses",
    "Tags",
];

/// Serializes a row to JSON, with `null` for empty lists and maps. Consul uses this form for rows that it does not normalise,
/// such as the results of transactions. The form matters because Go clients compare these rows with the ones that
/// they wrote.
pub fn with_nulls(row: impl Serialize) -> Value {
    let mut shown = serde_json::to_value(row).expect("every row has a JSON form");
    put_nulls(&mut shown);
    shown
}

fn put_nulls(value: &mut Value) {
    let Value::Object(fields) = value else {
        return;
    };
    for (name, value) in fields.iter_mut() {
        let is_empty = match &*value {
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.is_empty(),
            _ => false,
        };
        if is_empty && NULLABLE.contains(&name.as_str()) {
            *value = Value::Null;
        } else {
            put_nulls(value)
        }
    }
}
