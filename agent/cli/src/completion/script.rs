//! `agent completion`: prints a script that makes a shell call this binary for completions.

use clap::Subcommand;

use crate::help::Example as _;
use crate::{CommandResult, Io};

#[derive(Subcommand)]
pub(crate) enum Shell {
    /// Prints the completion script for bash
    #[command(example = "completion bash > /etc/bash_completion.d/agent")]
    Bash,
    /// Prints the completion script for fish
    #[command(example = "completion fish > ~/.config/fish/completions/agent.fish")]
    Fish,
    /// Prints the completion script for zsh
    #[command(example = "completion zsh > /usr/local/share/zsh/site-functions/_agent")]
    Zsh,
}

/// Runs the command.
pub(crate) fn run(shell: Shell, io: &mut Io<'_>) -> CommandResult {
    // The release packages install the same files.
    let script = match shell {
        Shell::Bash => include_str!("../../../../deploy/completion/bash"),
        Shell::Fish => include_str!("../../../../deploy/completion/fish"),
        Shell::Zsh => include_str!("../../../../deploy/completion/zsh"),
    };
    write!(io.out, "{}", script.replace("PROGRAM", "agent"))?;
    Ok(0)
}
