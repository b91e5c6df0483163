//! `agent operator autopilot`: the configuration of autopilot and the health of the servers.

use std::io::Write;

use clap::Args;
use serde_json::Value;

use crate::api::{ApiFlags, IgnoredStale, ServerFlags};
use crate::help::CONNECTION;
use crate::ignored::{self, Rule};
use crate::{CommandResult, Failure, Io, Line, escape};
use agent_client::api;
use agent_client::api::autopilot::{Configuration, State, StateServer};
use agent_types::duration;

/// Prints the autopilot configuration.
#[derive(Args)]
pub(crate) struct GetFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
}

/// Runs `get-config`.
pub(super) async fn get(flags: GetFlags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let request = api::autopilot::configuration().params(flags.server.params());
    let found = client
        .send(&request)
        .await
        .map_err(Failure::because("Error querying Autopilot configuration"))?;
    write!(
        io.out,
        "CleanupDeadServers = {}\n\
         LastContactThreshold = {}\n\
         MaxTrailingLogs = {}\n\
         MinQuorum = {}\n\
         ServerStabilizationTime = {}\n\
         RedundancyZoneTag = {:?}\n\
         DisableUpgradeMigration = {}\n\
         UpgradeVersionTag = {:?}\n",
        found.cleanup_dead_servers,
        found.last_contact_threshold,
        found.max_trailing_logs,
        found.min_quorum,
        found.server_stabilization_time,
        found.redundancy_zone_tag,
        found.disable_upgrade_migration,
        found.upgrade_version_tag,
    )?;
    Ok(0)
}

/// Changes the autopilot configuration. Settings without a flag stay as they are.
#[derive(Args)]
pub(crate) struct SetFlags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    #[command(flatten)]
    _stale: IgnoredStale,
    /// Remove failed servers automatically; =false disables it
    #[arg(long)]
    cleanup_dead_servers: Option<bool>,
    /// Longest time without contact to the leader before a server is unhealthy, such as 200ms
    #[arg(long)]
    last_contact_threshold: Option<String>,
    /// Number of log entries that a server may trail the leader by before it is unhealthy
    #[arg(long)]
    max_trailing_logs: Option<u64>,
    /// Number of voters below which failed servers are not removed
    #[arg(long)]
    min_quorum: Option<u64>,
    /// Time that a new server must be healthy before it becomes a voter, such as 10s
    #[arg(long)]
    server_stabilization_time: Option<String>,
    /// Stored but without effect: a feature of Consul Enterprise
    #[arg(long)]
    redundancy_zone_tag: Option<String>,
    /// Stored but without effect: a feature of Consul Enterprise
    #[arg(long)]
    disable_upgrade_migration: Option<bool>,
    /// Stored but without effect: a feature of Consul Enterprise
    #[arg(long)]
    upgrade_version_tag: Option<String>,
}

impl SetFlags {
    fn change(self, settings: &mut Configuration) -> Result<(), Failure> {
        fn set<T>(field: &mut T, value: Option<T>) {
            if let Some(value) = value {
                *field = value;
            }
        }
        for text in [
            &self.last_contact_threshold,
            &self.server_stabilization_time,
        ]
        .into_iter()
        .flatten()
        {
            duration::parse(text)
                .map_err(|_| Failure::Usage(format!("invalid duration {text:?}: expected 10s")))?;
        }
        set(
            &mut settings.cleanup_dead_servers,
            self.cleanup_dead_servers,
        );
        set(
            &mut settings.last_contact_threshold,
            self.last_contact_threshold,
        );
        set(&mut settings.max_trailing_logs, self.max_trailing_logs);
        set(&mut settings.min_quorum, self.min_quorum);
        set(
            &mut settings.server_stabilization_time,
            self.server_stabilization_time,
        );
        set(&mut settings.redundancy_zone_tag, self.redundancy_zone_tag);
        set(
            &mut settings.disable_upgrade_migration,
            self.disable_upgrade_migration,
        );
        set(&mut settings.upgrade_version_tag, self.upgrade_version_tag);
        Ok(())
    }
}

