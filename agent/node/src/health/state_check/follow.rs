//! The background work of the state check, on every server.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::verdict::Holders;
use super::{LastCheck, reachable};
use crate::{Membership, Server};
use agent_raft::{Status, run_blocking};
use agent_rpc::{Findings, Verdict, call};

/// Interval at which the leader checks whether a comparison is due.
const TICK: Duration = Duration::from_secs(10);

/// Timeout of a periodic comparison. Long enough to hash many gigabytes.
const COMPARISON_TIME_MAX: Duration = Duration::from_secs(120);

/// Interval at which a follower fetches the leader's findings, in case it has missed an update from the leader.
const FETCH_INTERVAL: Duration = Duration::from_secs(60);

/// How long a checkpoint is kept. The time is limited because a checkpoint keeps the old versions of changed rows in memory.
const CHECKPOINT_TIME: Duration = Duration::from_secs(15);

/// Compares states periodically while this server is the leader, and otherwise fetches the leader's findings.
pub(crate) async fn check_states(server: Arc<Server>) {
    tokio::join!(
        server.compare_periodically(),
        server.follow_findings(),
        server.release_checkpoints()
    );
}

impl Server {
    async fn compare_periodically(&self) {
        let mut last: Option<(LastCheck, Instant)> = None;
        loop {
            sleep(TICK).await;
            let status = self.consensus.status();
            let is_needed = status.peers.len() > 1 || !self.state_check.alarms().is_empty();
            if !self.leads() || !is_needed {
                continue;
            }

            let holders = holders(&status, &self.membership);
            let index = self.shared.load().last_index();
            if let Some((last, at)) = &last
                && !last.is_outdated(&holders, index, at.elapsed())
            {
                continue;
            }

            let deadline = Instant::now() + COMPARISON_TIME_MAX;
            let index = match self.compare_states(deadline).await {
                Ok(report) => {
                    tracing::debug!(target: "consul", "compared the states of the servers: {report:?}");
                    let mut verdicts = report.servers.iter().map(|server| &server.verdict);
                    let has_gap =
                        verdicts.any(|verdict| matches!(verdict, Verdict::NotCompared(_)));
                    (!has_gap).then_some(report.index)
                }
                Err(error) => {
                    tracing::debug!(target: "consul", "cannot compare the states of the servers: {error}");
                    None
                }
            };

            let hash_time = *self.state_check.hash_time.lock().await;
            let check = LastCheck {
                holders,
                index,
                hash_time,
            };
            last = Some((check, Instant::now()));
        }
    }

    async fn follow_findings(&self) {
        let mut changes = self.consensus.watch();
        loop {
            let status = self.consensus.status();
            self.state_check.update(Findings::new(), &status);
            let is_current = match status.leader.filter(|leader| *leader != status.id) {
                Some(leader) => {
                    let request = call::StateFindings { to: leader };
                    self.exchange_findings(leader, request).await
                }
                None => true,
            };
            tokio::select! {
                biased;
                is_running = changes.roles_changed() => if !is_running { return },
                () = self.state_check.news.notified() => {}
                () = sleep(if is_current { FETCH_INTERVAL } else { TICK }) => {}
            }
        }
    }

    async fn release_checkpoints(&self) {
        loop {
            let index = self.shared.wait_for_checkpoint().await;
            sleep(CHECKPOINT_TIME).await;
            let released = self.shared.release_checkpoint(index);
            // Drop the checkpoint on a blocking thread, because freeing the old versions of many rows can be slow.
            let _ = run_blocking(self.env.disk.wants_threads(), move || drop(released)).await;
        }
    }
}

fn holders(status: &Status, membership: &Membership) -> Holders {
    let members = membership.servers_and_peers(status);
    let with_generation = |id| {
        let node_id = status.peers.get(&id).map(|peer| peer.node_id);
        let member = members.iter().find(|member| Some(member.id) == node_id);
        (id, member.map_or(0, |member| member.generation))
    };
    (
        status.term,
        reachable(status).map(with_generation).collect(),
    )
}
