//! `GET /v1/internal/ui/cluster`: the cluster diagnosis shown by the web UI's overview and by `agent status`.

use std::time::Duration;

use serde::Serialize;
use tokio::time::timeout;

use crate::Context;
use crate::blocking::check_scope;
use crate::endpoint::{Endpoint, Limit, Permission, RemoteCheck, endpoint};
use crate::endpoints::autopilot;
use crate::endpoints::connect::time;
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;
use agent_leader::autopilot::ServerHealth;
use agent_node::ClusterObservations;
use agent_node::diagnosis::observed::{last_contact, member, quorum, servers};
use agent_node::diagnosis::{problems, restarting, survivor};
use agent_state::{HistoryEntry, HistoryEvent, RunStage};
use agent_types::diagnosis::{
    Certificate, Diagnosis, Event, MembershipChange, Server, TimelineEntry,
};

pub(crate) const ENDPOINTS: &[Endpoint] = &[endpoint!(
    GET,
    "/v1/internal/ui/cluster",
    Permission::Diagnosis,
    cluster
)
.params(&["activity"])
.remote_check(RemoteCheck::OperatorRead)
.limit(Limit::Exempt)];

/// Timeout for collecting `?activity`.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(2);

/// Reports the cluster's servers, problems with their remedies, certificates and history. Works without a leader.
async fn cluster(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let observed = context
        .node()
        .observe_cluster(context.permissions())
        .await?;
    let mut diagnosis = diagnose(&observed, context.datacenter(), context.unix_ms());
    if request.params.has("activity") {
        // The diagnosis matters most when the servers do not respond, so an error only leaves the list empty.
        let activity = timeout(ACTIVITY_TIMEOUT, context.node().activity(true)).await;
        diagnosis.activity = Some(activity.ok().and_then(Result::ok).unwrap_or_default());
    }
    let shown = Overview {
        live_voters: diagnosis.live_voters(),
        diagnosis,
    };
    Ok(context.json(&request.params, &shown))
}

/// The diagnosis, with the values that the web interface would otherwise have to derive itself.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Overview {
    #[serde(flatten)]
    diagnosis: Diagnosis,
    live_voters: usize,
}

fn diagnose(observed: &ClusterObservations, datacenter: &str, unix_ms: u64) -> Diagnosis {
    let servers = servers(observed);
    let leader = servers.iter().find(|server| server.leader);
    let voters = servers.iter().filter(|server| server.voter).count();
    let health = observed.health.as_ref();
    Diagnosis {
        cluster_id: observed
            .cluster_id
            .map_or_else(String::new, |id| id.to_string()),
        datacenter: datacenter.to_owned(),
        node: observed.node.clone(),
        release: agent_types::version::AGENT_VERSION.to_owned(),
        pid: (!observed.node.is_empty()).then_some(observed.process_id),
        leader: leader.map_or_else(String::new, |server| server.name.clone()),
        voters,
        quorum: quorum(voters),
        failure_tolerance: health.map_or(0, |health| health.failure_tolerance),
        servers: servers
            .iter()
            .map(|server| describe_server(server, observed))
            .collect(),
        catalog: observed.catalog,
        state: observed.state_usage.clone(),
        access: observed.access.clone(),
        survivor: survivor(observed, &servers),
        problems: problems(observed, &servers, unix_ms),
        certificates: certificates(observed),
        history: observed
            .history
            .iter()
            .filter(|entry| entry.run().is_none() && entry.outage().is_none())
            .map(|entry| membership_change(entry))
            .collect(),
        timeline: observed
            .history
            .iter()
            .map(|entry| timeline_entry(entry))
            .collect(),
        restarting: restarting(observed, &servers, unix_ms)
            .into_iter()
            .map(str::to_owned)
            .collect(),
        activity: None,
    }
}

fn describe_server(server: &ServerHealth, observed: &ClusterObservations) -> Server {
    let member = member(observed, server.id);
    let release = member.and_then(|member| member.tags.get(agent_types::version::RELEASE_TAG));
    let is_known = server.last_index > 0;
    Server {
        name: server.name.clone(),
        id: server.id,
        address: server.address,
        version: server.version.clone(),
        release: release.unwrap_or_default().to_owned(),
        role: autopilot::role(server),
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

fn membership_change(entry: &HistoryEntry) -> MembershipChange {
    MembershipChange {
        at: time(entry.unix_ms),
        event: event_of(entry),
        node: entry.node.clone(),
        text: entry.text.clone(),
        evidence: entry.evidence.clone(),
    }
}

fn timeline_entry(entry: &HistoryEntry) -> TimelineEntry {
    let run = entry.run();
    let outage = entry.outage();
    let event = match run.as_ref().map(|run| run.stage) {
        Some(RunStage::Running) => Event::Running,
        Some(RunStage::Stopped) => Event::Stopped,
        Some(RunStage::Failed) => Event::Failed,
        None if outage.is_some() => Event::Outage,
        None if entry.event == HistoryEvent::FormedAlone => Event::Bootstrapped,
        None => event_of(entry),
    };
    let is_mark = run.is_some() || outage.is_some() || entry.is_repair();
    TimelineEntry {
        unix_milliseconds: entry.unix_ms,
        since_unix_milliseconds: outage.and_then(|outage| outage.since_unix_ms),
        event,
        node: entry.node.clone(),
        raft_id: entry.raft_id.to_string(),
        release: run.map(|run| run.release),
        text: entry.text.clone(),
        evidence: if is_mark {
            String::new()
        } else {
            entry.evidence.clone()
        },
    }
}

fn event_of(entry: &HistoryEntry) -> Event {
    match entry.event {
        HistoryEvent::FormedAlone | HistoryEvent::FormedTogether => Event::Formed,
        HistoryEvent::Joined => Event::Joined,
        HistoryEvent::Voter if entry.is_repair() => Event::Repaired,
        HistoryEvent::Voter => Event::Voter,
        HistoryEvent::Left => Event::Left,
        HistoryEvent::Removed => Event::Removed,
        HistoryEvent::Leader => Event::Leader,
        HistoryEvent::BootstrapEnded => Event::BootstrapEnded,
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
