//! `agent operator usage state`: the size of the state, its quota and its largest parts.

use clap::Args;

use crate::api::ApiFlags;
use crate::help::CONNECTION;
use crate::status::Format;
use crate::table::{self, row};
use crate::{CommandResult, Failure, Io};
use agent_client::api;
use agent_rpc::StateUsage;
use agent_types::size;

/// Prints the memory that the state takes, its quota, and the largest key prefixes and services that the token may read.
/// Needs operator:read.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Pretty)]
    format: Format,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let client = flags
        .api
        .client(io)?
        .in_datacenter(flags.datacenter.as_deref());
    let usage = client.send(&api::operator::state_usage()).await;
    let usage: StateUsage =
        usage.map_err(Failure::because("Error querying the size of the state"))?;
    match flags.format {
        Format::Json => writeln!(io.out, "{:#}", serde_json::json!(usage))?,
        Format::Pretty => write!(io.out, "{}", print(&usage))?,
    }
    Ok(0)
}

fn print(usage: &StateUsage) -> String {
    let quota = usage.quota_text();
    let mut rows = Vec::new();
    for (header, sizes) in [
        (["Table", "Size"], &usage.tables),
        (["Server", "Memory"], &usage.server_memory),
    ] {
        rows.extend([Vec::new(), row(header)]);
        rows.extend(
            sizes
                .iter()
                .map(|(name, bytes)| row([name, &size::print(*bytes)])),
        );
    }
    let added = format!("Added in {} s", usage.added_within_seconds);
    for (title, count, parts) in [
        ("Key prefix", "Keys", &usage.prefixes),
        ("Service", "Instances", &usage.services),
    ] {
        if !parts.is_empty() {
            rows.extend([Vec::new(), row([title, "Size", count, &added])]);
        }
        rows.extend(parts.iter().map(|part| {
            let name = if part.name.is_empty() {
                "(none)"
            } else {
                &part.name
            };
            row([
                name,
                &size::print(part.bytes),
                &part.count.to_string(),
                &size::print(part.added_bytes),
            ])
        }));
    }
    format!(
        "State: {}\nQuota: {quota}\n{}",
        size::print(usage.bytes),
        table::print(&rows)
    )
}
