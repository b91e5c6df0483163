//! The gossip encryption keys.

use std::collections::BTreeMap;

use hyper::Method;
use serde::Deserialize;
use serde_json::json;

use super::Request;

const PATH: &str = "/v1/operator/keyring";

/// The keyring of one gossip pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Keyring {
    /// Whether this is the WAN pool.
    #[serde(rename = "WAN")]
    pub wan: bool,
    /// Datacenter of the pool.
    pub datacenter: String,
    /// Number of members that have each key.
    pub keys: BTreeMap<String, u64>,
    /// Number of members that encrypt with each key.
    pub primary_keys: BTreeMap<String, u64>,
    /// Number of members in the pool.
    pub num_nodes: u64,
}

/// Lists the keyrings of all pools.
pub fn list() -> Request<Vec<Keyring>> {
    Request::get(PATH)
}

/// Lists the keyring of this datacenter's LAN pool only.
pub fn list_local() -> Request<Vec<Keyring>> {
    list().param("local-only", "true")
}

/// Adds a key on all members.
pub fn install(key: &str) -> Request {
    change(Method::POST, key)
}

/// Makes all members encrypt with an installed key.
pub fn use_key(key: &str) -> Request {
    change(Method::PUT, key)
}

/// Removes a key from all members.
pub fn remove(key: &str) -> Request {
    change(Method::DELETE, key)
}

fn change(method: Method, key: &str) -> Request {
    Request::new(method, PATH).with_json(&json!({ "Key": key }))
}
