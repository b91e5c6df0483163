//! A position in the command tree, and the resolution of a command line to such a position. Pure.

use std::cell::OnceCell;

use clap::Command;

use super::flags;

/// A command or a group in the tree, with the path that leads to it.
#[derive(Clone)]
pub(super) struct Place<'a> {
    root: &'a Command,
    /// The commands below the root, one for each word.
    path: Vec<&'a Command>,
    /// The last command of `path`, with its flags. It is built on demand, because the tree defines flags lazily.
    built: OnceCell<Command>,
}

/// The action that a command line requests.
pub(super) enum Request<'a> {
    /// Run a command with these flags and arguments.
    Run(Place<'a>, &'a [String]),
    /// Print the help of a command or a group.
    Help(Place<'a>),
    /// The command line names a group, but none of its commands.
    Missing(Place<'a>),
    /// A group has no command of this name.
    Unknown(Place<'a>, &'a str),
}

impl<'a> Place<'a> {
    pub(super) fn root(root: &'a Command) -> Self {
        Self {
            root,
            path: Vec::new(),
            built: OnceCell::new(),
        }
    }

    /// The commands of a group, including hidden ones.
    pub(super) fn children(&self) -> impl Iterator<Item = Self> {
        let commands = self.node().get_subcommands();
        commands.map(|command| self.with_path([&self.path[..], &[command]].concat()))
    }

    /// The command of a group that a word selects.
    pub(super) fn child(&self, word: &str) -> Option<Self> {
        let command = self.node().find_subcommand(word)?;
        Some(self.with_path([&self.path[..], &[command]].concat()))
    }

    /// The group that contains this command. The root is its own parent.
    pub(super) fn parent(&self) -> Self {
        let mut path = self.path.clone();
        path.pop();
        self.with_path(path)
    }

    /// The commands of a group that appear in help, completion and suggestions.
    pub(super) fn listed(&self) -> impl Iterator<Item = &'a Command> + use<'a> {
        let commands = self.node().get_subcommands();
        commands.filter(|command| !command.is_hide_set())
    }

    pub(super) fn is_root(&self) -> bool {
        self.path.is_empty()
    }

    pub(super) fn is_group(&self) -> bool {
        self.node().has_subcommands()
    }

    pub(super) fn is_hidden(&self) -> bool {
        self.path.iter().any(|command| command.is_hide_set())
    }

    /// The command with its flags.
    pub(super) fn definition(&self) -> &Command {
        if self.is_group() {
            return self.node();
        }
        self.built.get_or_init(|| flags::build(self.node().clone()))
    }

    /// The name by which the binary was started.
    pub(super) fn program(&self) -> &'a str {
        self.root.get_bin_name().unwrap_or_default()
    }

    /// The last word that selects the command: `get`.
    pub(super) fn name(&self) -> &'a str {
        self.node().get_name()
    }

    /// The words that select the command: `kv`, `get`.
    pub(super) fn words(&self) -> Vec<&'a str> {
        self.path.iter().map(|command| command.get_name()).collect()
    }

    /// The command as it is typed: `agent kv get`.
    pub(super) fn invocation(&self) -> String {
        [vec![self.program()], self.words()].concat().join(" ")
    }

    /// The whole tree.
    pub(super) fn tree(&self) -> &'a Command {
        self.root
    }

    fn node(&self) -> &'a Command {
        self.path.last().unwrap_or(&self.root)
    }

    fn with_path(&self, path: Vec<&'a Command>) -> Self {
        Self {
            path,
            ..Self::root(self.root)
        }
    }
}

/// Resolves the words of a command line in the tree. `help` and the help flags may appear anywhere among them.
pub(super) fn request<'a>(tree: &'a Command, args: &'a [String]) -> Request<'a> {
    let mut place = Place::root(tree);
    let mut wants_help = false;
    let mut rest = args;

    while place.is_group()
        && let Some((word, after)) = rest.split_first()
    {
        if word == "help" || flags::is_help(word) {
            wants_help = true;
        } else if let Some(child) = place.child(word) {
            place = child;
        } else {
            // `help WORD` fails if there is no such command. As in Consul, `kv WORD -help` prints the help of `kv`.
            let is_topic = args[0] == "help" && !word.starts_with('-');
            let is_about_group = wants_help || (!place.is_root() && flags::mentions_help(after));
            if is_about_group && !is_topic {
                return Request::Help(place);
            }
            return Request::Unknown(place, word);
        }
        rest = after;
    }

    if wants_help {
        Request::Help(place)
    } else if place.is_group() {
        Request::Missing(place)
    } else {
        Request::Run(place, rest)
    }
}
