//! Tracks the servers' addresses in gossip, and which servers have failed or returned.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use crate::Router;
use crate::membership::formation::peer_of;
use agent_gossip::{Gossip, Member, Status};
use agent_leader::peers::server_addr;
use agent_raft::{AddressBook, PeerNode, RaftId};
use agent_types::ReportedErrors;

/// The servers that were alive at the last update: their addresses, and their gossip generations.
#[derive(Default)]
struct AliveServers(BTreeMap<SocketAddr, u64>);

/// The changes in the live servers since the last update.
#[derive(Debug, Default, PartialEq, Eq)]
struct Changes {
    /// Servers that have come back, or were started again.
    back: Vec<SocketAddr>,
    /// Addresses of servers that have failed, moved or restarted. Their connections must be dropped: after a power loss they stay
    /// open, and a different process may later answer at the address.
    gone: Vec<SocketAddr>,
}

impl AliveServers {
    fn update(&mut self, members: &[Arc<Member>]) -> Changes {
        let alive = members.iter().filter(|m| m.status == Status::Alive);
        let alive = alive.filter_map(|m| Some((server_addr(m)?, m.generation)));
        let before = std::mem::replace(&mut self.0, alive.collect());
        let is_back =
            |(address, generation): &(&SocketAddr, &u64)| before.get(*address) != Some(*generation);
        let back = self.0.iter().filter(is_back);
        // An address stays in use if any member that has not failed has it. That may be a new member at a failed member's
        // address, or a leaving member, which still responds.
        let in_use = members.iter().filter(|m| m.status != Status::Failed);
        let in_use: BTreeSet<_> = in_use.filter_map(|m| server_addr(m)).collect();
        let gone = before.iter().filter(|(address, generation)| {
            !in_use.contains(address) || self.0.get(address).is_some_and(|now| now != *generation)
        });
        Changes {
            back: back.map(|(address, _)| *address).collect(),
            gone: gone.map(|(address, _)| *address).collect(),
        }
    }
}

/// Updates Raft's address book, aborts calls to servers that are gone, and resets the connection backoff for servers that are
/// back. Logs servers with an incompatible protocol version.
pub(crate) async fn follow_servers(router: Arc<Router>, addresses: AddressBook) {
    let mut news = router.membership.lan.watch_servers();
    let mut alive = AliveServers::default();
    let reported = ReportedErrors::default();
    loop {
        news.mark_unchanged();
        let members = router.membership.servers();
        router.membership.report_incompatible(&members, &reported);
        if let Some(server) = &router.server {
            let status = server.consensus.status();
            addresses.store(Arc::new(address_book(&members, &status.peers)));
            // Update the servers' features here, because a new leader needs them before its periodic leader duties have run once.
            server.leader.features.follow(&members, &status);
        }
        let changes = alive.update(&members);
        for address in changes.gone {
            router.leader_hint.forget(address);
            router.rpc_pool.abandon(address);
        }
        for address in changes.back {
            router.rpc_pool.expect_back(address);
            router.monitors.expect_back(address);
            if let Some(server) = &router.server {
                server.consensus.expect_back(address);
            }
        }
        if news.changed().await.is_err() {
            return;
        }
    }
}

/// As [`follow_servers`], for the servers of other datacenters, which are not part of the local Raft cluster.
pub(crate) async fn follow_remote_servers(router: Arc<Router>, wan: Gossip) {
    let mut news = wan.watch();
    let mut alive = AliveServers::default();
    let reported = ReportedErrors::default();
    loop {
        news.mark_unchanged();
        let members = wan.members();
        router.membership.report_incompatible(&members, &reported);
        let changes = alive.update(&members);
        for address in changes.gone {
            router.rpc_pool.abandon(address);
        }
        for address in changes.back {
            router.rpc_pool.expect_back(address);
            router.monitors.expect_back(address);
        }
        if news.changed().await.is_err() {
            return;
        }
    }
}

/// Maps each Raft ID to an address. Two servers have the same ID if one has a copy of the other's `raft/` directory. In that case
/// the live server is preferred. If both are alive, the one in the Raft configuration is preferred.
fn address_book(
    members: &[Arc<Member>],
    peers: &BTreeMap<RaftId, PeerNode>,
) -> BTreeMap<RaftId, SocketAddr> {
    let found = members.iter().filter_map(|m| Some((m.status, peer_of(m)?)));
    let mut found: Vec<_> = found.collect();
    // Sort the preferred server last, because the last entry for an ID wins in the map.
    found.sort_by_key(|(status, (id, node))| {
        let is_alive = matches!(status, Status::Alive | Status::Leaving);
        let is_configured = peers.get(id).is_some_and(|p| p.node_id == node.node_id);
        (is_alive, is_configured)
    });
    let book = found.into_iter().map(|(_, (id, node))| (id, node.addr));
    book.collect()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn member(host: u8, generation: u64, status: Status, is_server: bool) -> Arc<Member> {
        let port = is_server.then_some(("port", "8300"));
        Arc::new(Member {
            name: format!("n{host}"),
            id: Uuid::nil(),
            addr: ([127, 0, 0, host], 8301).into(),
            generation,
            status,
            tags: port.into_iter().collect(),
        })
    }

    #[test]
    fn address_of_a_duplicated_server_is_the_live_one_or_else_the_configured_one() {
        let server = |host: u8, status| {
            let tags = [("port", "8300"), ("raft_id", "7")];
            let member = Member::clone(&member(host, 1, status, true));
            let id = Uuid::from_u128(host.into());
            let tags = tags.into_iter().collect();
            Arc::new(Member { id, tags, ..member })
        };
        let alive = Status::Alive;
        let failed = Status::Failed;
        for (original, copy, wanted) in [(alive, alive, 1), (failed, alive, 2), (alive, failed, 1)]
        {
            let members = [server(1, original), server(2, copy)];
            let (id, configured) = peer_of(&members[0]).unwrap();
            let book = address_book(&members, &BTreeMap::from([(id, configured)]));
            let address = SocketAddr::from(([127, 0, 0, wanted], 8300));
            assert_eq!(book, BTreeMap::from([(id, address)]), "{original} {copy}");
        }
    }

    #[test]
    fn old_address_of_a_moved_server_is_reported_as_gone() {
        let mut servers = AliveServers::default();
        let old = servers.update(&[member(1, 1, Status::Alive, true)]).back;
        let moved = servers.update(&[member(2, 2, Status::Alive, true)]);
        assert_eq!(moved.gone, [old[0]]);
    }

    #[test]
    fn server_is_reported_as_gone_when_it_fails_and_as_back_when_it_returns() {
        let mut servers = AliveServers::default();
        let a = SocketAddr::from(([127, 0, 0, 1], 8300));
        let back = || Changes {
            back: vec![a],
            ..Changes::default()
        };
        let has_failed = || Changes {
            gone: vec![a],
            ..Changes::default()
        };
        let alive = Status::Alive;
        let failed = Status::Failed;
        for (generation, status, expected) in [
            (1, alive, back()),
            (1, alive, Changes::default()),
            (1, failed, has_failed()),
            (1, failed, Changes::default()),
            (1, alive, back()),
            (
                2,
                alive,
                Changes {
                    gone: vec![a],
                    ..back()
                },
            ),
            (2, alive, Changes::default()),
            (2, Status::Left, Changes::default()),
        ] {
            let members = [
                member(1, generation, status, true),
                member(2, generation, status, false),
            ];
            assert_eq!(servers.update(&members), expected, "{generation} {status}");
        }
    }
}
