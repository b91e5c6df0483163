//! Flags with the syntax of Go's `flag` package: one dash or two, `-flag value` or `-flag=value`, `-switch` or
//! `-switch=false`. Pure.
//!
//! [`normalise`] rewrites them for clap: `--flag=value` for each flag, then `--`, then the other arguments. As in Go,
//! flags end at the first argument that is not a flag.

use std::any::TypeId;
use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, ArgMatches, Command, Parser};

use super::Failure;
use agent_config::keys::FlagKind;
use agent_types::{go_bool, suggest};

/// A command line in the form that clap reads.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Normal {
    /// Arguments without the program's name.
    pub(crate) args: Vec<String>,
    /// Flags that the command itself does not have, with their values: those of Consul that are not supported here, or of
    /// another command.
    pub(crate) unsupported: Vec<(String, String)>,
}

impl Normal {
    /// The last value of a flag, which is named without dashes.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        let given = self.args.iter().take_while(|arg| *arg != "--");
        given
            .filter_map(|arg| {
                arg.strip_prefix("--")?
                    .strip_prefix(name)?
                    .strip_prefix('=')
            })
            .last()
    }

    /// The first argument that is not a flag.
    pub(crate) fn first_argument(&self) -> Option<&String> {
        self.args.iter().skip_while(|arg| *arg != "--").nth(1)
    }

    /// Whether a flag is given with a value that is not empty, or as a switch that is on.
    pub(crate) fn sets(&self, flag: &Arg) -> bool {
        let unset = if is_switch(flag) { "false" } else { "" };
        let given = self.args.iter().take_while(|arg| *arg != "--");
        let mut given = given.filter_map(|arg| arg.strip_prefix("--")?.split_once('='));
        given.any(|(name, value)| is_called(flag, name) && value != unset)
    }
}

/// Why a command line was not normalised. The messages are Go's.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FlagError {
    /// The help was asked for.
    Help,
    /// There is no such flag.
    Unknown(String),
    /// The last flag has no value.
    MissingValue(String),
    /// The value of a switch is neither true nor false.
    NotBool { flag: String, value: String },
}

impl FlagError {
    fn message(&self) -> String {
        match self {
            FlagError::Help => String::new(),
            FlagError::Unknown(flag) => format!("flag provided but not defined: -{flag}"),
            FlagError::MissingValue(flag) => format!("flag needs an argument: -{flag}"),
            FlagError::NotBool { flag, value } => {
                format!("invalid boolean value {value:?} for -{flag}: expected true or false")
            }
        }
    }
}

/// Parses the arguments of a command into `T`. `command` is what is typed after the program's name: `kv get`.
pub(crate) fn parse<T: Parser>(command: &str, args: &[String]) -> Result<T, Failure> {
    from_matches(&matches(T::command(), command, args)?)
}

/// The part of [`parse`] that is not generic, so that it is compiled once and not for each command.
fn matches(parser: Command, command: &str, args: &[String]) -> Result<ArgMatches, Failure> {
    match normalise(args, &parser, |_| None) {
        Ok(normal) => normal_matches(parser, &normal),
        Err(error) => Err(explain_with(parser, command, &error)),
    }
}

/// Whether a switch is on.
pub(crate) fn on(switch: Option<bool>) -> bool {
    switch == Some(true)
}

/// Parses a normalised command line. [`parse`] is enough for commands without unsupported flags.
pub(crate) fn parse_normal<T: Parser>(normal: &Normal) -> Result<T, Failure> {
    from_matches(&normal_matches(T::command(), normal)?)
}

fn normal_matches(parser: Command, normal: &Normal) -> Result<ArgMatches, Failure> {
    // Go takes the last of a repeated flag; clap would refuse the second.
    let parser = parser.no_binary_name(true).args_override_self(true);
    let matches = parser.try_get_matches_from(normal.args.iter().map(OsString::from));
    matches.map_err(|error| Failure::Usage(message(&error)))
}

fn from_matches<T: Parser>(matches: &ArgMatches) -> Result<T, Failure> {
    T::from_arg_matches(matches).map_err(|error| Failure::Usage(message(&error)))
}

/// Turns an error of [`normalise`] into a failure, or into the help text when that was asked for.
pub(crate) fn explain<T: Parser>(command: &str, error: &FlagError) -> Failure {
    explain_with(T::command(), command, error)
}

