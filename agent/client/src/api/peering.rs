//! Peerings with other clusters.

use serde_json::{Value, json};

use super::{Request, escape_path};

/// Lists the peerings.
pub fn list() -> Request<Vec<Value>> {
    Request::get("/v1/peerings")
}

/// Reads a peering. The response is 404 if it does not exist.
pub fn read(name: &str) -> Request<Value> {
    Request::get(path(name))
}

/// Deletes a peering.
pub fn delete(name: &str) -> Request {
    Request::delete(path(name))
}

/// Generates the token with which the peer `name` establishes a peering.
pub fn generate_token(name: &str, meta: &Value, server_addresses: &[&str]) -> Request<Value> {
    let body =
        json!({ "PeerName": name, "Meta": meta, "ServerExternalAddresses": server_addresses });
    Request::post("/v1/peering/token").with_json(&body)
}

/// Establishes a peering with the cluster that generated `token`.
pub fn establish(name: &str, token: &str, meta: &Value) -> Request {
    let body = json!({ "PeerName": name, "PeeringToken": token, "Meta": meta });
    Request::post("/v1/peering/establish").with_json(&body)
}

/// Lists the exported services with their consumers.
pub fn exported_services() -> Request<Vec<Value>> {
    Request::get("/v1/exported-services")
}

fn path(name: &str) -> String {
    format!("/v1/peering/{}", escape_path(name))
}
