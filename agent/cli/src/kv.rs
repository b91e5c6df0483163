//! `agent kv`: the key/value store.

use clap::ValueEnum;

use super::{CommandResult, Failure, Io, command, history};

mod delete;
mod export;
mod get;
mod import;
mod put;

/// Limit for the input of one value: the largest value that an agent can accept fits, also in base64.
pub(super) const VALUE_BYTES_MAX: u64 = 32 << 20;

#[derive(Clone, Copy, ValueEnum)]
enum Command {
    /// Deletes a key, or all keys with a prefix
    Delete,
    /// Exports a tree of keys as JSON
    Export,
    /// Prints the value of a key, or all keys with a prefix
    Get,
    /// Prints the earlier values of a key or prefix
    History,
    /// Imports keys from the JSON of export
    Import,
    /// Sets the value of a key
    Put,
    /// Takes a key or prefix back to an earlier state
    Undo,
}

/// Runs the command.
pub(super) async fn run(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let (command, args) = command::parse("kv", args)?;
    match command {
        Command::Delete => delete::run(args, io).await,
        Command::Export => export::run(args, io).await,
        Command::Get => get::run(args, io).await,
        Command::History => history::of_keys(args, io).await,
        Command::Undo => history::undo_keys(args, io).await,
        Command::Import => import::run(args, io).await,
        Command::Put => put::run(args, io).await,
    }
}

/// Removes a leading slash, which keys do not have.
fn strip_slash(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}

/// The only positional argument of a command; empty when it is missing.
pub(super) fn one_key(keys: &[String]) -> Result<&str, Failure> {
    match keys {
        [] => Ok(""),
        [key] => Ok(strip_slash(key)),
        more => {
            let text = format!("Too many arguments (expected 1, got {})", more.len());
            Err(Failure::Usage(text))
        }
    }
}
