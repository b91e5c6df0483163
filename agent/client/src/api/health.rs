//! The health checks in the catalog.

use serde_json::Value;

use super::{Request, escape_segment};

/// Lists the instances of a service, each with its node and checks.
pub fn service(name: &str) -> Request<Value> {
    Request::get(format!("/v1/health/service/{}", escape_segment(name)))
}

/// Lists the checks of all instances of a service.
pub fn checks(service: &str) -> Request<Value> {
    Request::get(format!("/v1/health/checks/{}", escape_segment(service)))
}

/// Lists the checks of a node.
pub fn node(name: &str) -> Request<Value> {
    Request::get(format!("/v1/health/node/{}", escape_segment(name)))
}

/// Lists the checks with a status, such as `critical`, or all checks for `any`.
pub fn state(status: &str) -> Request<Value> {
    Request::get(format!("/v1/health/state/{}", escape_segment(status)))
}
