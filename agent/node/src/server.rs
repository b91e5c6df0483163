//! The state that only a server has. Its methods are in the modules of their topics, such as `route/server.rs` and `leader.rs`.

use std::sync::Arc;

use tokio::sync::watch;
use uuid::Uuid;

use super::leader::Leader;
use super::list_watch::WatchedLists;
use super::{Membership, Phase, WriteTimers, health, limits, route, security};
use agent_config::Config;
use agent_env::Env;
use agent_metrics::Metrics;
use agent_raft::transport::Pool;
use agent_raft::{Consensus, SharedStore};
use agent_takeover as takeover;
use agent_takeover::plan::Plan;
use agent_takeover::probe::{self, Responder};
use agent_takeover::progress::Progress;

/// State that only a server has.
pub(crate) struct Server {
    pub(super) env: Env,
    pub(super) config: Arc<Config>,
    pub(super) membership: Arc<Membership>,
    pub(super) rpc_pool: Arc<Pool>,
    pub(super) consensus: Consensus,
    pub(super) shared: Arc<SharedStore>,
    /// The quota and history settings of the last configuration.
    pub(super) state_limits: arc_swap::ArcSwap<agent_config::StateLimits>,
    /// The state that is used only while this server leads.
    pub(super) leader: Leader,
    pub(super) phase: watch::Receiver<Phase>,
    /// Number of requests of other nodes that are in progress.
    pub(super) in_flight: std::sync::atomic::AtomicUsize,
    /// Memory for large replies to other nodes.
    pub(super) reply_memory: limits::ReplyMemory,
    /// The lists that other agents watch.
    pub(super) watched_lists: WatchedLists,
    /// Snapshots that other nodes are fetching.
    pub(super) held_snapshots: route::snapshot::HeldSnapshots,
    /// ACL checks; `None` if ACLs are disabled.
    pub(super) authorizer: Option<security::access::Authorizer>,
    /// Durations of the writes that client agents send.
    pub(super) write_timers: WriteTimers,
    /// Reads that this server answers as a follower.
    pub(super) read_indexes: Arc<route::ReadIndexes>,
    /// Requests that wait until this server has their token.
    pub(super) unknown_tokens: route::UnknownTokens,
    /// Ends blocking queries when this server is cut off from the leader.
    pub(super) leaderless_since: route::LeaderlessSince,
    /// Differences between the states of the servers.
    pub(super) state_check: health::state_check::StateCheck,
    pub(super) has_replaced_consul: bool,
}

impl Server {
    pub(super) fn new(
        env: &Env,
        config: &Arc<Config>,
        membership: &Arc<Membership>,
        rpc_pool: &Arc<Pool>,
        metrics: &Metrics,
        (consensus, shared): (Consensus, Arc<SharedStore>),
        phase: watch::Receiver<Phase>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus,
            shared,
            has_replaced_consul: probe::is_expected(env, &config.data_dir),
            env: env.clone(),
            config: config.clone(),
            membership: membership.clone(),
            rpc_pool: rpc_pool.clone(),
            state_limits: arc_swap::ArcSwap::from_pointee(config.state.clone()),
            phase,
            leader: Leader::new(config, metrics),
            in_flight: Default::default(),
            reply_memory: limits::ReplyMemory::default(),
            watched_lists: WatchedLists::new(limits::memory_limit(env), metrics),
            held_snapshots: Default::default(),
            authorizer: security::access::Authorizer::new(config, env, metrics),
            write_timers: WriteTimers::new(metrics),
            read_indexes: Default::default(),
            unknown_tokens: Default::default(),
            leaderless_since: Default::default(),
            state_check: Default::default(),
        })
    }

    /// The cluster of this server's Raft data.
    pub(super) fn cluster(&self) -> Option<Uuid> {
        self.consensus.identity().cluster()
    }

    /// The status that this server reports to `agent takeover` on other hosts.
    pub(super) fn takeover_responder(&self) -> Responder {
        let status = self.consensus.status();
        let has_data = status.last_term > takeover::FOUNDING_TERM && status.applied_index > 0;
        Responder {
            node_id: self.membership.id,
            waiting_as: self.pending_takeover().map(|_| status.id),
            progress: Progress {
                cluster: self.cluster().unwrap_or_default(),
                is_serving: has_data && status.leader.is_some(),
            },
        }
    }

    /// The plan of a takeover from Consul, while this server waits for the data.
    pub(crate) fn pending_takeover(&self) -> Option<Plan> {
        let consensus = &self.consensus;
        let directory = &self.config.data_dir;
        let cluster = consensus.identity().cluster()?;
        if consensus.status().last_index > 0
            || !self.env.disk.exists(&directory.join(takeover::FORMER))
        {
            return None;
        }
        Plan::read(directory)
            .ok()?
            .filter(|plan| plan.cluster() == cluster)
    }
}
