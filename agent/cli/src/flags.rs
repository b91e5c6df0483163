//! Flags with the syntax of Go's `flag` package: one dash or two, `-flag value` or `-flag=value`, `-switch` or
//! `-switch=false`. Pure.
//!
//! [`normalise`] separates flags from arguments, and [`Normal::matches`] passes both to clap. As in Go, flags end at the
//! first argument that is not a flag.

use std::any::TypeId;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, ArgMatches, Args, Command};

use super::Failure;
use agent_config::keys::FlagKind;
use agent_types::{go_bool, suggest};

/// The flags and arguments of a command.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Normal {
    /// Names without dashes, and values. A switch has the value `true` or `false`.
    flags: Vec<(String, String)>,
    pub(crate) arguments: Vec<String>,
    /// Whether the flags were terminated by `--`.
    pub(crate) has_separator: bool,
    /// The first flag that took another flag as its value, and that other flag.
    pub(crate) swallowed: Option<(String, String)>,
}

/// An error in the flag syntax. The messages match Go's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("flag: help requested")]
    Help,
    #[error("flag provided but not defined: -{0}")]
    Unknown(String),
    #[error("flag needs an argument: -{0}")]
    MissingValue(String),
    #[error("invalid boolean value {value:?} for -{flag}: expected true or false")]
    NotBool { flag: String, value: String },
}

impl Normal {
    /// The last value of a flag, which is named without dashes.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        let (_, value) = self.flags.iter().rfind(|(given, _)| given == name)?;
        Some(value)
    }

    /// Whether a flag is given with a non-empty value, or is a switch that is on.
    pub(crate) fn sets(&self, flag: &Arg) -> bool {
        let unset = if is_switch(flag) { "false" } else { "" };
        let mut given = self.flags.iter();
        given.any(|(name, value)| is_called(flag, name) && value != unset)
    }

    /// Parses the values with clap. `words` are the subcommand names that select the command within `parser`.
    pub(crate) fn matches(&self, parser: Command, words: &[&str]) -> Result<ArgMatches, Failure> {
        let mut line: Vec<_> = words.iter().map(|&word| word.to_owned()).collect();
        let flags = self.flags.iter();
        line.extend(flags.map(|(name, value)| format!("--{name}={value}")));
        line.push("--".to_owned());
        line.extend_from_slice(&self.arguments);

        // Let the last value of a repeated flag win, as in Go. By default, clap would refuse the repetition.
        let parser = parser.no_binary_name(true).args_override_self(true);
        let parser = parser.disable_help_flag(true).disable_help_subcommand(true);
        Ok(parser.try_get_matches_from(line)?)
    }
}

impl Error {
    /// Converts the error to a usage failure, with a "did you mean" suggestion for an unknown flag.
    pub(crate) fn explain(&self, command: &Command) -> Failure {
        if let Self::Unknown(flag) = self
            && let Some(meant) = suggest::closest(flag, listed(command).filter_map(Arg::get_long))
        {
            return Failure::Usage(format!("{self}\nDid you mean -{meant}?"));
        }
        Failure::Usage(self.to_string())
    }
}

impl From<clap::Error> for Failure {
    fn from(error: clap::Error) -> Self {
        Failure::Usage(message(&error))
    }
}

/// Parses flags that do not come from this process's command line, such as those from a file or from a Consul process.
pub(crate) fn parse<T: Args>(args: &[String]) -> Result<T, Failure> {
    let command = T::augment_args(Command::new("agent"));
    let normal = normalise(args, &command).map_err(|error| error.explain(&command))?;
    Ok(T::from_arg_matches(&normal.matches(command, &[])?)?)
}

