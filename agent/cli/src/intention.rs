//! `agent intention`: manages intentions, which control which services may connect to each other.

use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::api::{ApiFlags, ServerFlags};
use super::document_file::DocumentFile;
use super::help::Example as _;
use super::ignored::{self, Rule};
use super::omissions::Omissions;
use super::table::{self, row};
use super::{CommandResult, Failure, Io, Line, config, escape, flags};
use agent_client::api::intention::{Intention, Selector};
use agent_client::{Client, api};

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Checks whether a connection between two services is allowed
    #[command(example = "intention check web db")]
    Check(CheckFlags),
    /// Creates intentions
    #[command(example = "intention create web db")]
    #[command(example = "intention create -deny '*' db")]
    Create(CreateFlags),
    /// Deletes an intention
    #[command(example = "intention delete web db")]
    Delete(DeleteFlags),
    /// Prints an intention
    #[command(example = "intention get web db")]
    Get(GetFlags),
    /// Lists all intentions
    #[command(example = "intention list")]
    List(ListFlags),
    /// Lists the intentions that match a source or destination
    #[command(example = "intention match -source web")]
    Match(MatchFlags),
}

/// Exit codes of `check` for a denied connection, and for a failed check. Source: Consul.
const DENIED: u8 = 1;
pub(super) const CHECK_FAILED: u8 = 2;

/// Exit code of `list` when there are no intentions.
const NEGATIVE: u8 = 2;

/// Describes an intention in one line: `web => db (allow)`.
fn summary(intention: &Intention) -> String {
    let detail = match intention.permissions.len() {
        0 => intention.action.clone(),
        1 => "1 permission".to_owned(),
        count => format!("{count} permissions"),
    };
    let source = &intention.source_name;
    let destination = &intention.destination_name;
    let line = format!("{source} => {destination} ({detail})");
    escape::line(&line).into_owned()
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::Check(flags) => check(flags, io).await,
        Command::Create(flags) => create(flags, line, io).await,
        Command::Delete(flags) => delete(flags, line, io).await,
        Command::Get(flags) => get(flags, io).await,
        Command::List(flags) => list(flags, io).await,
        Command::Match(flags) => matching(flags, io).await,
    }
}

/// Checks whether a connection between two services is allowed. The exit code is 0 for Allowed, 1 for Denied and 2 for an error.
#[derive(Args)]
pub(crate) struct CheckFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Source and destination service
    #[arg(value_name = "SOURCE DESTINATION")]
    services: Vec<String>,
}

async fn check(flags: CheckFlags, io: &mut Io<'_>) -> CommandResult {
    let [source, destination] = &flags.services[..] else {
        let text = "Error: command requires exactly two arguments: src and dst";
        return Err(Failure::Usage(text.into()));
    };

    let client = flags.api.client(io)?;
    let request = api::intention::check(source, destination, &flags.server.params())
        .param("source-type", "consul");
    let checked = client.send(&request).await;
    let checked = checked.map_err(Failure::because("Error checking the connection"))?;
    writeln!(
        io.out,
        "{}",
        if checked.allowed { "Allowed" } else { "Denied" }
    )?;
    Ok(if checked.allowed { 0 } else { DENIED })
}

/// Creates an intention between two services, or with -file the intentions in files.
#[derive(Args)]
pub(crate) struct CreateFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Allow the connection, which is the default
    #[arg(long)]
    allow: Option<bool>,
    /// Deny the connection
    #[arg(long)]
    deny: Option<bool>,
    /// Read intentions from the files that are the arguments, in JSON or HCL
    #[arg(long)]
    file: Option<bool>,
    /// Replace an existing intention between the same services
    #[arg(long)]
    replace: Option<bool>,
    /// Metadata: KEY=VALUE; may be repeated
    #[arg(long)]
    meta: Vec<String>,
    /// Source and destination service, or files
    #[arg(value_name = "SOURCE DESTINATION | FILE...")]
    arguments: Vec<String>,
}

