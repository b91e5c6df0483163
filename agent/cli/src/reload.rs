//! `agent reload`: triggers an agent to reload its configuration.

use bytes::Bytes;
use clap::Parser;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io, flags};
use agent_client::Response;

/// Triggers an agent to reload its configuration files, like SIGHUP.
#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    api: ApiFlags,
}

/// Runs the command.
pub(super) async fn run(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let flags: Flags = flags::parse("reload", args)?;
    let client = flags.api.client(io)?;
    let response = client.put("/v1/agent/reload", Bytes::new()).await;
    let response = response
        .and_then(Response::success)
        .map_err(Failure::because("Error reloading"))?;
    io.warn_of(&response);
    writeln!(io.out, "Configuration reload triggered")?;
    Ok(0)
}
