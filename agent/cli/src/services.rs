//! `agent services`: registers, deregisters and exports services.

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::api::{ApiFlags, IgnoredServerFlags};
use super::help::Example as _;
use super::ignored::{self, Rule};
use super::{CommandResult, Failure, Io, Line};
use agent_client::api;
use agent_envoy::host_port;

mod export;
mod files;

use files::Purpose;

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Deregisters services from an agent
    #[command(example = "services deregister -id=web")]
    Deregister(DeregisterFlags),
    /// Exports a service to peered clusters
    #[command(example = "services export -name=web -consumer-peers=east")]
    Export(export::ExportFlags),
    /// Lists exported services and their consumers
    #[command(example = "services exported-services")]
    ExportedServices(export::ListFlags),
    /// Registers services with an agent
    #[command(example = "services register -name=web -port=8080 -tag=v1")]
    #[command(example = "services register web.hcl")]
    Register(RegisterFlags),
}

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::Deregister(flags) => deregister(flags, line, io).await,
        Command::Export(flags) => export::export(flags, io).await,
        Command::ExportedServices(flags) => export::list(flags, io).await,
        Command::Register(flags) => register(flags, line, io).await,
    }
}

/// Registers services with an agent: the one that the flags describe, or all services in files.
#[derive(Args)]
pub(crate) struct RegisterFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    _server: IgnoredServerFlags,
    /// Address of the service [default: the node's address]
    #[arg(long, default_value = "")]
    address: String,
    /// ID of the service [default: -name]
    #[arg(long, default_value = "")]
    id: String,
    /// Kind of the service, such as connect-proxy; empty for a typical service
    #[arg(long, default_value = "")]
    kind: String,
    /// Metadata: KEY=VALUE; may be repeated
    #[arg(long)]
    meta: Vec<String>,
    /// Name of the service
    #[arg(long, default_value = "")]
    name: String,
    /// Port of the service
    #[arg(long)]
    port: Option<u16>,
    /// Path of the Unix socket on which the service listens, instead of address and port
    #[arg(long, default_value = "")]
    socket: String,
    /// Tag; may be repeated
    #[arg(long)]
    tag: Vec<String>,
    /// Tagged address: NAME=HOST:PORT; may be repeated
    #[arg(long)]
    tagged_address: Vec<String>,
    /// Files with service definitions, in JSON or HCL
    #[arg(value_name = "[FILE...]")]
    file: Vec<String>,
}

async fn register(flags: RegisterFlags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let rules = [
        Rule::LOCAL_REQUEST,
        Rule::refused_with(
            "-address -id -kind -meta -port -socket -tag -tagged-address",
            "arguments",
        ),
    ];
    ignored::check(line, &rules, io)?;

    let services = match (flags.name.as_str(), flags.file.is_empty()) {
        ("", true) => {
            let text = "Service registration requires at least one argument or flags.";
            return Err(Failure::Usage(text.into()));
        }
        (_, true) => vec![from_flags(&flags)?],
        ("", false) => files::read(&flags.file, Purpose::Register)?,
        (_, false) => {
            let text = "-name cannot be combined with files";
            return Err(Failure::Usage(text.into()));
        }
    };
    let client = flags.api.client(io)?;
    ignored::check_datacenter(line, &client).await?;
    for service in services {
        let name = text_of(&service, "name");
        let failed = format!("Error registering service {name:?}");
        let sent = client.execute(&api::service::register(&service)).await;
        sent.map_err(Failure::because(&failed))?;
        writeln!(io.out, "Registered service: {name}")?;
    }
    Ok(0)
}

/// The service that the flags describe, in the API's JSON.
fn from_flags(flags: &RegisterFlags) -> Result<Value, Failure> {
    let meta = flags.meta.iter().map(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (key.to_owned(), Value::from(value))
    });
    let mut service = json!({
        "id": flags.id,
        "name": flags.name,
        "kind": flags.kind,
        "address": flags.address,
        "port": flags.port.unwrap_or(0),
        "socketpath": flags.socket,
        "tags": flags.tag,
        "meta": meta.collect::<Map<_, _>>(),
    });
    for text in &flags.tagged_address {
        let (name, address) = text.split_once('=').unwrap_or((text, ""));
        let Some((host, port)) = host_port::split(address) else {
            let text = format!("Invalid Tagged Address: {text:?} must be NAME=HOST:PORT");
            return Err(Failure::Usage(text));
        };
        service["taggedaddresses"][name] = json!({"address": host, "port": port});
    }
    Ok(service)
}

/// Deregisters services from an agent: the one with -id, or all services in files.
#[derive(Args)]
pub(crate) struct DeregisterFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    _server: IgnoredServerFlags,
    /// ID of the service
    #[arg(long, default_value = "")]
    id: String,
    /// Files with service definitions, in JSON or HCL
    #[arg(value_name = "[FILE...]")]
    file: Vec<String>,
}

async fn deregister(flags: DeregisterFlags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::LOCAL_REQUEST], io)?;
    let ids = match (flags.id.as_str(), flags.file.is_empty()) {
        ("", true) => {
            let text = "Service deregistration requires at least one argument or -id.";
            return Err(Failure::Usage(text.into()));
        }
        (id, true) => vec![id.to_owned()],
        ("", false) => files::read(&flags.file, Purpose::Deregister)?
            .iter()
            .map(id_of)
            .collect(),
        (_, false) => return Err(Failure::Usage("-id cannot be combined with files".into())),
    };
    let client = flags.api.client(io)?;
    ignored::check_datacenter(line, &client).await?;
    for id in ids {
        let sent = client.execute(&api::service::deregister(&id)).await;
        let failed = format!("Error deregistering service {id:?}");
        sent.map_err(Failure::because(&failed))?;
        writeln!(io.out, "Deregistered service: {id}")?;
    }
    Ok(0)
}

fn text_of(service: &Value, key: &str) -> String {
    let text = service.get(key).and_then(Value::as_str);
    text.unwrap_or_default().to_owned()
}

/// The ID of a service, which defaults to its name.
fn id_of(service: &Value) -> String {
    match text_of(service, "id") {
        id if id.is_empty() => text_of(service, "name"),
        id => id,
    }
}
