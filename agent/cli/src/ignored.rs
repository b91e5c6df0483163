//! Flags that a command accepts without an effect, always or beside other flags. Each gets a warning. It is refused only
//! where ignoring it would grant or delete more than was asked for.

use super::flags::Normal;
use super::{Failure, Io, Line};

/// Flags of a command that have no effect, and when.
///
/// Flags are separated by spaces. So are the alternatives of a condition: `-flag`, `-flag=value` or `arguments`.
pub(super) struct Rule {
    flags: &'static str,
    when: When,
}

#[derive(Clone, Copy)]
enum When {
    /// For this reason.
    Always(&'static str),
    With(&'static str),
    Without(&'static str),
    RefusedWith(&'static str),
}

impl Rule {
    /// For commands that write.
    pub(super) const STALE_WRITE: Self = Self::always("-stale", "the leader handles every write");

    /// For commands that no server takes part in.
    pub(super) const LOCAL_REQUEST: Self = Self::always(
        "-datacenter -stale",
        "it is handled by the agent at -http-addr",
    );

    pub(super) const fn always(flags: &'static str, reason: &'static str) -> Self {
        let when = When::Always(reason);
        Self { flags, when }
    }

    pub(super) const fn with(flags: &'static str, condition: &'static str) -> Self {
        let when = When::With(condition);
        Self { flags, when }
    }

    pub(super) const fn without(flags: &'static str, condition: &'static str) -> Self {
        let when = When::Without(condition);
        Self { flags, when }
    }

    pub(super) const fn refused_with(flags: &'static str, condition: &'static str) -> Self {
        let when = When::RefusedWith(condition);
        Self { flags, when }
    }
}

/// Warns of the flags of a command line that have no effect, or refuses them.
pub(super) fn check(line: &Line<'_>, rules: &[Rule], io: &mut Io<'_>) -> Result<(), Failure> {
    let holds = |condition: &str| condition.split(' ').any(|word| has(&line.normal, word));
    for rule in rules {
        let why = match rule.when {
            When::Always(why) => format!(": {why}"),
            When::With(any) | When::RefusedWith(any) if holds(any) => {
                format!(" with {}", any.replace(' ', " or "))
            }
            When::Without(any) if !holds(any) => format!(" without {}", any.replace(' ', " or ")),
            _ => continue,
        };
        let is_refused = matches!(rule.when, When::RefusedWith(_));
        for flag in rule.flags.split(' ').filter(|flag| has(&line.normal, flag)) {
            report(flag, line, &why, is_refused, io)?;
        }
    }
    Ok(())
}

/// Warns of a flag without an effect, or refuses it. `why` continues the sentence.
pub(super) fn report(
    flag: &str,
    line: &Line<'_>,
    why: &str,
    is_refused: bool,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let command = line.place.words().join(" ");
    let text = format!("{flag} has no effect on '{command}'{why}");
    if is_refused {
        return Err(Failure::Usage(format!("{text}. Nothing was changed.")));
    }
    io.warn(format!("Warning: {text}"));
    Ok(())
}

/// Whether a command line has one alternative of a condition.
fn has(normal: &Normal, word: &str) -> bool {
    let Some(flag) = word.strip_prefix('-') else {
        return !normal.arguments.is_empty();
    };
    match flag.split_once('=') {
        Some((name, value)) => normal.value(name) == Some(value),
        None => !matches!(normal.value(flag), None | Some("" | "false")),
    }
}
