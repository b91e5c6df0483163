//! `GET /v1/internal/ui/cluster`: the diagnosis that the overview of the web interface and `agent status` show.

use std::time::Duration;

use serde::Serialize;
use uuid::Uuid;

use super::problems::{problems, survivor};
use crate::http::blocking::check_scope;
use crate::http::endpoints::autopilot;
use crate::http::endpoints::connect::time;
use crate::http::error::Error;
use crate::http::request::Request;
use crate::http::response::Response;
use crate::http::{Api, Server};
use crate::leader::autopilot::ServerHealth;
use crate::node::{ClusterObservations, RaftServer};
use crate::rpc::ServerStatus;
use agent_gossip::{Member, Status};
use agent_state::{HistoryEntry, HistoryEvent};
use agent_types::diagnosis::{CatalogHealth, Problem, Survivor};
use agent_types::duration;

/// Servers, problems with their remedies, certificates and history of the cluster. Answers without a leader, too.
pub(in crate::http) async fn cluster<A: Api>(
    server: &Server<A>,
    request: &Request,
) -> Result<Response, Error> {
    check_scope(server.settings(), &request.params)?;
    let observed = server.api().observe_cluster().await?;
    let servers = servers(&observed);
    let shown = Overview::of(&observed, &servers, server.datacenter(), server.unix_ms());
    Ok(server.json(&request.params, &shown))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Overview<'a> {
    /// Empty if it is unknown.
    #[serde(rename = "ClusterID")]
    cluster_id: String,
    datacenter: &'a str,
    /// Name and version of the agent that answers. The name is empty if it describes another datacenter.
    node: &'a str,
    release: &'static str,
    /// Node name; empty without a leader.
    leader: &'a str,
    voters: usize,
    quorum: usize,
    failure_tolerance: usize,
    servers: Vec<ServerView<'a>>,
    catalog: Option<CatalogHealth>,
    problems: Vec<Problem>,
    /// Only if the quorum is lost, and the logs of all remaining servers were compared.
    survivor: Option<Survivor>,
    certificates: Vec<Certificate>,
    /// The oldest first.
    history: Vec<HistoryView<'a>>,
}

/// A server of the Raft configuration. Without a leader, only gossip says whether it is healthy, and times are empty.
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
    /// Whether it runs with `-bootstrap`.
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

/// The servers of the Raft configuration, from the leader, or from what is known without one.
fn servers(observed: &ClusterObservations) -> Vec<ServerHealth> {
    match &observed.health {
        Some(health) => health.servers.clone(),
        None => {
            let servers = observed.configuration.iter();
            servers.map(|server| unled(server, observed)).collect()
        }
    }
}

/// What is known of a server without a leader.
fn unled(server: &RaftServer, observed: &ClusterObservations) -> ServerHealth {
    let member = member(observed, server.id);
    let build = member.and_then(|member| member.tags.get("build"));
    let version = build.and_then(|build| build.split(':').next());
    let status = status(observed, server.id);
    ServerHealth {
        id: server.id,
        name: server.node.clone(),
        address: server.address,
        member_status: member.map_or_else(|| "none".to_owned(), |m| m.status.to_string()),
        version: version.unwrap_or_default().to_owned(),
        leader: false,
        last_contact: None,
        last_term: status.map_or(0, |status| status.last_term),
        last_index: status.map_or(0, |status| status.last_index),
        // A server that has lost its Raft data cannot vote.
        healthy: member.is_some_and(|member| member.status == Status::Alive)
            && status.is_none_or(|status| status.last_index > 0),
        voter: server.voter,
        stable_since_ms: 0,
    }
}

/// The gossip member with a node id.
pub(super) fn member(observed: &ClusterObservations, id: Uuid) -> Option<&Member> {
    let found = observed.members.iter().find(|member| member.id == id);
    found.map(|member| &**member)
}

/// What the server with a node id says about itself, if there is no leader.
pub(super) fn status(observed: &ClusterObservations, id: Uuid) -> Option<&ServerStatus> {
    observed.statuses.iter().find(|status| status.id == id)
}

/// Time since a server last answered the leader, in whole milliseconds: more digits say nothing.
pub(super) fn last_contact(server: &ServerHealth) -> Option<String> {
    let age = Duration::from_millis(server.last_contact?.as_millis() as u64);
    Some(duration::print(age))
}

/// Number of voters that must work together.
pub(super) fn quorum(voters: usize) -> usize {
    match voters {
        0 => 0,
        voters => voters / 2 + 1,
    }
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
            release: crate::AGENT_VERSION,
            leader: leader.map_or("", |server| &server.name),
            voters,
            quorum: quorum(voters),
            failure_tolerance: health.map_or(0, |health| health.failure_tolerance),
            servers: servers
                .iter()
                .map(|server| ServerView::of(server, observed))
                .collect(),
            catalog: observed.catalog,
            survivor: survivor(observed, servers),
            problems: problems(observed, servers, unix_ms),
            certificates: certificates(observed),
            history: observed
                .history
                .iter()
                .map(|entry| HistoryView::of(entry))
                .collect(),
        }
    }
}

impl<'a> ServerView<'a> {
    fn of(server: &'a ServerHealth, observed: &'a ClusterObservations) -> Self {
        let member = member(observed, server.id);
        let release = member.and_then(|member| member.tags.get(crate::RELEASE_TAG));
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
            event: match entry.event {
                HistoryEvent::FormedAlone | HistoryEvent::FormedTogether => "formed",
                HistoryEvent::Joined => "joined",
                HistoryEvent::Voter => "voter",
                HistoryEvent::Left => "left",
                HistoryEvent::Removed => "removed",
                HistoryEvent::Leader => "leader",
                HistoryEvent::BootstrapEnded => "bootstrap-ended",
            },
            node: &entry.node,
            text: &entry.text,
            evidence: &entry.evidence,
        }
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
        name: match root.active {
            true => format!("Root certificate of the service mesh ({})", root.name),
            false => format!(
                "Former root certificate of the service mesh ({})",
                root.name
            ),
        },
        expires_at: time(root.not_after_ms),
    });
    files.chain(automatic).chain(roots).collect()
}
