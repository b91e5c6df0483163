//! Parses the flags and arguments that follow a command's name. Pure.
//!
//! An argument may begin with a dash. Two clap settings mark the arguments that must be passed through unchanged:
//! - `trailing_var_arg`: the last positional argument is another program, and the words after it are that program's arguments.
//! - `allow_hyphen_values`: the last positional argument is a value to store.

use clap::{Arg, FromArgMatches as _};

use super::flags::{self, Normal};
use super::{Command, Failure, Place};

/// A command with its flags and arguments.
pub(crate) struct Line<'a> {
    pub(crate) place: &'a Place<'a>,
    /// The flags and arguments as they were given.
    pub(crate) args: &'a [String],
    pub(crate) normal: Normal,
}

/// The role of a positional argument.
#[derive(PartialEq, Eq)]
enum Purpose {
    /// The argument names something, such as a key, a file or a program.
    Name,
    /// The argument is a value to store.
    Value,
    /// The argument is passed to another program.
    Passed,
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
        let is_help = |(word, purpose)| purpose == Purpose::Name && flags::is_help(word);
        if line.dashed_arguments().any(is_help) {
            return Err(flags::Error::Help);
        }
        Ok(line)
    }

    /// Parses the values of the flags.
    pub(crate) fn parse(&self) -> Result<Command, Failure> {
        parse(self.place, &self.normal)
    }

    /// The name of the first flag that was given after an argument, and was therefore read as an argument.
    pub(crate) fn misplaced_flag(&self) -> Option<&str> {
        self.dashed_arguments().find_map(|(word, purpose)| {
            let (name, _) = flags::split(word);
            let is_flag =
                flags::is_help(word) || flags::find(self.place.definition(), name).is_some();
            (is_flag && purpose != Purpose::Passed).then_some(name)
        })
    }

    /// The arguments that begin with a dash, up to `--`.
    fn dashed_arguments(&self) -> impl Iterator<Item = (&str, Purpose)> {
        let arguments = if self.normal.has_separator {
            &[][..]
        } else {
            &self.normal.arguments
        };
        let positional = self.place.definition().get_positionals().next();
        let arguments = arguments.iter().take_while(|word| *word != "--");
        arguments
            .enumerate()
            .filter(|(_, word)| word.starts_with('-'))
            .map(move |(index, word)| (word.as_str(), purpose(positional, index)))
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

fn purpose(positional: Option<&Arg>, index: usize) -> Purpose {
    let Some(positional) = positional else {
        return Purpose::Name;
    };
    let names = positional.get_value_names().unwrap_or_default().len();
    if positional.is_trailing_var_arg_set() && index >= names {
        Purpose::Passed
    } else if positional.is_allow_hyphen_values_set() && index + 1 == names {
        Purpose::Value
    } else {
        Purpose::Name
    }
}
