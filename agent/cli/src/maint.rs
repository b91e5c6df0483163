//! `agent maint`: maintenance mode of a node or a service, which hides it from DNS and health queries.

use std::collections::BTreeMap;

use bytes::Bytes;
use clap::Args;
use serde::Deserialize;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io, escape};
use agent_client::{Client, escape_path, query};

const NODE_CHECK: &str = "_node_maintenance";
const SERVICE_CHECK_PREFIX: &str = "_service_maintenance:";

/// Lists what is in maintenance mode, or with -enable or -disable changes the mode of the agent's node or a service.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Disable maintenance mode
    #[arg(long)]
    disable: Option<bool>,
    /// Enable maintenance mode
    #[arg(long)]
    enable: Option<bool>,
    /// With -enable: reason, shown in the list and in the health check
    #[arg(long, default_value = "")]
    reason: String,
    /// ID of a service [default: the node]
    #[arg(long, default_value = "")]
    service: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    #[serde(rename = "CheckID")]
    check_id: String,
    #[serde(default)]
    node: String,
    #[serde(default)]
    notes: String,
    #[serde(rename = "ServiceID", default)]
    service_id: String,
    #[serde(default)]
    service_name: String,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let on = |flag: Option<bool>| flag == Some(true);
    let usage = |text: &str| Err(Failure::Usage(text.into()));
    let client = flags.api.client(io)?;
    match (on(flags.enable), on(flags.disable)) {
        (true, true) => usage("Only one of -enable or -disable may be provided"),
        (false, _) if !flags.reason.is_empty() => usage("Reason may only be provided with -enable"),
        (false, false) if !flags.service.is_empty() => {
            usage("Service requires either -enable or -disable")
        }
        (false, false) => list(&client, io).await,
        (enable, _) => change(&flags, enable, &client, io).await,
    }
}

async fn list(client: &Client, io: &mut Io<'_>) -> CommandResult {
    let checks = client.get_json("/v1/agent/checks").await;
    let checks: BTreeMap<String, Check> =
        checks.map_err(Failure::because("Error getting checks"))?;
    for check in checks.values() {
        let is_service = check.check_id.starts_with(SERVICE_CHECK_PREFIX);
        if check.check_id == NODE_CHECK {
            writeln!(io.out, "Node:\n  Name:   {}", escape::line(&check.node))?;
        } else if is_service {
            let id = &check.service_id;
            let name = &check.service_name;
            writeln!(io.out, "Service:\n  ID:     {}", escape::line(id))?;
            writeln!(io.out, "  Name:   {}", escape::line(name))?;
        } else {
            continue;
        }
        writeln!(io.out, "  Reason: {}\n", escape::line(&check.notes))?;
    }
    Ok(0)
}

async fn change(flags: &Flags, enable: bool, client: &Client, io: &mut Io<'_>) -> CommandResult {
    let word = if enable { "true" } else { "false" };
    let mut params = vec![("enable", Some(word))];
    if !flags.reason.is_empty() {
        params.push(("reason", Some(&flags.reason)));
    }
    let (path, what, verb) = match flags.service.as_str() {
        "" => ("/v1/agent/maintenance".to_owned(), "node", "Node"),
        id => (
            format!("/v1/agent/service/maintenance/{}", escape_path(id)),
            "service",
            "Service",
        ),
    };
    let word = if enable { "enabling" } else { "disabling" };
    let failed = format!("Error {word} {what} maintenance");
    let path = format!("{path}{}", query(params));
    let response = client.put(&path, Bytes::new()).await;
    let response = response.and_then(agent_client::Response::success);
    response.map_err(Failure::because(&failed))?;
    let now = if enable { "enabled" } else { "disabled" };
    match flags.service.as_str() {
        "" => writeln!(io.out, "{verb} maintenance is now {now}")?,
        id => writeln!(io.out, "{verb} maintenance is now {now} for {id:?}")?,
    }
    Ok(0)
}
