//! Prepared queries.

use serde_json::Value;

use super::{Request, escape_path};

/// Lists all prepared queries.
pub fn list() -> Request<Vec<Value>> {
    Request::get("/v1/query")
}

/// Reads the query that a name selects, with its template rendered.
pub fn explain(name: &str) -> Request<Value> {
    Request::get(format!("/v1/query/{}/explain", escape_path(name)))
}
