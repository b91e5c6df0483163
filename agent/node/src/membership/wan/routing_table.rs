//! The routing table of the datacenters, a pure function of the members of the WAN pool: server addresses, distances, and the
//! servers that still have to join.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use uuid::Uuid;

use agent_env::Random;
use agent_gossip::affiliation::is_server;
use agent_gossip::{Member, Status};
use agent_leader::peers::server_addr;
use agent_rpc::{Datacenter, Error};
use agent_types::coordinate::Coordinate;

/// Tag with the port on which a server's WAN gossip listens.
pub(crate) const WAN_JOIN_PORT: &str = "wan_join_port";

/// One server in the WAN pool.
#[derive(Debug, Clone, PartialEq)]
struct WanServer {
    name: String,
    id: Uuid,
    address: SocketAddr,
    alive: bool,
}

/// The servers of each datacenter that have not left, by datacenter.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct RoutingTable(BTreeMap<String, Vec<WanServer>>);

/// A server's name in the WAN pool.
pub(crate) fn wan_name(node: &str, datacenter: &str) -> String {
    format!("{node}.{datacenter}")
}

/// The inverse of `wan_name`. A name without that suffix is returned as it is.
pub fn node_of_wan_name<'a>(name: &'a str, datacenter: &str) -> &'a str {
    name.strip_suffix(&wan_name("", datacenter)).unwrap_or(name)
}

impl RoutingTable {
    /// Builds the table from the members of the WAN pool.
    pub(crate) fn of(members: &[Arc<Member>]) -> Self {
        let mut table: BTreeMap<String, Vec<WanServer>> = BTreeMap::new();
        for member in members {
            let known = is_server(&member.tags) && member.status != Status::Left;
            let (Some(datacenter), Some(address)) = (member.tags.get("dc"), server_addr(member))
            else {
                continue;
            };
            if !known {
                continue;
            }
            let name = node_of_wan_name(&member.name, datacenter);
            table
                .entry(datacenter.to_owned())
                .or_default()
                .push(WanServer {
                    name: name.to_owned(),
                    id: member.id,
                    address,
                    alive: member.status == Status::Alive,
                });
        }
        Self(table)
    }

    /// Number of datacenters.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Server addresses of a datacenter, in the order in which to try them: the one that answered last, then the others
    /// at random. Servers that are leaving or have failed come last, because gossip may be wrong or late.
    ///
    /// # Errors
    /// [`Error::NoPath`] if no server of the datacenter is known, [`Error::Unreachable`] if none is alive.
    pub(crate) fn route(
        &self,
        datacenter: &str,
        last: Option<SocketAddr>,
        random: &dyn Random,
    ) -> Result<Vec<SocketAddr>, Error> {
        let servers = self.0.get(datacenter).ok_or(Error::NoPath)?;
        let mut alive: Vec<SocketAddr> = addresses(servers, true);
        if alive.is_empty() {
            return Err(Error::Unreachable);
        }
        for at in (1..alive.len()).rev() {
            alive.swap(at, random.below(at as u64 + 1) as usize);
        }
        if let Some(at) = alive.iter().position(|address| Some(*address) == last) {
            alive[..=at].rotate_right(1);
        }
        alive.extend(addresses(servers, false));
        Ok(alive)
    }

    /// The datacenters sorted by distance: the median of the estimated round-trip times to their servers. Servers
    /// without known coordinates are infinitely far away, and this datacenter's servers have distance 0. Equal
    /// distances are sorted by name.
    pub(crate) fn by_distance(
        &self,
        own: &str,
        from: &Coordinate,
        coordinates: &BTreeMap<Uuid, Coordinate>,
    ) -> Vec<Datacenter> {
        let distance = |datacenter: &str, server: &WanServer| match coordinates.get(&server.id) {
            _ if datacenter == own => 0.0,
            Some(coordinate) => from.distance(coordinate),
            None => f64::INFINITY,
        };
        let mut sorted: Vec<(f64, Datacenter)> = self
            .0
            .iter()
            .map(|(name, servers)| {
                let mut times: Vec<f64> = servers.iter().map(|s| distance(name, s)).collect();
                times.sort_by(f64::total_cmp);
                let shown = servers.iter().filter_map(|server| {
                    Some((server.name.clone(), *coordinates.get(&server.id)?))
                });
                let datacenter = Datacenter {
                    name: name.clone(),
                    places: shown.collect(),
                };
                (times[times.len() / 2], datacenter)
            })
            .collect();
        // The sort is stable, so equal distances stay sorted by name.
        sorted.sort_by(|a, b| a.0.total_cmp(&b.0));
        sorted
            .into_iter()
            .map(|(_, datacenter)| datacenter)
            .collect()
    }
}

