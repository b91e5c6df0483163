//! `agent keygen`: generates a gossip encryption key.

use clap::Args;

use super::{CommandResult, Io};
use agent_env::{OsRandom, Random as _};
use agent_types::GossipKey;

/// Generates a gossip encryption key: 32 random bytes in base64.
#[derive(Args)]
pub(crate) struct Flags {}

/// Runs the command.
pub(super) fn run(_: Flags, io: &mut Io<'_>) -> CommandResult {
    writeln!(io.out, "{}", GossipKey::random(|| OsRandom.next_u64()))?;
    Ok(0)
}