/// Runs `set-config`.
pub(super) async fn set(flags: SetFlags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    let client = flags.api.client(io)?;
    let client = client.in_datacenter(flags.datacenter.as_deref());
    let mut settings = client
        .send(&api::autopilot::configuration())
        .await
        .map_err(Failure::because("Error querying Autopilot configuration"))?;
    flags.change(&mut settings)?;
    let failed = "Error setting Autopilot configuration";
    // Check-and-set, so that a concurrent change is not lost.
    let request = api::autopilot::set_configuration(&settings).cas(settings.modify_index);
    let set = client
        .send(&request)
        .await
        .map_err(Failure::because(failed))?;
    if !set {
        return Err(Failure::Message(
            "Configuration could not be atomically updated, please try again".to_owned(),
        ));
    }
    writeln!(io.out, "Configuration updated!")?;
    Ok(0)
}

/// Prints the health of the servers.
#[derive(Args)]
pub(crate) struct StateFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Output format: pretty or json
    #[arg(long, default_value = "pretty")]
    format: String,
}

/// Runs `state`.
pub(super) async fn state(flags: StateFlags, io: &mut Io<'_>) -> CommandResult {
    let failed = "Error reading autopilot state";
    let client = flags.api.client(io)?;
    let request = api::autopilot::state().params(flags.server.params());
    let found = client
        .send(&request.returning::<Value>())
        .await
        .map_err(Failure::because(failed))?;
    match flags.format.as_str() {
        "json" => {
            let text = serde_json::to_string_pretty(&found).map_err(Failure::because(failed))?;
            writeln!(io.out, "{text}")?;
        }
        "pretty" => {
            let found: State = serde_json::from_value(found).map_err(Failure::because(failed))?;
            print(&found, io.out)?;
        }
        other => {
            return Err(Failure::Usage(format!(
                "Unknown format {other:?}: expected pretty or json"
            )));
        }
    }
    Ok(0)
}

fn print(state: &State, out: &mut dyn Write) -> std::io::Result<()> {
    let optimistic = state.optimistic_failure_tolerance;
    writeln!(out, "Healthy:                      {}", state.healthy)?;
    writeln!(
        out,
        "Failure Tolerance:            {}",
        state.failure_tolerance
    )?;
    writeln!(out, "Optimistic Failure Tolerance: {optimistic}")?;
    writeln!(out, "Leader:                       {}", state.leader)?;
    writeln!(out, "Voters:")?;
    for voter in &state.voters {
        writeln!(out, "   {voter}")?;
    }
    writeln!(out, "Servers:")?;
    for (id, server) in &state.servers {
        let StateServer {
            name,
            address,
            version,
            status,
            node_type,
            node_status,
            healthy,
            last_contact,
            last_term,
            last_index,
            meta,
        } = server;
        writeln!(out, "   {id}")?;
        writeln!(out, "      Name:            {}", escape::line(name))?;
        writeln!(out, "      Address:         {address}")?;
        writeln!(out, "      Version:         {version}")?;
        writeln!(out, "      Status:          {status}")?;
        writeln!(out, "      Node Type:       {node_type}")?;
        writeln!(out, "      Node Status:     {node_status}")?;
        writeln!(out, "      Healthy:         {healthy}")?;
        writeln!(out, "      Last Contact:    {last_contact}")?;
        writeln!(out, "      Last Term:       {last_term}")?;
        writeln!(out, "      Last Index:      {last_index}")?;
        let meta = meta.iter().flatten();
        for (at, (key, value)) in meta.enumerate() {
            if at == 0 {
                writeln!(out, "      Meta")?;
            }
            writeln!(out, "         {key:?}: {value:?}")?;
        }
    }
    writeln!(out)
}
