//! `agent operator raft remove-peer`.

use clap::Args;

use crate::api::{ApiFlags, IgnoredStale};
use crate::help::CONNECTION;
use crate::ignored::{self, Rule};
use crate::{CommandResult, Failure, Io, Line};

/// Removes a Raft peer that failed permanently and was not removed by autopilot.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    #[command(flatten)]
    _stale: IgnoredStale,
    /// RPC address of the peer: IP:PORT
    #[arg(long, default_value = "")]
    address: String,
    /// Node ID of the peer
    #[arg(long, default_value = "")]
    id: String,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    let Flags {
        api,
        datacenter,
        _stale,
        address,
        id,
    } = flags;
    let failed = "Error removing peer";
    let (kind, name) = match (address.as_str(), id.as_str()) {
        ("", "") => {
            let text = format!("{failed}: an address or id is required for the peer to remove");
            return Err(Failure::Message(text));
        }
        (address, "") => ("address", address),
        ("", id) => ("id", id),
        _ => {
            return Err(Failure::Message(format!(
                "{failed}: cannot give both an address and id"
            )));
        }
    };
    let client = api.client(io)?.in_datacenter(datacenter.as_deref());
    let removed = match kind {
        "address" => client.raft_remove_peer_by_address(name).await,
        _ => client.raft_remove_peer_by_id(name).await,
    };
    removed.map_err(Failure::because(failed))?;
    writeln!(io.out, "Removed peer with {kind} {name:?}")?;
    Ok(0)
}
