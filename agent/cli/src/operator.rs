//! `agent operator`: Raft peers, autopilot and usage.

use clap::Subcommand;

use super::help::Example as _;
use super::{CommandResult, Io, Line, unsupported};

mod autopilot;
mod limit;
mod list_peers;
mod recover;
mod remove_peer;
mod server_directory;
mod set_aside;
mod state_usage;
mod transfer_leader;
mod usage;
mod verify;

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Not supported: a feature of Consul Enterprise
    #[command(hide = true)]
    Area(unsupported::Arguments),
    /// Manages autopilot, which monitors and removes servers
    #[command(subcommand, example = "operator autopilot state")]
    Autopilot(AutopilotCommand),
    /// Not supported: a feature of Consul Enterprise
    #[command(hide = true)]
    License(unsupported::Arguments),
    /// Limits the requests of one token or address
    #[command(example = "operator limit -address=10.0.0.7 -rate=50")]
    #[command(example = "operator limit -address=10.0.0.7 -remove")]
    Limit(limit::Flags),
    /// Manages the peers of the Raft cluster
    #[command(subcommand, example = "operator raft list-peers")]
    Raft(RaftCommand),
    /// Shows how many service instances there are, and the size of the state
    #[command(subcommand, example = "operator usage state")]
    Usage(UsageCommand),
    /// Not supported: a feature of Consul Enterprise
    #[command(hide = true)]
    Utilization(unsupported::Arguments),
}

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum RaftCommand {
    /// Lists the Raft peers
    #[command(example = "operator raft list-peers -stale")]
    ListPeers(list_peers::Flags),
    /// Recovers from a lost quorum: compares the logs of the remaining servers and writes peers.json
    #[command(example = "operator raft recover -dry-run")]
    Recover(recover::Flags),
    /// Removes a Raft peer
    #[command(example = "operator raft remove-peer -address=10.0.0.3:8300")]
    RemovePeer(remove_peer::Flags),
    /// Stops the local server and moves its Raft data aside, so that it can join as a new server
    #[command(example = "operator raft set-aside -node=server-3")]
    SetAside(set_aside::Flags),
    /// Transfers Raft leadership to another server
    #[command(example = "operator raft transfer-leader")]
    TransferLeader(transfer_leader::Flags),
    /// Compares the state of all servers
    #[command(example = "operator raft verify")]
    Verify(verify::Flags),
}

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum AutopilotCommand {
    /// Prints the autopilot configuration
    #[command(example = "operator autopilot get-config")]
    GetConfig(autopilot::GetFlags),
    /// Changes the autopilot configuration
    #[command(example = "operator autopilot set-config -min-quorum=3")]
    SetConfig(autopilot::SetFlags),
    /// Prints the health of the servers
    #[command(example = "operator autopilot state -format=json")]
    State(autopilot::StateFlags),
}

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum UsageCommand {
    /// Prints the number of service instances
    #[command(example = "operator usage instances -all-datacenters")]
    Instances(usage::Flags),
    /// Prints the size of the state, its quota and its largest parts
    #[command(example = "operator usage state")]
    State(state_usage::Flags),
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::Autopilot(command) => run_autopilot(command, line, io).await,
        Command::Raft(command) => run_raft(command, line, io).await,
        Command::Limit(flags) => limit::run(flags, io).await,
        Command::Usage(UsageCommand::Instances(flags)) => usage::run(flags, io).await,
        Command::Usage(UsageCommand::State(flags)) => state_usage::run(flags, io).await,
        Command::Area(_) => Err(unsupported::enterprise("operator area")),
        Command::License(_) => Err(unsupported::enterprise("operator license")),
        Command::Utilization(_) => Err(unsupported::enterprise("operator utilization")),
    }
}

async fn run_raft(command: RaftCommand, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        RaftCommand::ListPeers(flags) => list_peers::run(flags, io).await,
        RaftCommand::Recover(flags) => recover::run(flags, line, io).await,
        RaftCommand::SetAside(flags) => set_aside::run(flags, line, io).await,
        RaftCommand::RemovePeer(flags) => remove_peer::run(flags, line, io).await,
        RaftCommand::TransferLeader(flags) => transfer_leader::run(flags, line, io).await,
        RaftCommand::Verify(flags) => verify::run(flags, io).await,
    }
}

async fn run_autopilot(
    command: AutopilotCommand,
    line: &Line<'_>,
    io: &mut Io<'_>,
) -> CommandResult {
    match command {
        AutopilotCommand::GetConfig(flags) => autopilot::get(flags, io).await,
        AutopilotCommand::SetConfig(flags) => autopilot::set(flags, line, io).await,
        AutopilotCommand::State(flags) => autopilot::state(flags, io).await,
    }
}
