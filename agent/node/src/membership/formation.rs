//! Forms a new cluster if `bootstrap::decide` says so. This happens at most once in the life of a `raft/` directory.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use crate::limits::quota::new_cluster_id;
use crate::{Error, Server};
use agent_config::{Bootstrap, Config};
use agent_env::Env;
use agent_gossip::{Gossip, Member};
use agent_leader::bootstrap::{Decision, Reason, Situation, check_promise, decide};
use agent_leader::peers::server_addr;
use agent_raft::transport::{self, Pool};
use agent_raft::{Consensus, PeerNode, RaftId};
use agent_rpc::{Promise, Request, Response};

/// Timeout of a request that asks another server to promise to take part in the new cluster.
const PROMISE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a promise request waits for this server's initial join to finish. Shorter than [`PROMISE_TIMEOUT`].
const JOIN_WAIT: Duration = Duration::from_secs(1);

/// Interval at which the bootstrap decision is repeated even if gossip reports no change. Needed because another server may
/// refuse its promise only temporarily.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Interval at which the reason for waiting is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) struct Formation {
    pub(crate) env: Env,
    pub(crate) config: Arc<Config>,
    pub(crate) node_id: Uuid,
    pub(crate) gossip: Gossip,
    pub(crate) consensus: Consensus,
    pub(crate) rpc_pool: Arc<Pool>,
    /// Becomes true once every address to join has been tried.
    pub(crate) join_attempted: watch::Receiver<bool>,
}

/// Why an attempt to form a cluster failed.
#[derive(Debug, thiserror::Error)]
enum FormationError {
    #[error(transparent)]
    Raft(#[from] agent_raft::Error),
    #[error(transparent)]
    Identity(#[from] agent_raft::identity::Error),
    #[error(
        "this server has promised to join the cluster that {name} ({initiator}) is forming; waiting for it"
    )]
    AlreadyPromised { name: String, initiator: Uuid },
    #[error("a server left the gossip pool in the meantime")]
    ServerLeft,
    #[error("{0} does not report its Raft id yet")]
    NoRaftId(String),
    #[error("{name} did not promise to take part: {error}")]
    NoPromise { name: String, error: PromiseError },
}