/// As [`explain`], for a parser that was adapted.
pub(crate) fn explain_with(parser: Command, command: &str, error: &FlagError) -> Failure {
    match error {
        FlagError::Help => Failure::Help(help(parser, command)),
        FlagError::Unknown(flag) => {
            let shown = parser.get_arguments().filter(|arg| !arg.is_hide_set());
            let meant = suggest::closest(flag, shown.filter_map(Arg::get_long));
            let meant = meant.map(|name| format!("\nDid you mean -{name}?"));
            Failure::Usage(error.message() + &meant.unwrap_or_default())
        }
        other => Failure::Usage(other.message()),
    }
}

fn help(parser: Command, command: &str) -> String {
    // Clap is given `--switch=true`, but people type `-switch`: the help shows no value. An empty default says nothing.
    let adapt = |arg: Arg| match is_switch(&arg) {
        true => arg.action(ArgAction::SetTrue),
        false => {
            let is_empty = arg
                .get_default_values()
                .iter()
                .all(|value| value.is_empty());
            arg.hide_default_value(is_empty)
        }
    };
    let help = parser
        .mut_args(adapt)
        .bin_name(format!("agent {command}"))
        .disable_help_flag(true)
        .render_help()
        .to_string();
    // Consul writes flags with one dash.
    help.replace("      --", "  -")
        .replace("[OPTIONS]", "[FLAGS]")
        .replace("Options:", "Flags:")
}

/// An error of clap in one line, with the flag as it was typed.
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

/// Rewrites `args` for clap. Flags that `unsupported` knows are returned apart.
pub(crate) fn normalise(
    args: &[String],
    command: &Command,
    unsupported: impl Fn(&str) -> Option<FlagKind>,
) -> Result<Normal, FlagError> {
    let mut normal = Normal::default();
    let mut rest = args.iter();
    while let Some(arg) = rest.next() {
        let Some(flag) = arg.strip_prefix('-').filter(|flag| !flag.is_empty()) else {
            // The first argument that is not a flag. A single dash stands for standard input.
            normal.args.push("--".into());
            normal.args.push(arg.clone());
            break;
        };
        let flag = flag.strip_prefix('-').unwrap_or(flag);
        if flag.is_empty() {
            normal.args.push("--".into());
            break;
        }
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (flag, None),
        };
        let ours = kind(command, name);
        let takes = match ours {
            Some(kind) => kind,
            None if matches!(name, "h" | "help") => return Err(FlagError::Help),
            None => unsupported(name).ok_or_else(|| FlagError::Unknown(name.to_owned()))?,
        };
        let value = match (takes, value) {
            (FlagKind::Switch, None) => "true",
            (FlagKind::Switch, Some(value)) => match go_bool::parse(value) {
                Some(true) => "true",
                Some(false) => "false",
                None => {
                    return Err(FlagError::NotBool {
                        flag: name.to_owned(),
                        value: value.to_owned(),
                    });
                }
            },
            (FlagKind::WithValue, Some(value)) => value,
            (FlagKind::WithValue, None) => rest
                .next()
                .ok_or_else(|| FlagError::MissingValue(name.to_owned()))?,
        };
        match ours {
            Some(_) => normal.args.push(format!("--{name}={value}")),
            None => normal.unsupported.push((name.to_owned(), value.to_owned())),
        }
    }
    normal.args.extend(rest.cloned());
    Ok(normal)
}

/// The kind of a command's flag (without dashes); `None` if it has no such flag.
pub(crate) fn kind(command: &Command, name: &str) -> Option<FlagKind> {
    let arg = command.get_arguments().find(|arg| is_called(arg, name))?;
    Some(match is_switch(arg) {
        true => FlagKind::Switch,
        false => FlagKind::WithValue,
    })
}

fn is_called(arg: &Arg, name: &str) -> bool {
    arg.get_long() == Some(name)
        || arg
            .get_all_aliases()
            .is_some_and(|aliases| aliases.contains(&name))
}

