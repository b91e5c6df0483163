//! Determines which cluster a member belongs to, and whether two gossip pools may merge (safety rule 10). Does no I/O.
//!
//! A datacenter has one cluster. Two pools that name different clusters for one datacenter stay apart.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use uuid::Uuid;

use super::Tags;
use super::identity::Identity;

/// Tag of a server with Raft data: the id of its cluster.
pub const CLUSTER: &str = "cluster";

/// Tag with the cluster id of every member that belongs to a cluster but has no [`CLUSTER`] tag: clients, new servers, and
/// servers in the WAN pool.
pub const MEMBER_OF: &str = "member_of";

/// Tag of a server that has applied a restore since its start: the log index of the last restore.
pub const LAST_RESTORE: &str = "last_restore";

/// Tag of a server whose cluster has restored another cluster's snapshot: the id of that other cluster.
pub const RESTORED_FROM: &str = "restored_from";

/// The cluster that a member with these tags belongs to.
pub fn cluster_of(tags: &Tags) -> Option<Uuid> {
    tags.get(CLUSTER)
        .or_else(|| tags.get(MEMBER_OF))?
        .parse()
        .ok()
}

/// Reads from a server's tags the ID of the other cluster whose snapshot that server's cluster has restored.
pub fn restored_from(tags: &Tags) -> Option<Uuid> {
    tags.get(RESTORED_FROM)?.parse().ok()
}

/// Whether these are the tags of a server.
pub fn is_server(tags: &Tags) -> bool {
    tags.get("role") == Some("consul")
}

/// Whether two members are in one datacenter, and in different clusters.
pub(crate) fn are_foreign(a: &Tags, b: &Tags) -> bool {
    if a.is_shared_with(b) {
        return false;
    }
    let clusters = cluster_of(a).zip(cluster_of(b));
    clusters.is_some_and(|(a, b)| a != b) && a.get("dc") == b.get("dc")
}

/// The size and age of a server's cluster. When two clusters conflict, it helps operators tell which one was formed by mistake.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Summary {
    /// Number of voters; 0 if nothing is known.
    pub voters: u32,
    /// Last index of the log.
    pub last_index: u64,
    /// Time since the cluster was formed, in whole seconds; zero if it is not known.
    pub age: Duration,
}

/// Which of two conflicting clusters should be discarded, identified by the name of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outsider {
    /// A client whose cluster has no live server.
    Orphan {
        /// Name of the client.
        node: String,
        /// Whether the client has ACLs enabled. Without a server it can resolve no token, so it refuses `agent leave`.
        has_acls: bool,
    },
    /// The smaller cluster.
    Stray {
        /// Name of a member of that cluster.
        node: String,
        /// Whether that member is the cluster's only server.
        is_only_server: bool,
        /// Whether that cluster has ACLs enabled. It does not know the other cluster's tokens, and may have no tokens at all.
        has_acls: bool,
    },
}

/// A member and its tags.
pub(crate) type Tagged<'a> = (&'a Identity, &'a Tags);

/// The gossip pool on one side of a state exchange.
pub(crate) struct Pool<'a> {
    /// The member that takes part in the exchange on behalf of this pool.
    pub(crate) speaker: Tagged<'a>,
    /// The pool's live servers.
    pub(crate) servers: Vec<Tagged<'a>>,
    /// What `speaker` knows about its own cluster.
    pub(crate) summary: Summary,
}

/// One of two clusters with the same datacenter.
pub(crate) struct Side<'a> {
    /// A member of this cluster.
    pub(crate) member: Tagged<'a>,
    cluster: Uuid,
    /// Number of this cluster's servers that are alive.
    pub(crate) servers: usize,
    summary: Option<Summary>,
}

/// A conflict between two clusters with the same datacenter name. It can describe both clusters and the remedy.
pub(crate) struct Clash<'a> {
    pub(crate) ours: Side<'a>,
    pub(crate) theirs: Side<'a>,
}

