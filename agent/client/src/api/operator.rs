//! Usage and traffic reports.
//!
//! Some functions are generic because their response type is defined in `agent-rpc`, which depends on this crate.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::Request;

/// The response to [`usage`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Usage {
    /// The counts by datacenter.
    pub usage: BTreeMap<String, Counts>,
}

/// The size of the catalog of one datacenter.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Counts {
    /// Number of nodes.
    #[serde(default)]
    pub nodes: u64,
    /// Number of service names.
    pub services: u64,
    /// Number of instances that are neither proxies, gateways nor servers.
    pub billable_service_instances: u64,
    /// Number of service mesh instances by kind.
    pub connect_service_instances: BTreeMap<String, u64>,
}

/// Counts the nodes and services.
pub fn usage() -> Request<Usage> {
    Request::get("/v1/operator/usage")
}

/// Reads the size of the state, and its quota.
pub fn state_usage<T>() -> Request<T> {
    Request::get("/v1/operator/usage/state")
}

/// Reads the report of recent requests.
pub fn top<T>() -> Request<T> {
    Request::get("/v1/operator/top")
}
