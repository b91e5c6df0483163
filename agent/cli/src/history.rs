//! `agent kv history`, `agent kv undo`, and the same for config entries.

pub(super) mod difference;
mod purge;
pub(super) mod undo;

use clap::Args;
use jiff::Timestamp;
use serde::Deserialize;

use super::api::ApiFlags;
use super::help::CONNECTION;
use super::ignored::{self, Rule};
use super::kv::slashes;
use super::omissions::Omissions;
use super::status::Format;
use super::{CommandResult, Failure, Io, Line, escape, flags};
use agent_client::Client;
use agent_client::api::{self, Request};
use agent_recipes::difference::Difference;

/// The key or prefix that a command operates on.
#[derive(Args)]
pub(crate) struct Keys {
    /// All keys with the prefix KEY
    #[arg(long)]
    recurse: Option<bool>,
    /// The key, or the prefix
    #[arg(value_name = "KEY")]
    key: Vec<String>,
}

/// The config entries that a command operates on.
#[derive(Args)]
pub(crate) struct Entries {
    /// Kind of the entries; intentions are service-intentions [default: all kinds]
    #[arg(long, default_value = "")]
    kind: String,
    /// Name of the entry [default: all of the kind]
    #[arg(long, default_value = "")]
    name: String,
}

/// The keys or config entries whose history is requested, as the API addresses them.
pub(crate) struct Target {
    /// `kv` or `config`.
    table: &'static str,
    name: String,
    is_prefix: bool,
    /// Whether the name is taken with its leading slash, also if no such key exists any more.
    is_exact: bool,
}

pub(crate) trait Selection: Args {
    /// The command group, `kv` or `config`, which is also the table's name in the API.
    const TABLE: &'static str;

    /// Advice on how to restore rows that are not in the history.
    const REMEDY: &'static str;

    /// Returns the name of the selected key or entry, and whether that name is a prefix.
    fn name(&self) -> Result<(String, bool), Failure>;

    /// Refuses a selection that covers everything because a value is missing or empty.
    fn check_explicit(&self, line: &Line<'_>, io: &mut Io<'_>) -> Result<(), Failure>;
}

impl Selection for Keys {
    const TABLE: &'static str = "kv";
    const REMEDY: &'static str = "To restore keys that are not in the history, use a snapshot: agent snapshot restore -prefix=PREFIX FILE";

    fn name(&self) -> Result<(String, bool), Failure> {
        match (super::kv::one_argument(&self.key)?, flags::on(self.recurse)) {
            ("" | "/", false) => Err(Failure::Usage("Error! Missing KEY argument".into())),
            (key, is_prefix) => Ok((key.to_owned(), is_prefix)),
        }
    }

    fn check_explicit(&self, _: &Line<'_>, _: &mut Io<'_>) -> Result<(), Failure> {
        super::kv::require_key(&self.key)
    }
}

impl Selection for Entries {
    const TABLE: &'static str = "config";
    const REMEDY: &'static str = "To find config entries that are not in the history, use a snapshot: agent snapshot decode FILE";

    fn name(&self) -> Result<(String, bool), Failure> {
        match (self.kind.as_str(), self.name.as_str()) {
            ("", "") => Ok((String::new(), true)),
            ("", _) => Err(Failure::Usage("Must specify the -kind parameter".into())),
            (kind, name) => {
                agent_entries::check_kind(kind)
                    .map_err(|error| Failure::Usage(error.to_string()))?;
                Ok((format!("{kind}/{name}"), name.is_empty()))
            }
        }
    }

    fn check_explicit(&self, line: &Line<'_>, io: &mut Io<'_>) -> Result<(), Failure> {
        ignored::check(line, &[Rule::not_empty("-kind -name")], io)
    }
}

