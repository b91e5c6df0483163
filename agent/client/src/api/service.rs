//! The services and checks that are registered with an agent, and maintenance mode.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Request, escape_path};

/// A service registration as the API returns it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Registration {
    /// Service ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Service name.
    pub service: String,
    /// `connect-proxy`, the kind of a gateway, or empty.
    pub kind: String,
    /// Port of the service.
    pub port: u16,
    /// Datacenter; empty in a response from the catalog.
    pub datacenter: String,
    /// The proxy's configuration.
    pub proxy: Value,
}

/// A check of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Check {
    /// Check ID.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// Node name.
    #[serde(default)]
    pub node: String,
    /// Free text, such as the reason for maintenance.
    #[serde(default)]
    pub notes: String,
    /// ID of the checked service; empty for a node check.
    #[serde(rename = "ServiceID", default)]
    pub service_id: String,
    /// Name of the checked service; empty for a node check.
    #[serde(default)]
    pub service_name: String,
}

/// Lists the agent's services by ID.
pub fn list() -> Request<BTreeMap<String, Registration>> {
    Request::get("/v1/agent/services")
}

/// Reads a service, merged with the central configuration.
pub fn read(id: &str) -> Request<Registration> {
    Request::get(format!("/v1/agent/service/{}", escape_path(id)))
}

/// Registers a service definition.
pub fn register(definition: &impl Serialize) -> Request {
    Request::put("/v1/agent/service/register").with_json(definition)
}

/// Deregisters a service and its checks.
pub fn deregister(id: &str) -> Request {
    Request::put(format!("/v1/agent/service/deregister/{}", escape_path(id)))
}

/// Lists the agent's checks by ID.
pub fn checks() -> Request<BTreeMap<String, Check>> {
    Request::get("/v1/agent/checks")
}

/// Registers a check definition.
pub fn register_check(definition: &impl Serialize) -> Request {
    Request::put("/v1/agent/check/register").with_json(definition)
}

/// Deregisters a check.
pub fn deregister_check(id: &str) -> Request {
    Request::put(format!("/v1/agent/check/deregister/{}", escape_path(id)))
}

/// Marks a TTL check as passing.
pub fn pass_check(id: &str) -> Request {
    Request::put(format!("/v1/agent/check/pass/{}", escape_path(id)))
}

/// Sets the status and the output of a TTL check.
pub fn update_check(id: &str, status: &str, output: &str) -> Request {
    let path = format!("/v1/agent/check/update/{}", escape_path(id));
    Request::put(path).with_json(&json!({ "Status": status, "Output": output }))
}

/// Enables or disables maintenance mode for a service, or for the node if `service_id` is `None`. An empty `reason` is not sent.
pub fn maintenance(service_id: Option<&str>, enable: bool, reason: &str) -> Request {
    let path = match service_id {
        Some(id) => format!("/v1/agent/service/maintenance/{}", escape_path(id)),
        None => "/v1/agent/maintenance".to_owned(),
    };
    let request = Request::put(path).param("enable", &enable.to_string());
    if reason.is_empty() {
        return request;
    }
    request.param("reason", reason)
}
