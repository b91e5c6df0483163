//! The HTTP API under `/v1`, with Consul's paths, status codes, headers and messages.
//!
//! To add a route:
//! 1. `server/route.rs`: add its path and methods to the table, and a variant to the enum of its family. Its query
//!    parameters go into `server/parameters.rs`.
//! 2. `server/authorization.rs`: declare where the route is authorized. If this agent checks it, name the permission there.
//!    A route that reads or changes the cluster's state is `CheckedByServer`: its permission belongs to the query or
//!    command that it sends, in `agent/acl/src/query_permissions.rs` and `command_permissions.rs`.
//! 3. `server/dispatch.rs`: call its handler from the function of its family.
//! 4. Write the handler in the file of the family, such as `endpoints/catalog.rs`, and its test in `tests/`.
//! 5. Add a row to the table of permissions in `tests/access/requests.txt`, and one to the compatibility table in
//!    `tests/clients/compatibility/http.rs`.
//!
//! The API uses the rest of the node only through [`Api`]. It has no router library, because Consul matches the decoded
//! path, answers a wrong method with its own body and `Allow` header, and labels metrics with the endpoint's pattern.
//! HTTP/1 is implemented in `server/http1.rs`, which explains why. Paths outside the API belong to the web UI, in `pages.rs`.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests choose their permissions")
)]

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;

use agent_log::audit::AuditLog;

mod blocking;
mod compact_json;
mod endpoints;
mod error;
mod json;
mod key_names;
mod key_slashes;
mod list;
mod near_sort;
mod pages;
mod render;
mod request;
mod response;
mod result_filter;
mod server;
mod settings;
mod sharing;

#[cfg(test)]
mod tests;

pub use agent_env::InProcess;
pub use endpoints::host::process as process_gauges;
use server::Context;
pub use server::listen::{BindError, UnixSocket, bind};
pub use server::route::{endpoint_of, endpoints};
pub use server::{Context as Server, Parts};
pub use settings::debug_config;
pub use settings::{Build, Settings};

/// The API's interface to the process that runs the node.
pub trait Process: Send + Sync {
    /// Subscribes to log lines of this level and above, each with its newline. Dropping the stream ends the
    /// subscription.
    fn follow_log(&self, level: tracing::Level, json: bool) -> BoxStream<'static, Bytes>;

    /// Reloads the configuration files, and applies the settings that can change at run time.
    ///
    /// # Errors
    /// The files are invalid. The configuration is then left unchanged.
    fn reload(&self) -> Result<(), Box<dyn std::error::Error>>;

    /// The changed settings that the last reload could not apply.
    fn pending_restart(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// Counts the TLS changes that require clients to reconnect. A connection opened before such a change is closed after its
    /// next response.
    fn tls_changes(&self) -> u64 {
        0
    }

    /// The dashboards to which the web interface links: `ui_config.dashboard_url_templates` after the last reload.
    fn dashboards(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// The audit log, if it is enabled.
    fn audit_log(&self) -> Option<Arc<AuditLog>> {
        None
    }

    /// `DebugConfig` of `/v1/agent/self`: the configuration in use, without secrets.
    fn debug_config(&self, settings: &Settings) -> serde_json::Value;
}