impl<'a> Pool<'a> {
    /// Finds two different clusters with the same datacenter in this pool and in `theirs`. Such a conflict prevents a merge.
    pub(crate) fn clash_with(&self, theirs: &Self) -> Option<Clash<'a>> {
        let mut other = theirs.clusters();
        self.clusters().into_iter().find_map(|(datacenter, own)| {
            let other = other.remove(&datacenter)?;
            // A pool may already have several clusters in a datacenter. One shared cluster is enough to allow the merge.
            if own.keys().any(|cluster| other.contains_key(cluster)) {
                return None;
            }
            Some(Clash {
                ours: self.side(own.into_iter().next()?),
                theirs: theirs.side(other.into_iter().next()?),
            })
        })
    }

    /// The cluster that a new member of this pool joins. That cluster must have a live server. If `speaker` belongs to a cluster,
    /// no other cluster is returned.
    pub(crate) fn cluster(&self) -> Option<Uuid> {
        let mut served = self
            .servers
            .iter()
            .filter_map(|(_, tags)| tags.get(CLUSTER)?.parse::<Uuid>().ok());
        match cluster_of(self.speaker.1) {
            Some(own) => served.find(|cluster| *cluster == own),
            None => served.next(),
        }
    }

    /// The cluster of this pool, if it has restored a snapshot of one of `clusters`.
    pub(crate) fn successor_of(&self, clusters: &[Uuid]) -> Option<Uuid> {
        let own = self.cluster()?;
        let servers = self.servers.iter().map(|(_, tags)| *tags);
        let servers = servers.filter(|tags| cluster_of(tags) == Some(own));
        let mut sources = servers.filter_map(restored_from);
        sources
            .any(|source| clusters.contains(&source))
            .then_some(own)
    }

    /// The clusters of each datacenter, each with one of its members. If `speaker` belongs to a cluster, other clusters in its
    /// datacenter are left out.
    fn clusters(&self) -> BTreeMap<Option<&'a str>, BTreeMap<Uuid, Tagged<'a>>> {
        let mut found: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for &(who, tags) in &self.servers {
            if let Some(cluster) = cluster_of(tags) {
                let clusters = found.entry(tags.get("dc")).or_default();
                clusters.insert(cluster, (who, tags));
            }
        }
        let tags = self.speaker.1;
        if let Some(cluster) = cluster_of(tags) {
            found.insert(tags.get("dc"), BTreeMap::from([(cluster, self.speaker)]));
        }
        found
    }

    fn side(&self, (cluster, member): (Uuid, Tagged<'a>)) -> Side<'a> {
        let servers = self.servers.iter();
        let is_known = member.0 == self.speaker.0 && self.summary.voters > 0;
        Side {
            member,
            cluster,
            servers: servers
                .filter(|(_, tags)| cluster_of(tags) == Some(cluster))
                .count(),
            summary: is_known.then_some(self.summary),
        }
    }
}

impl Side<'_> {
    fn size(&self) -> usize {
        self.summary
            .map_or(self.servers, |summary| summary.voters as usize)
    }

    /// Whether this side is smaller than `other` by some measure, and not larger by any.
    fn is_smaller_than(&self, other: &Self) -> bool {
        match self.summary.zip(other.summary) {
            Some((own, theirs)) => {
                own.voters <= theirs.voters && own.last_index < theirs.last_index
            }
            None => self.size() < other.size(),
        }
    }
}

impl fmt::Display for Side<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let who = self.member.0;
        let cluster = self.cluster;
        write!(
            f,
            "'{}' at {} belongs to cluster {cluster}",
            who.name, who.addr
        )?;
        let Some(summary) = self.summary else {
            return write!(f, " (servers alive: {})", self.servers);
        };
        write!(
            f,
            " (voters: {}, log index: {}",
            summary.voters, summary.last_index
        )?;
        match summary.age.as_secs() {
            0 => f.write_str(")"),
            seconds @ ..120 => write!(f, ", age: {seconds} s)"),
            seconds @ ..7200 => write!(f, ", age: {} min)", seconds / 60),
            seconds @ ..172_800 => write!(f, ", age: {} h)", seconds / 3600),
            seconds => write!(f, ", age: {} days)", seconds / 86_400),
        }
    }
}

