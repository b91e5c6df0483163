//! `agent maint`: maintenance mode of a node or a service, which hides it from DNS and health queries.

use clap::Args;

use super::api::ApiFlags;
use super::ignored::{self, Rule};
use super::omissions::Omissions;
use super::{CommandResult, Failure, Io, Line, escape};
use agent_client::{Client, api};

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

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::not_empty("-service")], io)?;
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
    let mut omissions = Omissions::default();
    let checks = omissions.read(client, &api::service::checks()).await;
    let checks = checks.map_err(Failure::because("Error getting checks"))?;
    omissions.warn(io);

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
    let service = Some(flags.service.as_str()).filter(|id| !id.is_empty());
    let request = api::service::maintenance(service, enable, &flags.reason);
    let subject = if service.is_some() { "service" } else { "node" };
    let word = if enable { "enabling" } else { "disabling" };
    let failed = format!("Error {word} {subject} maintenance");
    let response = client.execute(&request).await;
    response.map_err(Failure::because(&failed))?;

    let now = if enable { "enabled" } else { "disabled" };
    match service {
        None => writeln!(io.out, "Node maintenance is now {now}")?,
        Some(id) => writeln!(io.out, "Service maintenance is now {now} for {id:?}")?,
    }
    Ok(0)
}
