//! The status that each server can report without a leader: its last log entry, and the catalog health in its local state.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};
use uuid::Uuid;

use super::observations::ASK_TIMEOUT;
use crate::{Caller, ClusterObservations, Error, Node, RaftServer, Server};
use agent_acl::{Access, Resource};
use agent_gossip::{Member, Status};
use agent_leader::peers::server_addr;
use agent_rpc::{Request, ServerStatus, call};
use agent_state::Query;
use agent_types::diagnosis::CatalogHealth;

/// Connect timeout after which an address counts as unreachable. The same as for RPC requests.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A server and the address of its server port, from gossip or from the Raft configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownAddress {
    /// Node ID.
    pub id: Uuid,
    /// Node name.
    pub name: String,
    /// Address of the server port.
    pub address: SocketAddr,
}

/// The result of a status request to a server's address.
enum Reply {
    /// A server of this cluster, or one without data, responded. It may be a replacement of the expected server.
    Status(ServerStatus),
    /// The port accepts connections, but gives no status. The server may be starting or frozen, or have other TLS settings.
    Unidentified,
    /// There is no evidence that a server of this cluster runs at the address.
    None,
}

impl KnownAddress {
    fn of_member(member: &Member) -> Option<Self> {
        Some(Self {
            id: member.id,
            name: member.name.clone(),
            address: server_addr(member)?,
        })
    }

    fn of_peer(peer: &RaftServer) -> Self {
        Self {
            id: peer.id,
            name: peer.node.clone(),
            address: peer.address,
        }
    }
}

impl Node {
    /// Returns the status of one server in this handle's datacenter, preferably of this server.
    pub(crate) async fn server_status(&self, catalog: bool) -> Result<ServerStatus, Error> {
        let route = self.route();
        let Some(server) = route.local_server() else {
            return route.call(call::Status { catalog }).await;
        };

        let raft = server.consensus.status();
        Ok(ServerStatus {
            id: self.membership().id,
            has_leader: server.consensus.has_active_leader(),
            last_term: raft.log_term,
            last_index: raft.last_index,
            catalog: if catalog {
                Some(server.catalog_health(&self.scope.caller).await?)
            } else {
                None
            },
        })
    }

    /// As [`Node::server_status`] with the catalog's health; `None` if no server responds in time.
    pub(crate) async fn any_server_status(&self) -> Option<ServerStatus> {
        let status = timeout_at(Instant::now() + ASK_TIMEOUT, self.server_status(true)).await;
        status.ok()?.ok()
    }

    /// Requests the status of every server in the member list or the Raft configuration, and adds the responses to `observed`.
    ///
    /// Gossip may be wrong about a failure, and after a leave it knows no server at all. In either case, a recovery must not
    /// exclude a server that responds.
    pub(crate) async fn ask_all_servers(&self, observed: &mut ClusterObservations) {
        let listed = observed
            .members
            .iter()
            .filter(|member| member.status != Status::Left);
        let listed: Vec<KnownAddress> = listed
            .filter_map(|member| KnownAddress::of_member(member))
            .collect();
        let mut asked = listed.clone();
        for peer in observed.configuration.iter().map(KnownAddress::of_peer) {
            let is_new = asked.iter().all(|server| server.address != peer.address);
            if is_new && !self.membership().is_in_other_datacenter(peer.address) {
                asked.push(peer);
            }
        }

        let replies = join_all(asked.iter().map(|server| self.ask_server(server, &listed))).await;
        for (server, reply) in asked.into_iter().zip(replies) {
            let is_unjoined = match reply {
                Reply::Status(status) => {
                    observed.statuses.push(status);
                    status.last_index > 0 && listed.iter().all(|member| member.id != status.id)
                }
                Reply::Unidentified => {
                    let is_alive = |member: &Arc<Member>| {
                        member.status == Status::Alive
                            && server_addr(member) == Some(server.address)
                    };
                    !observed.members.iter().any(is_alive)
                }
                Reply::None => false,
            };
            if is_unjoined {
                observed.unjoined.push(server);
            }
        }
    }

    /// Requests the status from one address. `listed` are the servers in the gossip member list.
    async fn ask_server(&self, server: &KnownAddress, listed: &[KnownAddress]) -> Reply {
        if server.id == self.membership().id && self.is_server() {
            let status = self.server_status(false).await;
            return status.map_or(Reply::None, Reply::Status);
        }

        let request = call::Status { catalog: false };
        let asked = self
            .route()
            .call_directly(server.address, request, ASK_TIMEOUT);
        let is_listening = timeout(CONNECT_TIMEOUT, self.env().net.is_listening(server.address));
        let (response, is_listening) = tokio::join!(biased; asked, is_listening);

        let is_absent = match response {
            Ok(Ok(status)) => return Reply::Status(status),
            Ok(Err(_)) => false,
            // A hung machine's kernel still accepts connections, so a timeout does not show that the server runs. If gossip lists
            // the server, rely on its gossip status instead.
            Err(error) if error.is_timeout() => listed.iter().any(|member| member.id == server.id),
            Err(error) => error.is_other_cluster(),
        };
        if is_absent || is_listening != Ok(true) {
            Reply::None
        } else {
            Reply::Unidentified
        }
    }
}

impl Server {
    async fn catalog_health(&self, caller: &Caller) -> Result<CatalogHealth, Error> {
        self.check_request(caller, &Request::Status { catalog: true })?;
        let store = self.shared.load();
        let permissions = self.permissions(&store, caller)?;
        let sees_all = permissions.sees_catalog();
        if store.is_large(&Query::NodeInfos { node: None }) {
            agent_env::move_to_pool().await;
        }
        let sees = |resource: Resource, name: &str| {
            sees_all || permissions.may(resource, name, Access::Read)
        };
        let (services, nodes) = store
            .health_counts(&|name| sees(Resource::Service, name), &|name| {
                sees(Resource::Node, name)
            });
        Ok(CatalogHealth {
            services,
            nodes,
            stale: !self.consensus.has_active_leader(),
            filtered_by_acls: !sees_all,
        })
    }
}
