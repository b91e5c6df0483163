//! Collects this agent's observations of the cluster, which are the input of the diagnosis.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use uuid::Uuid;

use crate::membership::visible::{node_in_wan, redacted};
use crate::membership::wan::PRIMARY_DATACENTER;
use crate::{
    Cause, Consistency, Error, KnownAddress, Node, Obstacle, RaftServer, ReadOptions, Server,
    Strangers, UnreachableDatacenter,
};
use agent_acl::Permissions;
use agent_ca::user_provided_validity;
use agent_client::tls::pem::Validity;
use agent_env::PendingCall;
use agent_gossip::{Member, Status};
use agent_leader::all_servers_support;
use agent_leader::autopilot::ClusterHealth;
use agent_leader::peers::server_addr;
use agent_local::SyncReport;
use agent_rpc::{ProxyStatus, ReplicationProblems, ServerStatus, StateUsage, call};
use agent_state::queries::{self, FromAnswer, TypedQuery};
use agent_state::{CaRoot, Check, HistoryEntry};
use agent_takeover as takeover;
use agent_tls::expiry::CertificateFile;
use agent_types::access::Access;
use agent_types::alarm::Alarm;
use agent_types::diagnosis::CatalogHealth;

/// Timeout of each request to other servers. Equal to the polling interval of the overview page.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// An agent's observations of the cluster. A field is empty if no server provided it.
#[derive(Debug, Clone, Default)]
pub struct ClusterObservations {
    /// Name of this agent; empty if the observations are about another datacenter.
    pub node: String,
    /// Process ID of the agent that `node` names.
    pub process_id: u32,
    /// Datacenter of this agent; empty if the observations are about another datacenter.
    pub datacenter: String,
    /// `NAMESPACE/NAME` of the ConsulCluster that this agent is a pod of.
    pub owner: Option<String>,
    /// The primary datacenter, if this agent is in another one.
    pub primary: Option<String>,
    /// Whether this agent has ACLs enabled.
    pub has_acls: bool,
    /// Who can join this agent and who can write; `None` if the observations are about another datacenter.
    pub access: Option<Access>,
    /// The recent refusals of public addresses, by this agent and of this agent.
    pub strangers: Strangers,
    /// The status reported by each server that responds. Collected only if there is no leader.
    pub statuses: Vec<ServerStatus>,
    /// The servers that may be running although they are not in this agent's gossip pool: either a server with data answers at
    /// the address, or the port accepts connections. Collected only if there is no leader.
    pub unjoined: Vec<KnownAddress>,
    /// The last known gossip addresses of servers, by node ID. Collected only if there is no leader.
    pub remembered_addresses: BTreeMap<Uuid, SocketAddr>,
    /// The node IDs of the outgoing and the incoming voters, if this server has a joint configuration. Collected only if there is
    /// no leader.
    pub joint_voters: Option<[Vec<Uuid>; 2]>,
    /// The health of the catalog, from any server.
    pub catalog: Option<CatalogHealth>,
    /// The critical checks that the caller may read. Collected only if there are no more critical nodes than failed servers.
    pub critical_checks: Vec<Arc<Check>>,
    /// The proxies and gateways, from any server.
    pub proxies: Vec<ProxyStatus>,
    /// The size of the state, from the leader.
    pub state_usage: Option<StateUsage>,
    /// Id of the cluster.
    pub cluster_id: Option<Uuid>,
    /// Health of the servers; `None` without a leader.
    pub health: Option<ClusterHealth>,
    /// Time for which a learner must be healthy before it is promoted; `None` if there is no learner, or no answer.
    pub stabilization_time: Option<Duration>,
    /// This server's Raft configuration or, on a client, that of any server.
    pub configuration: Vec<RaftServer>,
    /// Servers that cannot join, because their name is in use.
    pub refused_servers: Vec<Arc<Member>>,
    /// The gossip members of the datacenter.
    pub members: Vec<Arc<Member>>,
    /// The nodes that were imported from Consul in a takeover, and that their agents have not updated since.
    pub awaited: Vec<Arc<agent_state::Node>>,
    /// Name of Consul's leader, while this server waits for that leader's data in a takeover.
    pub awaited_leader: Option<String>,
    /// The addresses from which Consul agents try to join this agent.
    pub consul_agents: Vec<std::net::IpAddr>,
    /// The history of the servers, oldest entry first.
    pub history: Vec<Arc<HistoryEntry>>,
    /// The root certificates of the service mesh, newest first.
    pub roots: Vec<Arc<CaRoot>>,
    /// Validity of the root certificate in this agent's configuration, while the mesh has no CA.
    pub pending_root: Option<Validity>,
    /// The files with the certificates that this agent presents.
    pub certificates: Vec<CertificateFile>,
    /// Validity period of this agent's certificate from `auto_encrypt`.
    pub automatic_certificate: Option<Validity>,
    /// Why this server's log cannot grow, if it cannot.
    pub shortage: Option<agent_env::ShortageError>,
    /// The state of this server's Raft files.
    pub files: agent_raft::FileState,
    /// The pending disk call, if this agent's disk is stalled.
    pub disk_stall: Option<PendingCall>,
    /// The tasks that this agent's watchdog has found stuck.
    pub stuck: Option<String>,
    /// Errors in syncing this agent's services and checks to the catalog.
    pub sync: SyncReport,
    /// The error in persisting services and checks to the data directory, if any.
    pub store_error: Option<String>,
    /// The files of services and checks that this agent could not load.
    pub damaged_files: Vec<std::path::PathBuf>,
    /// This agent's alarms.
    pub alarms: Vec<(Alarm, Cause)>,
    /// The datacenters in which this server knows no live server.
    pub unreachable: Vec<UnreachableDatacenter>,
    /// Problems in replicating from the primary datacenter, as reported by the leader.
    pub replication: ReplicationProblems,
    /// Why this server cannot take part in an election.
    pub obstacle: Option<Obstacle>,
}

