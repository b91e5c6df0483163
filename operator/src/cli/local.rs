//! `operator local`: a ConsulCluster as local processes.

mod advice;
mod copy;
mod destroy;
mod down;
mod hints;
mod locate;
mod preflight;
mod progress;
mod snapshot;
mod status;
mod up;

use std::path::PathBuf;

use clap::Subcommand;

/// Sub-commands of `operator local`.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Start a cluster and reconcile it with its manifest until interrupted
    Up(up::Args),
    /// Show the state of a cluster, its processes and its problems; as a table, exits with 2 if it is stalled or stopped
    Status(status::Args),
    /// Save a snapshot of a running cluster to a file
    Snapshot(snapshot::Args),
    /// Stop the agents of a cluster and keep their data
    Down(ClusterSelector),
    /// Stop the agents of a cluster and delete their data
    Destroy(destroy::Args),
}

/// Selects a local cluster.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ClusterSelector {
    /// Name of the cluster; optional if there is only one
    name: Option<String>,
    /// Directory of the cluster [default: .consulcluster/NAME]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// Runs one sub-command.
pub(super) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Up(args) => up::run(args).await,
        Command::Status(args) => status::run(&args).await,
        Command::Snapshot(args) => snapshot::run(&args).await,
        Command::Down(selector) => down::run(&selector).await,
        Command::Destroy(args) => destroy::run(&args).await,
    }
}
