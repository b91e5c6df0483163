//! Flags that a command accepts but ignores, either always or in combination with other flags. Each causes a warning. Such a flag
//! is refused instead if ignoring it would change what is written, deleted, checked or denied.

use super::flags::Normal;
use super::{Failure, Io, Line};
use agent_client::Client;

/// A rule that says which flags of a command have no effect, and under which condition.
///
/// `flags` is a space-separated list. A condition is a space-separated list of alternatives: `-flag`, `-flag=value` or
/// `arguments`.
pub(super) struct Rule {
    flags: &'static str,
    when: When,
}

#[derive(Clone, Copy)]
enum When {
    /// The flags never have an effect, for the given reason.
    Always(&'static str),
    With(&'static str),
    Without(&'static str),
    RefusedWith(&'static str),
    /// The flags narrow the command, and are refused if their value is empty.
    Empty,
}

impl Rule {
    /// The rule for commands that write, on which `-stale` has no effect.
    pub(super) const STALE_WRITE: Self = Self::always("-stale", "the leader handles every write");

    /// The rule for commands that the local agent handles without a server.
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

    /// The rule for flags that narrow a command. An empty value usually comes from an unset shell variable.
    pub(super) const fn not_empty(flags: &'static str) -> Self {
        let when = When::Empty;
        Self { flags, when }
    }
}

/// Warns about the flags on a command line that have no effect, or refuses them.
pub(super) fn check(line: &Line<'_>, rules: &[Rule], io: &mut Io<'_>) -> Result<(), Failure> {
    let holds = |condition: &str| condition.split(' ').any(|word| has(&line.normal, word));
    for rule in rules {
        let why = match rule.when {
            When::Empty => {
                let is_empty = |flag: &&str| line.normal.value(&flag[1..]) == Some("");
                if let Some(flag) = rule.flags.split(' ').find(is_empty) {
                    return Err(Failure::Usage(format!(
                        "{flag} is empty, so it would limit nothing: give it a value, or leave it out. Nothing was changed."
                    )));
                }
                continue;
            }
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

/// Refuses a [`Rule::LOCAL_REQUEST`] whose `-datacenter` is not the agent's, because it would change the wrong datacenter.
pub(super) async fn check_datacenter(line: &Line<'_>, client: &Client) -> Result<(), Failure> {
    let Some(wanted) = line
        .normal
        .value("datacenter")
        .filter(|name| !name.is_empty())
    else {
        return Ok(());
    };
    // The token may lack `agent:read`, which the command itself does not need.
    match client.self_().await.map(|own| own.config.datacenter) {
        Ok(own) if !own.eq_ignore_ascii_case(wanted) => Err(Failure::Message(format!(
            "This agent is in {own}, not in {wanted}: select an agent of {wanted} with -http-addr. Nothing was changed."
        ))),
        _ => Ok(()),
    }
}

/// Warns about a flag that has no effect, or refuses it. `why` is appended to the message.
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

/// Whether a command line satisfies one alternative of a condition.
fn has(normal: &Normal, word: &str) -> bool {
    let Some(flag) = word.strip_prefix('-') else {
        return !normal.arguments.is_empty();
    };
    match flag.split_once('=') {
        Some((name, value)) => normal.value(name) == Some(value),
        None => !matches!(normal.value(flag), None | Some("" | "false")),
    }
}