impl Node {
    /// Collects what this agent knows about the cluster. Does not wait for a leader.
    ///
    /// # Errors
    /// If the caller lacks the permission, or the request is for another datacenter and none of its servers can be reached.
    pub async fn observe_cluster(
        &self,
        permissions: &Permissions,
    ) -> Result<ClusterObservations, Error> {
        // Bypass rate limits, because the overview is needed most when a limit is exceeded.
        let node = self.clone().unlimited();
        let members = node.members_of_datacenter();

        let (health, configuration, cluster_id, history, roots, status, proxies) = tokio::join!(
            node.current_health(),
            node.known_configuration(),
            node.look_up(queries::cluster_id()),
            node.look_up(queries::server_history()),
            node.look_up(queries::ca_roots()),
            node.any_server_status(),
            timeout(ASK_TIMEOUT, node.proxy_status()),
        );

        let lacks_ca = roots.as_ref().is_some_and(|found| found.roots.is_empty());
        let mut observations = ClusterObservations {
            cluster_id: cluster_id.flatten(),
            health: health?,
            catalog: status.and_then(|status| status.catalog),
            proxies: match proxies {
                Ok(Ok(list)) => list.proxies,
                _ => Vec::new(),
            },
            configuration,
            members,
            history: history.unwrap_or_default(),
            roots: roots.map(|found| found.roots).unwrap_or_default(),
            ..ClusterObservations::default()
        };

        observations.critical_checks = node.critical_checks(&observations).await;
        if let Some(health) = &observations.health {
            if health.servers.iter().any(|server| !server.voter)
                && let Some(Some(config)) = node.look_up(queries::autopilot()).await
            {
                observations.stabilization_time = Some(config.server_stabilization_time);
            }
            let usage = timeout(ASK_TIMEOUT, node.state_usage(false)).await;
            observations.state_usage = usage.ok().and_then(Result::ok);
            observations.replication = node.replication_problems(&observations.members).await;
            if let Some(nodes) = node.look_up(takeover::awaited::query()).await {
                observations.awaited = nodes;
            }
        }

        if node.scope.remote_datacenter.is_none() {
            node.add_own_observations(&mut observations).await;
            let config = node.config();
            observations.primary = config
                .is_secondary()
                .then(|| config.primary_datacenter.clone());
            if lacks_ca && config.connect.enabled {
                observations.pending_root = user_provided_validity(&config.connect.ca.settings);
            }
            observations.datacenter.clone_from(&config.datacenter);
            observations.sync = node.visible_sync_report(permissions);
            observations.store_error = node.local().store_error();
            observations.damaged_files = node.local().damaged_files();
            observations.has_acls = node.has_acls();
            observations.access = Some(node.access_settings());
            observations.strangers = node.membership().strangers();
            observations.refused_servers = node.membership().lan.refused_servers();
            observations.consul_agents = node.membership().lan.consul_agents();
            observations.unreachable = node.membership().unreachable_datacenters();
            let tls = node.tls();
            observations.certificates = tls.certificate_files();
            observations.automatic_certificate = tls.automatic_certificate();
            if let Some(server) = &node.inner.server {
                let space = server.consensus.disk_space();
                observations.shortage = space.borrow().lacking().cloned();
                observations.files = server.consensus.file_state();
            }
        }

        node.redact_members(&mut observations, permissions).await;
        Ok(observations)
    }

