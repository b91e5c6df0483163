//! Groups whose sub-commands share one set of flags, such as `acl token`. Each sub-command names the flags that it uses.
//!
//! A flag of another sub-command is not in the help. It is refused where ignoring it would grant or delete more than was
//! asked for, and ignored with a warning elsewhere.

use clap::{Arg, Command};

use super::help::CONNECTION;
use super::{Failure, Io, Line, flags, ignored};

/// The flags of a sub-command in the tree: `#[command(uses = "id name")]`.
pub(super) trait Uses {
    /// Hides all flags except these and the connection flags. Names have no dashes, and are separated by spaces.
    fn uses(self, names: &str) -> Self;
}

impl Uses for Command {
    fn uses(self, names: &str) -> Self {
        self.mut_args(|flag| {
            let is_used = flag.get_help_heading() == Some(CONNECTION)
                || flag.get_long().is_some_and(|name| has(names, name));
            flag.hide(!is_used)
        })
    }
}

/// Warns of the flags that only other sub-commands use. It refuses those in `refused`, where a name also stands for its form
/// with `append-`.
pub(super) fn check(line: &Line<'_>, refused: &str, io: &mut Io<'_>) -> Result<(), Failure> {
    let args = line.place.definition().get_arguments();
    let foreign = args.filter(|flag| flag.is_hide_set() && line.normal.sets(flag));

    for name in foreign.filter_map(Arg::get_long) {
        let siblings = line.place.parent().listed();
        let users = siblings
            .filter(|sibling| flags::listed(sibling).any(|flag| flag.get_long() == Some(name)));
        let users: Vec<_> = users.map(Command::get_name).collect();

        let why = format!(", only on: {}", users.join(", "));
        let is_refused = has(refused, name.trim_start_matches("append-"));
        ignored::report(&format!("-{name}"), line, &why, is_refused, io)?;
    }
    Ok(())
}

fn has(names: &str, wanted: &str) -> bool {
    names.split_whitespace().any(|name| name == wanted)
}
