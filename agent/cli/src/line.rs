//! Parses the flags and arguments that follow a command's name. Pure.
//!
//! An argument may begin with a dash, unless it looks like a flag of the command. The clap setting `trailing_var_arg` marks a
//! last positional argument that is another program. The words after it are that program's, and are passed through unchanged.

use clap::{Arg, FromArgMatches as _};

use super::flags::{self, Normal};
use super::{Command, Failure, Place};
use agent_types::suggest;

/// A command with its flags and arguments.
pub(crate) struct Line<'a> {
    pub(crate) place: &'a Place<'a>,
    /// The flags and arguments as they were given.
    pub(crate) args: &'a [String],
    pub(crate) normal: Normal,
}

impl<'a> Line<'a> {
    /// Separates flags from arguments. As in Consul, a help flag is also recognized after an argument.
    pub(crate) fn read(place: &'a Place<'a>, args: &'a [String]) -> Result<Self, flags::Error> {
        let command = place.definition();
        let mut normal = Normal::default();
        // An unsupported command skips flag parsing, so that it always prints why it is unsupported.
        if command.is_allow_external_subcommands_set() {
            normal.arguments = args.to_vec();
        } else {
            normal = flags::normalise(args, command)?;
        }

        let line = Self {
            place,
            args,
            normal,
        };
        if line.dashed_arguments().any(flags::is_help) {
            return Err(flags::Error::Help);
        }
        Ok(line)
    }

    /// Parses the values of the flags.
    pub(crate) fn parse(&self) -> Result<Command, Failure> {
        parse(self.place, &self.normal)
    }

    /// Refuses a flag that would be read as an argument, or as the value of another flag.
    pub(crate) fn check_flag_positions(&self) -> Result<(), Failure> {
        if let Some(flag) = self.misplaced_flag() {
            return Err(Failure::Usage(format!(
                "Flags come before arguments: move -{flag} forward, or put -- before the arguments if it is one of them."
            )));
        }
        match &self.normal.swallowed {
            // The command line of an agent is read exactly as Consul reads it, so that existing deployments start.
            Some((flag, other)) if self.place.words() != ["agent"] => Err(Failure::Usage(format!(
                "-{flag} has no value, because the flag -{other} follows it: write -{flag}=VALUE."
            ))),
            _ => Ok(()),
        }
    }

    /// The name of the first argument that is a flag of the command, or a misspelling of one. Other words that begin with a
    /// dash, such as `-1` or `-Xmx1g`, are ordinary arguments.
    fn misplaced_flag(&self) -> Option<&str> {
        let command = self.place.definition();
        self.dashed_arguments().find_map(|word| {
            let (name, _) = flags::split(word);
            let similar = suggest::closest(name, flags::listed(command).filter_map(Arg::get_long));
            // The suggestion may also be a flag that merely starts with the word.
            let is_misspelt = similar.is_some_and(|flag| flag.len().abs_diff(name.len()) <= 1);
            (flags::find(command, name).is_some() || is_misspelt).then_some(name)
        })
    }

    /// The command's own arguments that begin with a dash, up to `--`.
    fn dashed_arguments(&self) -> impl Iterator<Item = &str> {
        let arguments = if self.normal.has_separator {
            &[][..]
        } else {
            &self.normal.arguments
        };
        let positional = self.place.definition().get_positionals().next();
        let own_count = match positional {
            Some(arg) if arg.is_trailing_var_arg_set() => {
                arg.get_value_names().unwrap_or_default().len()
            }
            _ => arguments.len(),
        };
        let own = arguments.iter().take(own_count).map(String::as_str);
        own.take_while(|word| *word != "--")
            .filter(|word| word.starts_with('-'))
    }
}

/// Whether an invalid command line should print the help instead of its error, as `config read -kind -h` does in Consul.
///
/// This is never true for a command that runs a program. In `lock -typo job df -h`, the `-h` belongs to `df`, and printing the
/// help would make the failed command look successful.
pub(super) fn may_ask_for_help(place: &Place<'_>, args: &[String]) -> bool {
    let mut positionals = place.definition().get_positionals();
    flags::mentions_help(args) && !positionals.any(Arg::is_trailing_var_arg_set)
}

/// The exit code if the command at `place` fails.
pub(super) fn failure_code(place: &Place<'_>) -> u8 {
    // Parse the command without any flags, so that this also works if the given flags are invalid. No command has a required
    // flag.
    parse(place, &Normal::default()).map_or(1, |command| command.failure_code())
}

fn parse(place: &Place<'_>, normal: &Normal) -> Result<Command, Failure> {
    let matches = normal.matches(place.tree().clone(), &place.words())?;
    Ok(Command::from_arg_matches(&matches)?)
}
