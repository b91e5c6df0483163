//! The WAN pool of the servers of all datacenters: its members, and how servers join it.
//!
//! The WAN pool has its own port, and never affects Raft: its members' tags contain no Raft ID, and the leader's duties use only
//! the LAN pool.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::{Error, Membership};
use agent_config::Config;
use agent_env::Env;
use agent_gossip::affiliation::{CLUSTER, MEMBER_OF};
use agent_gossip::{self, Gossip, JoinError, Member, Status};
use agent_leader::peers::server_addr;
use agent_rpc::Datacenter;
use agent_state::{Store, queries};

mod outage;
mod routing_table;

pub use outage::UnreachableDatacenter;
pub use routing_table::node_of_wan_name;
pub(crate) use routing_table::{RoutingTable, WAN_JOIN_PORT, wan_name};

/// Interval of attempts to join servers to the WAN pool when no member has changed. Consul's value.
const FLOOD_INTERVAL: Duration = Duration::from_secs(60);

/// Gossip tag in which the servers of a secondary datacenter announce the name of the primary datacenter.
pub(crate) const PRIMARY_DATACENTER: &str = "primary_dc";

/// Consul's error messages for agents outside of the WAN pool.
const NOT_A_SERVER: &str = "Must be a server to join WAN cluster";
const WAN_DISABLED: &str = "WAN Federation is disabled";

/// A server's membership in the WAN pool.
pub(crate) struct Wan {
    pub(crate) gossip: Gossip,
    /// The server to ask first, by datacenter.
    last: Mutex<BTreeMap<String, SocketAddr>>,
    /// The address of a rebuilt primary that the last `retry_join_wan` round found but did not join.
    new_primary: Mutex<Option<SocketAddr>>,
}

impl Wan {
    /// Starts gossip in the WAN pool, if the configuration enables it.
    pub(crate) async fn start(
        env: &Env,
        config: &Config,
        lan: &agent_gossip::Settings,
    ) -> Result<Option<Self>, agent_gossip::StartError> {
        let Some(settings) = settings(config, lan) else {
            return Ok(None);
        };
        Ok(Some(Self {
            gossip: agent_gossip::start(env.clone(), settings).await?,
            last: Mutex::default(),
            new_primary: Mutex::default(),
        }))
    }

    pub(crate) fn routing_table(&self) -> RoutingTable {
        RoutingTable::of(&self.gossip.members())
    }

    pub(crate) fn preferred_server(&self, datacenter: &str) -> Option<SocketAddr> {
        let last = self.last.lock();
        last.get(datacenter).copied()
    }

    pub(crate) fn prefer_server(&self, datacenter: &str, server: SocketAddr) {
        let mut last = self.last.lock();
        last.insert(datacenter.to_owned(), server);
    }

    /// The datacenters, sorted by distance.
    pub(crate) fn datacenters(&self, own: &str, id: Uuid) -> Vec<Datacenter> {
        let from = self.gossip.coordinate();
        let mut coordinates = BTreeMap::clone(&self.gossip.peer_coordinates());
        coordinates.insert(id, from);
        self.routing_table().by_distance(own, &from, &coordinates)
    }
}

fn settings(config: &Config, lan: &agent_gossip::Settings) -> Option<agent_gossip::Settings> {
    let tags = &lan.tags;
    let bind = config.wan_bind()?;
    let advertise = config.wan_advertise()?;
    let times = config.wan.gossip;
    // Tags that concern Raft stay within the datacenter.
    let local = ["raft_id", "cluster", "bootstrap", "expect"];
    let cluster = tags.get(CLUSTER).map(|id| (MEMBER_OF, id));
    let tags = tags.iter().filter(|(name, _)| !local.contains(name));
    let name = wan_name(&config.node_name, &config.datacenter);
    let snapshot = config.data_dir.join("serf/remote.snapshot");
    Some(agent_gossip::Settings {
        advertise,
        tags: tags.chain(cluster).collect(),
        rejoin_after_leave: config.rejoin_after_leave,
        probe_interval: times.probe_interval,
        probe_timeout: times.probe_timeout,
        suspicion_mult: times.suspicion_mult,
        gossip_interval: times.gossip_interval,
        reconnect_timeout: config.wan.reconnect_timeout,
        allowed_cidrs: config.wan.allowed_cidrs.clone(),
        // The servers of this datacenter are in both pools, so one list admits them to both.
        trusted_networks: [&lan.allowed_cidrs[..], &lan.trusted_networks[..]].concat(),
        certificates: lan.certificates.clone(),
        coordinates: !config.disable_coordinates,
        encryption: Some(crate::start::encryption(config, "remote.keyring")),
        ..agent_gossip::Settings::wan(name, lan.id, bind, snapshot)
    })
}

