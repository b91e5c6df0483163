//! `agent reload`: triggers an agent to reload its configuration.

use clap::Args;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io};
use agent_client::api;

/// Triggers an agent to reload its configuration files, like SIGHUP.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let response = client.execute(&api::agent::reload()).await;
    let response = response.map_err(Failure::because("Error reloading"))?;
    io.warn_of(&response);
    writeln!(io.out, "Configuration reload triggered")?;
    Ok(0)
}
