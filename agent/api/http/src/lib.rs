//! The HTTP API under `/v1`, with Consul's paths, status codes, headers and messages.
//!
//! To add an endpoint, write its handler and its row ([`Endpoint`]) in the file of its family, such as `endpoints/catalog.rs`.
//! If it reads or changes the cluster's state, its permission belongs to the query or command that it sends, in `agent_acl`.
//! Tests then ask for a request in `tests/access/requests.txt`, and for a comparison with Consul in
//! `tests/clients/compatibility/http.rs`.
//!
//! `server/dispatch.rs` takes a request to its handler. There is no router library, because Consul matches the decoded path,
//! answers a wrong method with its own body and `Allow` header, and labels metrics with the endpoint's path.
//! HTTP/1 is implemented in `server/http1.rs`, which explains why. Paths outside the API belong to the web UI, in `pages.rs`.
//!
//! May use the group `api` and those below it: `node`, `from-consul`, `host`, `cluster`, `data`, `client`, `base`.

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
mod context;
mod endpoint;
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
use context::Context;
pub use endpoint::{Endpoint, Permission};
pub use endpoints::host::process as process_gauges;
pub use server::listen::{BindError, UnixSocket, bind};
pub use server::route::{endpoint_of, endpoints};
pub use server::{Parts, Server};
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
