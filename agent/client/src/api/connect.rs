//! The CA and the proxies of the service mesh.

use serde::Serialize;
use serde_json::Value;

use super::{Request, escape_segment};

const CA_CONFIGURATION_PATH: &str = "/v1/connect/ca/configuration";

/// Reads the CA configuration.
pub fn ca_configuration() -> Request<Value> {
    Request::get(CA_CONFIGURATION_PATH)
}

/// Replaces the CA configuration. The response is `false` if a check-and-set failed.
pub fn set_ca_configuration(configuration: &impl Serialize) -> Request {
    Request::put(CA_CONFIGURATION_PATH).with_json(configuration)
}

/// Reads the CA's root certificates from the servers.
pub fn ca_roots() -> Request<Value> {
    Request::get("/v1/connect/ca/roots")
}

/// Reads the CA's root certificates through the agent's cache.
pub fn agent_ca_roots() -> Request<Value> {
    Request::get("/v1/agent/connect/ca/roots")
}

/// Reads the leaf certificate of a service, with its private key.
pub fn leaf(service: &str) -> Request<Value> {
    Request::get(format!(
        "/v1/agent/connect/ca/leaf/{}",
        escape_segment(service)
    ))
}

/// Lists the status of all proxies. The function is generic because the response type is defined in `agent-rpc`, which depends on
/// this crate.
pub fn proxy_status<T>() -> Request<T> {
    Request::get("/v1/connect/proxy-status")
}