impl Clash<'_> {
    /// Describes the two clusters.
    pub(crate) fn what(&self) -> String {
        format!(
            "Two clusters never merge: {}, and {}.",
            self.theirs, self.ours
        )
    }

    /// The side that should be discarded, or `None` if that is not clear. The larger cluster is never chosen.
    pub(crate) fn outsider(&self) -> Option<Outsider> {
        let pairs = [(&self.theirs, &self.ours), (&self.ours, &self.theirs)];
        let name = |side: &Side<'_>| side.member.0.name.to_string();
        let has_acls = |side: &Side<'_>| side.member.1.get("acls") == Some("1");
        let is_orphan = |side: &Side<'_>| side.servers == 0 && !is_server(side.member.1);
        if let Some((orphan, _)) = pairs.iter().find(|(side, _)| is_orphan(side)) {
            return Some(Outsider::Orphan {
                node: name(orphan),
                has_acls: has_acls(orphan),
            });
        }
        let (stray, _) = pairs.iter().find(|(a, b)| a.is_smaller_than(b))?;
        let is_server = is_server(stray.member.1);
        Some(Outsider::Stray {
            node: name(stray),
            is_only_server: is_server && stray.size() == 1,
            has_acls: has_acls(stray),
        })
    }

    /// Tells the operator how to resolve the conflict.
    pub(crate) fn remedy(&self) -> String {
        let choice = match self.outsider() {
            Some(Outsider::Orphan { node, has_acls }) => {
                let how = if has_acls {
                    format!("stop '{node}', remove `serf/local.snapshot` from its data directory,")
                } else {
                    format!("run `agent leave` on '{node}'")
                };
                return format!(
                    "Start the servers of '{node}' again, or restore their snapshot into the other cluster. To move '{node}' there without a restore, {how} and start it again."
                );
            }
            Some(Outsider::Stray { node, .. }) => {
                format!("the cluster of '{node}' is probably the stray one")
            }
            None => "decide which cluster to discard".to_owned(),
        };
        format!(
            "If both are meant to exist, correct the join address. Otherwise {choice}: stop its servers, move their data directories aside, start them without `-bootstrap`, and join again."
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, tags: &[(&str, &str)], cluster: u128) -> (Identity, Tags) {
        let identity = Identity::new(
            Uuid::from_u128(cluster),
            name,
            ([127, 0, 0, 1], 8301).into(),
            1,
        );
        let mut tags: Tags = tags.iter().copied().collect();
        tags.insert(MEMBER_OF, Uuid::from_u128(cluster).to_string());
        (identity, tags)
    }

    fn server(name: &str, datacenter: &str, cluster: u128) -> (Identity, Tags) {
        member(name, &[("role", "consul"), ("dc", datacenter)], cluster)
    }

    /// A pool whose speaker is the first member.
    fn pool<'a>(members: &[&'a (Identity, Tags)], voters: u32, last_index: u64) -> Pool<'a> {
        let all = members.iter().map(|(who, tags)| (who, tags));
        Pool {
            speaker: (&members[0].0, &members[0].1),
            servers: all.filter(|(_, tags)| is_server(tags)).collect(),
            summary: Summary {
                voters,
                last_index,
                age: Duration::from_secs(last_index),
            },
        }
    }

    #[test]
    fn both_sides_of_a_cluster_conflict_advise_discarding_the_smaller_newer_cluster() {
        let real = server("real", "dc1", 1);
        let stray = server("stray", "dc1", 2);
        let large = pool(&[&real], 3, 900_000);
        let small = pool(&[&stray], 1, 7);
        for clash in [large.clash_with(&small), small.clash_with(&large)] {
            let (what, remedy) = clash.map(|c| (c.what(), c.remedy())).unwrap();
            assert!(
                what.contains("(voters: 3, log index: 900000, age: 10 days)"),
                "{what}"
            );
            assert!(
                what.contains("(voters: 1, log index: 7, age: 7 s)"),
                "{what}"
            );
            assert!(
                remedy.contains("the cluster of 'stray' is probably"),
                "{remedy}"
            );
        }
        let old = pool(&[&real], 1, 900_000);
        let new = pool(&[&stray], 3, 7);
        let remedy = old.clash_with(&new).unwrap().remedy();
        assert!(remedy.contains("decide which cluster"), "{remedy}");
    }

    #[test]
    fn client_without_live_servers_is_told_how_to_move_to_the_other_cluster() {
        let client = member("web", &[("dc", "dc1")], 1);
        let new = server("s", "dc1", 2);
        let clash = pool(&[&client], 0, 0).clash_with(&pool(&[&new], 1, 7));
        assert!(clash.unwrap().remedy().contains("`agent leave` on 'web'"));
    }

    #[test]
    fn wan_pools_merge_unless_one_datacenter_would_have_two_clusters() {
        let in_dc1 = server("a", "dc1", 1);
        let in_dc2 = server("b", "dc2", 2);
        let in_dc3 = server("c", "dc3", 3);
        let other_in_dc2 = server("d", "dc2", 4);
        let ours = pool(&[&in_dc1, &in_dc2], 1, 1);
        assert!(ours.clash_with(&pool(&[&in_dc3, &in_dc2], 1, 1)).is_none());
        let clash = ours
            .clash_with(&pool(&[&in_dc3, &other_in_dc2], 1, 1))
            .unwrap();
        assert_eq!(
            (clash.ours.member.0, clash.theirs.member.0),
            (&in_dc2.0, &other_in_dc2.0)
        );
    }
}
