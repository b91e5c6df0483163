//! The servers of all Raft configurations in a snapshot and a log.

use std::collections::BTreeMap;

use super::{PeerNode, RaftId};

/// Current and former peers. Several of them can have the same node ID or address.
#[derive(Default)]
pub(super) struct KnownPeers {
    /// Oldest first. Raft IDs are random, so their order says nothing about age.
    configurations: Vec<BTreeMap<RaftId, PeerNode>>,
}

impl KnownPeers {
    /// Records the peers of the next configuration.
    pub(super) fn record<'a>(
        &mut self,
        peers: impl IntoIterator<Item = (&'a RaftId, &'a PeerNode)>,
    ) {
        let peers = peers.into_iter().map(|(id, node)| (*id, node.clone()));
        self.configurations.push(peers.collect());
    }

    pub(super) fn get(&self, id: RaftId) -> Option<&PeerNode> {
        self.configurations
            .iter()
            .rev()
            .find_map(|peers| peers.get(&id))
    }

    /// Finds the newest configuration in which any peer satisfies `matches`, and returns the peers in it that do.
    pub(super) fn newest(&self, matches: impl Fn(&PeerNode) -> bool) -> Vec<(RaftId, &PeerNode)> {
        let newest = self
            .configurations
            .iter()
            .rfind(|peers| peers.values().any(&matches));
        let peers = newest.into_iter().flatten().map(|(id, node)| (*id, node));
        peers.filter(|(_, node)| matches(node)).collect()
    }
}
