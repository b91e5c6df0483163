//! Groups whose sub-commands share one set of flags, such as `acl token`. Each sub-command names the flags that it uses.
//!
//! A flag of another sub-command is not in the help. It is refused where ignoring it would grant or delete more than was
//! asked for, and ignored with a warning elsewhere.

use clap::{Arg, Parser, ValueEnum};

use super::flags::{self, FlagError};
use super::{Failure, Io, command, ignored};

/// A sub-command of such a group. Flags are names without dashes, separated by spaces.
pub(super) trait Verb: ValueEnum + Copy {
    /// The flags that it uses, besides those that no sub-command names.
    fn uses(self) -> &'static str;

    /// The flags that it must not ignore. A name also stands for its form with `append-`.
    fn refuses(self) -> &'static str {
        ""
    }
}

/// Parses the sub-command of a group, and its flags.
pub(super) fn parse<V: Verb, F: Parser>(
    group: &str,
    args: &[String],
    io: &mut Io<'_>,
) -> Result<(V, F), Failure> {
    let (verb, args) = command::parse::<V>(group, args)?;
    let path = format!("{group} {}", command::name(&verb));
    let users = |flag: &str| {
        let users = V::value_variants()
            .iter()
            .filter(|verb| has(verb.uses(), flag));
        users.map(command::name).collect::<Vec<_>>().join(", ")
    };
    let is_foreign = |arg: &Arg| {
        arg.get_long()
            .is_some_and(|flag| !has(verb.uses(), flag) && !users(flag).is_empty())
    };
    let parser = F::command().mut_args(|arg| {
        if is_foreign(&arg) {
            arg.hide(true)
        } else {
            arg
        }
    });
    let parser = parser.about(
        verb.to_possible_value()
            .and_then(|value| value.get_help().cloned())
            .unwrap_or_default(),
    );
    let explain = |error: FlagError| flags::explain_with(parser.clone(), &path, &error);
    let normal = flags::normalise(args, &parser, |_| None).map_err(explain)?;
    let parsed = flags::parse_normal(&normal)?;
    let ignored = parser
        .get_arguments()
        .filter(|arg| is_foreign(arg) && normal.sets(arg));
    for flag in ignored.filter_map(Arg::get_long) {
        let why = format!(", only on: {}", users(flag));
        let is_refused = has(verb.refuses(), flag.trim_start_matches("append-"));
        ignored::report(&format!("-{flag}"), &path, &why, is_refused, io)?;
    }
    Ok((verb, parsed))
}

fn has(flags: &str, flag: &str) -> bool {
    flags.split_whitespace().any(|one| one == flag)
}
