//! `agent peering`: peerings with other clusters. This project's agents do not support peering; Consul's do.

use clap::{Args, Subcommand};
use serde_json::{Map, Value};

use super::api::ApiFlags;
use super::verb::{self, Uses as _};
use super::{CommandResult, Failure, Io, Line, escape, table};
use agent_client::{Client, Error, Response, api};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Deletes a peering
    #[command(uses = "name")]
    Delete(Flags),
    /// Establishes a peering with the token of another cluster
    #[command(uses = "name meta peering-token")]
    Establish(Flags),
    /// Generates a peering token for another cluster
    #[command(uses = "name meta server-external-addresses format")]
    GenerateToken(Flags),
    /// Lists the peerings
    #[command(uses = "format")]
    List(Flags),
    /// Prints a peering
    #[command(uses = "name format")]
    Read(Flags),
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    verb::check(line, "", io)?;

    let (Command::Delete(flags)
    | Command::Establish(flags)
    | Command::GenerateToken(flags)
    | Command::List(flags)
    | Command::Read(flags)) = &command;
    if !matches!(flags.format.as_str(), "pretty" | "json") {
        let text = format!(
            "Invalid format, valid formats are {{pretty|json}}: {}",
            flags.format
        );
        return Err(Failure::Message(text));
    }
    let client = flags.api.client(io)?;
    if flags.name.is_empty() && !matches!(&command, Command::List(_)) {
        return Err(Failure::Message("Missing the required -name flag".into()));
    }
    match command {
        Command::Delete(_) => delete(flags, &client, io).await,
        Command::Establish(_) => establish(flags, &client, io).await,
        Command::GenerateToken(_) => generate_token(flags, &client, io).await,
        Command::List(_) => list(flags, &client, io).await,
        Command::Read(_) => read(flags, &client, io).await,
    }
}

/// The flags of all sub-commands.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Output format: pretty or json
    #[arg(long, default_value = "pretty")]
    format: String,
    /// Metadata of the peering: KEY=VALUE; may be repeated
    #[arg(long)]
    meta: Vec<String>,
    /// Name of the peering
    #[arg(long, default_value = "")]
    name: String,
    /// Peering token that the other cluster generated
    #[arg(long, default_value = "")]
    peering_token: String,
    /// Addresses at which the other cluster reaches this one's servers, separated by commas
    #[arg(long, default_value = "")]
    server_external_addresses: String,
}

impl Flags {
    fn meta(&self) -> Value {
        let pairs = self.meta.iter().map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            (key.to_owned(), Value::from(value))
        });
        Value::Object(pairs.collect::<Map<_, _>>())
    }
}

async fn list(flags: &Flags, client: &Client, io: &mut Io<'_>) -> CommandResult {
    let found = client.send(&api::peering::list()).await;
    let found = found.map_err(Failure::because("Error listing peerings"))?;
    if flags.format == "json" {
        return print_json(&Value::Array(found), io);
    }
    if found.is_empty() {
        writeln!(io.out, "There are no peering connections.")?;
        return Ok(0);
    }
    let header = table::row(["Name", "State", "Imported Svcs", "Exported Svcs", "Meta"]);
    let count = |list: &Value| list.as_array().map_or(0, Vec::len).to_string();
    let rows = found.iter().map(|peering| {
        let text = |key: &str| peering[key].as_str().unwrap_or_default().to_owned();
        let status = &peering["StreamStatus"];
        vec![
            text("Name"),
            text("State"),
            count(&status["ImportedServices"]),
            count(&status["ExportedServices"]),
            meta_of(peering).join(","),
        ]
    });
    let rows: Vec<_> = [header].into_iter().chain(rows).collect();
    write!(io.out, "{}", table::print(&rows))?;
    Ok(0)
}

fn meta_of(peering: &Value) -> Vec<String> {
    let pairs = peering["Meta"].as_object().into_iter().flatten();
    pairs
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect()
}

async fn read(flags: &Flags, client: &Client, io: &mut Io<'_>) -> CommandResult {
    let response = client.response_to(&api::peering::read(&flags.name)).await;
    let response = response.map_err(Failure::because("Error reading peering"))?;
    if response.status.as_u16() == 404 {
        let text = format!("No peering with name {} found.", flags.name);
        return Err(Failure::Message(text));
    }
    let found = value("Error reading peering", response)?;
    if flags.format == "json" {
        return print_json(&found, io);
    }
    for key in ["Name", "ID", "State"] {
        let label = format!("{key}:");
        let value = found[key].as_str().unwrap_or_default();
        writeln!(io.out, "{label:<14}{}", escape::line(value))?;
    }
    for pair in meta_of(&found) {
        writeln!(io.out, "Meta:         {}", escape::line(&pair))?;
    }
    Ok(0)
}

async fn delete(flags: &Flags, client: &Client, io: &mut Io<'_>) -> CommandResult {
    let failed = format!("Error deleting peering for {}", flags.name);
    let sent = client.execute(&api::peering::delete(&flags.name)).await;
    sent.map_err(Failure::because(&failed))?;
    let name = &flags.name;
    writeln!(
        io.out,
        "Successfully submitted peering connection, {name}, for deletion"
    )?;
    Ok(0)
}

async fn establish(flags: &Flags, client: &Client, io: &mut Io<'_>) -> CommandResult {
    if flags.peering_token.is_empty() {
        let text = "Missing the required -peering-token flag";
        return Err(Failure::Message(text.into()));
    }
    let request = api::peering::establish(&flags.name, &flags.peering_token, &flags.meta());
    let failed = format!("Error establishing peering for {}", flags.name);
    let sent = client.execute(&request).await;
    sent.map_err(Failure::because(&failed))?;
    let name = &flags.name;
    writeln!(
        io.out,
        "Successfully established peering connection with {name}"
    )?;
    Ok(0)
}

async fn generate_token(flags: &Flags, client: &Client, io: &mut Io<'_>) -> CommandResult {
    let addresses = flags.server_external_addresses.split(',');
    let addresses: Vec<_> = addresses.filter(|address| !address.is_empty()).collect();
    let request = api::peering::generate_token(&flags.name, &flags.meta(), &addresses);
    let failed = format!("Error generating peering token for {}", flags.name);
    let made = client
        .execute(&request)
        .await
        .map_err(Failure::because(&failed))?;
    let made = value(&failed, made)?;
    if flags.format == "json" {
        return print_json(&made, io);
    }
    writeln!(
        io.out,
        "{}",
        made["PeeringToken"].as_str().unwrap_or_default()
    )?;
    Ok(0)
}

fn value(failed: &str, response: Response) -> Result<Value, Failure> {
    let response = response.success().map_err(Failure::because(failed))?;
    let decoded = serde_json::from_slice(&response.body).map_err(|source| Error::Decode {
        url: "/v1/peering".to_owned(),
        source,
    });
    decoded.map_err(Failure::because(failed))
}

fn print_json(value: &Value, io: &mut Io<'_>) -> CommandResult {
    writeln!(io.out, "{value:#}")?;
    Ok(0)
}
