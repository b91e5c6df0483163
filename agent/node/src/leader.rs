//! The state that a server uses only while it is the leader.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::limits::quota::StateQuota;
use crate::security::login::Logins;
use crate::{Error, Server};
use agent_acl::replication::ReplicationStatus;
use agent_ca::CsrLimit;
use agent_config::{Bootstrap, Config};
use agent_leader::autopilot::{ClusterHealth, Stability};
use agent_leader::{
    AclDuty, Duties, FeatureGate, PendingCoordinates, RowLocks, SessionTimers, Timings,
};
use agent_metrics::Metrics;
use agent_rpc::{Replicated, ReplicationProblem, ReplicationProblems};
use agent_state::Autopilot;
use agent_types::coordinate::Coordinate;

/// The leader's part of a [`Server`]. Every server has one, because it may be elected at any time. Nothing in it is replicated.
pub(crate) struct Leader {
    /// The maintenance of ACL tokens.
    pub(crate) acl_duty: Arc<AclDuty>,
    /// The row locks of writes in flight; `None` if ACLs are disabled.
    pub(crate) row_locks: Option<Arc<RowLocks>>,
    /// The size of the state, and its limit.
    pub(crate) quota: StateQuota,
    /// The features that commands may use.
    pub(crate) features: Arc<FeatureGate>,
    /// The timers of session TTLs.
    pub(crate) session_timers: Arc<SessionTimers>,
    /// Rate limit of certificate signing requests.
    pub(crate) csr_limit: CsrLimit,
    /// Logins with auth methods.
    pub(crate) logins: Logins,
    /// Network coordinates that are not written yet.
    coordinates: Arc<PendingCoordinates>,
    /// Health of the servers, with the times of changes.
    stability: Arc<Mutex<Stability>>,
    /// Durations of the leader's duties.
    timings: Arc<Timings>,
    acl_replication: Mutex<ReplicationStatus>,
    replication_problems: Mutex<ReplicationProblems>,
}

impl Leader {
    pub(crate) fn new(config: &Config, metrics: &Metrics) -> Self {
        Self {
            acl_duty: AclDuty::new(&config.acl, config.acl_replication()),
            row_locks: config.acl.enabled.then(Arc::default),
            quota: StateQuota::default(),
            features: Arc::default(),
            session_timers: Arc::default(),
            csr_limit: CsrLimit::default(),
            logins: Logins::default(),
            coordinates: Arc::default(),
            stability: Arc::default(),
            timings: Arc::new(Timings::new(metrics)),
            acl_replication: Mutex::default(),
            replication_problems: Mutex::default(),
        }
    }

    /// Queues a node's coordinate for the next batch.
    ///
    /// # Errors
    /// [`Error::Busy`] if the queue is full.
    pub(crate) fn update_coordinate(
        &self,
        node: &str,
        coordinate: Coordinate,
    ) -> Result<(), Error> {
        if self.coordinates.update(node, coordinate) {
            Ok(())
        } else {
            Err(Error::Busy)
        }
    }

    /// The last results of the ACL replication from the primary datacenter.
    pub(crate) fn acl_replication(&self) -> ReplicationStatus {
        self.acl_replication.lock().clone()
    }

    pub(crate) fn update_acl_replication(&self, change: impl FnOnce(&mut ReplicationStatus)) {
        change(&mut self.acl_replication.lock());
    }

    /// The current problems of the replication from the primary datacenter.
    pub(crate) fn replication_problems(&self) -> ReplicationProblems {
        self.replication_problems.lock().clone()
    }

    /// Records the problem of one kind of replicated data, or with `None` its end.
    pub(crate) fn set_replication_problem(
        &self,
        what: Replicated,
        problem: Option<ReplicationProblem>,
    ) {
        let mut problems = self.replication_problems.lock();
        match problem {
            Some(problem) => problems.insert(what, problem),
            None => problems.remove(&what),
        };
    }
}

impl Server {
    /// The tasks that this server runs whenever it leads. They share their state with its [`Leader`].
    pub(crate) fn duties(&self) -> Duties {
        let config = &self.config;
        let leader = &self.leader;
        Duties {
            env: self.env.clone(),
            gossip: self.membership.lan.clone(),
            consensus: self.consensus.clone(),
            shared: self.shared.clone(),
            datacenter: config.datacenter.clone(),
            name: config.node_name.clone(),
            bootstrap: config.bootstrap == Bootstrap::Alone,
            autopilot: initial_autopilot(config),
            // A secondary writes no bootstrap config entries, because replication would delete them again.
            entries: if config.is_secondary() {
                Vec::new()
            } else {
                config.config_entries.clone()
            },
            connect: config.connect.clone(),
            is_secondary: config.is_secondary(),
            stability: leader.stability.clone(),
            timers: leader.session_timers.clone(),
            coordinates: leader.coordinates.clone(),
            acl: leader.acl_duty.clone(),
            features: leader.features.clone(),
            row_locks: leader.row_locks.clone(),
            timings: leader.timings.clone(),
        }
    }

    /// The health of the servers, as this leader sees it.
    pub(crate) fn health(&self, status: &agent_raft::Status) -> ClusterHealth {
        let store = self.shared.load();
        let config = store.autopilot().cloned().unwrap_or_default();
        self.leader.stability.lock().update(
            status,
            &self.membership.servers_and_peers(status),
            &config,
            self.env.clock.unix_ms(),
        )
    }
}

/// The autopilot configuration that the first leader writes into the state.
fn initial_autopilot(config: &Config) -> Autopilot {
    let settings = config.autopilot;
    Autopilot {
        cleanup_dead_servers: settings.cleanup_dead_servers,
        last_contact_threshold: settings.last_contact_threshold,
        max_trailing_logs: settings.max_trailing_logs,
        min_quorum: settings.min_quorum,
        server_stabilization_time: settings.server_stabilization_time,
        ..Autopilot::default()
    }
}
