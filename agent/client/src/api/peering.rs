//! Peerings with other clusters, which only Consul has.

use serde_json::Value;

use super::Request;

/// Lists the peerings.
pub fn list() -> Request<Vec<Value>> {
    Request::get("/v1/peerings")
}
