//! Liveness of this agent: what its watchdog probes, and what that has found.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::Node;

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

impl Node {
    /// What has stopped making progress, so that only a restart helps; `None` if the agent is live.
    pub fn not_live(&self) -> Option<String> {
        self.inner.stuck.load().as_deref().cloned()
    }

    /// Records the verdict of the watchdog.
    pub fn set_not_live(&self, what: Option<String>) {
        self.inner.stuck.store(what.map(Arc::new));
    }

    /// A future that ends when the task has responded, and at once if this agent has no such task.
    pub fn probe(&self, task: VitalTask) -> BoxFuture<'static, ()> {
        let inner = Arc::clone(&self.inner);
        let probe = async move {
            match (task, &inner.server) {
                (VitalTask::Raft, Some(server)) => server.consensus.probe_core().await,
                (VitalTask::StateMachine, Some(server)) => {
                    server.consensus.probe_state_machine().await;
                }
                (VitalTask::Raft | VitalTask::StateMachine, None) => {}
                (VitalTask::Gossip, _) => {
                    inner.gossip.probe().await;
                    if let Some(wan) = &inner.wan {
                        wan.gossip.probe().await;
                    }
                }
            }
        };
        probe.boxed()
    }
}
