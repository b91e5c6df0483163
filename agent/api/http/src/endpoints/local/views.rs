//! The agent's services in Consul's JSON.

use std::sync::Arc;

use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::Settings;
use agent_state::views::CheckView;
use agent_state::{Check, Locality, Service, ServiceAddress, ServicePort, SmallMap, Weights};

/// A service of this agent.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct AgentService<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'a str,
    #[serde(rename = "ID")]
    id: &'a str,
    service: &'a str,
    tags: &'a [String],
    meta: &'a SmallMap,
    port: u16,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ports: Vec<ServicePort>,
    address: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    socket_path: &'a str,
    #[serde(skip_serializing_if = "SmallMap::is_empty")]
    tagged_addresses: &'a SmallMap<ServiceAddress>,
    weights: Weights,
    enable_tag_override: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    content_hash: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) proxy: Option<Value>,
    #[serde(skip_serializing_if = "Map::is_empty")]
    connect: Map<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<Locality>,
    datacenter: &'a str,
}

impl<'a> AgentService<'a> {
    pub(super) fn of(row: &'a Service, settings: &'a Settings) -> Self {
        let mesh = row.mesh.as_deref();
        // The proxy is stored as serialized JSON.
        let given = |text: &str| serde_json::from_str(text).ok();
        // `consul connect envoy` needs a `Proxy` object for gateways too.
        let of_gateway = || {
            row.kind
                .ends_with("-gateway")
                .then(|| json!({"MeshGateway": {}, "Expose": {}}))
        };
        Self {
            kind: &row.kind,
            id: &row.id,
            service: &row.service,
            tags: &row.tags,
            meta: &row.meta,
            port: row.port,
            ports: row.ports(),
            address: &row.address,
            socket_path: &row.socket_path,
            tagged_addresses: &row.tagged_addresses,
            weights: row.weights,
            enable_tag_override: row.enable_tag_override,
            content_hash: String::new(),
            proxy: mesh.and_then(|mesh| given(&mesh.proxy)).or_else(of_gateway),
            connect: row.connect(),
            locality: row.locality(),
            datacenter: &settings.datacenter,
        }
    }

    pub(super) fn set_hash(&mut self, hash: &str) {
        hash.clone_into(&mut self.content_hash);
    }
}

/// A service with its aggregated health.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct HealthOfService<'a> {
    aggregated_status: &'a str,
    service: Option<AgentService<'a>>,
    checks: Option<Vec<CheckView<'a>>>,
}

impl<'a> HealthOfService<'a> {
    pub(super) fn of(
        word: &'a str,
        row: &'a Service,
        checks: &'a [Arc<Check>],
        settings: &'a Settings,
    ) -> Self {
        Self {
            aggregated_status: word,
            service: Some(AgentService::of(row, settings)),
            checks: Some(agent_state::views::checks(checks)),
        }
    }

    /// The response for an unknown service.
    pub(super) fn nothing() -> Self {
        Self {
            aggregated_status: "critical",
            service: None,
            checks: None,
        }
    }
}