/// Why another server did not promise to take part in the new cluster.
#[derive(Debug, thiserror::Error)]
enum PromiseError {
    #[error(transparent)]
    Transport(#[from] transport::Error),
    #[error(transparent)]
    Refused(#[from] Error),
    #[error("the server does not respond with its expected Raft ID {0}")]
    OtherRaftId(RaftId),
}

impl Formation {
    /// Runs until this server belongs to a cluster.
    pub(crate) async fn run(mut self) {
        let mut throttle = LogThrottle::default();
        let mut errors = LogThrottle::default();
        let mut changes = self.gossip.watch_servers();
        let mut formed = self.consensus.identity().watch_cluster();
        loop {
            changes.mark_unchanged();
            formed.mark_unchanged();
            match self.step(&mut throttle).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => errors.log(
                    error.to_string(), || tracing::error!(target: "consul", "failed to form a cluster, will retry: {error}"),
                ),
            }
            // `Err` means that the sender was dropped, which disables that branch.
            tokio::select! {
                Ok(()) = formed.changed() => {}
                Ok(()) = changes.changed() => {}
                Ok(()) = self.join_attempted.changed() => {}
                () = tokio::time::sleep(RETRY_INTERVAL) => {}
            }
        }
    }

    /// Runs one round of the bootstrap decision, and acts on the result. Returns true if this server belongs to a cluster.
    async fn step(&self, throttle: &mut LogThrottle<String>) -> Result<bool, FormationError> {
        let identity = self.consensus.identity();
        let initialized = self.consensus.is_initialized().await?;
        let has_state = initialized || identity.cluster().is_some();

        if initialized && let Some((cluster, _)) = identity.promise() {
            // The server stopped after it formed the cluster but before it stored the cluster ID, so adopt the promised ID now.
            identity
                .in_background(move |identity| identity.adopt(cluster))
                .await?;
        }

        // This must come after adopting the cluster: a server with a stored vote must not release its promise.
        self.confirm_promise().await?;
        let members = self.gossip.servers();
        let decision = decide(&Situation {
            own: self.node_id,
            datacenter: &self.config.datacenter,
            has_state,
            mode: self.config.bootstrap,
            members: &members,
            everybody_was_asked: *self.join_attempted.borrow(),
        });

        match decision {
            Decision::HasState => {
                if initialized && self.config.bootstrap != Bootstrap::Never {
                    tracing::info!(target: "consul", "Raft data found, disabling bootstrap mode");
                }
                Ok(initialized)
            }
            Decision::ClusterExists { cluster, seen_on } => {
                let report = || self.report_existing(cluster, &seen_on);
                throttle.log(cluster.to_string(), report);
                self.withdraw(&members).await?;
                Ok(false)
            }
            Decision::Wait(reason) => {
                if !matches!(reason, Reason::Initiator(_)) || self.own_promise().is_some() {
                    self.withdraw(&members).await?;
                }
                throttle.log(reason.to_string(), || self.report_waiting(&reason));
                Ok(false)
            }
            Decision::FormAlone => self.form_alone().await.map(|()| true),
            Decision::FormWith(others) => self.form_with(&others, &members).await,
        }
    }

    fn report_existing(&self, cluster: Uuid, seen_on: &str) {
        // With `-bootstrap-expect` this is normal: another server has formed the cluster.
        if self.config.bootstrap != Bootstrap::Alone {
            tracing::info!(target: "consul", "waiting to be added to cluster {cluster}, seen on {seen_on}");
        } else {
            tracing::error!(
                target: "consul",
                "bootstrap mode is set, but cluster {cluster} exists (seen on {seen_on}): \
                 not forming another one, joining it as a plain server; remove the flag"
            );
        }
    }

    fn report_waiting(&self, reason: &Reason) {
        match reason {
            Reason::ToBeAdded => tracing::warn!(
                target: "raft",
                "EnableSingleNode disabled, and no known peers. Aborting election."
            ),
            Reason::Conflict { member, carries } => tracing::error!(
                target: "consul",
                "Member has a conflicting expect value. All nodes should expect the same number.: \
                 member={member} carries={carries}"
            ),
            Reason::SharedRaftId(_) => {
                tracing::error!(target: "consul", "not bootstrapping: {reason}; `agent status` has the remedy");
            }
            other => tracing::info!(target: "consul", "not bootstrapping yet: {other}"),
        }
    }

    fn own_promise(&self) -> Option<Uuid> {
        let promise = self.consensus.identity().promise();
        promise
            .filter(|(_, initiator)| *initiator == self.node_id)
            .map(|(cluster, _)| cluster)
    }

    fn own_peer(&self) -> (RaftId, PeerNode) {
        let node = PeerNode {
            node_id: self.node_id,
            name: self.config.node_name.clone(),
            addr: self.config.rpc_advertise(),
        };
        (self.consensus.identity().raft_id(), node)
    }

    async fn form_alone(&self) -> Result<(), FormationError> {
        let cluster = self
            .own_promise()
            .unwrap_or_else(|| new_cluster_id(self.env.random.uuid()));
        let identity = self.consensus.identity();
        // Store the promise, which contains the cluster ID, before Raft is initialized. After a crash between the two steps, the
        // cluster then gets the same ID.
        let own = self.node_id;
        identity
            .in_background(move |identity| identity.promise_to(cluster, own))
            .await?;
        self.consensus
            .form(BTreeMap::from([self.own_peer()]))
            .await?;
        identity
            .in_background(move |identity| identity.adopt(cluster))
            .await?;
        tracing::info!(target: "consul", "formed cluster {cluster}");
        Ok(())
    }

    async fn form_with(
        &self,
        others: &[Uuid],
        members: &[Arc<Member>],
    ) -> Result<bool, FormationError> {
        let Bootstrap::Expect(expect) = self.config.bootstrap else {
            return Ok(false);
        };
        let identity = self.consensus.identity();
        if let Some((_, initiator)) = identity
            .promise()
            .filter(|(_, initiator)| *initiator != self.node_id)
        {
            let name = members
                .iter()
                .find(|m| m.id == initiator)
                .map_or("an unknown server", |m| m.name.as_str());
            return Err(FormationError::AlreadyPromised {
                name: name.to_owned(),
                initiator,
            });
        }

        let cluster = self
            .own_promise()
            .unwrap_or_else(|| new_cluster_id(self.env.random.uuid()));
        let own = self.node_id;
        identity
            .in_background(move |identity| identity.promise_to(cluster, own))
            .await?;
        let promise = Promise {
            cluster,
            initiator: self.node_id,
            expect: expect.get(),
        };

        let mut peers = BTreeMap::from([self.own_peer()]);
        let mut targets = Vec::new();
        for id in others {
            let member = members
                .iter()
                .find(|m| m.id == *id)
                .ok_or(FormationError::ServerLeft)?;
            let (raft_id, node) =
                peer_of(member).ok_or_else(|| FormationError::NoRaftId(member.name.to_string()))?;
            targets.push((raft_id, node.clone()));
            peers.insert(raft_id, node);
        }

        let requests = targets
            .iter()
            .map(|(id, node)| self.request_promise(*id, node.addr, &promise));
        for ((_, node), answer) in targets.iter().zip(join_all(requests).await) {
            answer.map_err(|error| FormationError::NoPromise {
                name: node.name.clone(),
                error,
            })?;
        }

        let names: Vec<_> = peers.values().map(|peer| peer.addr.to_string()).collect();
        tracing::info!(
            target: "consul",
            "Found expected number of peers, attempting bootstrap: peers={}", names.join(",")
        );
        self.consensus.form(peers).await?;
        identity
            .in_background(move |identity| identity.adopt(cluster))
            .await?;
        tracing::info!(target: "consul", "formed cluster {cluster}");
        Ok(true)
    }

    async fn request_promise(
        &self,
        id: RaftId,
        addr: SocketAddr,
        promise: &Promise,
    ) -> Result<(), PromiseError> {
        let request = Request::Promise(promise.clone());
        let Response(answer) = request.send(&self.rpc_pool, addr, PROMISE_TIMEOUT).await?;
        answer?;

        // Verify the Raft ID directly, because gossip may still show an ID from before a restart. The ID can no longer change
        // once the server has promised.
        if !self.consensus.responds_as(id, addr).await {
            return Err(PromiseError::OtherRaftId(id));
        }
        Ok(())
    }

    /// Asks the initiator whether this server's promise still applies, and releases the promise if not. That happens if the
    /// initiator never formed the cluster, or lost its `raft/` directory. This server has never voted in that cluster, so
    /// releasing is safe.
    async fn confirm_promise(&self) -> Result<(), FormationError> {
        let identity = self.consensus.identity();
        let Some((cluster, initiator)) = identity.promise().filter(|(_, of)| *of != self.node_id)
        else {
            return Ok(());
        };
        let members = self.gossip.servers();
        let Some(addr) = members
            .iter()
            .find(|m| m.id == initiator)
            .and_then(|m| server_addr(m))
        else {
            return Ok(());
        };

        let request = Request::Confirm(Promise {
            cluster,
            initiator,
            expect: 0,
        });
        if let Ok(Response(Err(_))) = request.send(&self.rpc_pool, addr, PROMISE_TIMEOUT).await {
            identity
                .in_background(move |identity| identity.release(cluster, initiator))
                .await?;
        }
        Ok(())
    }

    /// Permanently abandons this server's own attempt to form a cluster, and releases the other servers from their promises.
    async fn withdraw(&self, members: &[Arc<Member>]) -> Result<(), FormationError> {
        let Some(cluster) = self.own_promise() else {
            return Ok(());
        };
        // Persist the withdrawal first: no other server may be released while this one could still form the cluster.
        let own = self.node_id;
        self.consensus
            .identity()
            .in_background(move |identity| identity.release(cluster, own))
            .await?;

        let expect = match self.config.bootstrap {
            Bootstrap::Expect(n) => n.get(),
            _ => 0,
        };
        let request = Request::Release(Promise {
            cluster,
            initiator: self.node_id,
            expect,
        });
        let servers = members
            .iter()
            .filter(|m| m.id != self.node_id)
            .filter_map(|m| server_addr(m));
        // A server that misses this request keeps its promise, and is released when it asks with [`Request::Confirm`].
        join_all(servers.map(|addr| request.send(&self.rpc_pool, addr, PROMISE_TIMEOUT))).await;
        Ok(())
    }
}

impl Server {
    /// Checks whether this server may promise to take part in a new cluster of `expected` servers.
    pub(crate) async fn check_promise(&self, expected: u32) -> Result<(), Error> {
        let mut join_attempted = self.membership.join_attempted.subscribe();
        if self.config.bootstrap == Bootstrap::Never {
            // The initiator often asks just before this server's initial join has finished, so wait briefly for it.
            let attempted = join_attempted.wait_for(|attempted| *attempted);
            let _ = tokio::time::timeout(JOIN_WAIT, attempted).await;
        }

        // Read `join_attempted` before the member list. If the flag is set, the list then includes every member that the join
        // found.
        let everybody_was_asked = *join_attempted.borrow();
        let has_state = self.consensus.is_initialized().await?;
        let situation = Situation {
            own: self.membership.id,
            datacenter: &self.config.datacenter,
            has_state,
            mode: self.config.bootstrap,
            members: &self.membership.servers(),
            everybody_was_asked,
        };
        check_promise(&situation, expected).map_err(|refusal| Error::Refused(refusal.to_string()))
    }
}

/// The Raft id and peer record of a server member.
pub(crate) fn peer_of(member: &Member) -> Option<(RaftId, PeerNode)> {
    let raft_id = member.tags.get("raft_id")?.parse().ok()?;
    let node = PeerNode {
        node_id: member.id,
        name: member.name.clone(),
        addr: server_addr(member)?,
    };
    Some((raft_id, node))
}

/// Logs a message when it changes, and repeats it at [`LOG_INTERVAL`].
#[derive(Default)]
struct LogThrottle<T> {
    last: Option<(T, Instant)>,
}

impl<T: PartialEq> LogThrottle<T> {
    fn log(&mut self, what: T, line: impl FnOnce()) {
        let now = Instant::now();
        let due = self
            .last
            .as_ref()
            .is_none_or(|(logged, at)| *logged != what || now.duration_since(*at) >= LOG_INTERVAL);
        if due {
            line();
            self.last = Some((what, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn log_throttle_logs_a_changed_message_at_once_and_repeats_it_twice_a_minute() {
        let mut throttle = LogThrottle::default();
        let mut lines = Vec::new();
        for (seconds, what) in [(0, "a"), (1, "a"), (1, "b"), (29, "b"), (1, "b")] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            throttle.log(what, || lines.push(what));
        }
        assert_eq!(lines, ["a", "b", "b"]);
    }
}
