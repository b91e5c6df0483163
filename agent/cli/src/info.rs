//! `agent info`: runtime information about an agent.

use clap::Parser;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io, escape, flags};

/// Prints runtime information about an agent, grouped by subsystem.
#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    api: ApiFlags,
}

/// Runs the command.
pub(super) async fn run(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let flags: Flags = flags::parse("info", args)?;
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
