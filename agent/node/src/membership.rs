//! Cluster membership: bootstrap, join and leave, and the gossip view of the other agents.

pub(super) mod affiliation;
pub(super) mod coordinate;
pub(super) mod formation;
pub(super) mod join;
pub(super) mod join_again;
pub(super) mod leave;
pub(super) mod strangers;
pub(super) mod versions;
pub(super) mod visible;
pub(super) mod wan;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use uuid::Uuid;

use self::affiliation::expected_cluster;
use self::wan::{WAN_JOIN_PORT, Wan, node_of_wan_name, wan_name};
use super::Error;
use agent_config::Config;
use agent_env::Env;
use agent_gossip::affiliation::LAST_RESTORE;
use agent_gossip::{Conflict, Gossip, Member, Refusals, Status};
use agent_leader::peers::server_addr;
use agent_local::MemberPeriod;
use agent_raft::transport::Versions;
use agent_types::alarm::Alarm;
use agent_types::coordinate::Coordinate;

/// After scanning the whole member list, a task pauses this long for each member, which makes 5 s for 20,000 members.
const PAUSE_PER_MEMBER: std::time::Duration = std::time::Duration::from_micros(250);

/// This agent's gossip pools, and their view of the other agents.
pub struct Membership {
    env: Env,
    config: Arc<Config>,
    pub(crate) id: Uuid,
    pub(crate) lan: Gossip,
    /// `None` on clients and without WAN federation.
    pub(crate) wan: Option<Wan>,
    /// Versions of the server protocol.
    pub(crate) versions: Arc<Versions>,
    /// The recent refusals of public addresses on the server port of this agent, and on those of other agents.
    pub(crate) server_port: Arc<Refusals>,
    /// Becomes true once every address to join has been tried.
    pub(crate) join_attempted: tokio::sync::watch::Sender<bool>,
}

impl Membership {
    /// Creates the membership, and registers lookups in `versions` for a server's protocol versions and cluster ID.
    pub(super) fn new(
        env: &Env,
        config: &Arc<Config>,
        id: Uuid,
        (lan, wan): (Gossip, Option<Wan>),
        versions: Arc<Versions>,
    ) -> Arc<Self> {
        let mut pools = vec![lan.clone()];
        pools.extend(wan.as_ref().map(|wan| wan.gossip.clone()));
        let same = pools.clone();
        versions.set_lookup(move |address| versions::announced(&same, address));
        versions
            .set_cluster_lookup(move |address| expected_cluster(&pools[0], pools.get(1), address));
        let server_port = Arc::<Refusals>::default();
        let refusals = server_port.clone();
        versions.set_refusal_handler(move |server| refusals.record_refused_by(server));
        Arc::new(Self {
            env: env.clone(),
            config: config.clone(),
            id,
            lan,
            wan,
            versions,
            server_port,
            join_attempted: tokio::sync::watch::Sender::new(false),
        })
    }

    /// The members of the LAN pool, sorted by name, this node included.
    pub(crate) fn members(&self) -> Vec<Arc<Member>> {
        self.lan.members()
    }

    /// The servers of the LAN pool. Unlike the full member list, this is cheap in a pool of any size.
    pub(crate) fn servers(&self) -> Arc<[Arc<Member>]> {
        self.lan.servers()
    }

    /// Whether the WAN pool knows a server of another datacenter at this address.
    pub(crate) fn is_in_other_datacenter(&self, address: SocketAddr) -> bool {
        let wan = self.wan.as_ref();
        wan.is_some_and(|wan| {
            affiliation::remote_server_at(&self.lan, &wan.gossip, address).is_some()
        })
    }

    /// The servers, and the members that are peers in this Raft status.
    pub(crate) fn servers_and_peers(&self, status: &agent_raft::Status) -> Vec<Arc<Member>> {
        let peers = status.peers.values().map(|peer| peer.node_id);
        self.lan.member_list().servers_and(peers)
    }

    /// Number of members of the LAN pool that are alive.
    pub(crate) fn alive_count(&self) -> usize {
        let members = self.lan.member_list();
        members.count(agent_gossip::Status::Alive)
    }

