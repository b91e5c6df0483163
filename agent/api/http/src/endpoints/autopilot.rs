//! `/v1/operator/autopilot/`

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::Context;
use crate::blocking::{check_scope, read};
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Endpoint, Limit, endpoint};
use crate::error::Error;
use crate::json;
use crate::request::{Request, parse_u64};
use crate::response::Response;
use agent_leader::autopilot::{ClusterHealth, ServerHealth};
use agent_state::{Autopilot, Command, Outcome, queries};
use agent_types::diagnosis::Role;
use agent_types::duration;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(
        GET,
        "/v1/operator/autopilot/configuration",
        CheckedByServer,
        configuration
    )
    .blocks()
    .limit(Limit::Exempt),
    endpoint!(
        PUT,
        "/v1/operator/autopilot/configuration",
        CheckedByServer,
        set_configuration
    )
    .params(&["cas"])
    .limit(Limit::Exempt),
    endpoint!(
        GET,
        "/v1/operator/autopilot/health",
        CheckedByServer,
        health
    )
    .limit(Limit::Exempt),
    endpoint!(GET, "/v1/operator/autopilot/state", CheckedByServer, state).limit(Limit::Exempt),
];

/// The autopilot configuration in Consul's JSON.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Settings {
    cleanup_dead_servers: bool,
    last_contact_threshold: String,
    max_trailing_logs: u64,
    min_quorum: u32,
    server_stabilization_time: String,
    redundancy_zone_tag: String,
    disable_upgrade_migration: bool,
    upgrade_version_tag: String,
    create_index: u64,
    modify_index: u64,
}

impl From<Autopilot> for Settings {
    fn from(row: Autopilot) -> Self {
        let Autopilot {
            cleanup_dead_servers,
            last_contact_threshold,
            max_trailing_logs,
            min_quorum,
            server_stabilization_time,
            redundancy_zone_tag,
            disable_upgrade_migration,
            upgrade_version_tag,
            create_index,
            modify_index,
        } = row;
        Self {
            cleanup_dead_servers,
            last_contact_threshold: duration::print(last_contact_threshold),
            max_trailing_logs,
            min_quorum,
            server_stabilization_time: duration::print(server_stabilization_time),
            redundancy_zone_tag,
            disable_upgrade_migration,
            upgrade_version_tag,
            create_index,
            modify_index,
        }
    }
}

/// The body of a configuration update. Missing fields get their defaults. Keys are case-insensitive.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "lowercase")]
struct ConfigurationBody {
    #[serde(rename = "cleanupdeadservers")]
    cleanup_dead_servers: Option<bool>,
    #[serde(rename = "lastcontactthreshold")]
    last_contact_threshold: Option<Value>,
    #[serde(rename = "maxtrailinglogs")]
    max_trailing_logs: Option<u64>,
    #[serde(rename = "minquorum")]
    min_quorum: Option<u32>,
    #[serde(rename = "serverstabilizationtime")]
    server_stabilization_time: Option<Value>,
    #[serde(rename = "redundancyzonetag")]
    redundancy_zone_tag: String,
    #[serde(rename = "disableupgrademigration")]
    disable_upgrade_migration: bool,
    #[serde(rename = "upgradeversiontag")]
    upgrade_version_tag: String,
}

/// A value that is not a duration. The texts are Go's.
#[derive(Debug, thiserror::Error)]
enum InvalidDuration {
    #[error("time: invalid duration {0:?}")]
    Text(String),
    /// A negative or fractional number, or a value of another JSON type.
    #[error("time: invalid duration {0}")]
    Value(Value),
}

impl ConfigurationBody {
    fn into_settings(self) -> Result<Autopilot, InvalidDuration> {
        let default = Autopilot::default();
        Ok(Autopilot {
            cleanup_dead_servers: self
                .cleanup_dead_servers
                .unwrap_or(default.cleanup_dead_servers),
            last_contact_threshold: time(
                self.last_contact_threshold,
                default.last_contact_threshold,
            )?,
            max_trailing_logs: self.max_trailing_logs.unwrap_or(default.max_trailing_logs),
            min_quorum: self.min_quorum.unwrap_or(default.min_quorum),
            server_stabilization_time: time(
                self.server_stabilization_time,
                default.server_stabilization_time,
            )?,
            redundancy_zone_tag: self.redundancy_zone_tag,
            disable_upgrade_migration: self.disable_upgrade_migration,
            upgrade_version_tag: self.upgrade_version_tag,
            ..default
        })
    }
}

/// Parses a Go duration, or a number of nanoseconds.
fn time(sent: Option<Value>, default: Duration) -> Result<Duration, InvalidDuration> {
    match sent {
        None => Ok(default),
        Some(Value::String(text)) => {
            duration::parse(&text).map_err(|_| InvalidDuration::Text(text))
        }
        Some(Value::Number(number)) => number
            .as_u64()
            .map(|nanoseconds| Duration::from_nanos(nanoseconds.min(json::NANOSECONDS_MAX)))
            .ok_or(InvalidDuration::Value(Value::Number(number))),
        Some(other) => Err(InvalidDuration::Value(other)),
    }
}

fn malformed(reason: impl Display) -> Error {
    Error::bad_request(format!("Error parsing autopilot config: {reason}"))
}

