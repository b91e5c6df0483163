//! `agent snapshot keygen`.

use std::path::Path;

use clap::Args;

use super::one_file;
use crate::{CommandResult, Failure, Io};
use agent_encryption::{generate_key_file, key_file_advice};

/// Generates a key pair for encrypted snapshots. Writes the private key to FILE, in the format of age, and prints the public
/// key.
#[derive(Args)]
pub(crate) struct Flags {
    /// File for the private key; it must not exist
    #[arg(value_name = "FILE")]
    file: Vec<String>,
}

/// Runs the command.
pub(super) fn run(flags: &Flags, io: &mut Io<'_>) -> CommandResult {
    let path = Path::new(one_file(&flags.file)?);
    let recipient = generate_key_file(path).map_err(Failure::because("Error generating a key"))?;
    io.warn(key_file_advice(path));
    writeln!(io.out, "{recipient}")?;
    Ok(0)
}
