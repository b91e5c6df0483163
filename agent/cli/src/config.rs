//! `agent config`: config entries.

use clap::{Args, Subcommand};
use serde::Serialize as _;
use serde_json::Value;
use serde_json::ser::PrettyFormatter;

use super::api::{ApiFlags, ServerFlags};
use super::document_file::DocumentFile;
use super::help::Example as _;
use super::ignored::{self, Rule};
use super::omissions::Omissions;
use super::{CommandResult, Failure, Io, Line, escape, flags, history};
use agent_client::Client;
use agent_client::api::{self, Request};

/// Prefix of the error message for an entry that cannot be parsed.
pub(super) const UNREADABLE: &str = "Failed to decode config entry input";

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Deletes a config entry
    #[command(example = "config delete -kind=service-defaults -name=web")]
    Delete(DeleteFlags),
    /// Prints the earlier versions of config entries
    #[command(example = "config history -kind=service-defaults -name=web")]
    History(history::Flags<history::Entries>),
    /// Lists the names of the config entries of a kind
    #[command(example = "config list -kind=service-defaults")]
    List(ListFlags),
    /// Prints a config entry as JSON
    #[command(example = "config read -kind=service-defaults -name=web")]
    Read(ReadFlags),
    /// Restores config entries to an earlier state
    #[command(example = "config undo -kind=service-defaults -name=web -time=10m")]
    Undo(history::undo::Flags<history::Entries>),
    /// Creates or updates a config entry from a file or standard input
    #[command(example = "config write web-defaults.hcl")]
    Write(WriteFlags),
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::Delete(flags) => delete(flags, line, io).await,
        Command::History(flags) => history::run(flags, line, io).await,
        Command::Undo(flags) => history::undo::run(flags, io).await,
        Command::List(flags) => list(flags, io).await,
        Command::Read(flags) => read(flags, io).await,
        Command::Write(flags) => write(flags, line, io).await,
    }
}

/// Prints a config entry as JSON.
#[derive(Args)]
pub(crate) struct ReadFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Kind of the entry
    #[arg(long, default_value = "")]
    kind: String,
    /// Name of the entry
    #[arg(long, default_value = "")]
    name: String,
}

async fn read(flags: ReadFlags, io: &mut Io<'_>) -> CommandResult {
    require(&flags.kind, "Must specify the -kind parameter")?;
    require(&flags.name, "Must specify the -name parameter")?;
    let client = flags.api.client(io)?;
    let request = api::config_entry::read(&flags.kind, &flags.name).params(flags.server.params());
    let prefix = format!("Error reading config entry {}/{}", flags.kind, flags.name);
    let entry = client.send(&request).await;
    let entry = entry.map_err(Failure::because(&prefix))?;
    let mut text = Vec::new();
    let formatter = PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut text, formatter);
    entry
        .serialize(&mut serializer)
        .map_err(Failure::because(&prefix))?;
    text.push(b'\n');
    io.out.write_all(&text)?;
    Ok(0)
}

/// Lists the names of the config entries of a kind.
#[derive(Args)]
pub(crate) struct ListFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Kind of the entries
    #[arg(long, default_value = "")]
    kind: String,
    /// Filter expression
    #[arg(long, default_value = "")]
    filter: String,
}

async fn list(flags: ListFlags, io: &mut Io<'_>) -> CommandResult {
    require(&flags.kind, "Must specify the -kind parameter")?;
    let client = flags.api.client(io)?;
    let mut params = flags.server.params();
    if !flags.filter.is_empty() {
        params.push(("filter", Some(&flags.filter)));
    }
    let request = api::config_entry::list(&flags.kind).params(params);
    let prefix = format!("Error listing config entries for kind {:?}", flags.kind);
    let mut omissions = Omissions::default();
    let found = omissions.read(&client, &request).await;
    let found = found.map_err(Failure::because(&prefix))?;
    omissions.warn(io);

    for entry in found {
        // The `mesh` entry has no `Name` field. It is a singleton that is named after its kind.
        let name = entry["Name"].as_str().unwrap_or(&flags.kind);
        writeln!(io.out, "{}", escape::line(name))?;
    }
    Ok(0)
}

/// Creates or updates a config entry from an HCL or JSON file, or with `-` from standard input.
#[derive(Args)]
pub(crate) struct WriteFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Check-and-set: write only if the entry's ModifyIndex is -modify-index
    #[arg(long)]
    cas: Option<bool>,
    /// ModifyIndex that -cas requires; 0 means that the entry must not exist [default: 0]
    #[arg(long)]
    modify_index: Option<u64>,
    /// File with the entry, or `-`
    #[arg(value_name = "FILE")]
    files: Vec<String>,
}

