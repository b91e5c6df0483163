//! The node of this project: consensus, gossip, state, HTTP API and command line.
//!
//! One process is either a *server*, which takes part in Raft and holds the state, or a *client*, which only
//! gossips and forwards. Layers, each knowing only those below it, are drawn in `docs/architecture.md`.

mod bootstrap;
pub mod ca;
pub mod cli;
pub mod config;
mod connection_limit;
mod consul_snapshot;
mod data_dir;
mod discovery;
pub mod dns;
pub mod events;
mod formats;
pub mod http;
pub mod leader;
pub mod local;
pub mod log;
pub mod metrics;
pub mod node;
pub mod prepared;
mod process_group;
pub mod rate;
pub mod rpc;
pub mod service_definition;
pub mod sockaddr;
pub mod tls;
mod translate;
pub mod watch;

/// The HTTP client, under the path that programs know.
pub use agent_client as client;

/// The version of Consul whose API, flags and output this program matches, as programs that parse it expect it.
pub const VERSION: &str = "1.19.0";

/// The `build` tag of members.
pub const BUILD: &str = "1.19.0:";

/// Revision of the sources: from git, or what `AGENT_REVISION` said to the build. Empty where neither is known.
pub const REVISION: &str = match option_env!("AGENT_REVISION") {
    Some(revision) => revision,
    None => "",
};
