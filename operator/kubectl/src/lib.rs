//! The kubectl plugin `kubectl consulcluster`, which is also `operator kubectl`.
//!
//! It uses the credentials of the user, not those of the operator, so it can do no more than the
//! user can.
//!
//! May use `operator-kube` and the operator's pure crates, but nothing that needs Linux, because it also runs on macOS.
//! Of the agent, it may use the groups from `host` down.

mod access;
pub mod completion;
mod dns;
mod edit;
mod federation_secret;
mod join_config;
mod list_snapshots;
mod operator_lease;
mod output;
pub mod program;
mod read;
mod remove_datacenter;
mod report;
mod restarts;
mod servers;
mod snapshot;
mod spread;
mod status_text;
mod ui;

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand};
use kube::Config;
use kube::config::KubeConfigOptions;

use operator_kube::client;
pub use output::{message, print};
pub use servers::{ReplaceArgs, replace_server};
pub use spread::{SpreadArgs, spread_servers};

/// Kubernetes context and namespace.
#[derive(Debug, Clone, ClapArgs)]
struct KubeArgs {
    /// Namespace of the cluster [default: the namespace of the context]
    #[arg(long, short, global = true)]
    namespace: Option<String>,
    /// Context of the kubeconfig [default: the current context]
    #[arg(long, global = true)]
    context: Option<String>,
}

/// Arguments of `operator kubectl`.
#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    kube_args: KubeArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, ClapArgs)]
struct ClusterArg {
    /// Name of the ConsulCluster; optional if the namespace has only one
    cluster: Option<String>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show servers, Raft roles, log indexes, the leader and the current step
    Status {
        /// Name of the ConsulCluster; optional if the namespace has only one
        cluster: Option<String>,
        /// Keep running and print the status whenever it changes
        #[arg(long, short)]
        watch: bool,
    },
    /// Show the Events of the bootstrap in order
    BootstrapLog(ClusterArg),
    /// Print the logs of the servers
    Logs(read::LogArgs),
    /// Open the web interface of a cluster in the browser
    Ui(ui::UiArgs),
    /// Print the CoreDNS block that forwards the cluster's domain to its servers
    Dns(ClusterArg),
    /// Print a script that configures an agent on a virtual machine to join the cluster
    JoinConfig(join_config::JoinArgs),
    /// Print the Secret with which a secondary datacenter joins this primary one
    FederationSecret(federation_secret::ExportArgs),
    /// Remove a deleted secondary datacenter from this primary one: its servers, tokens and CA
    RemoveDatacenter(remove_datacenter::RemoveArgs),
    /// Collect objects, logs and API responses of the servers into a support bundle, without
    /// secrets
    Report(report::ReportArgs),
    /// Take a snapshot now and wait until it is verified
    Snapshot(snapshot::SnapshotArgs),
    /// List the snapshots in a bucket or on a volume claim, even if their cluster is gone
    ListSnapshots(Box<list_snapshots::ListArgs>),
    /// Create a key pair for snapshots: write the private key to a file, and print the public key
    Keygen {
        /// New file for the private key
        file: PathBuf,
    },
    /// Restart the servers one at a time
    Restart(ClusterArg),
    /// Try a change again that has not reached all agents
    Retry(ClusterArg),
    /// Transfer the leadership to another server
    TransferLeader(servers::TransferArgs),
    /// Restart one server, optionally with an empty volume, if the others keep a quorum
    Replace(servers::ReplaceArgs),
    /// Move servers, one at a time, until no node holds a majority. A volume that cannot move is replaced
    Spread(SpreadArgs),
    /// Pause the operator for a cluster: it observes and changes nothing
    Pause(ClusterArg),
    /// Resume the operator for a cluster
    Resume(ClusterArg),
    /// Stop all agents of a cluster and keep their data
    Hibernate(ClusterArg),
    /// Start a hibernated cluster again
    Wake(ClusterArg),
}

/// Runs one sub-command.
pub async fn run(args: Args) -> anyhow::Result<()> {
    // A key pair needs no kubeconfig.
    if let Command::Keygen { file } = &args.command {
        return snapshot::keygen(file);
    }

    let KubeArgs { namespace, context } = args.kube_args;
    let options = KubeConfigOptions {
        context: context.clone(),
        ..KubeConfigOptions::default()
    };
    let config = match context {
        Some(_) => Config::from_kubeconfig(&options).await?,
        None => Config::infer().await?,
    };
    let context = read::KubeContext {
        namespace: namespace.unwrap_or_else(|| config.default_namespace.clone()),
        client: client::for_commands(config)?,
        name: context,
    };
    match args.command {
        Command::Status { cluster, watch } => {
            read::status(&context, cluster.as_deref(), watch).await
        }
        Command::BootstrapLog(arg) => read::bootstrap_log(&context, arg.cluster.as_deref()).await,
        Command::Logs(args) => read::logs(&context, &args).await,
        Command::Ui(args) => ui::run(&context, &args).await,
        Command::Dns(arg) => dns::run(&context, arg.cluster.as_deref()).await,
        Command::JoinConfig(args) => join_config::run(&context, &args).await,
        Command::FederationSecret(args) => federation_secret::run(&context, &args).await,
        Command::RemoveDatacenter(args) => remove_datacenter::run(&context, &args).await,
        Command::TransferLeader(args) => servers::transfer_leader(&context, &args).await,
        Command::Replace(args) => servers::replace(&context, &args).await,
        Command::Spread(args) => spread_servers(context.client, &context.namespace, &args).await,
        Command::Report(args) => report::run(&context, &args).await,
        Command::Snapshot(args) => snapshot::take(&context, &args).await,
        Command::ListSnapshots(args) => list_snapshots::run(&context, &args).await,
        Command::Keygen { .. } => unreachable!("handled before connecting"),
        Command::Restart(arg) => edit::restart(&context, arg.cluster.as_deref()).await,
        Command::Retry(arg) => edit::retry(&context, arg.cluster.as_deref()).await,
        Command::Pause(arg) => edit::pause(&context, arg.cluster.as_deref(), true).await,
        Command::Resume(arg) => edit::pause(&context, arg.cluster.as_deref(), false).await,
        Command::Hibernate(arg) => edit::hibernate(&context, arg.cluster.as_deref(), true).await,
        Command::Wake(arg) => edit::hibernate(&context, arg.cluster.as_deref(), false).await,
    }
}
