//! The node of this project: consensus, gossip, state, HTTP API and command line.
//!
//! One process is either a *server*, which takes part in Raft and holds the state, or a *client*, which only
//! gossips and forwards. The modules are in reading order; `docs/internals/architecture.md` draws them.

// From the command line to a running agent.
pub mod cli;
pub mod config;
mod daemon;

// What users call.
pub mod dns;
mod grpc;
pub mod http;
mod mesh;

// The node behind both, and the requests between nodes.
pub mod node;
pub mod rpc;

// What a server decides.
mod bootstrap;
pub mod ca;
mod diagnosis;
pub mod leader;
pub mod prepared;

// What every agent does on its machine.
mod discovery;
pub mod events;
pub mod local;
pub mod service_definition;
pub mod watch;

// Shared by the above.
mod connection_limit;
mod consul_snapshot;
mod data_dir;
mod envoy_admin_log;
mod formats;
pub mod log;
pub mod metrics;
mod pod;
mod process_group;
pub mod sockaddr;
mod takeover;
pub mod tls;
mod traffic;
mod translate;

/// The HTTP client, under the path that programs know.
pub use agent_client as client;

pub use agent_types::version::{AGENT_VERSION, BUILD, PRODUCT, VERSION};
use agent_types::version::{RELEASE_TAG, UNKNOWN_BUILD_DATE};

/// Revision of the sources: from git, or what `AGENT_REVISION` said to the build. Empty where neither is known.
pub const REVISION: &str = match option_env!("AGENT_REVISION") {
    Some(revision) => revision,
    None => "",
};

/// Date of the built commit in RFC 3339 format, unless `AGENT_BUILD_DATE` overrides it at compile time. The epoch if
/// neither is known.
pub const BUILD_DATE: &str = match option_env!("AGENT_BUILD_DATE") {
    Some(date) => date,
    None => UNKNOWN_BUILD_DATE,
};

/// `User-Agent` of requests to S3 and to watch handlers.
const USER_AGENT: &str = concat!("consulcluster/", env!("CARGO_PKG_VERSION"));

/// This build, for [`cli::main`].
pub const BINARY: cli::Binary = cli::Binary {
    revision: REVISION,
    build_date: BUILD_DATE,
    daemon: run_daemon,
};

fn run_daemon(options: config::Options, io: &mut cli::Io<'_>) -> cli::CommandResult {
    daemon::run(options, io.out, io.env)
        .map_err(|error| cli::Failure::startup(&error, daemon::permission::remedy(&error)))
}
