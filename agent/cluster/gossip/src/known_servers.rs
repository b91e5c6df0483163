//! The servers that a node remembers. Does no I/O.
//!
//! A server is forgotten when it leaves or is replaced, never because time has passed. So a node finds its cluster after an
//! outage of any length, and knows which servers to try before it concludes that the cluster is lost.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::affiliation::{cluster_of, is_server, restored_from};
use super::events::is_active;
use super::identity::fold;
use super::{Member, Status};

/// Maximum number of servers per datacenter that are remembered although they are not in the member list. This exceeds the number
/// of voters in a cluster.
const UNLISTED_MAX: usize = 8;

/// A server that has been in the member list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownServer {
    /// The server's name in the pool.
    pub name: String,
    /// Address of the server's gossip port.
    pub addr: SocketAddr,
    /// The server's datacenter.
    pub datacenter: String,
    /// ID of the server's cluster.
    pub cluster: Option<Uuid>,
    /// ID of the other cluster whose snapshot this server's cluster has restored.
    pub restored_from: Option<Uuid>,
    /// When the server's status last changed, in Unix milliseconds.
    changed: u64,
}

/// The remembered servers, by node id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct KnownServers(BTreeMap<Uuid, KnownServer>);

impl KnownServer {
    /// Creates the record of `member`, whose status changed at `unix_ms`.
    pub fn of(member: &Member, unix_ms: u64) -> Self {
        Self {
            name: member.name.clone(),
            addr: member.addr,
            datacenter: member.tags.get("dc").unwrap_or_default().to_owned(),
            cluster: cluster_of(&member.tags),
            restored_from: restored_from(&member.tags),
            changed: unix_ms,
        }
    }
}

impl KnownServers {
    /// Records the new state of a listed member. `is_listed` tells which others are in the member list.
    pub(crate) fn update(
        &mut self,
        member: &Member,
        unix_ms: u64,
        is_listed: impl Fn(Uuid) -> bool,
    ) {
        if member.status == Status::Left || !is_server(&member.tags) {
            return self.forget(member.id);
        }
        let server = KnownServer::of(member, unix_ms);
        if is_active(member.status) {
            let name = fold(&server.name);
            self.0.retain(|_, old| fold(&old.name) != name);
        }
        let unlisted = self.0.iter();
        let mut unlisted: Vec<_> = unlisted
            .filter(|(id, old)| old.datacenter == server.datacenter && !is_listed(**id))
            .map(|(id, old)| (old.changed, *id))
            .collect();
        unlisted.sort_unstable();
        for (_, id) in unlisted.into_iter().rev().skip(UNLISTED_MAX) {
            self.forget(id);
        }
        self.0.insert(member.id, server);
    }

    /// Forgets a server.
    pub(crate) fn forget(&mut self, id: Uuid) {
        self.0.remove(&id);
    }

    /// Iterates over all remembered servers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Uuid, &KnownServer)> {
        self.0.iter().map(|(id, server)| (*id, server))
    }

    /// Whether no server is remembered.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Tags;

    fn server(id: u128, name: &str, status: Status) -> Member {
        Member {
            name: name.to_owned(),
            id: Uuid::from_u128(id),
            addr: ([127, 0, 0, 1], 8301).into(),
            generation: 1,
            status,
            tags: Tags::from([("role", "consul"), ("dc", "dc1")]),
        }
    }

    fn ids(known: &KnownServers) -> Vec<u128> {
        known.iter().map(|(id, _)| id.as_u128()).collect()
    }

    #[test]
    fn a_server_is_remembered_until_it_leaves_or_is_replaced() {
        let mut known = KnownServers::default();
        for (member, remembered) in [
            (server(1, "a", Status::Alive), &[1][..]),
            (server(2, "b", Status::Failed), &[1, 2]),
            (server(3, "B", Status::Alive), &[1, 3]),
            (server(1, "a", Status::Left), &[3]),
        ] {
            known.update(&member, 0, |_| true);
            assert_eq!(ids(&known), remembered, "{member:?}");
        }
    }

    #[test]
    fn full_list_evicts_the_oldest_servers_that_are_no_longer_members() {
        let mut known = KnownServers::default();
        for n in 1..=12 {
            let member = server(n.into(), &format!("s{n}"), Status::Alive);
            known.update(&member, n, |id| id.as_u128() == 1);
        }
        assert_eq!(ids(&known), [1, 4, 5, 6, 7, 8, 9, 10, 11, 12]);
    }
}
