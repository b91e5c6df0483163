//! The help of a command, rendered from the tree. Pure.
//!
//! Clap's own help is not used, because it would show flags with two dashes, and switches with a value.

use clap::{Arg, Command};

use super::flags;
use super::place::Place;

/// Heading for the flags that configure the connection to an agent. They come last in the help.
pub(super) const CONNECTION: &str = "Connection flags";

/// Width of the help, in characters.
const WIDTH: usize = 80;

/// Indentation of the description of a flag or an argument.
const DESCRIPTION_INDENT: &str = "        ";

/// Attaches examples to a command: `#[command(example = "kv get app/port")]`.
pub(super) trait Example {
    /// Adds an example command line, without the binary's name.
    fn example(self, line: &str) -> Self;
}

impl Example for Command {
    fn example(self, line: &str) -> Self {
        // Store the examples in `before_help`, which is otherwise unused, because clap has no field for examples.
        let earlier = self.get_before_help().cloned().unwrap_or_default();
        self.before_help(format!("{earlier}{line}\n"))
    }
}

/// The examples of a command, without the binary's name.
pub(super) fn examples(command: &Command) -> Vec<String> {
    let lines = command.get_before_help().cloned().unwrap_or_default();
    lines.to_string().lines().map(str::to_owned).collect()
}

/// The help of a command or a group: what it does, examples, usage, its own flags or commands, and connection flags.
pub(super) fn page(place: &Place<'_>) -> String {
    let command = place.definition();
    let invocation = place.invocation();
    let about = command.get_about().cloned().unwrap_or_default().to_string();
    let examples = examples(command);
    let examples = examples
        .iter()
        .map(|line| format!("  {} {line}\n", place.program()));
    let commands = place.listed().map(|command| {
        let summary = command.get_about().cloned().unwrap_or_default();
        (command.get_name(), summary.to_string())
    });
    let arguments = command.get_positionals().filter(|arg| !arg.is_hide_set());
    let (connection, own): (Vec<_>, Vec<_>) =
        flags::listed(command).partition(|flag| flag.get_help_heading() == Some(CONNECTION));
    let notes = command.get_after_help().cloned().unwrap_or_default();

    let mut parts = vec![
        wrap(&format!("{}.", about.trim_end_matches('.')), ""),
        section("Examples", examples.collect()),
        format!("Usage: {invocation}{}\n", operands(command)),
        section("Commands", columns(commands.collect())),
        section("Arguments", arguments.map(entry).collect()),
        section("Flags", own.into_iter().map(entry).collect()),
        wrap(&notes.to_string(), ""),
        section(CONNECTION, connection.into_iter().map(entry).collect()),
    ];
    if place.is_group() {
        parts.push(format!(
            "Run '{invocation} COMMAND -help' for the flags of a command.\n"
        ));
    }

    parts.retain(|part| !part.is_empty());
    parts.join("\n")
}

/// The part of the usage line that follows the command's name.
fn operands(command: &Command) -> String {
    if command.has_subcommands() {
        return " COMMAND [FLAGS] [ARGUMENTS]".to_owned();
    }

    let mut operands = String::new();
    if flags::listed(command).next().is_some() {
        operands.push_str(" [FLAGS]");
    }
    for argument in command.get_positionals().filter(|arg| !arg.is_hide_set()) {
        operands.push_str(&format!(" {}", value_names(argument)));
    }
    operands
}

/// Formats a section with a title; empty if there are no lines.
fn section(title: &str, lines: String) -> String {
    if lines.is_empty() {
        return lines;
    }
    format!("{title}:\n{lines}")
}

/// Names and their summaries in two columns.
fn columns(rows: Vec<(&str, String)>) -> String {
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let indent = " ".repeat(4 + width + 2);
    let rows = rows.iter().map(|(name, summary)| {
        let summary = wrap(summary, &indent);
        format!("    {name:<width$}  {}", summary.trim_start())
    });
    rows.collect()
}

/// A flag or an argument, with its description below it.
fn entry(arg: &Arg) -> String {
    let mut description = arg.get_help().cloned().unwrap_or_default().to_string();
    let name = match arg.get_long() {
        None => value_names(arg),
        Some(name) if flags::is_switch(arg) => format!("-{name}"),
        Some(name) => {
            description.push_str(&values(arg));
            format!("-{name} <{}>", value_names(arg))
        }
    };
    format!("  {name}\n{}", wrap(&description, DESCRIPTION_INDENT))
}

fn value_names(arg: &Arg) -> String {
    arg.get_value_names().unwrap_or_default().join(" ")
}

/// The possible values and the default of a flag, as an addition to its description.
fn values(flag: &Arg) -> String {
    let mut text = String::new();

    let possible = flag.get_possible_values();
    let possible: Vec<_> = possible.iter().map(|value| value.get_name()).collect();
    if !possible.is_empty() {
        text.push_str(&format!(" [possible values: {}]", possible.join(", ")));
    }

    if let [default] = flag.get_default_values()
        && !default.is_empty()
        && !flag.is_hide_default_value_set()
    {
        text.push_str(&format!(" [default: {}]", default.display()));
    }
    text
}

/// Word-wraps each line of a text, and indents the result.
fn wrap(text: &str, indent: &str) -> String {
    let mut wrapped = String::new();
    for paragraph in text.lines() {
        let mut line = String::new();
        for word in paragraph.split_whitespace() {
            if !line.is_empty() && line.len() + 1 + word.len() > WIDTH {
                wrapped.push_str(&line);
                wrapped.push('\n');
                line.clear();
            }
            line.push_str(if line.is_empty() { indent } else { " " });
            line.push_str(word);
        }
        wrapped.push_str(&line);
        wrapped.push('\n');
    }
    wrapped
}
