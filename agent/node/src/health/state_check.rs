//! Compares the state of all servers at one log index, periodically and on request.
//!
//! The leader asks every server for a hash of its state. If no writes are in progress, all servers are already at the same index.
//! Otherwise the leader proposes a `Noop`, and every server keeps a checkpoint of its state at that entry's index for a few
//! seconds. Hashes are computed on the blocking pool, while writes continue.
//!
//! Every server keeps a copy of the findings, so that an alarm outlasts a change of leader and a restart.
//!
//! Findings are kept only in memory. The check cannot detect corruption that a majority of the servers share, for example after
//! they installed a leader's corrupt snapshot.

mod follow;
mod hash;
#[cfg(test)]
mod tests;
mod verdict;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::follow::check_states;
use self::verdict::{Hashes, LastCheck, MissingHash};
use crate::{Error, Server};
use agent_raft::{PeerNode, RaftId, Status, run_blocking};
use agent_rpc::{
    Answer, Call, Findings, HashAnswer, ServerState, StateReport, StateRequest, Verdict, call,
};
use agent_state::{Command, Query, Store};
use agent_types::alarm::Alarm;

/// If no entry is applied for this long, the comparison is first tried without proposing a `Noop`.
const QUIET_TIME: Duration = Duration::from_millis(50);

/// Maximum time that a server waits until it has applied the index at which a hash is requested.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(5);

/// Maximum time since the last contact for a server to count as reachable.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Timeout of a request for findings.
const FINDINGS_TIMEOUT: Duration = Duration::from_secs(1);

/// Part of a request's timeout that is reserved for distributing the findings and sending the response.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(3);

/// A server's record of state mismatches between servers.
#[derive(Default)]
pub(crate) struct StateCheck {
    findings: Mutex<Findings>,
    /// Signals that the leader has new findings.
    news: Notify,
    /// Number of comparisons that this process has started. The lock is held during a comparison.
    comparisons: tokio::sync::Mutex<u64>,
    /// Duration of the last hash computation. The lock is held while hashing, so that at most one thread is used.
    hash_time: Arc<tokio::sync::Mutex<Duration>>,
}

impl StateCheck {
    /// An alarm for each server whose state differs.
    pub(crate) fn alarms(&self) -> Vec<Alarm> {
        self.findings
            .lock()
            .values()
            .filter_map(verdict::alarm)
            .collect()
    }

    /// Whether the state of `node` differs from that of the majority.
    pub(crate) fn differs(&self, node: &str) -> bool {
        let findings = self.findings.lock();
        let mut of_node = findings.values().filter(|finding| finding.node == node);
        of_node.any(|finding| matches!(finding.verdict, agent_rpc::Verdict::Differs(_)))
    }

    /// Merges new findings, drops those of removed servers, and logs the alarms that are raised or cleared.
    fn update(&self, news: Findings, status: &Status) {
        let mut findings = self.findings.lock();
        let before = findings.clone();
        verdict::merge(&mut findings, news, |id| status.peers.contains_key(id));

        for (id, finding) in findings.iter() {
            let is_new = before.get(id).map(|old| &old.verdict) != Some(&finding.verdict);
            if is_new && let Some(alarm) = verdict::alarm(finding) {
                tracing::error!(target: "consul", "state mismatch: {alarm}");
            }
        }

        for (id, old) in before
            .iter()
            .filter(|(_, old)| old.verdict != Verdict::Agrees)
        {
            let how = match findings.get(id) {
                None => "was removed",
                Some(finding) if finding.verdict == Verdict::Agrees => "agrees with the majority",
                Some(_) => continue,
            };
            tracing::info!(target: "consul", "state mismatch resolved: server {} {how}", old.node);
        }
    }
}

impl Server {
    /// Answers a request of another server.
    pub(crate) async fn answer_state_request(
        &self,
        to: RaftId,
        request: StateRequest,
    ) -> Result<Answer, Error> {
        if to != self.consensus.identity().raft_id() {
            return Err(Error::Unreachable);
        }
        match request {
            StateRequest::Hash(index) => return self.hash_at(index).await.map(Answer::StateHash),
            StateRequest::VerifyFiles => {
                return Ok(Answer::FileState(self.consensus.verify_files().await));
            }
            StateRequest::Finished => self.state_check.news.notify_one(),
            StateRequest::Findings => {}
        }
        Ok(Answer::StateFindings(
            self.state_check.findings.lock().clone(),
        ))
    }

    /// Compares the state of all servers, and distributes the findings. Runs on the leader.
    pub(crate) async fn compare_states(&self, deadline: Instant) -> Result<StateReport, Error> {
        let check = &self.state_check;
        let deadline = deadline - ANSWER_TIME;
        let turn = tokio::time::timeout_at(deadline, check.comparisons.lock()).await;
        let mut comparisons = turn.map_err(|_| Error::Busy)?;
        *comparisons += 1;
        self.up_to_date(deadline).await?;

        let status = self.consensus.status();
        if !status.is_leader() {
            return Err(Error::NoLeader);
        }
        let (index, hashes) = self.collect_hashes(&status, deadline).await?;
        let report = report(index, &status.peers, &hashes);
        let news =
            verdict::conclusive(&report, (status.term, *comparisons), &check.findings.lock());
        check.update(news, &self.consensus.status());

        let others = reachable(&status).filter(|id| *id != status.id);
        let tell = |id| self.exchange_findings(id, call::StateCheckFinished { to: id });
        join_all(others.map(tell)).await;
        Ok(report)
    }

