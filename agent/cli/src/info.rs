//! `agent info`: runtime information about an agent.

use clap::Args;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io, escape};

/// Prints runtime information about an agent, grouped by subsystem.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let stats = client
        .stats()
        .await
        .map_err(Failure::because("Error querying agent"))?;
    for (block, values) in stats {
        writeln!(io.out, "{block}:")?;
        for (key, value) in values {
            writeln!(io.out, "\t{key} = {}", escape::line(&value))?;
        }
    }
    Ok(0)
}
