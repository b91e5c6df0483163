//! Command groups whose subcommands share one set of flags, such as `acl token`. Each subcommand declares the flags that it uses.
//!
//! The flags of other subcommands are hidden from its help. Such a flag is rejected if ignoring it would grant or delete more
//! than the user asked for. Otherwise it is ignored with a warning.

use clap::{Arg, Command};

use super::help::CONNECTION;
use super::{Failure, Io, Line, flags, ignored};

/// Declares the flags that a subcommand uses: `#[command(uses = "id name")]`.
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

/// Warns about flags that only other subcommands use, and rejects those listed in `refused`. A name in `refused` also matches its
/// `append-` form.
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
