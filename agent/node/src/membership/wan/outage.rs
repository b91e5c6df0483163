//! Finds datacenters without a live server, and decides whether a rebuilt primary may be joined.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::Membership;
use agent_gossip::affiliation::{cluster_of, restored_from};
use agent_gossip::{KnownServer, Member, Status};

/// A datacenter with no live server in the WAN pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreachableDatacenter {
    /// The name of the datacenter.
    pub name: String,
    /// Its failed servers, by their names in the WAN pool.
    pub failed: Vec<String>,
    /// Set only for the primary datacenter: the address of a new cluster that replaces it, but was not restored from its
    /// snapshot.
    pub replacement: Option<SocketAddr>,
}

impl Membership {
    /// Returns the datacenters whose servers have all failed. The primary datacenter is also included if none of its servers is
    /// known.
    pub(crate) fn unreachable_datacenters(&self) -> Vec<UnreachableDatacenter> {
        let Some(wan) = &self.wan else {
            return Vec::new();
        };
        let replacement = *wan.new_primary.lock();
        let config = &self.config;
        let primary = &config.primary_datacenter;
        let mut found = unreachable(&wan.gossip.members(), primary, replacement);
        // Exclude the local datacenter, which looks unreachable while this server leaves.
        found.retain(|datacenter| datacenter.name != config.datacenter);
        found
    }

    /// Whether this is a server of a secondary datacenter that has ever seen a server of the primary, in this run or an earlier
    /// one.
    pub(crate) async fn remembers_primary(&self) -> bool {
        let config = &self.config;
        let wan = match &self.wan {
            Some(wan) if config.is_secondary() => wan,
            _ => return false,
        };
        let known = wan.gossip.known_servers().await;
        known
            .iter()
            .any(|server| server.datacenter == config.primary_datacenter)
    }

    /// Removes from `found` the servers of a rebuilt primary that lacks the previous primary's data, so that they are not joined.
    /// Requests to such a primary would return empty results, and an administrator is probably about to restore a snapshot there.
    pub(crate) async fn hold_back_new_primary(&self, found: &mut Vec<(SocketAddr, Member)>) {
        let config = &self.config;
        let wan = match &self.wan {
            Some(wan) if config.is_secondary() => wan,
            _ => return,
        };
        let primary = &config.primary_datacenter;
        let known = wan.gossip.known_servers().await;
        let mut held = None;
        found.retain(|(address, server)| {
            let is_new = is_new_primary(server, primary, &known);
            held = held.or(is_new.then_some(*address));
            !is_new
        });
        *wan.new_primary.lock() = held;

        let unreachable = self.unreachable_datacenters();
        if let Some(address) = unreachable
            .iter()
            .find_map(|datacenter| datacenter.replacement)
        {
            tracing::warn!(
                target: "agent",
                "(WAN) not joining {address}: the primary datacenter {primary} is a new cluster that was not restored from a snapshot of the previous primary. \
                 Restore a snapshot in {primary}, or run `agent join -wan -accept-primary {address}` to replace this datacenter's replicated ACLs and config entries with those of the new cluster"
            );
        }
    }
}

fn unreachable(
    members: &[Arc<Member>],
    primary: &str,
    replacement: Option<SocketAddr>,
) -> Vec<UnreachableDatacenter> {
    let mut datacenters = BTreeMap::from([(primary, Vec::new())]);
    for member in members.iter().filter(|m| m.status != Status::Left) {
        if let Some(name) = member.tags.get("dc") {
            datacenters.entry(name).or_default().push(member);
        }
    }
    datacenters.retain(|_, servers| servers.iter().all(|m| m.status == Status::Failed));
    let found = datacenters.into_iter();
    found
        .map(|(name, servers)| UnreachableDatacenter {
            name: name.to_owned(),
            failed: servers.iter().map(|server| server.name.clone()).collect(),
            replacement: if name == primary { replacement } else { None },
        })
        .collect()
}

/// Whether `server` is in the primary datacenter, and its cluster is neither the remembered one nor restored from it.
fn is_new_primary(server: &Member, primary: &str, known: &[KnownServer]) -> bool {
    let former = known.iter().filter(|known| known.datacenter == primary);
    // Include the cluster that the former primary was restored from, because the same snapshot may be restored again.
    let former: Vec<_> = former
        .flat_map(|known| [known.cluster, known.restored_from])
        .flatten()
        .collect();
    let own = [cluster_of(&server.tags), restored_from(&server.tags)];
    server.tags.get("dc") == Some(primary)
        && !former.is_empty()
        && !own.iter().flatten().any(|cluster| former.contains(cluster))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use agent_gossip::affiliation::{MEMBER_OF, RESTORED_FROM};

    fn server(datacenter: &str, status: Status, clusters: &[(&str, u128)]) -> Member {
        let tags = clusters.iter();
        let tags = tags.map(|(name, id)| (*name, Uuid::from_u128(*id).to_string()));
        Member {
            name: format!("s.{datacenter}"),
            id: Uuid::nil(),
            addr: ([127, 0, 0, 1], 8302).into(),
            generation: 1,
            status,
            tags: tags.chain([("dc", datacenter.to_owned())]).collect(),
        }
    }

    #[test]
    fn datacenter_with_only_failed_servers_or_primary_without_servers_is_unreachable() {
        let members = [
            ("dc2", Status::Alive),
            ("dc2", Status::Failed),
            ("dc3", Status::Failed),
            ("dc3", Status::Left),
            ("dc4", Status::Left),
        ];
        let members = members.map(|(name, status)| Arc::new(server(name, status, &[])));
        let names = |primary| {
            let found = unreachable(&members, primary, None).into_iter();
            found.map(|datacenter| datacenter.name).collect::<Vec<_>>()
        };
        assert_eq!(names("dc1"), ["dc1", "dc3"]);
        assert_eq!(names("dc2"), ["dc3"]);
    }

    #[test]
    fn primary_datacenter_counts_as_rebuilt_if_its_cluster_is_unrelated_to_the_known_one() {
        let former = server("dc1", Status::Failed, &[(MEMBER_OF, 2), (RESTORED_FROM, 1)]);
        let known = [KnownServer::of(&former, 0)];
        for (datacenter, clusters, is_new) in [
            ("dc1", &[(MEMBER_OF, 2)][..], false),
            ("dc1", &[(MEMBER_OF, 3), (RESTORED_FROM, 2)], false),
            ("dc1", &[(MEMBER_OF, 3), (RESTORED_FROM, 1)], false),
            ("dc1", &[(MEMBER_OF, 3), (RESTORED_FROM, 9)], true),
            ("dc1", &[(MEMBER_OF, 3)], true),
            ("dc1", &[], true),
            ("dc3", &[(MEMBER_OF, 3)], false),
        ] {
            let found = server(datacenter, Status::Alive, clusters);
            assert_eq!(is_new_primary(&found, "dc1", &known), is_new, "{found:?}");
            assert!(!is_new_primary(&found, "dc1", &[]), "{found:?}");
        }
    }
}
