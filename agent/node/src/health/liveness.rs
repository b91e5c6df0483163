//! Liveness of this agent: the watchdog's probes and their result.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::Health;

/// A task that an agent cannot work without.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum VitalTask {
    /// The core of Raft.
    Raft,
    /// The task that applies committed entries.
    StateMachine,
    /// The driver of the LAN pool.
    Gossip,
}

impl Health {
    /// Describes the tasks that are stuck and need a restart; `None` if the agent is live.
    pub fn not_live(&self) -> Option<String> {
        self.stuck.load().as_deref().cloned()
    }

    /// Records the verdict of the watchdog.
    pub fn set_not_live(&self, what: Option<String>) {
        self.stuck.store(what.map(Arc::new));
    }

    /// Returns a future that completes when the task has responded to a probe. It completes immediately if this agent has no such
    /// task.
    pub fn probe(self: &Arc<Self>, task: VitalTask) -> BoxFuture<'static, ()> {
        let health = self.clone();
        let probe = async move {
            match (task, &health.server) {
                (VitalTask::Raft, Some(server)) => server.consensus.probe_core().await,
                (VitalTask::StateMachine, Some(server)) => {
                    server.consensus.probe_state_machine().await;
                }
                (VitalTask::Raft | VitalTask::StateMachine, None) => {}
                (VitalTask::Gossip, _) => {
                    health.membership.lan.probe().await;
                    if let Some(wan) = &health.membership.wan {
                        wan.gossip.probe().await;
                    }
                }
            }
        };
        probe.boxed()
    }
}
