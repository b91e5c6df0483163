//! `agent operator raft transfer-leader`.

use clap::Args;

use crate::api::{ApiFlags, IgnoredStale};
use crate::help::CONNECTION;
use crate::ignored::{self, Rule};
use crate::{CommandResult, Failure, Io, Line, escape};
use agent_client::{RaftConfiguration, api};

/// Transfers Raft leadership to the server with -id, or else to the most up-to-date follower.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    #[command(flatten)]
    _stale: IgnoredStale,
    /// Node ID of the new leader
    #[arg(long)]
    id: Option<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    let client = flags.api.client(io)?;
    let client = client.in_datacenter(flags.datacenter.as_deref());
    let id = flags.id.as_deref().filter(|id| !id.is_empty());
    client
        .raft_transfer_leader(id)
        .await
        .map_err(Failure::because("Error transferring leadership"))?;
    writeln!(io.out, "Success")?;
    // Print the new leader to stderr, because scripts expect Consul's exact output on stdout.
    let configuration = client.send(&api::raft::configuration()).await;
    if let Ok(RaftConfiguration { servers, .. }) = configuration
        && let Some(leader) = servers.iter().find(|server| server.leader)
    {
        writeln!(io.err, "{} is the leader.", escape::line(&leader.node))?;
    }
    Ok(0)
}