impl Membership {
    fn wan(&self) -> Result<&Wan, &'static str> {
        match &self.wan {
            Some(wan) => Ok(wan),
            None if self.config.server => Err(WAN_DISABLED),
            None => Err(NOT_A_SERVER),
        }
    }

    /// The members of the WAN pool, sorted by name; none if this agent is not in it.
    pub(crate) fn wan_members(&self) -> Vec<Arc<Member>> {
        self.wan()
            .map_or_else(|_| Vec::new(), |wan| wan.gossip.members())
    }

    /// The name of the primary datacenter. On a client, the setting that the servers announce takes precedence. A client gets
    /// `None` while it knows no live server.
    pub fn announced_primary(&self) -> Option<String> {
        let configured = || self.config.primary_datacenter.clone();
        if self.config.server {
            return Some(configured());
        }
        let servers = self.servers();
        let mut alive = servers
            .iter()
            .filter(|server| server.status == Status::Alive)
            .peekable();
        alive.peek()?;

        // Only the servers of a secondary datacenter have the tag.
        let announced = alive.find_map(|server| server.tags.get(PRIMARY_DATACENTER));
        Some(announced.map_or_else(configured, str::to_owned))
    }

    /// Joins the WAN pool through a server at `address`, and returns the number of servers contacted.
    ///
    /// # Errors
    /// If no server answers, or this agent is not in the WAN pool.
    pub async fn join_wan(&self, address: &str) -> Result<usize, JoinError> {
        let port = self.config.ports.serf_wan.unwrap_or_default();
        match self.wan() {
            Ok(wan) => wan.gossip.join(address, port).await,
            Err(why) => Err(JoinError::NoPool(why)),
        }
    }

    /// As [`Self::force_leave`], in the WAN pool; `name` is `NODE.DATACENTER`.
    ///
    /// # Errors
    /// If there is no such member, or this agent is not in the WAN pool.
    pub async fn force_leave_wan(&self, name: &str, prune: bool) -> Result<(), Error> {
        let wan = self.wan().map_err(|why| Error::Refused(why.to_owned()))?;
        tracing::info!(target: "consul", "Force leaving node: node={name}");
        let found = wan.gossip.force_leave(name, prune).await;
        found.map_err(|_| Error::NoSuchMember(name.to_owned()))
    }

    /// Describes the local datacenter, using its servers' LAN coordinates. Used by servers that have no WAN pool.
    pub(crate) fn single_datacenter(&self, store: &Store) -> Datacenter {
        let coordinate_of = |name: &str| {
            let rows = store.read(&queries::node_coordinate(name.to_owned()));
            rows.first().map(|row| row.place).unwrap_or_default()
        };
        let members = self.servers();
        let servers = members
            .iter()
            .filter(|member| member.status == Status::Alive && server_addr(member).is_some());
        Datacenter {
            name: self.config.datacenter.clone(),
            places: servers
                .map(|member| (member.name.clone(), coordinate_of(&member.name)))
                .collect(),
        }
    }

    /// Number of datacenters that this server knows.
    pub(crate) fn known_datacenters(&self) -> usize {
        self.wan.as_ref().map_or(1, |wan| wan.routing_table().len())
    }

    /// Whenever a server of this datacenter is missing from the WAN pool, joins it to that pool (Consul's flood join).
    pub(crate) async fn flood_join(self: Arc<Self>) {
        let Some(wan) = &self.wan else {
            return;
        };
        let mut lan_changes = self.lan.watch_servers();
        let mut wan_changes = wan.gossip.watch();
        let mut tried: Vec<(String, SocketAddr)> = Vec::new();
        loop {
            lan_changes.mark_unchanged();
            wan_changes.mark_unchanged();
            let lan = self.servers();
            let missing = routing_table::missing_from_wan(
                &lan,
                &wan.gossip.members(),
                &self.config.datacenter,
            );
            let fresh = missing.iter().filter(|server| !tried.contains(server));
            // Join concurrently, so that an unresponsive server does not delay the others.
            let attempts = fresh.map(|(name, address)| async move {
                if let Err(error) = wan.gossip.join(&address.to_string(), address.port()).await {
                    // Debug level: the port may be blocked on purpose.
                    tracing::debug!(target: "consul", "Failed to flood-join server at address: server={name} address={address} error={error}");
                }
            });
            join_all(attempts).await;
            // Servers that cannot be joined are tried again after the interval, not whenever another member changes.
            tried = missing;
            tokio::select! {
                Ok(()) = lan_changes.changed() => {}
                Ok(()) = wan_changes.changed() => {}
                () = tokio::time::sleep(FLOOD_INTERVAL) => tried.clear(),
            }
        }
    }
}