/// Whether a flag is on or off, and needs no value.
fn is_switch(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<bool>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Parser, PartialEq)]
    struct Sample {
        #[arg(long)]
        server: Option<bool>,
        #[arg(long)]
        node: Option<String>,
        #[arg(long, alias = "config-dir")]
        config_file: Vec<String>,
        #[arg(long)]
        cas: Option<u64>,
        rest: Vec<String>,
    }

    fn read(args: &[&str]) -> Result<Normal, FlagError> {
        let args: Vec<_> = args.iter().map(|&a| a.to_owned()).collect();
        normalise(
            &args,
            &<Sample as clap::CommandFactory>::command(),
            |name| match name {
                "ui" => Some(FlagKind::Switch),
                "encrypt" => Some(FlagKind::WithValue),
                _ => None,
            },
        )
    }

    #[test]
    fn every_spelling_becomes_one() {
        for (args, wanted) in [
            (&["-server"][..], &["--server=true"][..]),
            (&["--server"], &["--server=true"]),
            (
                &["-server=false", "-node=a"],
                &["--server=false", "--node=a"],
            ),
            (
                &["-server=F", "--node", "a"],
                &["--server=false", "--node=a"],
            ),
            (&["-node", "-1"], &["--node=-1"]),
            (&["-node", ""], &["--node="]),
            (&["-node=a=b"], &["--node=a=b"]),
            (
                &["-config-dir", "x", "-config-file=y"],
                &["--config-dir=x", "--config-file=y"],
            ),
            (&["-server", "false"], &["--server=true", "--", "false"]),
            (&["a", "-node", "b"], &["--", "a", "-node", "b"]),
            (
                &["-server", "--", "-node"],
                &["--server=true", "--", "-node"],
            ),
            (&["-"], &["--", "-"]),
            (&[], &[]),
        ] {
            let wanted: Vec<_> = wanted.iter().map(|&a| a.to_owned()).collect();
            assert_eq!(read(args).map(|n| n.args), Ok(wanted), "{args:?}");
        }
    }

    #[test]
    fn wrong_flags_are_named_as_go_names_them() {
        for (args, wanted) in [
            (&["-zz"][..], "flag provided but not defined: -zz"),
            (&["--zz=1"], "flag provided but not defined: -zz"),
            (&["-node"], "flag needs an argument: -node"),
            (
                &["-server=maybe"],
                "invalid boolean value \"maybe\" for -server: expected true or false",
            ),
        ] {
            assert_eq!(read(args).expect_err("should be refused").message(), wanted);
        }
        assert_eq!(read(&["-server", "-h"]), Err(FlagError::Help));
        assert_eq!(read(&["--help"]), Err(FlagError::Help));
    }

    #[test]
    fn unsupported_flags_are_taken_out() {
        let normal = read(&["-ui", "-encrypt", "abc", "-node=a"]).expect("known");
        assert_eq!(normal.args, ["--node=a"]);
        let wanted = [("ui", "true"), ("encrypt", "abc")];
        assert_eq!(
            normal.unsupported,
            wanted.map(|(a, b)| (a.to_owned(), b.to_owned()))
        );
    }

    #[test]
    fn clap_reads_the_one_form() {
        let parse = |args: &[&str]| {
            let args: Vec<_> = args.iter().map(|&a| a.to_owned()).collect();
            super::parse::<Sample>("sample", &args)
        };
        let sample = parse(&[
            "-server",
            "-node",
            "a",
            "-node",
            "b",
            "-config-file=1",
            "-config-dir=2",
            "x",
            "-y",
        ]);
        let wanted = Sample {
            server: Some(true),
            node: Some("b".into()),
            config_file: vec!["1".into(), "2".into()],
            cas: None,
            rest: vec!["x".into(), "-y".into()],
        };
        assert_eq!(sample.expect("valid"), wanted);
        let Err(Failure::Usage(text)) = parse(&["-cas", "x"]) else {
            panic!("should be refused");
        };
        assert_eq!(
            text,
            "invalid value \"x\" for flag -cas: invalid digit found in string"
        );
        let Err(Failure::Help(text)) = parse(&["-help"]) else {
            panic!("should be the help");
        };
        assert!(
            text.contains("  -node <NODE>") && !text.contains("--"),
            "{text}"
        );
        assert!(
            text.contains("  -server") && !text.contains("SERVER"),
            "a switch has no value: {text}"
        );
    }
}