async fn write(flags: WriteFlags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    let [file] = &flags.files[..] else {
        let text =
            "Must provide exactly one positional argument to specify the config entry to write";
        return Err(Failure::Usage(text.into()));
    };
    let cas = flags::on(flags.cas);
    let index = index(cas, flags.modify_index.or(cas.then_some(0)))?;

    let document = DocumentFile::read(file, UNREADABLE, io)?;
    let entry = document.to_json();
    let (kind, name) = names(&entry, &document)?;
    let client = flags.api.client(io)?;
    let mut params = flags.server.params();
    if let Some(index) = &index {
        params.push(("cas", Some(index)));
    }
    let request = api::config_entry::write(entry.to_string()).params(params);

    let response = client.execute(&request).await.map_err(|error| {
        let error = error.to_string();
        let place = document.place(&error);
        let text = format!("Error writing config entry {kind}/{name} from {place}: {error}");
        Failure::Message(text)
    })?;
    let written = request
        .parse(&response.body)
        .map_err(Failure::because(&format!(
            "Error writing config entry {kind}/{name}"
        )))?;

    io.warn_of(&response);
    if !written {
        return Err(Failure::Message(format!(
            "Config entry not updated: {kind}/{name}"
        )));
    }
    writeln!(io.out, "Config entry written: {kind}/{name}")?;
    Ok(0)
}

/// Deletes a config entry, selected by -kind and -name or by a file.
#[derive(Args)]
pub(crate) struct DeleteFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Kind of the entry
    #[arg(long, default_value = "")]
    kind: String,
    /// Name of the entry
    #[arg(long, default_value = "")]
    name: String,
    /// File with the entry to delete, instead of -kind and -name
    #[arg(long, default_value = "")]
    filename: String,
    /// Check-and-set: delete only if the entry's ModifyIndex is -modify-index
    #[arg(long)]
    cas: Option<bool>,
    /// ModifyIndex that -cas requires
    #[arg(long)]
    modify_index: Option<u64>,
}

async fn delete(flags: DeleteFlags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    let (kind, name) = match flags.filename.as_str() {
        "" => (flags.kind.clone(), flags.name.clone()),
        _ if !flags.kind.is_empty() || !flags.name.is_empty() => {
            let text = "The -filename parameter cannot be used with -kind or -name";
            return Err(Failure::Usage(text.into()));
        }
        file => {
            let document = DocumentFile::read(file, UNREADABLE, io)?;
            names(&document.to_json(), &document)?
        }
    };
    require(&kind, "Must specify the -kind parameter")?;
    require(&name, "Must specify the -name parameter")?;
    let index = index(flags::on(flags.cas), flags.modify_index)?;

    let client = flags.api.client(io)?;
    let mut params = flags.server.params();
    if let Some(index) = &index {
        params.push(("cas", Some(index)));
    }
    let prefix = format!("Error deleting config entry {kind}/{name}");
    let request = api::config_entry::delete(&kind, &name).params(params);
    // Without check-and-set, Consul responds with an empty object instead of a boolean.
    let deleted = client.send(&request.returning::<Value>()).await;
    let deleted = deleted.map_err(Failure::because(&prefix))?;
    if deleted == Value::Bool(false) {
        return Err(Failure::Message(format!(
            "Config entry not deleted: {kind}/{name}"
        )));
    }
    writeln!(io.out, "Config entry deleted: {kind}/{name}")?;
    Ok(0)
}

fn require(value: &str, missing: &str) -> Result<(), Failure> {
    match value {
        "" => Err(Failure::Usage(missing.into())),
        _ => Ok(()),
    }
}

/// The value of the `cas` parameter.
fn index(cas: bool, index: Option<u64>) -> Result<Option<String>, Failure> {
    match (cas, index) {
        (false, None) => Ok(None),
        (true, Some(index)) => Ok(Some(index.to_string())),
        (true, None) => Err(Failure::Usage(
            "Must specify -modify-index parameter with -cas".into(),
        )),
        (false, Some(_)) => Err(Failure::Usage(
            "Cannot specify -modify-index without -cas".into(),
        )),
    }
}

/// Extracts the kind and name of an entry. The keys `Kind` and `Name` are matched case-insensitively.
fn names(entry: &Value, document: &DocumentFile) -> Result<(String, String), Failure> {
    let field = |name: &str| {
        let fields = entry.as_object().into_iter().flatten();
        let mut found = fields.filter(|(key, _)| key.eq_ignore_ascii_case(name));
        found.next().map(|(_, value)| value)
    };
    let text = |name: &str| field(name).and_then(Value::as_str).unwrap_or_default();
    let wrong = |message: &str, why: &str| {
        let place = document.place(message);
        Err(Failure::Message(format!("{UNREADABLE}: {place}: {why}")))
    };
    match (text("kind"), text("name")) {
        ("", _) if field("kind").is_some_and(Value::is_array) => wrong(
            "Kind[1]",
            "Kind is set twice: write one file for each config entry",
        ),
        ("", _) => wrong(
            "'Kind'",
            "Payload does not contain a kind/Kind key at the top level",
        ),
        ("mesh", "") => Ok(("mesh".to_owned(), "mesh".to_owned())),
        (kind, name) => Ok((kind.to_owned(), name.to_owned())),
    }
}

/// Reads an object that may not exist.
pub(super) async fn find<T>(
    client: &Client,
    request: Request<T>,
) -> Result<Option<Value>, agent_client::Error> {
    let request = request.returning::<serde_json::Map<String, Value>>();
    Ok(client.find(&request).await?.map(Value::Object))
}

/// Writes an entry with check-and-set. The entry is either new or was read with [`find`]. Returns false if it was created or
/// changed concurrently.
pub(super) async fn write_if_unchanged(
    client: &Client,
    entry: &Value,
) -> Result<bool, agent_client::Error> {
    let index = entry["ModifyIndex"].as_u64().unwrap_or(0);
    let request = api::config_entry::write(entry.to_string()).cas(index);
    client.send(&request).await
}