/// The settings of autopilot.
async fn configuration(context: &Context, request: &Request) -> Result<Response, Error> {
    let (row, headers) = read(context, &request.params, &queries::autopilot()).await?;
    let settings = Settings::from(row.unwrap_or_default());
    Ok(headers.add_to(context.json(&request.params, &settings)))
}

/// Replaces the settings of autopilot.
async fn set_configuration(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let cas = match request.params.get("cas") {
        None => None,
        Some(text) => Some(parse_u64(text).map_err(|reason| {
            Error::bad_request(format!(
                "Error parsing cas value: strconv.ParseUint: parsing {text:?}: {reason}"
            ))
        })?),
    };

    let body = request.json_body(context.settings()).await?;
    let sent = json::parse_exact::<ConfigurationBody>(&body).map_err(malformed)?;
    let config = sent.into_settings().map_err(malformed)?;

    let command = Command::SetAutopilot {
        config: Box::new(config),
        cas,
    };
    let Outcome::Bool(set) = context.apply(command).await? else {
        return Err(agent_node::Error::UNEXPECTED_RESPONSE.into());
    };
    Ok(context.json(&request.params, &set))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Health<'a> {
    healthy: bool,
    failure_tolerance: usize,
    servers: Vec<HealthEntry<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HealthEntry<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    address: String,
    serf_status: String,
    version: &'a str,
    leader: bool,
    last_contact: String,
    last_term: u64,
    last_index: u64,
    healthy: bool,
    voter: bool,
    stable_since: String,
}

impl<'a> From<&'a ServerHealth> for HealthEntry<'a> {
    fn from(server: &'a ServerHealth) -> Self {
        Self {
            id: server.id,
            name: &server.name,
            address: server.address.to_string(),
            serf_status: server.member_status_name(),
            version: &server.version,
            leader: server.leader,
            last_contact: last_contact(server),
            last_term: server.last_term,
            last_index: server.last_index,
            healthy: server.healthy,
            voter: server.voter,
            stable_since: stable_since(server),
        }
    }
}

/// The time since the last contact. A server that never responded gets the largest duration.
fn last_contact(server: &ServerHealth) -> String {
    const NEVER: Duration = Duration::from_secs(i64::MAX as u64 / 1_000_000_000);
    let age = server.last_contact.unwrap_or(NEVER);
    // Truncate to milliseconds, because finer precision is meaningless.
    duration::print(Duration::from_millis(age.as_millis() as u64))
}

/// The server's role in Raft.
pub(crate) fn role(server: &ServerHealth) -> Role {
    match (server.leader, server.voter) {
        (true, _) => Role::Leader,
        (false, true) => Role::Voter,
        (false, false) => Role::NonVoter,
    }
}

fn stable_since(server: &ServerHealth) -> String {
    let ms = i64::try_from(server.stable_since_ms).unwrap_or(i64::MAX);
    let second = jiff::Timestamp::from_second(ms / 1000);
    second.unwrap_or(jiff::Timestamp::MAX).to_string()
}

/// 200 if all servers are healthy, else 429 with the same body.
async fn health(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let found = context.node().health().await?;
    let shown = Health {
        healthy: found.healthy,
        failure_tolerance: found.failure_tolerance,
        servers: found.servers.iter().map(HealthEntry::from).collect(),
    };
    let mut response = context.json(&request.params, &shown);
    if !found.healthy {
        response.status = StatusCode::TOO_MANY_REQUESTS;
    }
    Ok(response)
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct State<'a> {
    healthy: bool,
    failure_tolerance: usize,
    optimistic_failure_tolerance: usize,
    servers: BTreeMap<Uuid, StateEntry<'a>>,
    leader: String,
    voters: Vec<Uuid>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct StateEntry<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    address: String,
    node_status: String,
    version: &'a str,
    last_contact: String,
    last_term: u64,
    last_index: u64,
    healthy: bool,
    stable_since: String,
    read_replica: bool,
    status: &'static str,
    meta: BTreeMap<String, String>,
    node_type: &'static str,
}

impl<'a> From<&'a ServerHealth> for StateEntry<'a> {
    fn from(server: &'a ServerHealth) -> Self {
        Self {
            id: server.id,
            name: &server.name,
            address: server.address.to_string(),
            node_status: server.member_status_name(),
            version: &server.version,
            last_contact: last_contact(server),
            last_term: server.last_term,
            last_index: server.last_index,
            healthy: server.healthy,
            stable_since: stable_since(server),
            read_replica: false,
            status: role(server).name(),
            meta: BTreeMap::new(),
            // Without an Enterprise licence every server is meant to vote.
            node_type: "voter",
        }
    }
}

/// The health of the servers with more details.
async fn state(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let found = context.node().health().await?;
    Ok(context.json(&request.params, &shown(&found)))
}

fn shown(found: &ClusterHealth) -> State<'_> {
    let leader = found.servers.iter().find(|server| server.leader);
    State {
        healthy: found.healthy,
        failure_tolerance: found.failure_tolerance,
        // Differs only with Enterprise's redundancy zones.
        optimistic_failure_tolerance: found.failure_tolerance,
        servers: found
            .servers
            .iter()
            .map(|server| (server.id, StateEntry::from(server)))
            .collect(),
        leader: leader.map_or_else(String::new, |server| server.id.to_string()),
        voters: found
            .servers
            .iter()
            .filter(|server| server.voter)
            .map(|server| server.id)
            .collect(),
    }
}