/// Separates the flags of a command from its arguments.
pub(crate) fn normalise(args: &[String], command: &Command) -> Result<Normal, Error> {
    let mut normal = Normal::default();
    let mut rest = args.iter().peekable();

    // A single dash is an argument, which stands for standard input.
    while let Some(word) = rest.next_if(|word| word.starts_with('-') && *word != "-") {
        if word == "--" {
            normal.has_separator = true;
            break;
        }

        let (name, value) = split(word);
        let flag = match find(command, name) {
            Some(flag) => flag,
            None if matches!(name, "h" | "help") => return Err(Error::Help),
            None => return Err(Error::Unknown(name.to_owned())),
        };
        let value = match value {
            Some(value) => Some(value),
            None => {
                let next = rest.next_if(|next| takes(flag, next)).map(String::as_str);
                let other = next
                    .filter(|next| next.starts_with('-'))
                    .map(|next| split(next).0);
                if let Some(other) = other.filter(|other| find(command, other).is_some()) {
                    normal
                        .swallowed
                        .get_or_insert((name.to_owned(), other.to_owned()));
                }
                next
            }
        };
        let value = if is_switch(flag) {
            switch_value(name, value)?.to_string()
        } else {
            let value = value.ok_or_else(|| Error::MissingValue(name.to_owned()))?;
            as_decimal(flag, value).unwrap_or_else(|| value.to_owned())
        };
        normal.flags.push((name.to_owned(), value));
    }

    normal.arguments = rest.cloned().collect();
    Ok(normal)
}

/// Whether a switch is on.
pub(crate) fn on(switch: Option<bool>) -> bool {
    switch == Some(true)
}

/// Whether a word is a flag that asks for help.
pub(crate) fn is_help(word: &str) -> bool {
    matches!(word, "-h" | "-help" | "--help")
}

/// Whether a help flag appears anywhere before `--`. Consul prints the help in that case.
pub(crate) fn mentions_help(args: &[String]) -> bool {
    let mut words = args.iter().take_while(|word| *word != "--");
    words.any(|word| is_help(word))
}

/// Splits a flag word into its name, without dashes, and its optional `=value`.
pub(crate) fn split(word: &str) -> (&str, Option<&str>) {
    let flag = word.strip_prefix("--").or_else(|| word.strip_prefix('-'));
    let flag = flag.unwrap_or(word);
    match flag.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (flag, None),
    }
}

/// Builds a clap command. This adds its flags, which the command tree defines lazily.
pub(crate) fn build(command: Command) -> Command {
    let mut command = command.disable_help_flag(true);
    command.build();
    command
}

/// The flag with this name or alias.
pub(crate) fn find<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| is_called(arg, name))
}

/// The flags that appear in help, completion and suggestions.
pub(crate) fn listed(command: &Command) -> impl Iterator<Item = &Arg> {
    let args = command.get_arguments();
    args.filter(|arg| !arg.is_positional() && !arg.is_hide_set())
}

/// Whether a flag is a boolean switch, which needs no value.
pub(crate) fn is_switch(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<bool>()
}

/// Turns a flag into a hidden one that only collects its raw values. Read them with [`given`].
pub(crate) fn collected(flag: Arg, kind: FlagKind) -> Arg {
    let flag = flag.hide(true).action(ArgAction::Append);
    match kind {
        FlagKind::Switch => flag.value_parser(clap::value_parser!(bool)),
        FlagKind::WithValue => flag.value_parser(clap::value_parser!(String)),
    }
}

/// The values of a flag as they were given.
pub(crate) fn given<'a>(
    matches: &'a ArgMatches,
    id: &str,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let values = matches.get_raw(id).into_iter().flatten();
    values.filter_map(|value| value.to_str())
}

fn is_called(arg: &Arg, name: &str) -> bool {
    arg.get_long() == Some(name)
        || arg
            .get_all_aliases()
            .is_some_and(|aliases| aliases.contains(&name))
}

/// Whether the word after a flag is that flag's value. For a switch, this is true only if the switch has `num_args = 0..=1` and
/// the word is a boolean.
fn takes(flag: &Arg, next: &str) -> bool {
    if !is_switch(flag) {
        return true;
    }
    let is_optional = flag
        .get_num_args()
        .is_some_and(|count| count.min_values() == 0);
    is_optional && go_bool::parse(next).is_some()
}

/// Converts the value of an integer flag to decimal, if it uses Go's literal syntax: `0x1f`, `0o17`, `0b11` or `1_000`.
///
/// Unlike in Go, a leading zero does not mean octal: `010` is ten.
fn as_decimal(flag: &Arg, value: &str) -> Option<String> {
    let integers = [
        TypeId::of::<u8>(),
        TypeId::of::<u16>(),
        TypeId::of::<u32>(),
        TypeId::of::<u64>(),
        TypeId::of::<usize>(),
        TypeId::of::<i64>(),
    ];
    let parsed = flag.get_value_parser().type_id();
    if !integers.iter().any(|integer| parsed == *integer) {
        return None;
    }

    let value = value.to_ascii_lowercase().replace('_', "");
    let (radix, digits) = match value.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ => (10, value.as_str()),
    };
    Some(u64::from_str_radix(digits, radix).ok()?.to_string())
}