async fn create(flags: CreateFlags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let rules = [
        Rule::refused_with("-meta", "-file"),
        Rule::with("-allow", "-file"),
        Rule::without("-stale", "-replace"),
    ];
    ignored::check(line, &rules, io)?;

    if flags::on(flags.allow) && flags::on(flags.deny) {
        let text = "Only one of -allow or -deny may be specified.";
        return Err(Failure::Usage(text.into()));
    }
    let mut intentions = intentions(&flags, io)?;
    for intention in &mut intentions {
        strip_default_scope(intention, io)?;
    }
    let client = flags.api.client(io)?;
    for intention in intentions {
        let new = Intention::deserialize(&intention);
        let new = new.map_err(Failure::because("Error: invalid intention"))?;
        let prefix = format!("Error creating intention {:?}", summary(&new));
        let existing = if flags::on(flags.replace) {
            find(&client, &flags.server, &new).await
        } else {
            Ok(None)
        };
        let existing = existing.map_err(Failure::because(&prefix))?;

        let params = flags.server.params();
        let request = match &existing {
            // An intention that is defined in a service-intentions config entry has no ID, so address it by source and
            // destination.
            Some(existing) if existing.id.is_empty() => {
                api::intention::write(exact(&new), &intention, &params)
            }
            Some(existing) => {
                api::intention::write(Selector::Id(&existing.id), &intention, &params)
            }
            None => api::intention::create(&intention).params(params),
        };

        let done = client.execute(&request).await;
        done.map_err(Failure::because(&prefix))?;
        let action = match existing {
            Some(_) => "Replaced",
            None => "Created",
        };
        writeln!(io.out, "{action}: {}", summary(&new))?;
    }
    Ok(0)
}

/// Removes the default partition and namespace from both names. The API strips them from query parameters, but not from a request
/// body.
fn strip_default_scope(intention: &mut Value, io: &mut Io<'_>) -> Result<(), Failure> {
    for field in ["SourceName", "DestinationName"] {
        let given = intention[field].as_str().unwrap_or_default().to_owned();
        let parts: Vec<&str> = given.split('/').collect();
        match parts[..] {
            [_] => {}
            ["" | "default", name] | ["" | "default", "" | "default", name] => {
                intention[field] = name.into();
            }
            _ if intention["Action"] == "deny" => {
                return Err(Failure::Usage(format!(
                    "Error: only the namespace \"default\" exists, so an intention for {given:?} would deny nothing: give only the service name. Nothing was changed."
                )));
            }
            _ => io.warn(format!(
                "Warning: only the namespace \"default\" exists, so the whole of {given:?} is used as the service name. To get or delete this intention, use its ID from `intention list`."
            )),
        }
    }
    Ok(())
}

/// The intentions to create, in the API's JSON.
fn intentions(flags: &CreateFlags, io: &mut Io<'_>) -> Result<Vec<Value>, Failure> {
    if flags::on(flags.file) {
        if flags.arguments.is_empty() {
            return Err(Failure::Usage(
                "-file needs at least one file as an argument".into(),
            ));
        }
        let files = flags.arguments.iter();
        return files.map(|file| from_file(file, flags, io)).collect();
    }
    let [source, destination] = &flags.arguments[..] else {
        let text = "Error: command requires exactly two arguments: src and dst";
        return Err(Failure::Usage(text.into()));
    };
    let meta: Map<String, Value> = flags
        .meta
        .iter()
        .map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            (key.to_owned(), value.into())
        })
        .collect();
    let action = if flags::on(flags.deny) {
        "deny"
    } else {
        "allow"
    };
    let intention = json!({"SourceName": source, "DestinationName": destination, "SourceType": "consul",
                           "Action": action, "Meta": meta});
    Ok(vec![intention])
}

fn from_file(file: &str, flags: &CreateFlags, io: &mut Io<'_>) -> Result<Value, Failure> {
    let mut intention = DocumentFile::read(file, config::UNREADABLE, io)?.to_json();
    // The API accepts field names in any case, so normalize the ones that this command reads.
    for name in ["SourceName", "DestinationName", "Action"] {
        if let Some(fields) = intention.as_object_mut()
            && let Some(key) = fields
                .keys()
                .find(|key| key.eq_ignore_ascii_case(name))
                .cloned()
            && key != name
            && let Some(value) = fields.shift_remove(&key)
        {
            fields.insert(name.to_owned(), value);
        }
    }
    if flags::on(flags.deny) && intention["Action"] != "deny" {
        return Err(Failure::Usage(format!(
            "-deny contradicts {file}: set its Action to \"deny\". Nothing was changed."
        )));
    }
    Ok(intention)
}

/// Selects an intention by its source and destination.
fn exact(intention: &Intention) -> Selector<'_> {
    Selector::Exact {
        source: &intention.source_name,
        destination: &intention.destination_name,
    }
}

/// The existing intention with the source and destination of `new`.
async fn find(
    client: &Client,
    server: &ServerFlags,
    new: &Intention,
) -> Result<Option<Intention>, agent_client::Error> {
    let request = api::intention::read(exact(new), &server.params());
    let response = client.response_to(&request).await?;
    if response.status == hyper::StatusCode::NOT_FOUND {
        return Ok(None);
    }
    client.send(&request).await.map(Some)
}

