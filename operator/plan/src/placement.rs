//! Where the servers run, and what the loss of one Kubernetes node or zone does to their quorum. Pure.
//!
//! The servers only prefer separate nodes and zones, because a required rule would also bind a server whose volume pins it to a
//! shared node. So moving a server takes two more things: [`node_check`] asks the scheduler whether a suitable node exists, and
//! [`keep_apart`] requires the separation for that one move.

pub mod keep_apart;
pub mod node_check;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Label of a Kubernetes node with its host name.
pub const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
/// Label of a Kubernetes node with its zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// A kind of failure domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Domain {
    /// A Kubernetes node.
    Node,
    /// A zone.
    Zone,
}

/// Where a server runs, or ran last.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Location {
    /// Name of the Kubernetes node.
    pub node: String,
    /// Absent if the node has no zone, or cannot be read.
    pub zone: Option<String>,
}

/// The locations of servers, by server name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Placement(pub BTreeMap<String, Location>);

/// A node or zone whose loss leaves no quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Majority<'a> {
    /// Whether it is a node or a zone.
    pub domain: Domain,
    /// Name of the node or zone.
    pub place: &'a str,
    /// The servers that run there.
    pub servers: Vec<&'a str>,
}

impl Domain {
    /// The word for users, and the value of the label [`keep_apart::LABEL`].
    pub fn name(self) -> &'static str {
        match self {
            Domain::Node => "node",
            Domain::Zone => "zone",
        }
    }

    fn topology_key(self) -> &'static str {
        match self {
            Domain::Node => HOSTNAME_LABEL,
            Domain::Zone => ZONE_LABEL,
        }
    }
}

impl Location {
    /// The name of the node or zone.
    pub fn place(&self, domain: Domain) -> Option<&str> {
        match domain {
            Domain::Node => Some(&self.node),
            Domain::Zone => self.zone.as_deref(),
        }
    }
}

impl Placement {
    /// Whether no location is known, as on a platform without nodes.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The placement of the servers whose name passes the test.
    #[must_use]
    pub fn only(&self, is_kept: impl Fn(&str) -> bool) -> Placement {
        let mut kept = self.clone();
        kept.0.retain(|server, _| is_kept(server));
        kept
    }

    /// The node or zone that holds a majority of the servers.
    pub fn majority(&self, domain: Domain) -> Option<Majority<'_>> {
        let mut groups = self.groups(domain).into_iter();
        let (place, servers) = groups.find(|(_, servers)| 2 * servers.len() > self.0.len())?;
        Some(Majority {
            domain,
            place,
            servers,
        })
    }

    /// How many nodes can fail, in the worst case, before more than `spare` of these servers are lost.
    pub fn failure_tolerance(&self, spare: usize) -> usize {
        let mut sizes: Vec<usize> = self.groups(Domain::Node).values().map(Vec::len).collect();
        sizes.sort_unstable();

        let totals = sizes.iter().rev().scan(0, |lost, size| {
            *lost += size;
            Some(*lost)
        });
        totals.take_while(|lost| *lost <= spare).count()
    }

    /// The widest domain in which the replacement of this server must not form a majority. Zones only count while none has a
    /// majority, because Kubernetes may otherwise have too few of them.
    pub fn domain_to_keep(&self, server: &str) -> Domain {
        let has_zone = self.0.get(server).is_some_and(|own| own.zone.is_some());
        if has_zone && self.majority(Domain::Zone).is_none() {
            Domain::Zone
        } else {
            Domain::Node
        }
    }

    /// The other servers whose node or zone would hold a majority if this server moved there.
    pub fn crowded(&self, server: &str, widest: Domain) -> BTreeMap<String, Domain> {
        let others = self.only(|other| other != server);
        let total = others.0.len() + 1;

        let mut crowded = BTreeMap::new();
        // A zone includes its nodes, so it replaces the entries for them.
        for domain in [Domain::Node, widest] {
            let groups = others.groups(domain).into_values();
            let full = groups.filter(|servers| 2 * (servers.len() + 1) > total);
            crowded.extend(full.flatten().map(|other| (other.to_owned(), domain)));
        }
        crowded
    }

    fn groups(&self, domain: Domain) -> BTreeMap<&str, Vec<&str>> {
        let mut groups = BTreeMap::<&str, Vec<&str>>::new();
        for (server, location) in &self.0 {
            if let Some(place) = location.place(domain) {
                groups.entry(place).or_default().push(server);
            }
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Servers 0, 1 and so on, each given as `NODE` or `NODE/ZONE`.
    fn placement(text: &str) -> Placement {
        let location = |(ordinal, word): (usize, &str)| {
            let mut parts = word.split('/').map(str::to_owned);
            let node = parts.next().unwrap();
            let zone = parts.next();
            (ordinal.to_string(), Location { node, zone })
        };
        Placement(text.split(' ').enumerate().map(location).collect())
    }

    #[test]
    fn failure_tolerance_assumes_that_the_fullest_nodes_fail() {
        for (servers, spare, tolerance) in [
            ("a", 0, 0),
            ("a b c", 1, 1),
            ("a a c", 1, 0),
            ("a b c d e", 2, 2),
            ("a b c d d", 2, 1),
            ("a a b b c", 2, 1),
            ("a a b c", 1, 0),
        ] {
            let found = placement(servers).failure_tolerance(spare);
            assert_eq!(found, tolerance, "{servers}");
        }
    }

    #[test]
    fn a_replacement_avoids_the_places_where_it_would_form_a_majority() {
        for (servers, expected) in [
            ("a b c", "1 node, 2 node"),
            ("a/x b/y c/z", "1 zone, 2 zone"),
            ("a/x b/x c/x", "1 node, 2 node"),
            ("a/x b/x c/y", "1 node, 2 node"),
            ("a b c d e", ""),
            ("a b b c d", "1 node, 2 node"),
            ("a/x b/x c/y d/y e/z", "2 zone, 3 zone"),
        ] {
            let placement = placement(servers);
            let crowded = placement.crowded("0", placement.domain_to_keep("0"));
            let found: Vec<_> = crowded
                .iter()
                .map(|(server, domain)| format!("{server} {}", domain.name()))
                .collect();
            assert_eq!(found.join(", "), expected, "{servers}");
        }
    }
}
