//! Flags that a command accepts without an effect, always or beside other flags. Each gets a warning. It is refused only
//! where ignoring it would grant or delete more than was asked for.

use clap::{Command, Parser};

use super::flags::{self, Normal};
use super::{Failure, Io};
use When::{Always, RefusedWith, With, Without};

/// When flags have no effect. A condition has alternatives, separated by spaces: `-flag`, `-flag=value` or `arguments`.
#[derive(Clone, Copy)]
enum When {
    /// For this reason.
    Always(&'static str),
    With(&'static str),
    Without(&'static str),
    RefusedWith(&'static str),
}

const WRITES: When = Always("the leader handles every write");
const LOCAL: When = Always("it is handled by the agent at -http-addr");

/// Commands, their flags, and when these have no effect. The commands call [`parse`].
#[rustfmt::skip]
const RULES: &[(&[&str], &str, When)] = &[
    (&["acl bootstrap", "config delete", "config write", "connect ca set-config", "intention delete"], "-stale", WRITES),
    (&["event", "exec", "kv delete", "kv import", "kv put", "lock", "login", "logout", "snapshot restore"], "-stale", WRITES),
    (&["operator autopilot set-config", "operator raft remove-peer", "operator raft transfer-leader"], "-stale", WRITES),
    (&["acl set-agent-token", "services deregister", "services register"], "-datacenter -stale", LOCAL),
    (&["catalog services"], "-node-meta", With("-node")),
    (&["config history", "kv history"], "-format", With("-purge")),
    (&["config history", "kv history"], "-n", RefusedWith("-purge")),
    (&["connect envoy"], "-envoy-version", Always("select the binary with -envoy-binary")),
    (&["connect envoy"], "-bind-address -deregister-after-critical -wan-address", Without("-register")),
    (&["connect envoy"], "-address -service", Without("-gateway -mesh-gateway")),
    (&["connect envoy"], "-envoy-binary -ignore-envoy-compatibility", With("-bootstrap")),
    (&["connect envoy"], "-sidecar-for", With("-proxy-id -register")),
    (&["intention create"], "-allow -meta", With("-file")),
    (&["intention create"], "-stale", Without("-replace")),
    (&["keyring"], "-list", With("-list-primary")),
    (&["keyring"], "-relay-factor", Always("members respond directly")),
    (&["kv get"], "-base64", With("-keys")),
    (&["kv get"], "-separator", Without("-keys")),
    (&["lock"], "-timeout", With("-try")),
    (&["login"], "-oidc-callback-listen-addr", Without("-type=oidc")),
    (&["operator raft recover"], "-data-dir", With("-dry-run")),
    (&["operator raft set-aside"], "-force", Without("-node")),
    (&["services register"], "-address -id -kind -meta -port -socket -tag -tagged-address", With("arguments")),
    (&["snapshot inspect"], "-kvdepth -kvfilter", Without("-kvdetails")),
    (&["top"], "-n -sort", With("-format=json")),
    (&["troubleshoot upstreams"], "-datacenter -http-addr -stale -token -token-file", Always("it queries only Envoy")),
    (&["watch"], "-key", Without("-type=key")),
    (&["watch"], "-name", Without("-type=event")),
    (&["watch"], "-passingonly -tag", Without("-type=service")),
    (&["watch"], "-changes -prefix", Without("-type=keyprefix")),
    (&["watch"], "-service", Without("-type=service -type=checks -type=connect_leaf -type=agent_service")),
    (&["watch"], "-shell -shell=false", Without("arguments")),
    (&["watch"], "-state", Without("-type=checks")),
];

/// As [`flags::parse`], and names the flags that have no effect.
pub(super) fn parse<T: Parser>(
    command: &str,
    args: &[String],
    io: &mut Io<'_>,
) -> Result<T, Failure> {
    flags::parse_normal(&check(T::command(), command, args, io)?)
}

fn check(
    parser: Command,
    command: &str,
    args: &[String],
    io: &mut Io<'_>,
) -> Result<Normal, Failure> {
    let normal = flags::normalise(args, &parser, |_| None)
        .map_err(|error| flags::explain_with(parser, command, &error))?;
    let holds = |condition: &str| condition.split(' ').any(|word| has(&normal, word));
    for &(_, names, when) in RULES.iter().filter(|rule| rule.0.contains(&command)) {
        let why = match when {
            Always(why) => format!(": {why}"),
            With(any) | RefusedWith(any) if holds(any) => {
                format!(" with {}", any.replace(' ', " or "))
            }
            Without(any) if !holds(any) => format!(" without {}", any.replace(' ', " or ")),
            _ => continue,
        };
        for flag in names.split(' ').filter(|flag| has(&normal, flag)) {
            report(flag, command, &why, matches!(when, RefusedWith(_)), io)?;
        }
    }
    Ok(normal)
}

/// Warns of a flag without an effect, or refuses it. `why` continues the sentence.
pub(super) fn report(
    flag: &str,
    command: &str,
    why: &str,
    is_refused: bool,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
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
        return normal.first_argument().is_some();
    };
    match flag.split_once('=') {
        Some((name, value)) => normal.value(name) == Some(value),
        None => !matches!(normal.value(flag), None | Some("" | "false")),
    }
}