    /// The hashes of all servers at one index, and that index.
    async fn collect_hashes(
        &self,
        status: &Status,
        deadline: Instant,
    ) -> Result<(u64, Hashes), Error> {
        let index = self.shared.load().last_index();
        sleep(QUIET_TIME).await;
        if self.shared.load().last_index() == index {
            let (hashes, is_outdated) = self.hashes_at(index, status, deadline).await;
            if !is_outdated {
                return Ok((index, hashes));
            }
        }

        self.commit_own(Command::Noop, None, deadline).await?;
        // The checkpoint is missing only if this server was paused for longer than checkpoints are kept.
        let index = self.shared.checkpoint_index().ok_or(Error::Busy)?;
        let (hashes, _) = self.hashes_at(index, status, deadline).await;
        Ok((index, hashes))
    }

    /// Requests the hashes of all servers concurrently. Also returns whether any server was already past `index`.
    async fn hashes_at(&self, index: u64, status: &Status, deadline: Instant) -> (Hashes, bool) {
        let ask = |id: RaftId| async move {
            let left = deadline.saturating_duration_since(Instant::now());
            let answer = if id == status.id {
                let own = timeout(left, self.hash_at(index)).await;
                own.unwrap_or(Err(Error::TIMEOUT))
            } else if reachable(status).any(|other| other == id) {
                self.ask_peer(id, call::HashState { to: id, index }, left)
                    .await
            } else {
                Err(Error::Unreachable)
            };
            (id, answer)
        };

        let mut hashes = Hashes::new();
        for (id, answer) in join_all(status.peers.keys().copied().map(ask)).await {
            let hash = match answer {
                Ok(HashAnswer::Hash(hash)) => Ok(hash),
                Ok(HashAnswer::Ahead) => Err(MissingHash::Ahead),
                Ok(HashAnswer::Behind) => Err(MissingHash::Behind),
                Err(Error::Unreachable) => Err(MissingHash::Unreachable),
                Err(Error::Unknown(_)) => Err(MissingHash::Timeout),
                Err(error) => Err(MissingHash::Failed(error)),
            };
            hashes.insert(id, hash);
        }
        let is_outdated = hashes
            .values()
            .any(|hash| matches!(hash, Err(MissingHash::Ahead)));
        (hashes, is_outdated)
    }

    /// Hashes this server's state at an index.
    async fn hash_at(&self, index: u64) -> Result<HashAnswer, Error> {
        let applied = self
            .shared
            .changed_uncounted(&Query::Noop, index.saturating_sub(1));
        let _ = timeout(CATCH_UP_TIME_MAX, applied).await;
        match self.shared.at(index) {
            Some(store) => self.hash(store).await,
            None if self.shared.load().last_index() > index => Ok(HashAnswer::Ahead),
            None => Ok(HashAnswer::Behind),
        }
    }

    async fn hash(&self, store: Arc<Store>) -> Result<HashAnswer, Error> {
        // Move the lock into the thread, which keeps running if the request is cancelled.
        let mut hash_time = self.state_check.hash_time.clone().lock_owned().await;
        let hashed = run_blocking(self.env.disk.wants_threads(), move || {
            let started = Instant::now();
            let hash = hash::of(&store);
            *hash_time = started.elapsed();
            HashAnswer::Hash(hash)
        });
        hashed.await.map_err(|_| Error::ShuttingDown)
    }

    /// Sends a request to another server, and merges the findings in its response into this server's. Returns whether the server
    /// responded.
    async fn exchange_findings(&self, id: RaftId, request: impl Call<Output = Findings>) -> bool {
        match self.ask_peer(id, request, FINDINGS_TIMEOUT).await {
            Ok(news) => {
                self.state_check.update(news, &self.consensus.status());
                true
            }
            Err(_) => false,
        }
    }

    /// Whether this leader has had recent contact with a server.
    pub(super) fn is_reachable(&self, id: RaftId) -> bool {
        reachable(&self.consensus.status()).any(|other| other == id)
    }

    pub(super) async fn ask_peer<C: Call>(
        &self,
        id: RaftId,
        request: C,
        timeout: Duration,
    ) -> Result<C::Output, Error> {
        let address = self.consensus.address(id, &self.consensus.status());
        let address = address.ok_or(Error::Unreachable)?;
        match call::send(request, &self.rpc_pool, address, timeout).await {
            Ok(result) => result,
            Err(error) if error.never_sent() => Err(Error::Unreachable),
            Err(_) => Err(Error::TIMEOUT),
        }
    }
}

/// The leader, and the servers with which it has had recent contact.
fn reachable(status: &Status) -> impl Iterator<Item = RaftId> {
    let is_recent = |id: &RaftId| {
        status
            .contacts
            .get(id)
            .is_some_and(|age| *age <= SILENCE_MAX)
    };
    let ids = status.peers.keys().copied();
    ids.filter(move |id| *id == status.id || is_recent(id))
}

fn report(index: u64, peers: &BTreeMap<RaftId, PeerNode>, hashes: &Hashes) -> StateReport {
    let server = |(id, peer): (&RaftId, &PeerNode)| {
        let own = hashes.get(id)?;
        Some(ServerState {
            raft_id: *id,
            id: peer.node_id,
            node: peer.name.clone(),
            address: peer.addr,
            hash: own.as_ref().map(hash::summary).unwrap_or_default(),
            verdict: verdict::judge(own, hashes),
        })
    };
    let mut servers: Vec<_> = peers.iter().filter_map(server).collect();
    servers.sort_by(|a, b| a.node.cmp(&b.node));
    StateReport { index, servers }
}
