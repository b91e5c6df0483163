//! `GET /v1/internal/ui/cluster`: the cluster diagnosis shown by the web UI's overview and by `agent status`.

use std::time::Duration;

use serde::Serialize;
use tokio::time::timeout;
use uuid::Uuid;

use crate::Context;
use crate::blocking::check_scope;
use crate::endpoint::Permission::Diagnosis;
use crate::endpoint::{Endpoint, Limit, RemoteCheck, endpoint};
use crate::endpoints::autopilot;
use crate::endpoints::connect::time;
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;
use agent_leader::autopilot::ServerHealth;
use agent_node::ClusterObservations;
use agent_node::diagnosis::observed::{last_contact, member, quorum, servers};
use agent_node::diagnosis::{problems, restarting, survivor};
use agent_rpc::{ServerActivity, StateUsage};
use agent_state::{HistoryEntry, HistoryEvent, RunStage};
use agent_types::access::Access;
use agent_types::diagnosis::{CatalogHealth, Problem, Survivor};

pub(crate) const ENDPOINTS: &[Endpoint] =
    &[
        endpoint!(GET, "/v1/internal/ui/cluster", Diagnosis, cluster)
            .params(&["activity"])
            .remote_check(RemoteCheck::OperatorRead)
            .limit(Limit::Exempt),
    ];

/// Timeout for collecting `?activity`.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(2);

/// Reports the cluster's servers, problems with their remedies, certificates and history. Works without a leader.
async fn cluster(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let observed = context
        .node()
        .observe_cluster(context.permissions())
        .await?;
    let servers = servers(&observed);
    let mut shown = Overview::of(&observed, &servers, context.datacenter(), context.unix_ms());
    if request.params.has("activity") {
        // The diagnosis matters most when the servers do not respond, so an error only leaves the list empty.
        let activity = timeout(ACTIVITY_TIMEOUT, context.node().activity(true)).await;
        shown.activity = Some(activity.ok().and_then(Result::ok).unwrap_or_default());
    }
    Ok(context.json(&request.params, &shown))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Overview<'a> {
    /// Empty if it is unknown.
    #[serde(rename = "ClusterID")]
    cluster_id: String,
    datacenter: &'a str,
    /// Name and version of the responding agent. The name is empty if the response describes another datacenter.
    node: &'a str,
    release: &'static str,
    /// Process ID of the responding agent. Omitted if the response describes another datacenter.
    #[serde(rename = "PID", skip_serializing_if = "Option::is_none")]
    pid: Option<u32>,
    /// Node name; empty without a leader.
    leader: &'a str,
    voters: usize,
    quorum: usize,
    failure_tolerance: usize,
    servers: Vec<ServerView<'a>>,
    catalog: Option<CatalogHealth>,
    state: Option<&'a StateUsage>,
    /// Null if the response describes another datacenter.
    access: Option<&'a Access>,
    problems: Vec<Problem>,
    /// Only if the quorum is lost, and the logs of all remaining servers were compared.
    survivor: Option<Survivor>,
    certificates: Vec<Certificate>,
    /// The changes of membership and leadership, the oldest first.
    history: Vec<HistoryView<'a>>,
    /// The events of `history`, plus the voters' releases, restarts and failures.
    timeline: Vec<TimelineEvent<'a>>,
    /// The names of the servers that recently stopped gracefully.
    restarting: Vec<&'a str>,
    /// Only with `?activity`.
    #[serde(skip_serializing_if = "Option::is_none")]
    activity: Option<Vec<ServerActivity>>,
}

/// A server in the Raft configuration. Without a leader, its health comes from gossip alone and the time fields are empty.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServerView<'a> {
    name: &'a str,
    #[serde(rename = "ID")]
    id: Uuid,
    address: String,
    version: &'a str,
    release: &'a str,
    status: &'static str,
    healthy: bool,
    last_contact: String,
    /// Null if it is unknown.
    last_term: Option<u64>,
    last_index: Option<u64>,
    stable_since: String,
    /// Whether the server runs with `-bootstrap`.
    bootstrap: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Certificate {
    name: String,
    expires_at: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HistoryView<'a> {
    at: String,
    event: &'static str,
    node: &'a str,
    text: &'a str,
    evidence: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TimelineEvent<'a> {
    unix_milliseconds: u64,
    /// The start of an `outage`, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    since_unix_milliseconds: Option<u64>,
    event: &'static str,
    node: &'a str,
    /// The Raft ID, which changes when a server loses its data. It is a string because JavaScript would round the number.
    #[serde(rename = "RaftID")]
    raft_id: String,
    /// Null unless the event is `running`, `stopped` or `failed`.
    release: Option<String>,
    text: &'a str,
    evidence: &'a str,
}

