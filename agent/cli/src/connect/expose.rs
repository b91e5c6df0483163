//! `agent connect expose`: adds a service to an ingress gateway, and allows the gateway to reach it.

use clap::Args;
use serde_json::{Value, json};

use crate::api::{ApiFlags, ServerFlags};
use crate::config::{find, write_if_unchanged};
use crate::{CommandResult, Failure, Io};
use agent_client::{Client, api};
use agent_entries::Kind;

/// Exposes a service of the mesh on a port of an ingress gateway: updates the gateway's config entry, and creates an
/// intention that allows the gateway to connect.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Service name of the ingress gateway; required
    #[arg(long, default_value = "")]
    ingress_gateway: String,
    /// Name of the service to expose; required
    #[arg(long, default_value = "")]
    service: String,
    /// Port of the gateway's listener; required
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
    /// Protocol of the listener: tcp, http, http2 or grpc
    #[arg(long, default_value = "tcp")]
    protocol: String,
    /// Host name that is routed to the service; can be repeated
    #[arg(long)]
    host: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let service = name(&flags.service, "-service")?;
    let gateway = name(&flags.ingress_gateway, "-ingress-gateway")?;
    if flags.port == 0 {
        let text = "A port must be provided via the -port flag.";
        return Err(Failure::Usage(text.to_owned()));
    }

    let client = flags.api.client(io)?;
    let client = client.in_datacenter(flags.server.datacenter());
    let stale = flags.server.stale().then_some(("stale", None));
    let request = api::config_entry::read(Kind::IngressGateway.as_str(), gateway).params(stale);
    let failed = Failure::because("Error fetching existing ingress gateway configuration");
    let entry = find(&client, request).await.map_err(failed)?;
    let mut entry =
        entry.unwrap_or_else(|| json!({"Kind": Kind::IngressGateway.as_str(), "Name": gateway}));

    add_service(&mut entry, service, &flags)?;
    let has_intention = has_intention(&client, gateway, service).await?;
    let written = write_if_unchanged(&client, &entry).await;
    if !written.map_err(Failure::because("Error writing ingress config entry"))? {
        let text = "Ingress config entry was changed while attempting to update, please try again.";
        return Err(Failure::Message(text.to_owned()));
    }
    writeln!(
        io.out,
        "Successfully updated config entry for ingress service {gateway:?}"
    )?;

    // Keep an existing intention: replacing one that has L7 permissions with "allow" would drop its restrictions.
    if has_intention {
        writeln!(
            io.out,
            "Intention already exists for {gateway:?} -> {service:?}"
        )?;
        return Ok(0);
    }
    allow(&client, gateway, service, io).await
}

/// A service name, which may start with the default partition and namespace.
fn name<'a>(text: &'a str, flag: &str) -> Result<&'a str, Failure> {
    match text.split('/').collect::<Vec<_>>()[..] {
        [""] => Err(Failure::Usage(format!(
            "A service name must be given via the {flag} flag."
        ))),
        [name] | ["default", name] | ["default", "default", name] if !name.is_empty() => Ok(name),
        _ => Err(Failure::Usage(format!(
            "{flag}: expected a service name, got {text:?}; only the namespace and partition \"default\" exist"
        ))),
    }
}

/// Adds the service to the listener on the port, creating the listener if necessary. If the service is already listed, only its
/// hosts change.
fn add_service(entry: &mut Value, service: &str, flags: &Flags) -> Result<(), Failure> {
    let new = json!({"Port": flags.port, "Protocol": flags.protocol});
    let listener = find_or_add(&mut entry["Listeners"], "Port", new);
    let protocol = listener["Protocol"].as_str().unwrap_or("tcp");
    if !protocol.eq_ignore_ascii_case(&flags.protocol) {
        return Err(Failure::Message(format!(
            "Listener on port {} already configured with conflicting protocol {protocol:?}: change -port or -protocol",
            flags.port
        )));
    }
    let service = find_or_add(&mut listener["Services"], "Name", json!({"Name": service}));
    service["Hosts"] = json!(flags.host);
    Ok(())
}

/// Returns the list item that has the same `key` as `new`, appending `new` if there is none. `list` may be null.
fn find_or_add<'a>(list: &'a mut Value, key: &str, new: Value) -> &'a mut Value {
    let mut items = list.as_array().cloned().unwrap_or_default();
    let found = items.iter().position(|item| item[key] == new[key]);
    let index = found.unwrap_or_else(|| {
        items.push(new);
        items.len() - 1
    });
    *list = items.into();
    &mut list[index]
}

/// Whether the gateway has an intention for the service. Fails if that intention denies the connection.
async fn has_intention(client: &Client, gateway: &str, service: &str) -> Result<bool, Failure> {
    let request = api::intention::read(pair(gateway, service), &[]);
    let failed = Failure::because("Error looking up existing intention");
    match find(client, request).await.map_err(failed)? {
        Some(intention) if intention["Action"] == "deny" => Err(Failure::Message(format!(
            "An intention denies {gateway:?} -> {service:?}: to expose the service anyway, run 'agent intention delete {gateway} {service}' first. Nothing was changed."
        ))),
        found => Ok(found.is_some()),
    }
}

fn pair<'a>(source: &'a str, destination: &'a str) -> api::intention::Selector<'a> {
    api::intention::Selector::Exact {
        source,
        destination,
    }
}

async fn allow(client: &Client, gateway: &str, service: &str, io: &mut Io<'_>) -> CommandResult {
    let intention = json!({"SourceType": "consul", "Action": "allow"});
    let request = api::intention::write(pair(gateway, service), &intention, &[]);
    let response = client.execute(&request).await;
    response.map_err(Failure::because("Error upserting intention"))?;
    writeln!(
        io.out,
        "Successfully set up intention for {gateway:?} -> {service:?}"
    )?;
    Ok(0)
}