    /// Returns all critical checks, if there are no more critical nodes than failed servers, so that those servers may be the
    /// only cause. Otherwise returns an empty list.
    async fn critical_checks(&self, observed: &ClusterObservations) -> Vec<Arc<Check>> {
        let absent = observed
            .members
            .iter()
            .filter(|member| member.status == Status::Failed && server_addr(member).is_some());
        let critical = observed.catalog.map_or(0, |catalog| catalog.nodes.critical);
        if critical == 0 || critical > absent.count() {
            return Vec::new();
        }
        let query = queries::state_checks("critical".to_owned());
        self.look_up(query).await.unwrap_or_default()
    }

    /// Collects only the observations that explain why this server has no leader. The cost does not grow with the size of the
    /// state or the gossip pool.
    pub(crate) async fn observe_outage(&self, server: &Server) -> ClusterObservations {
        let (configuration, _) = server.configuration();
        let mut observations = ClusterObservations {
            configuration,
            members: self.membership().servers().to_vec(),
            ..ClusterObservations::default()
        };
        self.add_own_observations(&mut observations).await;
        observations
    }

    /// Adds this agent's own status and, without a leader, the status that each server reports.
    async fn add_own_observations(&self, observations: &mut ClusterObservations) {
        if observations.health.is_none() {
            self.ask_all_servers(observations).await;
            observations.remembered_addresses = self.membership().lan.remembered_addresses().await;
            if let Some(server) = self.server() {
                observations.awaited_leader =
                    server.pending_takeover().map(|plan| plan.leader.name);
                observations.joint_voters = joint_voters(&server.consensus.status());
                observations.obstacle = server.leadership_obstacle();
            }
        }

        observations.node.clone_from(&self.config().node_name);
        observations.process_id = self.env().process_id;
        observations.owner = crate::pod::of_process();
        observations.disk_stall = self.env().disk.activity().stall();
        observations.stuck = self.own_health().not_live();
        observations.alarms = self.own_health().alarms_with_causes();
    }

