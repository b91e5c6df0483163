//! Logs the diagnosis of `agent status` while a server has no leader. When the cluster has a leader again, cancels any recovery
//! that is pending for the next start.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::diagnosis::missing_leader;
use crate::{Node, Server};
use agent_types::diagnosis::Kind;

/// Interval between checks for a leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time without a leader before the first diagnosis, and between later ones. Long enough for several elections.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(3);

/// Interval at which the log repeats a problem that has not changed.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// Logs the diagnosis during each leaderless period. Runs until shutdown.
pub(crate) async fn watch_outages(node: Node, server: Arc<Server>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if !server.consensus.has_active_leader() {
            report_until_there_is_a_leader(&node, &server).await;
            withdraw_recovery(&server).await;
        }
    }
}

async fn report_until_there_is_a_leader(node: &Node, server: &Arc<Server>) {
    let mut diagnose_at = Instant::now() + DIAGNOSIS_INTERVAL;
    let mut logged: Option<(String, Instant)> = None;
    let mut has_verified_files = false;
    loop {
        sleep(CHECK_INTERVAL).await;
        if server.consensus.has_active_leader() {
            return;
        }
        // A server without voters is still bootstrapping, which has its own log messages.
        if Instant::now() < diagnose_at || server.consensus.status().voters.is_empty() {
            continue;
        }

        let observed = node.observe_outage(server).await;
        let now = Instant::now();
        diagnose_at = now + DIAGNOSIS_INTERVAL;
        // Also cancel the recovery if only other servers have a leader. That leader may never contact this server, which may no
        // longer be a peer.
        if observed.statuses.iter().any(|status| status.has_leader) {
            withdraw_recovery(server).await;
        }

        let Some(problem) = missing_leader(&observed, server.env.clock.unix_ms()) else {
            continue;
        };
        // Verify the Raft files before the user runs a recovery. A recovery restarts this server, and its files may then be the
        // last copy of the data.
        if problem.kind == Kind::QuorumLost && !has_verified_files {
            has_verified_files = true;
            server.consensus.begin_to_verify_files();
        }

        let is_repeated = logged
            .as_ref()
            .is_some_and(|(what, at)| *what == problem.what && now < *at + REPEAT_INTERVAL);
        if !is_repeated && !server.consensus.has_active_leader() {
            tracing::warn!(target: "consul", "{} {}", problem.what, problem.remedy);
            logged = Some((problem.what, now));
        }
    }
}

/// Renames the `peers.json` written by `agent operator raft recover`. Otherwise the next start would form a second cluster.
async fn withdraw_recovery(server: &Arc<Server>) {
    let env = server.env.clone();
    let directory = server.config.data_dir.join("raft");
    let withdraw = move || match agent_raft::recovery::withdraw_peers(&env, &directory) {
        Ok(false) => {}
        Ok(true) => {
            tracing::warn!(target: "consul", "the quorum is back: raft/peers.json was renamed, and has no effect")
        }
        Err(error) => {
            tracing::error!(target: "consul", "the quorum is back: delete raft/peers.json before the next start: {error}")
        }
    };
    let _ = agent_raft::run_blocking(server.env.disk.wants_threads(), withdraw).await;
}
