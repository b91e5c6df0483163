//! `agent kv`: the key/value store.

use clap::Subcommand;

use super::help::Example as _;
use super::{CommandResult, Failure, Io, Line, history};

mod delete;
mod export;
mod get;
mod import;
mod put;
pub(crate) mod slashes;

use slashes::strip_slash;

/// Maximum input size for one value, in bytes. This is enough for the largest value that an agent can accept, even in base64.
pub(super) const VALUE_BYTES_MAX: u64 = 32 << 20;

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Deletes a key, or all keys with a prefix
    #[command(example = "kv delete app/port")]
    #[command(example = "kv delete -recurse app/")]
    Delete(delete::Flags),
    /// Exports a tree of keys as JSON
    #[command(example = "kv export app/ > app.json")]
    Export(export::Flags),
    /// Prints the value of a key, or all keys with a prefix
    #[command(example = "kv get app/port")]
    #[command(example = "kv get -recurse app/")]
    Get(get::Flags),
    /// Prints the earlier values of a key or prefix
    #[command(example = "kv history app/port")]
    History(history::Flags<history::Keys>),
    /// Imports keys from the JSON of export
    #[command(example = "kv import @app.json")]
    Import(import::Flags),
    /// Sets the value of a key
    #[command(example = "kv put app/port 8080")]
    #[command(example = "kv put app/config @config.json")]
    Put(put::Flags),
    /// Restores a key or prefix to an earlier state
    #[command(example = "kv undo app/port")]
    #[command(example = "kv undo -recurse -time=10m app/")]
    Undo(history::undo::Flags<history::Keys>),
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::Delete(flags) => delete::run(flags, line, io).await,
        Command::Export(flags) => export::run(flags, io).await,
        Command::Get(flags) => get::run(flags, line, io).await,
        Command::History(flags) => history::run(flags, line, io).await,
        Command::Undo(flags) => history::undo::run(flags, io).await,
        Command::Import(flags) => import::run(flags, line, io).await,
        Command::Put(flags) => put::run(flags, line, io).await,
    }
}

/// The only positional argument of a command; empty when it is missing.
pub(super) fn one_argument(keys: &[String]) -> Result<&str, Failure> {
    match keys {
        [] => Ok(""),
        [key] => Ok(key),
        more => {
            let text = format!("Too many arguments (expected 1, got {})", more.len());
            Err(Failure::Usage(text))
        }
    }
}

/// Refuses a missing or empty argument, so that an unset shell variable does not select all keys.
pub(super) fn require_key(keys: &[String]) -> Result<(), Failure> {
    if keys.iter().all(String::is_empty) {
        let text =
            "Error! Missing KEY argument\nTo select all keys, give -recurse and the prefix /.";
        return Err(Failure::Usage(text.into()));
    }
    Ok(())
}