    /// Hides the names of members for which the caller lacks `node:read`. To see the names of the cluster's servers,
    /// `operator:read` is enough.
    async fn redact_members(
        &self,
        observations: &mut ClusterObservations,
        permissions: &Permissions,
    ) {
        let is_remote = self.scope.remote_datacenter.is_some();
        let permissions = if is_remote {
            let resolved = timeout(ASK_TIMEOUT, self.permissions_in_datacenter()).await;
            &resolved
                .ok()
                .and_then(Result::ok)
                .unwrap_or(Permissions::Unresolved)
        } else {
            permissions
        };

        for member in &mut observations.members {
            let is_removed = |health: &ClusterHealth| {
                member.status == Status::Failed
                    && health.servers.iter().all(|server| server.id != member.id)
            };
            if server_addr(member).is_none() || observations.health.as_ref().is_some_and(is_removed)
            {
                let node = if is_remote {
                    node_in_wan(member)
                } else {
                    &member.name
                };
                *member = redacted(member, node, permissions);
            }
        }
    }

    /// Whether all live servers of this handle's datacenter announce a feature by its gossip tag.
    pub fn servers_support(&self, tag: &str) -> bool {
        match self.scope.remote_datacenter {
            None => all_servers_support(&self.membership().servers(), tag),
            Some(_) => all_servers_support(&self.members_of_datacenter(), tag),
        }
    }

    /// The gossip members of this handle's datacenter. For a remote datacenter, only the servers are known.
    fn members_of_datacenter(&self) -> Vec<Arc<Member>> {
        let Some(datacenter) = &self.scope.remote_datacenter else {
            return self.members();
        };
        let mut members = self.membership().wan_members();
        members.retain(|member| member.tags.get("dc") == Some(&**datacenter));
        members
    }

    /// Returns the health of the servers if there is a leader now. Unlike [`Node::health`], this does not wait for a leader.
    async fn current_health(&self) -> Result<Option<ClusterHealth>, Error> {
        let health = async {
            match self.route().leader_address().await {
                Ok(Some(_)) => self.health().await.map(Some),
                Err(error) if self.scope.remote_datacenter.is_some() => Err(error),
                // The diagnosis explains why no server of this datacenter responds.
                Ok(None) | Err(_) => Ok(None),
            }
        };
        match timeout(ASK_TIMEOUT, health).await {
            Err(_) | Ok(Err(Error::NoLeader | Error::NoServers | Error::Unknown(_))) => Ok(None),
            Ok(found) => found,
        }
    }

    /// Asks the leader for replication problems, if `members` form a secondary datacenter.
    async fn replication_problems(&self, members: &[Arc<Member>]) -> ReplicationProblems {
        let is_secondary = members
            .iter()
            .any(|member| member.tags.contains_key(PRIMARY_DATACENTER));
        if is_secondary
            && let Ok(Ok(found)) =
                timeout(ASK_TIMEOUT, self.route().call(call::ReplicationProblems)).await
        {
            return found;
        }
        ReplicationProblems::new()
    }

    /// Reads the Raft configuration. Works without a leader.
    async fn known_configuration(&self) -> Vec<RaftServer> {
        match timeout(ASK_TIMEOUT, self.route().raft_configuration(true)).await {
            Ok(Ok((servers, _))) => servers,
            _ => Vec::new(),
        }
    }

    /// Answers a query from this server's local state, however stale it is. Falls back to a stale read on any server.
    async fn look_up<T: FromAnswer>(&self, query: TypedQuery<T>) -> Option<T> {
        if let (Some(server), None) = (&self.inner.server, &self.scope.remote_datacenter) {
            let query = query.query();
            let found = server.found(&self.scope.caller, query, Duration::ZERO);
            return T::from_answer(found.ok()?.reply(query).await.answer);
        }
        let options = ReadOptions {
            consistency: Consistency::Stale,
            ..ReadOptions::default()
        };
        let reply = timeout(ASK_TIMEOUT, self.read(query, options)).await;
        Some(reply.ok()?.ok()?.answer)
    }
}

/// The node IDs of the two sets of voters in a joint configuration.
fn joint_voters(status: &agent_raft::Status) -> Option<[Vec<Uuid>; 2]> {
    let sets = status.joint_voters.as_ref()?;
    Some(sets.each_ref().map(|voters| {
        let peers = voters.iter().filter_map(|id| status.peers.get(id));
        peers.map(|peer| peer.node_id).collect()
    }))
}
