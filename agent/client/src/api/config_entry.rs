//! Config entries. Their fields depend on the kind, so they are JSON values.

use bytes::Bytes;
use serde_json::Value;

use super::{Request, escape_path};

/// Lists the entries of a kind.
pub fn list(kind: &str) -> Request<Vec<Value>> {
    Request::get(path(kind))
}

/// Reads an entry. The response is 404 if it does not exist.
pub fn read(kind: &str, name: &str) -> Request<Value> {
    read_by_key(&format!("{kind}/{name}"))
}

/// Like [`read`], for a key of the form `KIND/NAME`.
pub fn read_by_key(key: &str) -> Request<Value> {
    Request::get(path(key))
}

/// Creates or replaces the entry with this JSON. The response is `false` if a check-and-set failed.
pub fn write(entry: impl Into<Bytes>) -> Request<bool> {
    Request::put("/v1/config").with_body(entry)
}

/// Deletes an entry. The response is a boolean only if the request is a check-and-set.
pub fn delete(kind: &str, name: &str) -> Request<bool> {
    delete_by_key(&format!("{kind}/{name}"))
}

/// Like [`delete`], for a key of the form `KIND/NAME`.
pub fn delete_by_key(key: &str) -> Request<bool> {
    Request::delete(path(key))
}

/// Lists the services that the entry `exported-services` names, with their consumers.
pub fn exported_services() -> Request<Vec<Value>> {
    Request::get("/v1/exported-services")
}

fn path(key: &str) -> String {
    format!("/v1/config/{}", escape_path(key))
}