/// Prints an intention, selected by its source and destination or by its ID.
#[derive(Args)]
pub(crate) struct GetFlags {
    #[command(flatten)]
    selection: SelectFlags,
}

/// Deletes an intention, selected by its source and destination or by its ID.
#[derive(Args)]
pub(crate) struct DeleteFlags {
    #[command(flatten)]
    selection: SelectFlags,
}

#[derive(Args)]
struct SelectFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Source and destination service, or the ID
    #[arg(value_name = "SOURCE DESTINATION | ID")]
    selector: Vec<String>,
}

impl SelectFlags {
    fn selector(&self) -> Result<Selector<'_>, Failure> {
        match &self.selector[..] {
            [id] => Ok(Selector::Id(id)),
            [source, destination] => Ok(Selector::Exact {
                source,
                destination,
            }),
            _ => {
                let text = "Error: command requires exactly 1 or 2 arguments";
                Err(Failure::Usage(text.into()))
            }
        }
    }
}

async fn get(flags: GetFlags, io: &mut Io<'_>) -> CommandResult {
    let flags = flags.selection;
    let request = api::intention::read(flags.selector()?, &flags.server.params());
    let client = flags.api.client(io)?;
    let found = client.send(&request).await;
    let found = found.map_err(Failure::because("Error reading the intention"))?;
    let mut rows = vec![
        row(["Source:", &found.source_name]),
        row(["Destination:", &found.destination_name]),
    ];
    match found.permissions.len() {
        0 => rows.push(row(["Action:", &found.action])),
        count => rows.push(row(["Permissions:", &count.to_string()])),
    }
    for (label, value) in [("ID:", &found.id), ("Description:", &found.description)] {
        if !value.is_empty() {
            rows.push(row([label, value]));
        }
    }
    for (key, value) in &found.meta {
        rows.push(row([&format!("Meta[{key}]:"), value]));
    }
    if !found.created_at.is_empty() {
        rows.push(row(["Created At:", &found.created_at]));
    }
    io.out.write_all(table::print(&rows).as_bytes())?;
    Ok(0)
}

async fn delete(flags: DeleteFlags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    let flags = flags.selection;
    let request = api::intention::delete(flags.selector()?, &flags.server.params());
    let client = flags.api.client(io)?;
    let deleted = client.send(&request.returning::<bool>()).await;
    deleted.map_err(Failure::because("Error deleting the intention"))?;
    writeln!(io.out, "Intention deleted.")?;
    Ok(0)
}

/// Lists all intentions.
#[derive(Args)]
pub(crate) struct ListFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
}

async fn list(flags: ListFlags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let request = api::intention::list().params(flags.server.params());
    let mut omissions = Omissions::default();
    let found = omissions.read(&client, &request).await;
    let prefix = "Failed to retrieve the intentions list";
    let found = found.map_err(Failure::because(prefix))?;
    omissions.warn(io);

    if found.is_empty() {
        io.fail("There are no intentions.");
        return Ok(NEGATIVE);
    }
    let mut rows = vec![row(["ID", "Source", "Action", "Destination", "Precedence"])];
    rows.extend(found.iter().map(|intention| {
        row([
            &intention.id,
            &intention.source_name,
            &intention.action,
            &intention.destination_name,
            &intention.precedence.to_string(),
        ])
    }));
    io.out.write_all(table::print(&rows).as_bytes())?;
    Ok(0)
}

/// Lists the intentions that match a service as source or destination, in order of precedence.
#[derive(Args)]
pub(crate) struct MatchFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Match the service as the source
    #[arg(long)]
    source: Option<bool>,
    /// Match the service as the destination, which is the default
    #[arg(long)]
    destination: Option<bool>,
    /// Name of the service
    #[arg(value_name = "SERVICE")]
    service: Vec<String>,
}

async fn matching(flags: MatchFlags, io: &mut Io<'_>) -> CommandResult {
    let [service] = &flags.service[..] else {
        let text = "Error: command requires exactly one argument: src or dst";
        return Err(Failure::Usage(text.into()));
    };
    if flags::on(flags.source) && flags::on(flags.destination) {
        let text = "Error: only one of -source or -destination may be specified";
        return Err(Failure::Usage(text.into()));
    }
    let by = if flags::on(flags.source) {
        "source"
    } else {
        "destination"
    };
    let client = flags.api.client(io)?;
    let request = api::intention::matching(by, service, &flags.server.params());
    let found = client.send(&request).await;
    let found = found.map_err(Failure::because("Error matching the connection"))?;
    for intention in found.values().flatten().flatten() {
        writeln!(io.out, "{}", summary(intention))?;
    }
    Ok(0)
}
