//! `agent operator`: Raft peers, autopilot and usage.

use clap::ValueEnum;

use super::{CommandResult, Failure, Io, command};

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

#[derive(Clone, Copy, ValueEnum)]
enum Command {
    /// Not supported: a feature of Consul Enterprise
    #[value(hide = true)]
    Area,
    /// Manages autopilot, which monitors and removes servers
    Autopilot,
    /// Not supported: a feature of Consul Enterprise
    #[value(hide = true)]
    License,
    /// Limits the requests of one token or address
    Limit,
    /// Manages the peers of the Raft cluster
    Raft,
    /// Shows how many service instances there are, and the size of the state
    Usage,
    /// Not supported: a feature of Consul Enterprise
    #[value(hide = true)]
    Utilization,
}

#[derive(Clone, Copy, ValueEnum)]
enum RaftCommand {
    /// Lists the Raft peers
    ListPeers,
    /// Recovers from a lost quorum: compares the logs of the remaining servers and writes peers.json
    Recover,
    /// Removes a Raft peer
    RemovePeer,
    /// Stops the local server and moves its Raft data aside, so that it can join as a new server
    SetAside,
    /// Transfers Raft leadership to another server
    TransferLeader,
    /// Compares the state of all servers
    Verify,
}

#[derive(Clone, Copy, ValueEnum)]
enum AutopilotCommand {
    /// Prints the autopilot configuration
    GetConfig,
    /// Changes the autopilot configuration
    SetConfig,
    /// Prints the health of the servers
    State,
}

#[derive(Clone, Copy, ValueEnum)]
enum UsageCommand {
    /// Prints the number of service instances
    Instances,
    /// Prints the size of the state, its quota and its largest parts
    State,
}

/// Runs the command.
pub(super) async fn run(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let (command, args) = command::parse("operator", args)?;
    match command {
        Command::Autopilot => run_autopilot(args, io).await,
        Command::Raft => run_raft(args, io).await,
        Command::Limit => limit::run(args, io).await,
        Command::Usage => match command::parse("operator usage", args)? {
            (UsageCommand::Instances, args) => usage::run(args, io).await,
            (UsageCommand::State, args) => state_usage::run(args, io).await,
        },
        Command::Area | Command::License | Command::Utilization => {
            let name = command::name(&command);
            let text = format!("operator {name} is a feature of Consul Enterprise");
            Err(Failure::Message(text))
        }
    }
}

async fn run_raft(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let (command, args) = command::parse("operator raft", args)?;
    match command {
        RaftCommand::ListPeers => list_peers::run(args, io).await,
        RaftCommand::Recover => recover::run(args, io).await,
        RaftCommand::SetAside => set_aside::run(args, io).await,
        RaftCommand::RemovePeer => remove_peer::run(args, io).await,
        RaftCommand::TransferLeader => transfer_leader::run(args, io).await,
        RaftCommand::Verify => verify::run(args, io).await,
    }
}

async fn run_autopilot(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let (command, args) = command::parse("operator autopilot", args)?;
    match command {
        AutopilotCommand::GetConfig => autopilot::get(args, io).await,
        AutopilotCommand::SetConfig => autopilot::set(args, io).await,
        AutopilotCommand::State => autopilot::state(args, io).await,
    }
}