fn switch_value(flag: &str, value: Option<&str>) -> Result<bool, Error> {
    let Some(value) = value else {
        return Ok(true);
    };
    go_bool::parse(value).ok_or_else(|| Error::NotBool {
        flag: flag.to_owned(),
        value: value.to_owned(),
    })
}

/// Formats a clap error as one line, with a single dash before the flag.
fn message(error: &clap::Error) -> String {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.clone()),
        _ => None,
    };
    let flag = context(ContextKind::InvalidArg).unwrap_or_default();
    let flag = flag
        .split(' ')
        .next()
        .unwrap_or_default()
        .replace("--", "-");
    match (
        context(ContextKind::InvalidValue),
        std::error::Error::source(error),
    ) {
        (Some(value), Some(why)) => format!("invalid value {value:?} for flag {flag}: {why}"),
        _ => {
            let text = error.to_string();
            let first = text.lines().next().unwrap_or_default();
            first.trim_start_matches("error: ").replace("--", "-")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Args, PartialEq)]
    struct Sample {
        #[arg(long)]
        server: Option<bool>,
        #[arg(long, num_args = 0..=1)]
        passing: Option<bool>,
        #[arg(long)]
        node: Option<String>,
        #[arg(long, alias = "config-dir")]
        config_file: Vec<String>,
        #[arg(long)]
        cas: Option<u64>,
        rest: Vec<String>,
    }

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    fn read(line: &str) -> Result<Normal, Error> {
        normalise(&words(line), &Sample::augment_args(Command::new("sample")))
    }

    #[test]
    fn flags_are_parsed_as_in_go() {
        for (line, flags, arguments) in [
            ("-server", "server=true", ""),
            ("--server", "server=true", ""),
            ("-server=false -node=a", "server=false node=a", ""),
            ("-server=F --node a", "server=false node=a", ""),
            ("-node -1", "node=-1", ""),
            ("-node --", "node=--", ""),
            ("-node ", "node=", ""),
            (
                "-cas=0x1F -cas 1_000 -cas=010 -node=0x1",
                "cas=31 cas=1000 cas=10 node=0x1",
                "",
            ),
            ("-node=a=b", "node=a=b", ""),
            (
                "-config-dir x -config-file=y",
                "config-dir=x config-file=y",
                "",
            ),
            ("-server false", "server=true", "false"),
            ("-passing false run", "passing=false", "run"),
            (
                "-passing run -passing true",
                "passing=true",
                "run -passing true",
            ),
            ("a -node b", "", "a -node b"),
            ("-server -- -node --", "server=true", "-node --"),
            ("- -server", "", "- -server"),
        ] {
            let normal = read(line).expect(line);
            let found = normal
                .flags
                .iter()
                .map(|(name, value)| format!("{name}={value}"));
            assert_eq!(found.collect::<Vec<_>>().join(" "), flags, "{line}");
            assert_eq!(normal.arguments.join(" "), arguments, "{line}");
        }
    }

    #[test]
    fn flag_errors_match_go() {
        for (line, wanted) in [
            ("-zz", "flag provided but not defined: -zz"),
            ("--zz=1", "flag provided but not defined: -zz"),
            ("-node", "flag needs an argument: -node"),
            (
                "-server=maybe",
                "invalid boolean value \"maybe\" for -server: expected true or false",
            ),
        ] {
            assert_eq!(read(line).expect_err(line).to_string(), wanted);
        }
        assert_eq!(read("-server -h"), Err(Error::Help));
        assert_eq!(read("--help"), Err(Error::Help));
    }

    #[test]
    fn flag_values_are_converted_to_their_types_by_clap() {
        let line = "-server -node a -node b -config-file=1 -config-dir=2 x -y";
        let wanted = Sample {
            server: Some(true),
            passing: None,
            node: Some("b".into()),
            config_file: words("1 2"),
            cas: None,
            rest: words("x -y"),
        };
        assert_eq!(parse::<Sample>(&words(line)).expect("valid"), wanted);

        let Err(Failure::Usage(text)) = parse::<Sample>(&words("-cas x")) else {
            panic!("should be refused");
        };
        assert_eq!(
            text,
            "invalid value \"x\" for flag -cas: invalid digit found in string"
        );
    }
}
