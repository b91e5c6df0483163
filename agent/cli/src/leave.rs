//! `agent leave`: makes an agent leave the cluster gracefully and shut down.

use clap::Args;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io};

/// Makes an agent leave the cluster gracefully and shut down. Returns when the leave is complete.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Leave only if the agent has this node name
    #[arg(long)]
    node: Option<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    if let Some(wanted) = &flags.node {
        let own = client.self_().await;
        let own = own.map_err(Failure::because("Error querying the agent"))?;
        check_node(&own.config.node_name, wanted)?;
    }
    client
        .leave()
        .await
        .map_err(Failure::because("Error leaving"))?;
    writeln!(io.out, "Graceful leave complete")?;
    Ok(0)
}

/// Fails if the agent's node name is not the one that the user gave, so that the wrong agent is not stopped.
pub(super) fn check_node(node: &str, wanted: &str) -> Result<(), Failure> {
    if node == wanted {
        return Ok(());
    }
    let text = format!("This agent is {node}, not {wanted}: run the command on {wanted}");
    Err(Failure::Message(text))
}
