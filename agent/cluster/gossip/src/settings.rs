//! Settings of a gossip pool.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent_types::cidr::{self, IpNet};
use uuid::Uuid;

use super::encryption::Encryption;
use super::identity::Identity;
use super::refusal::Refusal;
use super::{Certificates, Member, Status, Tags};

/// Default of [`Settings::events`].
const EVENTS: usize = 1024;
/// Default of [`Settings::large_pool`].
const LARGE_POOL: usize = 256;
/// Name of the WAN pool, which takes the place of a datacenter's name. No datacenter can have it.
pub(super) const ALL_DATACENTERS: &str = ".wan";

/// Settings of a gossip pool.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Node name.
    pub name: String,
    /// Consul node id.
    pub id: Uuid,
    /// Name of the pool: the datacenter, or the WAN pool's ([`Settings::wan`]). Members of other pools are refused.
    pub pool: String,
    /// Address to listen on; UDP and TCP use the same port.
    pub bind: SocketAddr,
    /// Address that other members send to.
    pub advertise: SocketAddr,
    /// Initial tags of this node.
    pub tags: Tags,
    /// File that keeps members and generation across restarts (`DATA/serf/local.snapshot`).
    pub snapshot: PathBuf,
    /// Whether known members are contacted at start even after a graceful leave.
    pub rejoin_after_leave: bool,
    /// Time between probes of a random member. LAN: 1 s.
    pub probe_interval: Duration,
    /// Time limit of a direct probe, after which indirect ones are sent. Shorter than `probe_interval`. LAN: 500 ms.
    pub probe_timeout: Duration,
    /// Multiplied by `log(members)` and `probe_interval`: time until a suspect is considered failed. LAN: 4.
    pub suspicion_mult: u32,
    /// Time between gossip rounds. LAN: 200 ms.
    pub gossip_interval: Duration,
    /// Time between comparisons of the state with a random member; longer in large pools. LAN: 30 s.
    pub push_pull_interval: Duration,
    /// How long a failed or left member stays in the member list. 72 h.
    pub reconnect_timeout: Duration,
    /// Number of members above which a pool counts as large. A large pool never sends or stores its whole member list in one
    /// piece.
    pub large_pool: usize,
    /// Whether network coordinates are computed from round-trip times and sent with responses to probes.
    pub coordinates: bool,
    /// Whether the coordinates of other members are kept.
    pub track_coordinates: bool,
    /// Number of events that a slow reader may lag behind before it loses some and must read the member list again. Memory for
    /// them is allocated in advance.
    pub events: usize,
    /// Encryption settings; `None` disables encryption.
    pub encryption: Option<Encryption>,
    /// Networks in which other members must be. If empty, a pool with a key or certificates allows all addresses, and any other
    /// pool only private ones.
    pub allowed_cidrs: Vec<IpNet>,
    /// Networks that count as private although their addresses are public.
    pub trusted_networks: Vec<IpNet>,
    /// The certificates with which agents at public addresses authenticate if they have no gossip key.
    pub certificates: Option<Arc<dyn Certificates>>,
}

impl Settings {
    /// Consul's LAN parameters, for a node without tags in datacenter `dc1`.
    pub fn lan(name: String, id: Uuid, bind: SocketAddr, snapshot: PathBuf) -> Self {
        Self {
            name,
            id,
            pool: "dc1".to_owned(),
            bind,
            advertise: bind,
            tags: Tags::new(),
            snapshot,
            rejoin_after_leave: false,
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            suspicion_mult: 4,
            gossip_interval: Duration::from_millis(200),
            push_pull_interval: Duration::from_secs(30),
            reconnect_timeout: Duration::from_secs(72 * 60 * 60),
            large_pool: LARGE_POOL,
            coordinates: true,
            track_coordinates: false,
            events: EVENTS,
            encryption: None,
            allowed_cidrs: Vec::new(),
            trusted_networks: Vec::new(),
            certificates: None,
        }
    }

    /// Maximum number of entries in one page of a comparison: 1,024 by default, or a quarter of a megabyte.
    pub(crate) fn page_size(&self) -> usize {
        self.large_pool * 4
    }

    /// Number of random members that a node is told about when it joins a large pool: 32 by default.
    pub(crate) fn sample_size(&self) -> usize {
        self.large_pool.div_ceil(8)
    }

    /// Minimum number of dead members that are remembered in addition to the pool's peak size: 4,096 by default.
    pub(crate) fn spare_entries(&self) -> usize {
        self.large_pool * 16
    }

    /// Whether the members of this running pool can authenticate, by a gossip key or by certificates.
    pub fn has_secret(&self) -> bool {
        self.encryption.is_some() || self.verified_certificates().is_some()
    }

    /// The certificates, if the current TLS settings verify them.
    pub(crate) fn verified_certificates(&self) -> Option<&dyn Certificates> {
        let certificates = self.certificates.as_deref();
        certificates.filter(|certificates| certificates.are_verified())
    }

    /// Whether an agent at this address needs no secret.
    pub(crate) fn trusts(&self, ip: IpAddr) -> bool {
        let mut networks = self.allowed_cidrs.iter().chain(&self.trusted_networks);
        cidr::is_private(ip)
            || ip == self.advertise.ip()
            || ip == self.bind.ip()
            || networks.any(|network| cidr::contains(network, ip))
    }

    /// Whether a member may have this address.
    pub(crate) fn allows(&self, address: SocketAddr) -> bool {
        let networks = &self.allowed_cidrs;
        if networks.is_empty() {
            return self.trusts(address.ip()) || self.has_secret();
        }
        address == self.advertise
            || networks
                .iter()
                .any(|network| cidr::contains(network, address.ip()))
    }

    /// Checks that a member may have this address.
    pub(crate) fn check_address(&self, address: SocketAddr) -> Result<(), Refusal> {
        if self.allows(address) {
            return Ok(());
        }
        if self.allowed_cidrs.is_empty() {
            return Err(Refusal::Stranger(address.ip()));
        }
        let pool = if self.pool == ALL_DATACENTERS {
            "wan"
        } else {
            "lan"
        };
        Err(Refusal::AddressNotAllowed {
            address,
            pool,
            own_name: self.name.clone(),
        })
    }

    /// This node in `generation`.
    pub(crate) fn identity(&self, generation: u64) -> Identity {
        Identity::new(self.id, &self.name, self.advertise, generation)
    }

    /// This node as a living member in `generation`.
    pub(crate) fn member(&self, generation: u64) -> Member {
        Member {
            name: self.name.clone(),
            id: self.id,
            addr: self.advertise,
            generation,
            status: Status::Alive,
            tags: self.tags.clone(),
        }
    }

    /// Consul's parameters for the WAN pool of all servers; `name` is `NODE.DATACENTER`.
    pub fn wan(name: String, id: Uuid, bind: SocketAddr, snapshot: PathBuf) -> Self {
        Self {
            pool: ALL_DATACENTERS.to_owned(),
            probe_interval: Duration::from_secs(5),
            probe_timeout: Duration::from_secs(3),
            suspicion_mult: 6,
            gossip_interval: Duration::from_millis(500),
            track_coordinates: true,
            // Use a minimal buffer, because nothing reads the events of the WAN pool.
            events: 1,
            ..Self::lan(name, id, bind, snapshot)
        }
    }
}
