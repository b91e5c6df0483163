//! User events.

use bytes::Bytes;
use serde_json::Value;

use super::{Created, Request, escape_path};

/// Fires an event. The parameters `node`, `service` and `tag` select the receivers.
pub fn fire(name: &str, payload: impl Into<Bytes>) -> Request<Created> {
    Request::put(format!("/v1/event/fire/{}", escape_path(name))).with_body(payload)
}

/// Lists the events that the agent has received most recently. The parameter `name` selects events by name.
pub fn list() -> Request<Value> {
    Request::get("/v1/event/list")
}
