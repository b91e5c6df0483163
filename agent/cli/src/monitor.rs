//! `agent monitor`: streams the log of an agent.

use clap::Args;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io};
use agent_client::api;

/// Streams the log of an agent until the agent stops or Ctrl-C is pressed.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Minimum level of the messages: trace, debug, info, warn or error
    #[arg(long, default_value = "INFO")]
    log_level: String,
    /// Print messages as JSON
    #[arg(long)]
    log_json: Option<bool>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let json = (flags.log_json == Some(true)).then_some(("logjson", Some("true")));
    let request = api::agent::monitor(&flags.log_level).params(json);
    let mut stream = client
        .follow(&request)
        .await
        .map_err(Failure::because("Error starting monitor"))?;
    let interrupted = tokio::signal::ctrl_c();
    tokio::pin!(interrupted);
    loop {
        let chunk = tokio::select! {
            _ = &mut interrupted => return Ok(0),
            chunk = stream.chunk() => chunk.map_err(Failure::because("Remote side ended the monitor"))?,
        };
        let Some(chunk) = chunk else {
            return Err(Failure::Message("Remote side ended the monitor! This usually means that the remote side has exited or crashed.".into()));
        };
        io.out.write_all(&chunk)?;
        io.out.flush()?;
    }
}
