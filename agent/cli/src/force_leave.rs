//! `agent force-leave`: forces a failed member into the left state.

use clap::Args;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io, flags};

/// Forces a failed member into the left state, so that other members stop trying to reconnect to it.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Remove the member from the member list immediately
    #[arg(long)]
    prune: Option<bool>,
    /// Select a server in the WAN pool; its name is NODE.DATACENTER
    #[arg(long)]
    wan: Option<bool>,
    /// Name of the node
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let [node] = &flags.nodes[..] else {
        return Err(Failure::Usage(
            "A single node name must be specified to force leave.".into(),
        ));
    };
    let client = flags.api.client(io)?;
    let prune = flags::on(flags.prune);
    let done = if flags::on(flags.wan) {
        client.force_leave_wan(node, prune).await
    } else {
        client.force_leave(node, prune).await
    };
    done.map_err(Failure::because("Error force leaving"))?;
    Ok(0)
}