    /// This node's own member record.
    pub fn local_member(&self) -> Arc<Member> {
        self.lan.local()
    }

    /// Forces a failed member into the left state; with `prune` it is removed from the member list at once.
    pub async fn force_leave(&self, name: &str, prune: bool) -> Result<(), Error> {
        tracing::info!(target: "consul", "Force leaving node: node={name}");
        let mut found = self.lan.force_leave(name, prune).await;
        if let Some(wan) = &self.wan {
            let datacenter = &self.config.datacenter;
            let name = wan_name(node_of_wan_name(name, datacenter), datacenter);
            found = found.or(wan.gossip.force_leave(&name, prune).await);
        }
        found.map_err(|_| Error::NoSuchMember(name.to_owned()))
    }

    /// Server addresses of this datacenter's servers that are alive.
    pub(crate) fn alive_servers(&self) -> Vec<SocketAddr> {
        self.servers()
            .iter()
            .filter(|m| m.status == Status::Alive)
            .filter_map(|m| server_addr(m))
            .collect()
    }

    /// As [`Self::alive_servers`], but only the servers that are in the WAN pool. If none is, returns all live servers.
    pub(crate) fn wan_servers(&self) -> Vec<SocketAddr> {
        let servers = self.servers();
        let with_wan = servers
            .iter()
            .filter(|m| m.status == Status::Alive && m.tags.contains_key(WAN_JOIN_PORT));
        let found: Vec<_> = with_wan.filter_map(|m| server_addr(m)).collect();
        if found.is_empty() {
            self.alive_servers()
        } else {
            found
        }
    }

    /// The names and server addresses of the other servers that are alive.
    pub(crate) fn other_servers(&self) -> Vec<(String, SocketAddr)> {
        let servers = self.servers();
        let others = servers
            .iter()
            .filter(|m| m.status == Status::Alive && m.id != self.id);
        others
            .filter_map(|m| Some((m.name.clone(), server_addr(m)?)))
            .collect()
    }

    /// Returns the node ID, gossip generation and last restore of this agent and of each live server. The result changes when one
    /// of them restarts.
    pub(crate) fn alive_periods(&self) -> BTreeSet<MemberPeriod> {
        let members = self.servers();
        let servers = members.iter().filter(|m| server_addr(m).is_some());
        servers
            .filter(|m| m.status == Status::Alive)
            .chain([&self.lan.local()])
            .map(|m| MemberPeriod {
                id: m.id,
                generation: m.generation,
                last_restore: m.tags.get(LAST_RESTORE).and_then(|tag| tag.parse().ok()),
            })
            .collect()
    }

    /// This node's coordinate, computed from the round-trip times of gossip probes.
    pub fn coordinate(&self) -> Coordinate {
        self.lan.coordinate()
    }

    /// Returns an alarm if other members have refused this node for having a duplicate identity.
    fn refusal_as_copy(&self) -> Option<Alarm> {
        let own = self.local_member();
        let mut conflicts = self.lan.conflicts().into_iter();
        let refusal = conflicts.find(|found| (found.id, found.addr) == (own.id, own.addr));
        Some(refusal?.alarm)
    }

    pub(crate) fn conflicts(&self) -> Vec<Conflict> {
        let mut conflicts = self.lan.conflicts();
        if let Some(wan) = &self.wan {
            // A server is in both pools under different names, so deduplicate by node ID.
            let mut remote = wan.gossip.conflicts();
            remote.retain(|found| conflicts.iter().all(|known| known.id != found.id));
            conflicts.append(&mut remote);
        }
        conflicts
    }

    /// Pauses after a scan of all members, in proportion to their number, so that the CPU load does not grow with the pool.
    pub(crate) async fn pause_after_members(&self) {
        let count = u32::try_from(self.lan.member_list().len()).unwrap_or(u32::MAX);
        tokio::time::sleep(PAUSE_PER_MEMBER.saturating_mul(count)).await;
    }
}
