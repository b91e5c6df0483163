//! `agent join`: joins an agent to a cluster.

use clap::Args;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io, flags};
use agent_config::discovery;

/// Joins an agent to the cluster of the given members.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Join a server to the WAN pool, which contains the servers of all datacenters
    #[arg(long)]
    wan: Option<bool>,
    /// With -wan: replace this datacenter's replicated ACLs, config entries and CA by those of a rebuilt primary
    #[arg(long)]
    accept_primary: Option<bool>,
    /// Addresses of members: HOST or HOST:PORT
    #[arg(value_name = "ADDRESS...")]
    addresses: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    if flags.addresses.is_empty() {
        return Err(Failure::Usage(
            "At least one address to join must be specified.".into(),
        ));
    }
    if flags::on(flags.accept_primary) && !flags::on(flags.wan) {
        return Err(Failure::Usage("-accept-primary requires -wan.".into()));
    }
    let client = flags.api.client(io)?;
    let mut joined = 0;
    for address in &flags.addresses {
        // Do not send provider arguments: they may contain secrets, which the agent could log.
        if let Err(why) = discovery::check_address(address) {
            io.fail(format!("Error joining: {why}"));
            continue;
        }
        let done = if !flags::on(flags.wan) {
            client.join(address).await
        } else if flags::on(flags.accept_primary) {
            client.join_new_primary(address).await
        } else {
            client.join_wan(address).await
        };
        match done {
            Ok(()) => joined += 1,
            Err(e) => {
                io.fail(format!("Error joining address '{address}': {e}"));
            }
        }
    }
    if joined == 0 {
        return Err(Failure::Message("Failed to join any nodes.".into()));
    }
    writeln!(
        io.out,
        "Successfully joined cluster by contacting {joined} nodes."
    )?;
    Ok(0)
}
