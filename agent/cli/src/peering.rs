//! `agent peering`: there is no peering of clusters, so the list is empty and changes are refused. No agent is queried.

use clap::{Args, Subcommand};

use super::api::ApiFlags;
use super::status::Format;
use super::{CommandResult, Failure, Io, unsupported};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Not supported: deletes a peering
    Delete(Flags),
    /// Not supported: establishes a peering with the token of another cluster
    Establish(Flags),
    /// Not supported: generates a peering token for another cluster
    GenerateToken(Flags),
    /// Prints an empty list
    List(Flags),
    /// Reports that a peering does not exist
    Read(Flags),
}

// The flags that Consul's sub-commands take. This is not a doc comment, because clap would use that as the command's help.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    _api: ApiFlags,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Pretty)]
    format: Format,
    /// Name of the peering
    #[arg(long, default_value = "")]
    name: String,
    #[arg(long = "meta", hide = true)]
    _meta: Vec<String>,
    #[arg(long = "peering-token", hide = true)]
    _peering_token: Option<String>,
    #[arg(long = "server-external-addresses", hide = true)]
    _server_external_addresses: Option<String>,
}

/// Runs the command.
pub(super) fn run(command: Command, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::List(flags) => {
            let text = match flags.format {
                Format::Pretty => "There are no peering connections.",
                Format::Json => "[]",
            };
            writeln!(io.out, "{text}")?;
            Ok(0)
        }
        Command::Read(flags) => {
            let text = format!("No peering with name {} found.", name(&flags)?);
            Err(Failure::Message(text))
        }
        Command::Delete(flags) | Command::Establish(flags) | Command::GenerateToken(flags) => {
            name(&flags)?;
            Err(unsupported::peering())
        }
    }
}

fn name(flags: &Flags) -> Result<&str, Failure> {
    if flags.name.is_empty() {
        return Err(Failure::Message("Missing the required -name flag".into()));
    }
    Ok(&flags.name)
}
