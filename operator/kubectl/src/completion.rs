//! Completes a command line from its clap definition. Pure.

use clap::{Arg, Command};

/// The completions of the last word of a command line, one per line: flags if it starts with a dash, otherwise sub-commands and
/// fixed values.
pub fn candidates<'a>(
    mut root: Command,
    words: impl Iterator<Item = &'a str>,
    last: &str,
) -> String {
    root.build();
    let mut command = &root;
    for word in words {
        // Any other word is a flag, or its value.
        command = command.find_subcommand(word).unwrap_or(command);
    }

    let arguments = command.get_arguments().filter(|arg| !arg.is_hide_set());
    let mut found: Vec<String> = if last.starts_with('-') {
        arguments
            .filter_map(|arg| Some(format!("--{}", arg.get_long()?)))
            .collect()
    } else {
        let names = command.get_subcommands().map(|command| command.get_name());
        let positional = arguments.filter(|arg| arg.is_positional());
        let values = positional.flat_map(Arg::get_possible_values);
        let values = values.map(|value| value.get_name().to_owned());
        names.map(str::to_owned).chain(values).collect()
    };

    found.retain(|word| word.starts_with(last));
    found.iter().map(|word| format!("{word}\n")).collect()
}
