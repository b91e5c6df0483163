//! The Consul-compatible agent: consensus, gossip, state, HTTP API and command line.
//!
//! One process is either a *server*, which takes part in Raft and holds the state, or a *client*, which only
//! gossips and forwards. This crate has the daemon, DNS and gRPC; `docs/internals/architecture.md` lists the others.

pub mod cli;
mod daemon;
pub mod dns;
mod grpc;
mod mesh;

// Re-exports of the lower-level crates, under their public paths.
pub use agent_acl as acl;
pub use agent_ca as ca;
pub use agent_client as client;
pub use agent_config as config;
pub use agent_config::{service_definition, sockaddr, watch};
pub use agent_http as http;
pub use agent_leader as leader;
pub use agent_local as local;
pub use agent_log as log;
pub use agent_metrics as metrics;
pub use agent_node as node;
pub use agent_node::{prepared, recent_events as events};
pub use agent_rpc as rpc;
pub use agent_tls as tls;
pub use agent_types::version::{AGENT_VERSION, BUILD, PRODUCT, VERSION};

/// Source revision, from git or from `AGENT_REVISION` at build time. Empty if neither is available.
pub const REVISION: &str = match option_env!("AGENT_REVISION") {
    Some(revision) => revision,
    None => "",
};

/// Date of the built commit in RFC 3339 format, unless `AGENT_BUILD_DATE` overrides it at compile time. The epoch if
/// neither is known.
pub const BUILD_DATE: &str = match option_env!("AGENT_BUILD_DATE") {
    Some(date) => date,
    None => agent_types::version::UNKNOWN_BUILD_DATE,
};

/// `User-Agent` of requests to S3 and to watch handlers.
const USER_AGENT: &str = concat!("consulcluster/", env!("CARGO_PKG_VERSION"));
