//! `agent keygen`: generates a gossip encryption key.

use clap::Parser;

use super::{CommandResult, Io, flags};
use agent_env::{OsRandom, Random as _};
use agent_types::GossipKey;

/// Generates a gossip encryption key: 32 random bytes in base64.
#[derive(Parser)]
struct Flags {}

/// Runs the command.
pub(super) fn run(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let Flags {} = flags::parse("keygen", args)?;
    writeln!(io.out, "{}", GossipKey::random(|| OsRandom.next_u64()))?;
    Ok(0)
}
