//! `agent operator limit`: rate limits for individual tokens and addresses, stored in the `rate-limit` config entry.

use std::net::IpAddr;

use clap::Args;
use serde_json::json;
use uuid::Uuid;

use crate::api::ApiFlags;
use crate::config::{find, write_if_unchanged};
use crate::help::CONNECTION;
use crate::{CommandResult, Failure, Io, flags, table};
use agent_client::{Client, api};
use agent_entries::Kind;
use agent_entries::rate_limit::NAME;

/// Limits the requests that each server accepts from one token or address, or lists such limits. 'agent top' shows who
/// sends the most. Needs operator:write.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query; changes need the primary one [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    /// Accessor ID of the token
    #[arg(long)]
    accessor_id: Option<Uuid>,
    /// IP address of an application, or of the client agent that forwards its requests
    #[arg(long)]
    address: Option<IpAddr>,
    /// Requests per second; 0 refuses all
    #[arg(long)]
    rate: Option<f64>,
    /// Remove the limit
    #[arg(long)]
    remove: Option<bool>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let usage = |text: &str| Err(Failure::Usage(text.to_owned()));
    let who = match (flags.accessor_id, flags.address) {
        (Some(_), Some(_)) => return usage("Give -accessor-id or -address, not both"),
        (Some(id), None) => Some(("AccessorID", id.to_string())),
        (None, address) => address.map(|ip| ("Address", ip.to_canonical().to_string())),
    };
    match (&who, flags.rate, flags::on(flags.remove)) {
        (None, None, false) | (Some(_), Some(_), false) | (Some(_), None, true) => {}
        _ => return usage("Give -accessor-id or -address, and either -rate or -remove"),
    }

    let client = flags
        .api
        .client(io)?
        .in_datacenter(flags.datacenter.as_deref());
    if let (Some(id), Some(_)) = (flags.accessor_id, flags.rate) {
        refuse_secret(&client, id).await?;
    }

    let entry = find(
        &client,
        api::config_entry::read(Kind::RateLimit.as_str(), NAME),
    )
    .await;
    let entry = entry.map_err(Failure::because("Error reading the rate-limit entry"))?;
    let mut entry = entry
        .unwrap_or_else(|| json!({"Kind": Kind::RateLimit.as_str(), "Name": NAME, "config": {}}));
    let mut clients = entry["config"]["Clients"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    if let Some((field, name)) = who {
        let count = clients.len();
        clients.retain(|limit| {
            !limit[field]
                .as_str()
                .is_some_and(|text| text.eq_ignore_ascii_case(&name))
        });
        match flags.rate {
            Some(rate) => clients.push(json!({field: name, "Rate": rate})),
            None if clients.len() == count => {
                return Err(Failure::Message(format!("{name} has no limit")));
            }
            None => {}
        }
        entry["config"]["Clients"] = json!(clients);
        let written = write_if_unchanged(&client, &entry).await;
        if !written.map_err(Failure::because("Error writing the rate-limit entry"))? {
            return Err(Failure::Message(
                "The rate-limit entry was modified concurrently: run the command again. In a secondary datacenter, set -datacenter to the primary datacenter".into(),
            ));
        }
    }

    if clients.is_empty() {
        writeln!(io.out, "No token and no address is limited.")?;
        return Ok(0);
    }
    let mut rows = vec![table::row([
        "Token or address",
        "Requests per second and server",
    ])];
    rows.extend(clients.iter().map(|limit| {
        let name = limit["AccessorID"].as_str().or(limit["Address"].as_str());
        let rate = limit["Rate"].as_f64().unwrap_or(0.0);
        table::row([name.unwrap_or_default(), &rate.to_string()])
    }));
    write!(io.out, "{}", table::print(&rows))?;
    Ok(0)
}

/// Fails if `id` is a token's secret ID. Secret and accessor IDs are easy to confuse, and a secret ID in the config entry would
/// be exposed to anyone who may read the entry.
async fn refuse_secret(client: &Client, id: Uuid) -> Result<(), Failure> {
    let client = client.with_token(&id.to_string());
    let client = client.map_err(Failure::because("Invalid -accessor-id"))?;
    match client.send(&api::acl::token_self()).await {
        Ok(token) if token["SecretID"] == id.to_string() => Err(Failure::Usage(format!(
            "The value of -accessor-id is the secret ID of a token: use -accessor-id={}",
            token["AccessorID"].as_str().unwrap_or_default()
        ))),
        _ => Ok(()),
    }
}
