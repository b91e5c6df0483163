//! The servers of all Raft configurations in a snapshot and a log.

use std::collections::BTreeMap;

use super::{PeerNode, RaftId};

/// Current and former peers. Several of them can have the same node ID or address.
#[derive(Default)]
pub(super) struct KnownPeers {
    peers: BTreeMap<RaftId, KnownPeer>,
    configuration_count: usize,
}

struct KnownPeer {
    node: PeerNode,
    first_configuration: usize,
    last_configuration: usize,
}

impl KnownPeers {
    /// Records the peers of the next configuration.
    pub(super) fn record<'a>(
        &mut self,
        peers: impl IntoIterator<Item = (&'a RaftId, &'a PeerNode)>,
    ) {
        self.configuration_count += 1;
        let current = self.configuration_count;

        for (id, node) in peers {
            let former = self.peers.get(id);
            let peer = KnownPeer {
                node: node.clone(),
                first_configuration: former.map_or(current, |peer| peer.first_configuration),
                last_configuration: current,
            };
            self.peers.insert(*id, peer);
        }
    }

    pub(super) fn get(&self, id: RaftId) -> Option<&PeerNode> {
        self.peers.get(&id).map(|peer| &peer.node)
    }

    /// The matching peer of the latest configuration, and among several the one that was added last.
    /// Raft IDs are random, so their order says nothing about age.
    pub(super) fn newest(
        &self,
        matches: impl Fn(&PeerNode) -> bool,
    ) -> Option<(RaftId, &PeerNode)> {
        self.peers
            .iter()
            .filter(|(_, peer)| matches(&peer.node))
            .max_by_key(|(_, peer)| (peer.last_configuration, peer.first_configuration))
            .map(|(id, peer)| (*id, &peer.node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_is_the_newest_peer_until_it_is_removed() {
        let node = PeerNode::default();
        for (old, new) in [(1, 2), (2, 1)] {
            let mut known = KnownPeers::default();
            known.record([(&old, &node)]);
            known.record([(&old, &node), (&new, &node)]);
            assert_eq!(known.newest(|_| true), Some((new, &node)));

            known.record([(&old, &node)]);
            assert_eq!(known.newest(|_| true), Some((old, &node)));
        }
    }
}
