//! Graceful leave: transfer leadership, leave the Raft configuration and the gossip pools, stop.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, timeout};

use super::formation::peer_of;
use crate::{Error, Node, Phase, Server};
use agent_gossip::Status;
use agent_rpc::call;
use agent_types::restart::STOPPED_TAG;

/// Timeout for a leaving server to be removed from the Raft configuration. Consul's value.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of one leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval of checks whether the leader has removed this server. Raft does not notify a removed server.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Timeout of one request that checks for the removal.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the process keeps running after a leave with [`Node::linger_after_leave`]. Long enough for a slow kubelet to stop it.
const LINGER_TIME: Duration = Duration::from_secs(30);

impl Node {
    /// Keeps the process running for a while after the node has left. If the process exited at once, its supervisor would restart
    /// it, and the node would rejoin before the supervisor is told to remove it.
    pub fn linger_after_leave(&self) {
        self.inner.lingers.store(true, Ordering::Relaxed);
    }

    /// How long the process keeps running after it leaves, unless a signal stops it.
    pub fn linger_time(&self) -> Duration {
        if self.inner.lingers.load(Ordering::Relaxed) {
            LINGER_TIME
        } else {
            Duration::ZERO
        }
    }

    /// Leaves gracefully, and returns when the leave is complete. The process then exits with code 0.
    pub fn leave(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if !self.stop_running(Phase::Leaving) {
                // Another call has started the leave: wait for its end.
                let mut phase = self.inner.phase.subscribe();
                let end = phase
                    .wait_for(|phase| !matches!(phase, Phase::Running | Phase::Leaving))
                    .await;
                return match end.as_deref() {
                    Ok(Phase::Left) => Ok(()),
                    _ => Err(Error::ShuttingDown),
                };
            }

            // Stop anti-entropy first, or it would register this node again.
            self.local().stop().await;
            match &self.inner.server {
                Some(server) => {
                    tracing::info!(target: "consul", "server starting leave");
                    // The two steps can run concurrently, because this server stays in both pools while it transfers leadership.
                    tokio::join!(self.leave_wan(), server.transfer_leadership());
                    self.membership().lan.announce_leaving().await;
                    server.wait_until_removed().await;
                    server.drain().await;
                }
                None => tracing::info!(target: "consul", "client starting leave"),
            }

            self.membership().lan.leave().await;
            self.shutdown().await;
            tracing::info!(target: "agent", "Graceful leave complete");
            self.inner.phase.send_replace(Phase::Left);
            Ok(())
        })
    }

    /// Stops for a restart, without leaving the cluster, so the set of voters stays the same.
    pub async fn stop(&self) {
        self.prepare_to_stop().await;
        self.shutdown().await;
    }

    /// The first step of [`Node::stop`], after which the node still answers requests. A leader transfers leadership. Otherwise
    /// the other servers would notice its absence only after an election timeout, which would account for most of the leaderless
    /// time during a restart.
    pub async fn prepare_to_stop(&self) {
        if let Some(server) = &self.inner.server {
            let has_led = server.consensus.status().is_leader();
            let transferred = timeout(TRANSFER_TIMEOUT, server.transfer_leadership()).await;
            if transferred.is_err() {
                tracing::warn!(target: "consul", "stopping while still the leader: no server took over in time");
            } else if has_led && !server.consensus.status().is_leader() {
                server.finish_writes().await;
            }

            // A server that stops because of an error is not restarting.
            let is_planned = *self.inner.phase.borrow() == Phase::Running;
            if is_planned && server.consensus.status().peers.len() > 1 {
                let stopped_ms = self.env().clock.unix_ms().to_string();
                let lan = &self.membership().lan;
                lan.announce_tag(STOPPED_TAG, stopped_ms).await;
            }
        }
    }

    /// Answers the blocking queries that wait for this server's state, as if their wait time had ended. A leave does so itself.
    pub fn end_blocking_queries(&self) {
        self.stop_running(Phase::Stopping);
    }

    /// Enters the phase `next` if the node is running, and returns whether it was.
    fn stop_running(&self, next: Phase) -> bool {
        self.inner.phase.send_if_modified(|phase| {
            let is_running = *phase == Phase::Running;
            if is_running {
                *phase = next;
            }
            is_running
        })
    }

    /// Leaves the WAN pool. This comes first, so that other datacenters send no more requests here.
    async fn leave_wan(&self) {
        if let Some(wan) = &self.membership().wan {
            wan.gossip.leave().await;
        }
    }
}

impl Server {
    /// Waits until the writes that this server accepted as the leader have completed. They are complete once this server has
    /// applied an entry from the next leader. By then, the other servers also know that leader.
    async fn finish_writes(&self) {
        let mut awaited = None;
        let is_applied = |status: &agent_raft::Status| {
            if status.log_term == status.term {
                awaited.get_or_insert(status.last_index);
            }
            awaited.filter(|index| status.applied_index >= *index)
        };
        // If no leader is elected in time, the outcome of those writes stays unknown.
        let _ = timeout(TRANSFER_TIMEOUT, self.consensus.wait_until(is_applied)).await;
        // Give other tasks time to send the responses.
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    /// Transfers leadership to another voter, preferring the most up-to-date one. Skips voters that are also leaving, because
    /// they would transfer leadership back, and neither server would be removed.
    async fn transfer_leadership(&self) {
        let deadline = Instant::now() + LEAVE_TIMEOUT;
        while Instant::now() < deadline {
            let members = self.membership.servers();
            let leaving = members
                .iter()
                .filter(|member| member.status == Status::Leaving);
            let leaving: Vec<_> = leaving
                .filter_map(|member| Some(peer_of(member)?.0))
                .collect();
            let mut successors = self.consensus.status().successors();
            successors.retain(|id| !leaving.contains(id));
            if successors.is_empty() {
                return;
            }
            let transfer = self
                .consensus
                .transfer_leader(&successors, TRANSFER_TIMEOUT);
            if let Err(error) = transfer.await {
                tracing::warn!(target: "consul", "failed to transfer leadership: {error}");
            }
        }
    }

    /// Waits until requests of other nodes are answered, at most `leave_drain_time`.
    async fn drain(&self) {
        let deadline = Instant::now() + self.config.leave_drain_time;
        while self.in_flight.load(Ordering::Relaxed) > 0 && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the leader has removed this server from the configuration.
    async fn wait_until_removed(&self) {
        let deadline = Instant::now() + LEAVE_TIMEOUT;
        loop {
            let status = self.consensus.status();
            let only_voter = status.voters.iter().all(|id| *id == status.id);
            if !status.peers.contains_key(&status.id) || only_voter {
                return;
            }
            if Instant::now() >= deadline {
                tracing::warn!(target: "consul", "failed to leave raft configuration gracefully, timeout");
                return;
            }
            let request = call::RaftConfiguration { leader_only: true };
            if status.is_leader() {
                // The transfer failed before; try again.
                self.transfer_leadership().await;
            } else if let Some(leader) = self.leader_address()
                && let Ok(Ok((servers, _))) =
                    call::send(request, &self.rpc_pool, leader, POLL_TIMEOUT).await
                && servers.iter().all(|peer| peer.id != self.membership.id)
            {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
