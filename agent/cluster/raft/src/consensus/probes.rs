//! Probes for the watchdog. Each returns when its task has handled it or has ended, and needs neither a leader nor a quorum.

use super::Consensus;

impl Consensus {
    /// Sends a message through the queue of Raft's core.
    pub async fn probe_core(&self) {
        // `failure` reports a Raft that has stopped.
        let _ = self.raft.with_raft_state(|_| ()).await;
    }

    /// Sends a message through the queue of the state machine, behind the entries that wait to be applied.
    pub async fn probe_state_machine(&self) {
        let _ = self.raft.with_state_machine(|_| Box::pin(async {})).await;
    }
}
