//! Sessions, which hold locks.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{Created, Request, escape_segment};

/// The fields of a session that this project uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Session {
    /// Session ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name that the creator chose.
    pub name: String,
}

/// What happens to the locked keys when a session ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Behavior {
    /// The locks are released.
    Release,
    /// The keys are deleted.
    Delete,
}

/// A session to create. Fields that are not set have the server's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct NewSession(Map<String, Value>);

impl NewSession {
    /// A session with this name.
    pub fn named(name: &str) -> Self {
        Self(Map::new()).with("Name", json!(name))
    }

    /// Sets the node; `None` for the agent's own.
    pub fn node(self, node: Option<&str>) -> Self {
        self.with("Node", json!(node))
    }

    /// Sets the TTL, as a Go duration such as `15s`.
    pub fn ttl(self, ttl: &str) -> Self {
        self.with("TTL", json!(ttl))
    }

    /// Sets what happens to the locked keys when the session ends.
    pub fn behavior(self, behavior: Behavior) -> Self {
        self.with("Behavior", json!(behavior))
    }

    /// Sends an empty `NodeChecks`, so that no node check invalidates the session.
    pub fn without_node_checks(self) -> Self {
        self.with("NodeChecks", json!([]))
    }

    /// Sends an empty `Checks`, the older form of `NodeChecks`.
    pub fn without_checks(self) -> Self {
        self.with("Checks", json!([]))
    }

    fn with(mut self, field: &str, value: Value) -> Self {
        self.0.insert(field.to_owned(), value);
        self
    }
}

/// Creates a session.
pub fn create(session: &NewSession) -> Request<Created> {
    Request::put("/v1/session/create").with_json(&session.0)
}

/// Restarts the TTL of a session. The response is 404 if the session has ended.
pub fn renew(id: &str) -> Request {
    Request::put(format!("/v1/session/renew/{}", escape_segment(id)))
}

/// Ends a session.
pub fn destroy(id: &str) -> Request {
    Request::put(format!("/v1/session/destroy/{}", escape_segment(id)))
}

/// Lists all sessions.
pub fn list() -> Request<Vec<Session>> {
    Request::get("/v1/session/list")
}

/// Lists the sessions of a node.
pub fn on_node(node: &str) -> Request<Vec<Session>> {
    Request::get(format!("/v1/session/node/{}", escape_segment(node)))
}
