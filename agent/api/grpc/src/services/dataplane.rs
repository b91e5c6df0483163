//! `hashicorp.consul.dataplane.DataplaneService`: the information that a dataplane needs to start Envoy.

use prost::Message;
use prost_types::value::Kind;
use prost_types::{ListValue, NullValue, Struct};
use serde_json::{Map, Value};
use tonic::Status;
use uuid::Uuid;

use super::{check_scope, read_stale, require_any_token};
use agent_acl::{Access, Resource};
use agent_entries::{EntryList, Kind as EntryKind, central_config};
use agent_node::Node;
use agent_state::{ServicesOfNode, queries};
use agent_xds::admin_log as envoy_admin_log;

/// Each value of `DataplaneFeatures`, and whether it is supported: watching servers, signing certificates, Envoy's
/// bootstrap configuration, FIPS.
const FEATURES: [(i32, bool); 4] = [(1, true), (2, true), (3, true), (4, false)];

/// The kinds of services, in the order of `ServiceKind`, which begins at 1.
const KINDS: [&str; 6] = [
    "",
    "connect-proxy",
    "mesh-gateway",
    "terminating-gateway",
    "ingress-gateway",
    "api-gateway",
];

#[derive(Message)]
pub(crate) struct FeaturesResponse {
    #[prost(message, repeated, tag = "1")]
    features: Vec<Feature>,
}

#[derive(Message)]
struct Feature {
    #[prost(int32, tag = "1")]
    name: i32,
    #[prost(bool, tag = "2")]
    supported: bool,
}

#[derive(Message)]
pub(crate) struct BootstrapRequest {
    #[prost(string, tag = "1")]
    node_id: String,
    #[prost(string, tag = "2")]
    node_name: String,
    /// Newer dataplanes also send this value as `proxy_id`.
    #[prost(string, tag = "3")]
    service_id: String,
    #[prost(string, tag = "4")]
    partition: String,
    #[prost(string, tag = "5")]
    namespace: String,
}

#[derive(Message)]
pub(crate) struct BootstrapResponse {
    #[prost(int32, tag = "1")]
    service_kind: i32,
    /// The destination of a sidecar, or the name of a gateway. Newer dataplanes use it if there is no `identity`.
    #[prost(string, tag = "2")]
    service: String,
    #[prost(string, tag = "3")]
    namespace: String,
    #[prost(string, tag = "4")]
    partition: String,
    #[prost(string, tag = "5")]
    datacenter: String,
    #[prost(message, optional, tag = "6")]
    config: Option<Struct>,
    #[prost(string, tag = "7")]
    node_id: String,
    #[prost(string, tag = "8")]
    node_name: String,
    /// The access logs of Envoy's admin interface, each in JSON.
    #[prost(string, repeated, tag = "9")]
    access_logs: Vec<String>,
}

/// `GetSupportedDataplaneFeatures`.
pub(crate) async fn features(node: &Node) -> Result<FeaturesResponse, Status> {
    // This read is made only so that the call is rate-limited. An overloaded server then sends new dataplanes to another server.
    read_stale(node, queries::ca_roots()).await?;
    require_any_token(node).await?;
    let features = FEATURES.map(|(name, supported)| Feature { name, supported });
    Ok(FeaturesResponse {
        features: features.into(),
    })
}

/// `GetEnvoyBootstrapParams`: describes a proxy that is registered in the catalog. Needs `service:read` on the proxy, but no
/// permission on its node.
pub(crate) async fn bootstrap_params(
    node: &Node,
    agent: &Node,
    request: BootstrapRequest,
) -> Result<BootstrapResponse, Status> {
    check_scope(&request.namespace, &request.partition)?;
    let permissions = node.permissions().await?;
    let found = services_of_node(agent, &request).await?;
    let mut services = found.services.iter();
    let service = services.find(|service| service.id.eq_ignore_ascii_case(&request.service_id));
    let service = service.ok_or_else(|| Status::not_found("Service not found"))?;
    let owner = (Resource::Service, service.service.as_str());
    let allowed =
        permissions.check(|token| token.need_owner(owner, &request.service_id, Access::Read));
    allowed.map_err(agent_rpc::Error::from)?;

    let proxy = service.mesh.as_ref().map(|mesh| mesh.proxy.as_str());
    let proxy: Value = serde_json::from_str(proxy.unwrap_or_default()).unwrap_or_default();
    let name = match proxy["DestinationServiceName"].as_str() {
        Some(destination) if service.kind == "connect-proxy" => destination,
        _ => &service.service,
    };
    let defaults = defaults_of(&agent.clone().without_rate_limits(), name).await?;
    let merged = central_config::merged(name, proxy.clone(), &defaults);
    let log = envoy_admin_log::logger(&merged["AccessLogs"], None);
    let log = log.map_err(|error| Status::failed_precondition(error.to_string()))?;
    let kind = (1..).zip(KINDS).find(|(_, kind)| service.kind == *kind);
    Ok(BootstrapResponse {
        service_kind: kind.map_or(0, |(number, _)| number),
        service: name.to_owned(),
        namespace: "default".to_owned(),
        partition: "default".to_owned(),
        datacenter: node.config().datacenter.clone(),
        config: Some(
            merged["Config"]
                .as_object()
                .map(to_struct)
                .unwrap_or_default(),
        ),
        node_id: found.node.id.map(|id| id.to_string()).unwrap_or_default(),
        node_name: found.node.node.clone(),
        access_logs: log.iter().map(Value::to_string).collect(),
    })
}

async fn services_of_node(
    agent: &Node,
    request: &BootstrapRequest,
) -> Result<ServicesOfNode, Status> {
    let not_found = || Status::not_found("node not found");
    let node = match (request.node_name.as_str(), request.node_id.parse::<Uuid>()) {
        ("", Err(_)) => {
            return Err(Status::invalid_argument(
                "set node_name, or node_id to a UUID",
            ));
        }
        ("", Ok(id)) => {
            let nodes =
                read_stale(agent, queries::nodes(std::collections::BTreeMap::new())).await?;
            let found = nodes.iter().find(|node| node.id == Some(id));
            found.ok_or_else(not_found)?.node.clone()
        }
        (name, _) => name.to_owned(),
    };
    let found = read_stale(agent, queries::node_services(node)).await?;
    found.ok_or_else(not_found)
}

/// The `proxy-defaults`, and the `service-defaults` of a service.
async fn defaults_of(agent: &Node, service: &str) -> Result<EntryList, Status> {
    let mut all = Vec::new();
    for (kind, name) in [
        (EntryKind::ProxyDefaults, "global"),
        (EntryKind::ServiceDefaults, service),
    ] {
        all.extend(read_stale(agent, queries::entry(kind.into(), name.to_owned())).await?);
    }
    Ok(all.into())
}

fn to_struct(fields: &Map<String, Value>) -> Struct {
    let fields = fields
        .iter()
        .map(|(name, value)| (name.clone(), to_value(value)));
    Struct {
        fields: fields.collect(),
    }
}

fn to_value(value: &Value) -> prost_types::Value {
    let kind = match value {
        Value::Null => Kind::NullValue(NullValue::NullValue.into()),
        Value::Bool(switch) => Kind::BoolValue(*switch),
        Value::Number(number) => Kind::NumberValue(number.as_f64().unwrap_or_default()),
        Value::String(text) => Kind::StringValue(text.clone()),
        Value::Array(items) => Kind::ListValue(ListValue {
            values: items.iter().map(to_value).collect(),
        }),
        Value::Object(fields) => Kind::StructValue(to_struct(fields)),
    };
    prost_types::Value { kind: Some(kind) }
}