impl Target {
    /// Resolves a selection. A key's leading slash means the same as in the other commands, and `//a` means the stored `/a`.
    async fn of<S: Selection>(selection: &S, client: &Client) -> Result<Self, Failure> {
        let (typed, is_prefix) = selection.name()?;
        let is_exact = typed.starts_with("//");
        let name = if is_exact {
            &typed[1..]
        } else {
            slashes::key_or_prefix(client, &typed, is_prefix, &[]).await?
        };
        Ok(Self {
            table: S::TABLE,
            name: name.to_owned(),
            is_prefix,
            is_exact,
        })
    }

    /// A hint to print if the target has no history.
    fn recurse_hint(&self) -> &'static str {
        if self.is_prefix || self.table != Keys::TABLE {
            ""
        } else {
            " For a prefix, add -recurse."
        }
    }

    /// The request for the changes of the target, each parsed as `T`.
    fn changes<T>(&self) -> Request<Vec<T>> {
        self.with_scope(api::history::changes(self.table, &self.name))
    }

    /// Adds the parameters that say how the name is meant.
    fn with_scope<T>(&self, request: Request<T>) -> Request<T> {
        request
            .params(self.is_prefix.then_some(("recurse", None)))
            .params(self.is_exact.then_some(("exact", None)))
    }
}

/// Prints the latest changes, including those of deleted keys and entries. Each change is shown with its time, its index, the
/// writer's accessor ID and a diff. Needs write permission, and history.enabled on the servers.
#[derive(Args)]
pub(crate) struct Flags<S: Selection> {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    /// Number of changes, at most 100
    #[arg(long, default_value_t = 20)]
    n: usize,
    /// Delete the earlier values from the history instead of printing them
    #[arg(long)]
    purge: Option<bool>,
    /// Output format; json includes the complete values
    #[arg(long, value_enum, default_value_t = Format::Pretty)]
    format: Format,
    #[command(flatten)]
    selection: S,
}

/// The changes made by one write.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Edit {
    index: u64,
    time: Timestamp,
    #[serde(rename = "AccessorID")]
    accessor_id: Option<uuid::Uuid>,
    count: usize,
    differences: Vec<Difference>,
}

/// Runs `kv history` or `config history`.
pub(super) async fn run<S: Selection>(
    flags: Flags<S>,
    line: &Line<'_>,
    io: &mut Io<'_>,
) -> CommandResult {
    let rules = [
        Rule::with("-format", "-purge"),
        Rule::refused_with("-n", "-purge"),
    ];
    ignored::check(line, &rules, io)?;

    let client: Client = flags
        .api
        .client(io)?
        .in_datacenter(flags.datacenter.as_deref());
    let target = Target::of(&flags.selection, &client).await?;
    if flags::on(flags.purge) {
        flags.selection.check_explicit(line, io)?;
        return purge::run(&client, &target, io).await;
    }

    let failed = "Error reading the history";
    let mut omissions = Omissions::default();
    let mut edits: Vec<serde_json::Value> = omissions
        .read_list(&client, &target.changes())
        .await
        .map_err(Failure::because(failed))?;
    omissions.warn(io);
    edits.truncate(flags.n);
    let edits = serde_json::Value::from(edits);
    if matches!(flags.format, Format::Json) {
        writeln!(io.out, "{edits:#}")?;
        return Ok(0);
    }

    let edits = Vec::<Edit>::deserialize(edits).map_err(Failure::because(failed))?;
    if edits.is_empty() {
        let hint = target.recurse_hint();
        writeln!(
            io.out,
            "The history has no changes for \"{}\".{hint}",
            escape::line(&target.name)
        )?;
    }
    for edit in &edits {
        let time = edit.time.strftime("%FT%TZ");
        let writer = edit
            .accessor_id
            .map_or_else(String::new, |id| format!(", by {id}"));
        let before = edit.index - 1;
        writeln!(
            io.out,
            "Index {}, {time}{writer} (undo with -index={before})",
            edit.index
        )?;
        writeln!(
            io.out,
            "{}",
            difference::print(&edit.differences, edit.count)
        )?;
    }
    Ok(0)
}
