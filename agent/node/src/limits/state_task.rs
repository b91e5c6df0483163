//! The leader's task that updates the state quota, and applies the settings for the history of keys and config entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::{Caller, Route, Router, Scope, Server};
use agent_raft::RaftId;
use agent_rpc::{ServerLimits, call};
use agent_state::{Command, RevisionCommand, RevisionSettings};

/// Interval between rounds of this task. The shorter `WAITING_INTERVAL` applies while a change of the history settings waits for
/// other servers.
const INTERVAL: Duration = Duration::from_secs(10);
const WAITING_INTERVAL: Duration = Duration::from_secs(1);

/// After each round, the task pauses at least this many times as long as measuring the state took.
const PAUSE_FACTOR: u32 = 20;

const ASK_TIMEOUT: Duration = Duration::from_secs(1);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval at which the log repeats a warning.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The history is limited to the quota divided by this number. Otherwise a delete might not free any space.
const HISTORY_FRACTION: u64 = 4;

/// The last limits reported by each other server. They are kept while that server is down.
type Others = BTreeMap<RaftId, ServerLimits>;

impl Server {
    /// Answers [`Request::ServerLimits`].
    pub(crate) fn server_limits(&self) -> ServerLimits {
        ServerLimits {
            memory_bytes: super::memory_limit(&self.env)(),
            has_history: self.state_limits.load().history.is_some(),
        }
    }
}

/// Runs on each server, but is idle unless the server is the leader.
pub(crate) async fn watch_state_size(server: Arc<Server>, router: Arc<Router>) {
    let server = &server;
    let scope = Scope::of(Caller::Agent);
    let mut roles = server.consensus.watch();
    let mut others = Others::new();
    let mut warned = None;
    loop {
        let mut interval = None;
        if server.leads() {
            // Measure before asking the other servers, so that a new leader enforces the quota without waiting.
            let mut pause = measure(server, &others).await;
            if ask_others(router.route(&scope), server, &mut others).await {
                pause = measure(server, &others).await;
            }
            let is_done = follow_history(server, &others).await;
            warn(server, &mut warned).await;
            sleep(pause).await;
            interval = Some(if is_done { INTERVAL } else { WAITING_INTERVAL });
        }
        tokio::select! {
            biased;
            is_running = roles.roles_changed() => if !is_running { return },
            () = server.leader.quota.due.notified(), if interval.is_some() => {}
            () = sleep(interval.unwrap_or_default()), if interval.is_some() => {}
        }
    }
}

/// Measures the state, and returns the minimum pause before the next round.
async fn measure(server: &Arc<Server>, others: &Others) -> Duration {
    let status = server.consensus.status();
    let memory = status.peers.iter().filter_map(|(id, peer)| {
        let limits = if *id == status.id {
            server.server_limits()
        } else {
            *others.get(id)?
        };
        Some((peer.name.clone(), limits.memory_bytes?))
    });
    let memory = memory.collect();
    let threads = &server.env.threads;
    let server = server.clone();
    let measured = threads.pooled(async move {
        agent_env::move_to_pool().await;
        let started = Instant::now();
        let setting = server.state_limits.load().quota;
        server
            .leader
            .quota
            .measure(&server.shared.load(), setting, server.cluster(), memory);
        started.elapsed() * PAUSE_FACTOR
    });
    measured.await
}

/// Fetches the limits of the other servers, and returns whether any changed.
async fn ask_others(route: Route<'_>, server: &Server, others: &mut Others) -> bool {
    let status = server.consensus.status();
    let before = others.clone();
    let deadline = Instant::now() + ASK_TIMEOUT;
    let peers = status.peers.keys().filter(|id| **id != status.id);
    let peers: Vec<_> = peers
        .filter_map(|id| Some((*id, server.consensus.address(*id, &status)?)))
        .collect();
    let asked = peers
        .iter()
        .map(|(_, address)| route.call_server(*address, call::ServerLimits, deadline));
    let answers = join_all(asked.collect::<Vec<_>>()).await;
    for ((id, _), answer) in peers.into_iter().zip(answers) {
        if let Ok(limits) = answer {
            others.insert(id, limits);
        }
    }
    others.retain(|id, _| status.peers.contains_key(id));
    *others != before
}

/// Proposes the next history change: new settings, or the expiry of old revisions. False if it must be retried.
async fn follow_history(server: &Server, others: &Others) -> bool {
    let store = server.shared.load();
    let status = server.consensus.status();
    let quota = server
        .leader
        .quota
        .usage(&store)
        .quota_bytes
        .unwrap_or(u64::MAX);
    let wanted = server.state_limits.load().history.clone();
    let wanted = wanted.map(|settings| RevisionSettings {
        max_bytes: settings.max_bytes.min(quota / HISTORY_FRACTION),
        ..settings
    });

    let current = store.revision_settings();
    let mut peers = status.peers.iter().filter(|(id, _)| **id != status.id);
    let may_change = match (&wanted, current) {
        // Disable the history only if all servers agree, so that one misconfigured server cannot delete it as the leader.
        (None, Some(_)) => {
            peers.all(|(id, _)| others.get(id).is_some_and(|limits| !limits.has_history))
        }
        _ => true,
    };

    let is_due = wanted.as_ref() != current;
    let expired = current.and_then(|settings| {
        let age_ms = u64::try_from(settings.max_age.as_millis()).ok()?;
        store.expired_revisions(server.env.clock.unix_ms().checked_sub(age_ms)?)
    });
    let step = match expired {
        _ if is_due && may_change => RevisionCommand::Configure(wanted),
        Some(index) => RevisionCommand::Expire(index),
        None => return !is_due,
    };
    drop(store);

    let command = Command::Revisions(Box::new(step));
    let committed = server.commit_own(command, None, Instant::now() + PROPOSE_TIMEOUT);
    committed.await.is_ok()
}

async fn warn(server: &Server, warned: &mut Option<Instant>) {
    let is_due = warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
    if is_due
        && server
            .leader
            .quota
            .usage(&server.shared.load())
            .is_near_quota()
        && let Ok(usage) = server.detailed_usage(&Caller::Agent).await
    {
        *warned = Some(Instant::now());
        tracing::warn!(target: "consul", "{} Run 'agent status' for the remedy.", usage.summary());
    }
}
