//! `operator completion`, and the handler for completion requests from shells.

use clap::{Args as ClapArgs, CommandFactory as _, ValueEnum};

use super::kubectl::completion::candidates;

/// Arguments of `operator completion`.
#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// The shell
    #[arg(value_enum)]
    shell: Shell,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Shell {
    Bash,
    Fish,
    Zsh,
}

/// Prints the completion script, which makes the shell call this binary for candidates.
pub(super) fn run(args: &Args) -> anyhow::Result<()> {
    // The packages of a release install the same files.
    let script = match args.shell {
        Shell::Bash => include_str!("../../../deploy/completion/bash"),
        Shell::Fish => include_str!("../../../deploy/completion/fish"),
        Shell::Zsh => include_str!("../../../deploy/completion/zsh"),
    };
    super::print(&script.replace("PROGRAM", "operator"))
}

/// Returns the completion candidates if a shell requested them by setting `COMP_LINE`, otherwise `None`.
pub fn completions(env: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let line = env("COMP_LINE")?;
    let point = env("COMP_POINT").and_then(|point| point.parse().ok());
    let line = point
        .and_then(|point: usize| line.get(..point))
        .unwrap_or(&line);
    let mut words: Vec<&str> = line.split_whitespace().skip(1).collect();
    let last = if line.ends_with(char::is_whitespace) {
        ""
    } else {
        words.pop().unwrap_or_default()
    };
    Some(candidates(super::Cli::command(), words.into_iter(), last))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(line: &str) -> String {
        let env = |name: &str| (name == "COMP_LINE").then(|| line.to_owned());
        completions(&env).unwrap()
    }

    #[test]
    fn commands_flags_and_values_are_completed() {
        assert_eq!(offered("operator lo"), "local\n");
        assert_eq!(offered("operator local de"), "destroy\n");
        assert_eq!(offered("operator local up --bind"), "--bind-base\n");
        assert_eq!(offered("operator completion "), "bash\nfish\nzsh\n");
        assert_eq!(offered("operator local up file"), "");
    }
}
