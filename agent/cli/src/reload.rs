//! `agent reload`: triggers an agent to reload its configuration.

use bytes::Bytes;
use clap::Args;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io};
use agent_client::Response;

/// Triggers an agent to reload its configuration files, like SIGHUP.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let response = client.put("/v1/agent/reload", Bytes::new()).await;
    let response = response
        .and_then(Response::success)
        .map_err(Failure::because("Error reloading"))?;
    io.warn_of(&response);
    writeln!(io.out, "Configuration reload triggered")?;
    Ok(0)
}
