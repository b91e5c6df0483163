//! Groups of sub-commands, such as `kv` or `acl token`.
//!
//! A group is an enum with a variant for each sub-command; the doc comment of a variant is its line in the usage.

use clap::ValueEnum;
use clap::builder::PossibleValue;

use super::{Failure, is_help};
use agent_types::suggest;

/// Splits the arguments of a group into the sub-command and that command's arguments. `path` is the group as it is typed
/// after the program's name: `acl token`.
///
/// # Errors
/// The usage, when it was asked for or no sub-command was given; a message, when there is no such sub-command.
pub(super) fn parse<'a, C: ValueEnum>(
    path: &str,
    args: &'a [String],
) -> Result<(C, &'a [String]), Failure> {
    match args.split_first() {
        None => Err(Failure::Message(usage::<C>(path).trim_end().to_owned())),
        Some((word, _)) if is_help(word) || word == "help" => Err(Failure::Help(usage::<C>(path))),
        Some((word, rest)) => match C::from_str(word, false) {
            Ok(command) => Ok((command, rest)),
            Err(_) => Err(Failure::Message(unknown::<C>(path, word))),
        },
    }
}

/// The word that selects a command.
pub(super) fn name(command: &impl ValueEnum) -> String {
    let value = command.to_possible_value();
    value.map_or_else(String::new, |value| value.get_name().to_owned())
}

/// The message about a command that does not exist.
pub(super) fn unknown<C: ValueEnum>(path: &str, word: &str) -> String {
    let program = program(path);
    let commands = listed::<C>();
    let meant = suggest::closest(word, commands.iter().map(PossibleValue::get_name));
    let meant = meant.map(|name| format!(" Did you mean '{program} {name}'?"));
    let meant = meant.unwrap_or_default();
    format!("There is no command {word:?}.{meant} Run '{program} -help' for all commands.")
}

/// The commands that are not hidden.
fn listed<C: ValueEnum>() -> Vec<PossibleValue> {
    let commands = C::value_variants().iter().filter_map(C::to_possible_value);
    commands.filter(|value| !value.is_hide_set()).collect()
}

/// The usage of a group: its commands, each with one line of help.
pub(super) fn usage<C: ValueEnum>(path: &str) -> String {
    let program = program(path);
    let commands = listed::<C>();
    let names = commands.iter().map(|value| value.get_name().len());
    let width = names.max().unwrap_or(0);
    let mut text = format!("Usage: {program} COMMAND [FLAGS] [ARGUMENTS]\n\nCommands:\n");
    for command in &commands {
        let help = command.get_help().map(ToString::to_string);
        let (name, help) = (command.get_name(), help.unwrap_or_default());
        text.push_str(&format!("    {name:<width$}  {help}\n"));
    }
    text.push_str(&format!(
        "\nRun '{program} COMMAND -help' for the flags of a command.\n"
    ));
    text
}

/// What is typed before the sub-command.
fn program(path: &str) -> String {
    match path {
        "" => "agent".to_owned(),
        path => format!("agent {path}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Clone, PartialEq, ValueEnum)]
    enum Sample {
        /// Lists the peers
        ListPeers,
        /// Prints the state
        State,
        /// Not in the usage
        #[value(hide = true)]
        Hidden,
    }

    fn read(line: &str) -> Result<(Sample, usize), Failure> {
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        parse("a b", &args).map(|(command, rest)| (command, rest.len()))
    }

    #[test]
    fn the_first_word_selects_the_command() {
        assert_eq!(read("list-peers -x y").unwrap(), (Sample::ListPeers, 2));
        assert_eq!(read("hidden").unwrap(), (Sample::Hidden, 0));
        assert_eq!(name(&Sample::ListPeers), "list-peers");
    }

    #[test]
    fn the_usage_lists_every_command_that_is_not_hidden() {
        let wanted = "Usage: agent a b COMMAND [FLAGS] [ARGUMENTS]\n\n\
                      Commands:\n    list-peers  Lists the peers\n    state       Prints the state\n\n\
                      Run 'agent a b COMMAND -help' for the flags of a command.\n";
        for line in ["-h", "-help", "--help"] {
            assert!(matches!(read(line), Err(Failure::Help(text)) if text == wanted));
        }
        assert!(matches!(read(""), Err(Failure::Message(text)) if text == wanted.trim_end()));
    }

    #[test]
    fn an_unknown_command_is_named() {
        let wanted = "There is no command \"zz\". Run 'agent a b -help' for all commands.";
        assert!(matches!(read("zz -help"), Err(Failure::Message(text)) if text == wanted));
        let wanted = "There is no command \"listpeer\". Did you mean 'agent a b list-peers'? Run 'agent a b -help' for all commands.";
        assert!(matches!(read("listpeer"), Err(Failure::Message(text)) if text == wanted));
    }
}
