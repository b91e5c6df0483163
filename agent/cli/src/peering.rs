//! `agent peering`: there is no peering of clusters, so changes are refused. The list is empty, unless the agent is Consul's.

use clap::{Args, Subcommand};
use serde_json::Value;

use super::api::ApiFlags;
use super::status::Format;
use super::verb::{self, Uses as _};
use super::{CommandResult, Failure, Io, Line, table, unsupported};
use agent_client::api;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Not supported: deletes a peering
    #[command(uses = "name")]
    Delete(Flags),
    /// Not supported: establishes a peering with the token of another cluster
    #[command(uses = "name meta peering-token")]
    Establish(Flags),
    /// Not supported: generates a peering token for another cluster
    #[command(uses = "name meta server-external-addresses format")]
    GenerateToken(Flags),
    /// Lists the peerings, which only Consul has
    #[command(uses = "format")]
    List(Flags),
    /// Shows a peering, which only Consul has
    #[command(uses = "name format")]
    Read(Flags),
}

// The flags that Consul's sub-commands take. This is not a doc comment, because clap would use that as the command's help.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Pretty)]
    format: Format,
    /// Name of the peering
    #[arg(long, default_value = "")]
    name: String,
    /// Metadata of the peering: KEY=VALUE; may be repeated
    #[arg(long = "meta", value_name = "META")]
    _meta: Vec<String>,
    /// Peering token that the other cluster generated
    #[arg(long = "peering-token", value_name = "TOKEN")]
    _peering_token: Option<String>,
    /// Addresses at which the other cluster reaches this one's servers
    #[arg(long = "server-external-addresses", value_name = "ADDRESSES")]
    _server_external_addresses: Option<String>,
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    verb::check(line, "", io)?;

    match command {
        Command::List(flags) => {
            let peerings = list(&flags, io).await?;
            match flags.format {
                Format::Json => writeln!(io.out, "{:#}", Value::Array(peerings))?,
                Format::Pretty if peerings.is_empty() => {
                    writeln!(io.out, "There are no peering connections.")?
                }
                Format::Pretty => write!(io.out, "{}", states(&peerings))?,
            }
            Ok(0)
        }
        Command::Read(flags) => {
            let name = name(&flags)?;
            let peerings = list(&flags, io).await?;
            let Some(peering) = peerings.into_iter().find(|peering| peering["Name"] == name) else {
                return Err(Failure::Message(format!(
                    "No peering with name {name} found."
                )));
            };
            match flags.format {
                Format::Json => writeln!(io.out, "{peering:#}")?,
                Format::Pretty => write!(io.out, "{}", states(&[peering]))?,
            }
            Ok(0)
        }
        Command::Delete(flags) | Command::Establish(flags) | Command::GenerateToken(flags) => {
            name(&flags)?;
            Err(unsupported::peering())
        }
    }
}

async fn list(flags: &Flags, io: &mut Io<'_>) -> Result<Vec<Value>, Failure> {
    let found = flags.api.client(io)?.send(&api::peering::list()).await;
    found.map_err(Failure::because("Error listing peerings"))
}

/// A table of the peerings' names and states.
fn states(peerings: &[Value]) -> String {
    let columns = ["Name", "State"];
    let mut rows = vec![table::row(columns)];
    for peering in peerings {
        rows.push(table::row(
            columns.map(|key| peering[key].as_str().unwrap_or_default()),
        ));
    }
    table::print(&rows)
}

fn name(flags: &Flags) -> Result<&str, Failure> {
    if flags.name.is_empty() {
        return Err(Failure::Message("Missing the required -name flag".into()));
    }
    Ok(&flags.name)
}
