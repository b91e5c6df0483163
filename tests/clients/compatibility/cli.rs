use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::Status::{self, Differs, Missing, Ours, Same};
use super::label;

/// Command, status and note. The commands of this agent come first, in the order of its usage, then those that only Consul
/// has.
const ROWS: &[(&str, Status, &str)] = &[
    (
        "agent",
        Differs,
        "also has `-bootstrap-permit`; unsupported flags are refused or logged; SIGUSR1 prints no metrics",
    ),
    ("catalog", Same, ""),
    (
        "clone",
        Ours,
        "turns copied data directories into a new cluster",
    ),
    (
        "completion",
        Ours,
        "prints the completion script of a shell; `-autocomplete-install` works, too",
    ),
    (
        "config",
        Same,
        "`history` and `undo` are [ours](../operate/accidents.md)",
    ),
    ("event", Same, ""),
    (
        "exec",
        Differs,
        "a command is killed when its caller has ended",
    ),
    ("force-leave", Same, ""),
    (
        "info",
        Differs,
        "additional lines; `runtime` describes a Rust process",
    ),
    (
        "intention",
        Differs,
        "`create -replace` prints what it has replaced; `create -deny -file` refuses a file with an allow intention; printed times are those of the API",
    ),
    (
        "join",
        Differs,
        "`-wan -accept-primary` lets a secondary replicate from a rebuilt, empty primary",
    ),
    ("keygen", Same, ""),
    (
        "kv",
        Differs,
        "`delete -recurse` needs the prefix `/` to delete all keys; `history` and `undo` are [ours](../operate/accidents.md)",
    ),
    (
        "leave",
        Same,
        "also has `-node`, to confirm which agent should leave",
    ),
    (
        "lock",
        Differs,
        "also stops the child command on SIGHUP and SIGQUIT, and after 15 s without a session renewal. `-child-exit-code` is on by default. A lost lock, or a command that a signal has killed, exits with 1",
    ),
    ("maint", Same, ""),
    (
        "members",
        Differs,
        "a last column `Release` has the consulcluster version; warns if ACLs hide all members",
    ),
    (
        "migrate",
        Ours,
        "copies the contents of a Consul cluster to consulcluster",
    ),
    (
        "takeover",
        Ours,
        "[replaces Consul](../start/migration.md#snapshot-and-swap), reusing Consul's data directories",
    ),
    ("monitor", Same, ""),
    (
        "operator",
        Differs,
        "supports `raft`, `autopilot` and `usage`; adds `limit`, `usage state`, `raft verify`, `raft recover` and `raft set-aside`; `area` and `utilization` are Enterprise features",
    ),
    ("reload", Same, "also names the changes that need a restart"),
    ("rtt", Same, ""),
    (
        "services",
        Differs,
        "`register` refuses checks outside a service block, and service flags together with files",
    ),
    (
        "snapshot",
        Differs,
        "[another file format](../operate/backup.md#snapshot-formats); also inspects and restores Consul's snapshots; `snapshot agent` takes Consul Enterprise's settings, writes to one directory or S3 bucket, and needs `-recipient` or `-no-encryption`; adds encryption, `keygen`, `list`, `restore -prefix` and the restore of a destination's newest snapshot",
    ),
    (
        "status",
        Ours,
        "[health, problems and their remedies](../operate/status.md)",
    ),
    (
        "top",
        Ours,
        "[the clients that send the most requests](../operate/accidents.md)",
    ),
    (
        "validate",
        Differs,
        "also finds mistakes that Consul's agent meets at its start, such as invalid certificates. Missing certificates cause a warning, or with `-report` an error",
    ),
    (
        "version",
        Differs,
        "the second line, and `Release` in JSON, have the consulcluster version",
    ),
    (
        "watch",
        Differs,
        "prints the JSON of the API as it is; adds [`-changes`](endpoints.md#pages-and-changes-of-keys)",
    ),
    (
        "acl",
        Differs,
        "the text layout differs, so use `-format=json` in scripts; `token update` keeps existing identities",
    ),
    (
        "connect",
        Differs,
        "no built-in `proxy`; `expose` refuses to replace an intention that denies; `ca rotate` and `proxy-status` are ours; `envoy` and `redirect-traffic` have [small differences](../mesh/envoy.md#differences-from-consul)",
    ),
    (
        "debug",
        Differs,
        "no profiles of the Go runtime; no `-since`, which runs hcdiag",
    ),
    (
        "keyring",
        Differs,
        "`-use` and `-remove` are applied by all live members or by none",
    ),
    (
        "login",
        Differs,
        "methods `kubernetes`, `jwt` and `oidc`; prints the address of the login page, and starts no browser; adds `-renew`",
    ),
    ("logout", Same, ""),
    (
        "peering",
        Differs,
        "lists nothing and refuses changes, because there is no peering; the help omits it",
    ),
    ("resource", Differs, "not supported"),
    (
        "tls",
        Differs,
        "also prints how long a certificate is valid",
    ),
    (
        "troubleshoot",
        Differs,
        "[also checks the intention](../mesh/troubleshooting.md#follow-one-upstream); other output, and exit code 2 if a check fails",
    ),
];

/// Commands that only Consul has.
pub(super) fn missing() -> impl Iterator<Item = &'static str> {
    let missing = ROWS.iter().filter(|(_, status, _)| *status == Missing);
    missing.map(|(verb, _, _)| *verb)
}

pub(super) fn table(page: &mut String) {
    page.push_str("\n## Command line\nOutput and exit codes are Consul's, but errors and usage texts are worded differently. A flag after the arguments is refused, and so is an empty value for a flag that limits a write. A harmless flag without an effect gets a warning. `-h` prints the help, except where it is the value of a flag, follows `--`, or is an argument of a child command. A command finishes its work even if its standard output is closed. Child commands run in `/bin/sh`, whatever `SHELL` is. `kv get -keys -recurse` obeys `-separator`, and `kv import` keeps a `//` in a key. `consul` may be a symbolic link to `agent`. `HTTP_PROXY` and `HTTPS_PROXY` must be `http://` URLs.\n\n");
    page.push_str("| verb | status | note |\n| --- | --- | --- |\n");
    for (verb, status, note) in ROWS {
        let _ = writeln!(page, "| `{verb}` | {} | {note} |", label(*status));
    }
}

#[test]
fn every_command_is_listed_in_the_compatibility_table() {
    let verbs = agent_cli::verbs();
    let existing: BTreeSet<_> = verbs.iter().map(String::as_str).collect();
    let rows: BTreeSet<_> = ROWS
        .iter()
        .filter(|(_, status, _)| *status != Missing)
        .map(|(verb, _, _)| *verb)
        .collect();
    assert_eq!(existing, rows, "tests/clients/compatibility/cli.rs");
}
