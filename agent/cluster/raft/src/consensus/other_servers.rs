//! What this server has learned by greeting the other servers: their histories, and which servers can reach each other.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use tokio::sync::watch;
use uuid::Uuid;

use super::Consensus;
use crate::RaftId;
use crate::admission::{Ineligible, Message, Refusal};
use crate::epochs::Epochs;
use crate::gate::Divergence;

impl Consensus {
    /// The servers in contact with this one whose history has diverged from its own.
    pub fn divergences(&self) -> Vec<Divergence> {
        self.network.gate.divergences()
    }

    /// Greets a second process that uses the Raft id `id`, and compares its history with this server's. A fork is reported by
    /// [`Self::divergences`].
    pub async fn greet_copy(&self, id: RaftId, address: SocketAddr) {
        self.greeter.greet_copy(id, address).await;
    }

    /// Whether the process at `address` has the Raft id `id`, and has joined this server's cluster or promised to.
    pub async fn responds_as(&self, id: RaftId, address: SocketAddr) -> bool {
        self.network.greet(id, address).await.is_ok()
    }

    /// The reason why this server would not start an election now, if there is one.
    pub fn ineligible(&self) -> Option<Ineligible> {
        match self.network.gate.admit(Message::Campaign) {
            Err(Refusal::Ineligible(why)) => Some(why),
            _ => None,
        }
    }

    /// Tells Raft that gossip has tried to join every remembered member and every address of `retry_join`. A server that starts
    /// with existing data takes no part in Raft before then, unless all voters respond or its roll call times out.
    pub fn record_end_of_join(&self) {
        self.greeter.record_end_of_join();
    }

    /// The highest index that this server knows to be committed, on itself or on another server with the same history; 0 for
    /// none.
    pub fn known_commit_index(&self) -> u64 {
        let last = self.network.gate.epochs.read(Epochs::last_committed);
        last.map_or(0, |id| id.index)
    }

    /// Whether this server's leader reports that it has lost its quorum.
    pub fn leader_has_lost_quorum(&self) -> bool {
        self.leader()
            .is_some_and(|leader| self.greeter.has_lost_quorum(leader))
    }

    /// The servers that this one reaches, but that cannot connect to its server port.
    pub fn blocked_servers(&self) -> BTreeSet<RaftId> {
        self.greeter.blocked()
    }

    /// The ID of the other cluster whose snapshot this cluster restored last.
    pub fn restored_from(&self) -> Option<Uuid> {
        self.network.gate.epochs.read(Epochs::restored_from)
    }

    /// Watches for changes of the history, including changes of [`Self::restored_from`].
    pub fn watch_history(&self) -> watch::Receiver<()> {
        self.network.gate.epochs.watch()
    }
}
