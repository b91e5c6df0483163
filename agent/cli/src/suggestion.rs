//! Messages about a command that is mistyped or in the wrong place. Pure.

use clap::Command;

use super::{Place, agent, flags};
use agent_types::suggest;

/// Words that other tools use for the same action.
const SYNONYMS: [&[&str]; 5] = [
    &["put", "set", "write", "create", "add", "register"],
    &["update", "set", "edit"],
    &["get", "read", "show", "cat"],
    &["delete", "del", "remove", "rm", "deregister"],
    &["list", "ls"],
];

/// The error message for a word that is not a command of the group.
pub(super) fn unknown_command(group: &Place<'_>, word: &str) -> String {
    let invocation = group.invocation();
    let all = format!("Run '{invocation} -help' for all commands.");

    // Do not echo a flag's value, which may be a token.
    let (name, _) = flags::split(word);
    if word.starts_with('-') && !name.is_empty() {
        return format!("Flags come after the command: '{invocation} COMMAND -{name}'. {all}");
    }
    match meant(group, word) {
        Some(meant) => format!(
            "There is no command {word:?}. Did you mean '{}'? {all}",
            meant.invocation()
        ),
        None => format!("There is no command {word:?}. {all}"),
    }
}

/// Returns a hint for a command line such as `agent -http-addr=... members`. A flag comes before the command there, so the line
/// would be interpreted as starting an agent.
pub(super) fn flag_before_command(tree: &Command, args: &[String]) -> Option<String> {
    let root = Place::root(tree);
    let (name, _) = flags::split(args.first()?);

    // The name of a command may also be the value of a flag: `agent -node operator`.
    let command = match flags::normalise(args, &agent::definition()) {
        Ok(normal) => root.child(normal.arguments.first()?)?,
        Err(flags::Error::Unknown(unknown)) if unknown == name => {
            args.iter().find_map(|word| root.child(word))?
        }
        Err(_) => return None,
    };
    Some(format!(
        "Flags come after the command: put -{name} after '{}'.",
        command.invocation()
    ))
}

/// The command that the user probably meant. A synonym takes precedence over a typo, because `set` is also close to `get`.
fn meant<'a>(group: &Place<'a>, word: &str) -> Option<Place<'a>> {
    let names = || group.listed().map(Command::get_name);
    let is_synonym = |name: &&str| {
        let mut actions = SYNONYMS.iter();
        actions.any(|words| words.contains(name) && words.contains(&word))
    };

    match names()
        .find(is_synonym)
        .or_else(|| suggest::closest(word, names()))
    {
        Some(name) => group.child(name),
        None => match &descendants_named(group, word)[..] {
            [only] => Some(only.clone()),
            _ => None,
        },
    }
}

fn descendants_named<'a>(group: &Place<'a>, word: &str) -> Vec<Place<'a>> {
    let mut found = Vec::new();
    for child in group.children().filter(|child| !child.is_hidden()) {
        found.extend(descendants_named(&child, word));
        if child.name() == word {
            found.push(child);
        }
    }
    found
}
