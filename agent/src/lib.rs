//! The Consul-compatible agent: consensus, gossip, state, HTTP API and command line.
//!
//! One process is either a *server*, which takes part in Raft and holds the state, or a *client*, which only
//! gossips and forwards. This crate has `main` and the daemon; `docs/internals/architecture.md` lists the others.
//!
//! May use every group of `agent/`.

pub mod cli;
mod daemon;

use agent_types::version::{AGENT_VERSION, PRODUCT, VERSION};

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

/// `User-Agent` of requests to watch handlers.
const USER_AGENT: &str = concat!("consulcluster/", env!("CARGO_PKG_VERSION"));