impl<'a> Overview<'a> {
    fn of(
        observed: &'a ClusterObservations,
        servers: &'a [ServerHealth],
        datacenter: &'a str,
        unix_ms: u64,
    ) -> Self {
        let leader = servers.iter().find(|server| server.leader);
        let voters = servers.iter().filter(|server| server.voter).count();
        let health = observed.health.as_ref();
        Self {
            cluster_id: observed
                .cluster_id
                .map_or_else(String::new, |id| id.to_string()),
            datacenter,
            node: &observed.node,
            release: agent_types::version::AGENT_VERSION,
            pid: (!observed.node.is_empty()).then_some(observed.process_id),
            leader: leader.map_or("", |server| &server.name),
            voters,
            quorum: quorum(voters),
            failure_tolerance: health.map_or(0, |health| health.failure_tolerance),
            servers: servers
                .iter()
                .map(|server| ServerView::of(server, observed))
                .collect(),
            catalog: observed.catalog,
            state: observed.state_usage.as_ref(),
            access: observed.access.as_ref(),
            survivor: survivor(observed, servers),
            problems: problems(observed, servers, unix_ms),
            certificates: certificates(observed),
            history: observed
                .history
                .iter()
                .filter(|entry| entry.run().is_none() && entry.outage().is_none())
                .map(|entry| HistoryView::of(entry))
                .collect(),
            timeline: observed
                .history
                .iter()
                .map(|entry| TimelineEvent::of(entry))
                .collect(),
            restarting: restarting(observed, servers, unix_ms),
            activity: None,
        }
    }
}

impl<'a> ServerView<'a> {
    fn of(server: &'a ServerHealth, observed: &'a ClusterObservations) -> Self {
        let member = member(observed, server.id);
        let release = member.and_then(|member| member.tags.get(agent_types::version::RELEASE_TAG));
        let is_known = server.last_index > 0;
        Self {
            name: &server.name,
            id: server.id,
            address: server.address.to_string(),
            version: &server.version,
            release: release.unwrap_or_default(),
            status: autopilot::status(server),
            healthy: server.healthy,
            last_contact: last_contact(server).unwrap_or_default(),
            last_term: is_known.then_some(server.last_term),
            last_index: is_known.then_some(server.last_index),
            stable_since: match server.stable_since_ms {
                0 => String::new(),
                ms => time(ms),
            },
            bootstrap: member.is_some_and(|member| member.tags.contains_key("bootstrap")),
        }
    }
}

impl<'a> HistoryView<'a> {
    fn of(entry: &'a HistoryEntry) -> Self {
        Self {
            at: time(entry.unix_ms),
            event: event_name(entry),
            node: &entry.node,
            text: &entry.text,
            evidence: &entry.evidence,
        }
    }
}

impl<'a> TimelineEvent<'a> {
    fn of(entry: &'a HistoryEntry) -> Self {
        let run = entry.run();
        let outage = entry.outage();
        let event = match run.as_ref().map(|run| run.stage) {
            Some(RunStage::Running) => "running",
            Some(RunStage::Stopped) => "stopped",
            Some(RunStage::Failed) => "failed",
            None if outage.is_some() => "outage",
            None if entry.event == HistoryEvent::FormedAlone => "bootstrapped",
            None => event_name(entry),
        };
        let is_mark = run.is_some() || outage.is_some() || entry.is_repair();
        Self {
            unix_milliseconds: entry.unix_ms,
            since_unix_milliseconds: outage.and_then(|outage| outage.since_unix_ms),
            event,
            node: &entry.node,
            raft_id: entry.raft_id.to_string(),
            release: run.map(|run| run.release),
            text: &entry.text,
            evidence: if is_mark { "" } else { &entry.evidence },
        }
    }
}

fn event_name(entry: &HistoryEntry) -> &'static str {
    match entry.event {
        HistoryEvent::FormedAlone | HistoryEvent::FormedTogether => "formed",
        HistoryEvent::Joined => "joined",
        HistoryEvent::Voter if entry.is_repair() => "repaired",
        HistoryEvent::Voter => "voter",
        HistoryEvent::Left => "left",
        HistoryEvent::Removed => "removed",
        HistoryEvent::Leader => "leader",
        HistoryEvent::BootstrapEnded => "bootstrap-ended",
    }
}

/// The certificates that this agent presents, and the roots of the service mesh.
fn certificates(observed: &ClusterObservations) -> Vec<Certificate> {
    let at = |unix_seconds: i64| time(u64::try_from(unix_seconds).unwrap_or(0) * 1000);
    let files = observed.certificates.iter().map(|file| Certificate {
        name: format!("TLS certificate {} of this agent", file.path.display()),
        expires_at: at(file.validity.ends),
    });
    let automatic = observed.automatic_certificate.map(|validity| Certificate {
        name: "TLS certificate of this agent from auto_encrypt".to_owned(),
        expires_at: at(validity.ends),
    });
    let roots = observed.roots.iter().map(|root| Certificate {
        name: if root.active {
            format!("Root certificate of the service mesh ({})", root.name)
        } else {
            format!(
                "Former root certificate of the service mesh ({})",
                root.name
            )
        },
        expires_at: time(root.not_after_ms),
    });
    files.chain(automatic).chain(roots).collect()
}
