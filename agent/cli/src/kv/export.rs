//! `agent kv export`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::Serialize;
use serde_json::ser::PrettyFormatter;

use super::{one_argument, slashes};
use crate::api::{ApiFlags, ServerFlags};
use crate::omissions::Omissions;
use crate::{CommandResult, Failure, Io};
use agent_client::api;

/// Exports all keys with a prefix as JSON, which `kv import` reads.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Prefix [default: all keys]
    #[arg(value_name = "[PREFIX]")]
    prefix: Vec<String>,
}

#[derive(Serialize)]
struct Entry {
    key: String,
    flags: u64,
    /// The value in base64.
    value: String,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let typed = one_argument(&flags.prefix)?;
    let client = flags.api.client(io)?;
    let prefix = slashes::prefix(&client, typed, &flags.server.params()).await?;
    let request = api::kv::list(prefix).params(flags.server.params());
    let mut omissions = Omissions::default();
    let pairs = omissions.read_list(&client, &request).await;
    let pairs = pairs.map_err(Failure::because("Error querying Consul agent"))?;
    let held = pairs.iter().filter(|pair| pair.session.is_some());
    omissions.add_copied_locks(held.map(|pair| &pair.key));
    omissions.warn(io);
    let entries: Vec<Entry> = pairs
        .into_iter()
        .map(|pair| Entry {
            key: pair.key,
            flags: pair.flags,
            value: STANDARD.encode(&pair.value),
        })
        .collect();
    let mut text = Vec::new();
    let formatter = PrettyFormatter::with_indent(b"\t");
    let mut serializer = serde_json::Serializer::with_formatter(&mut text, formatter);
    let written = entries.serialize(&mut serializer);
    written.map_err(Failure::because("Error exporting KV data"))?;
    text.push(b'\n');
    io.out.write_all(&text)?;
    Ok(0)
}
