//! `agent event`: fires a user event.

use bytes::Bytes;
use clap::Args;

use super::api::{ApiFlags, ServerFlags};
use super::ignored::{self, Rule};
use super::{CommandResult, Failure, Io, Line};
use agent_client::api;

/// Fires a user event to all nodes, or to those that match the filters.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Name of the event
    #[arg(long, default_value = "")]
    name: String,
    /// Regular expression for the names of nodes
    #[arg(long, default_value = "")]
    node: String,
    /// Regular expression for services: only nodes with a matching one
    #[arg(long, default_value = "")]
    service: String,
    /// Regular expression for tags of -service: only nodes with a matching one
    #[arg(long, default_value = "")]
    tag: String,
    /// Payload of the event
    #[arg(value_name = "[PAYLOAD]")]
    payload: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let rules = [Rule::STALE_WRITE, Rule::not_empty("-node -service -tag")];
    ignored::check(line, &rules, io)?;
    if flags.name.is_empty() {
        return Err(Failure::Usage("Event name must be specified".into()));
    }
    if flags.service.is_empty() && !flags.tag.is_empty() {
        let text = "Cannot provide tag filter without service filter";
        return Err(Failure::Usage(text.into()));
    }
    let payload = match &flags.payload[..] {
        [] => Bytes::new(),
        [payload] => Bytes::from(payload.clone()),
        more => {
            let text = format!("Too many arguments (expected 1, got {})", more.len());
            return Err(Failure::Usage(text));
        }
    };

    let mut params = flags.server.params();
    for (name, value) in [
        ("node", &flags.node),
        ("service", &flags.service),
        ("tag", &flags.tag),
    ] {
        if !value.is_empty() {
            params.push((name, Some(value)));
        }
    }
    let request = api::event::fire(&flags.name, payload).params(params);

    let client = flags.api.client(io)?;
    let fired = client.send(&request).await;
    let fired = fired.map_err(Failure::because("Error firing event"))?;
    writeln!(io.out, "Event ID: {}", fired.id)?;
    Ok(0)
}