fn addresses(servers: &[WanServer], alive: bool) -> Vec<SocketAddr> {
    let chosen = servers.iter().filter(|server| server.alive == alive);
    chosen.map(|server| server.address).collect()
}

/// Servers of this datacenter that are not in the WAN pool, with the addresses at which they can be joined. Each member
/// joins the missing servers of its own datacenter, so that an operator needs to join only one of them.
pub(crate) fn missing_from_wan(
    lan: &[Arc<Member>],
    wan: &[Arc<Member>],
    datacenter: &str,
) -> Vec<(String, SocketAddr)> {
    let joined: BTreeSet<Uuid> = wan
        .iter()
        .filter(|member| member.status == Status::Alive)
        .map(|member| member.id)
        .collect();
    lan.iter()
        .filter(|member| member.status == Status::Alive && is_server(&member.tags))
        .filter(|member| member.tags.get("dc").is_some_and(|dc| dc == datacenter))
        .filter(|member| !joined.contains(&member.id))
        .filter_map(|member| {
            let port = member.tags.get(WAN_JOIN_PORT)?.parse().ok()?;
            let address = SocketAddr::new(member.addr.ip(), port);
            Some((wan_name(&member.name, datacenter), address))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_env::SeededRandom;
    use agent_gossip::Tags;

    fn member(name: &str, datacenter: &str, n: u8, status: Status) -> Arc<Member> {
        let tags = [
            ("role", "consul"),
            ("dc", datacenter),
            ("port", "8300"),
            (WAN_JOIN_PORT, "8302"),
        ];
        Arc::new(Member {
            name: name.to_owned(),
            id: Uuid::from_u128(n.into()),
            addr: SocketAddr::from(([10, 0, 0, n], 8302)),
            generation: 1,
            status,
            tags: tags.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
        })
    }

    fn address(n: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, n], 8300))
    }

    fn table() -> RoutingTable {
        RoutingTable::of(&[
            member("a.dc1", "dc1", 1, Status::Alive),
            member("b.dc1", "dc1", 2, Status::Alive),
            member("a.dc2", "dc2", 3, Status::Alive),
            member("b.dc2", "dc2", 4, Status::Failed),
            member("c.dc2", "dc2", 5, Status::Alive),
            member("a.dc3", "dc3", 6, Status::Failed),
            member("a.dc4", "dc4", 7, Status::Left),
        ])
    }

    #[test]
    fn route_tries_live_servers_first_and_omits_servers_that_have_left() {
        for seed in 0..20 {
            let random = SeededRandom::new(seed);
            let route = table().route("dc2", None, &random).unwrap();
            assert_eq!(route.len(), 3);
            assert_eq!(route[2], address(4), "the failed one last: {route:?}");
            let route = table().route("dc2", Some(address(5)), &random).unwrap();
            assert_eq!(route, [address(5), address(3), address(4)]);
            let unknown = table().route("dc2", Some(address(9)), &random).unwrap();
            assert_eq!(unknown.len(), 3);
        }
        let first = |seed| {
            table()
                .route("dc1", None, &SeededRandom::new(seed))
                .unwrap()[0]
        };
        assert!((0..20).any(|seed| first(seed) == address(1)));
        assert!((0..20).any(|seed| first(seed) == address(2)));
    }

    #[test]
    fn unknown_and_unreachable_datacenters_have_different_errors() {
        let route = |dc| table().route(dc, None, &SeededRandom::new(1));
        assert_eq!(route("dc9"), Err(Error::NoPath));
        assert_eq!(route("dc4"), Err(Error::NoPath), "all its servers left");
        assert_eq!(route("dc3"), Err(Error::Unreachable));
    }

    #[test]
    fn clients_are_not_in_the_routing_table() {
        let client = Member {
            tags: Tags::from([("role".to_owned(), "node".to_owned())]),
            ..Member::clone(&member("c.dc5", "dc5", 8, Status::Alive))
        };
        assert_eq!(
            RoutingTable::of(&[Arc::new(client)]),
            RoutingTable::default()
        );
    }

    #[test]
    fn datacenters_are_sorted_by_the_distance_of_their_median_server() {
        let at = |x: f64| {
            let mut coordinate = Coordinate::default();
            coordinate.vec[0] = x;
            coordinate
        };
        let members = [
            member("a.own", "own", 1, Status::Alive),
            member("a.far", "far", 2, Status::Alive),
            member("a.mid", "mid", 3, Status::Alive),
            member("b.mid", "mid", 4, Status::Alive),
            member("c.mid", "mid", 5, Status::Alive),
            member("a.dark", "dark", 6, Status::Alive),
        ];
        let places = BTreeMap::from(
            [(2, 9.0), (3, 1.0), (4, 2.0), (5, 100.0)].map(|(n, x)| (Uuid::from_u128(n), at(x))),
        );
        let sorted = RoutingTable::of(&members).by_distance("own", &at(0.0), &places);
        let names: Vec<&str> = sorted.iter().map(|dc| &dc.name[..]).collect();
        assert_eq!(names, ["own", "mid", "far", "dark"]);
        let shown = |at: usize| sorted[at].places.iter().map(|(n, _)| &n[..]).collect();
        let mid: Vec<&str> = shown(1);
        assert_eq!(mid, ["a", "b", "c"]);
        assert!(sorted[0].places.is_empty() && sorted[3].places.is_empty());
    }

    #[test]
    fn only_servers_of_this_datacenter_are_joined_to_the_wan_pool() {
        let client = Member {
            tags: Tags::from([
                ("role".to_owned(), "node".to_owned()),
                ("dc".to_owned(), "dc1".to_owned()),
            ]),
            ..Member::clone(&member("client", "dc1", 9, Status::Alive))
        };
        let off = Member {
            tags: Tags::from([
                ("role".to_owned(), "consul".to_owned()),
                ("dc".to_owned(), "dc1".to_owned()),
            ]),
            ..Member::clone(&member("off", "dc1", 8, Status::Alive))
        };
        let lan = [
            member("a", "dc1", 1, Status::Alive),
            member("b", "dc1", 2, Status::Alive),
            member("c", "dc1", 3, Status::Alive),
            member("d", "dc1", 4, Status::Failed),
            member("e", "dc1", 5, Status::Left),
            member("stranger", "dc2", 6, Status::Alive),
            Arc::new(client),
            Arc::new(off),
        ];
        let wan = [
            member("a.dc1", "dc1", 1, Status::Alive),
            // Server c has failed in the WAN pool, but is alive again in the LAN pool.
            member("c.dc1", "dc1", 3, Status::Failed),
            member("x.dc2", "dc2", 7, Status::Alive),
        ];
        let at = |n: u8| SocketAddr::from(([10, 0, 0, n], 8302));
        assert_eq!(
            missing_from_wan(&lan, &wan, "dc1"),
            [("b.dc1".to_owned(), at(2)), ("c.dc1".to_owned(), at(3))]
        );
        assert_eq!(missing_from_wan(&lan[..1], &wan, "dc1"), []);
    }

    #[test]
    fn members_of_the_wan_pool_never_become_raft_peers() {
        use agent_leader::peers::{Policy, View, next_change};
        let members = [
            member("a.dc1", "dc1", 1, Status::Alive),
            member("b.dc1", "dc1", 2, Status::Alive),
        ];
        let peers = BTreeMap::new();
        let voters = BTreeSet::new();
        let matched = BTreeMap::new();
        let unstable = BTreeSet::new();
        let view = View {
            cluster: Uuid::from_u128(1),
            datacenter: "dc1",
            own: 1,
            members: &members,
            peers: &peers,
            voters: &voters,
            joint: false,
            last_index: 1,
            matched: &matched,
            silent: &unstable,
            pruned: &unstable,
            unstable: &unstable,
            paused: &unstable,
        };
        let policy = Policy::of(&agent_state::Autopilot::default());
        // Even if the pools were mixed up: WAN members have neither a Raft id nor a cluster id.
        assert_eq!(next_change(&view, &policy), None);
    }
}
