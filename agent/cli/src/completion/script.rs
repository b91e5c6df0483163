//! `agent completion`: prints the script that makes a shell ask this program.

use clap::{Parser, ValueEnum};

use crate::{CommandResult, Io, command, flags};

#[derive(Clone, Copy, ValueEnum)]
enum Shell {
    /// Prints the script for bash
    Bash,
    /// Prints the script for fish
    Fish,
    /// Prints the script for zsh
    Zsh,
}

/// Prints the completion script for a shell; save it in the shell's completions directory.
#[derive(Parser)]
struct Flags {}

/// Runs the command.
pub(crate) fn run(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let (shell, args) = command::parse::<Shell>("completion", args)?;
    let path = format!("completion {}", command::name(&shell));
    let Flags {} = flags::parse(&path, args)?;
    // The packages of a release install the same files.
    let script = match shell {
        Shell::Bash => include_str!("../../../../deploy/completion/bash"),
        Shell::Fish => include_str!("../../../../deploy/completion/fish"),
        Shell::Zsh => include_str!("../../../../deploy/completion/zsh"),
    };
    write!(io.out, "{}", script.replace("PROGRAM", "agent"))?;
    Ok(0)
}
