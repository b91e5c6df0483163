//! Probes nodes outside the member list, to find out which node is at a join address, or whether all servers of a client are
//! lost.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use futures::StreamExt as _;
use futures::future::join_all;
use uuid::Uuid;

use super::affiliation::{CLUSTER, cluster_of, is_server};
use super::driver::Command;
use super::events::is_active;
use super::holder::{Occupant, Prober};
use super::{Gossip, JoinError, KnownServer, Member, REJOIN_LIMIT, REJOIN_PARALLEL};

/// Maximum number of remembered clients that are asked about servers that have moved.
const WITNESSES_MAX: usize = 16;

impl Gossip {
    /// The servers that this node remembers, including those that are no longer in the member list.
    pub async fn known_servers(&self) -> Vec<KnownServer> {
        let known = self.ask(|reply| Command::KnownServers { reply }).await;
        known
            .into_iter()
            .flatten()
            .map(|(_, server)| server)
            .collect()
    }

    /// The gossip addresses of the remembered servers by node ID, including the servers that this node knew before it left.
    pub async fn remembered_addresses(&self) -> BTreeMap<Uuid, SocketAddr> {
        let addresses = self.ask(|reply| Command::RememberedAddresses { reply });
        addresses.await.unwrap_or_default()
    }

    /// The nodes at `address` that are not living members, each with the address at which it has answered. Changes
    /// nothing on either side, and sends nothing to the addresses of living members.
    pub async fn find_outsiders(
        &self,
        address: &str,
        default_port: u16,
    ) -> Vec<(SocketAddr, Member)> {
        let members = &self.member_list();
        let is_listed = |address: SocketAddr| {
            // Check the servers first, because join addresses mostly belong to servers.
            let mut all = members.servers().iter().chain(members.iter());
            all.any(|member| member.addr == address && is_active(member.status))
        };
        let addresses = self.resolve(address, default_port).await;
        let others = addresses.into_iter().flatten();
        let others = others.filter(|address| !is_listed(*address));
        let found = others.map(|address| async move {
            let is_living = |id| {
                members
                    .get(id)
                    .is_some_and(|member| is_active(member.status))
            };
            match self.occupant(address).await {
                Occupant::Node(node) if !is_living(node.id) => Some((address, node)),
                _ => None,
            }
        });
        join_all(found).await.into_iter().flatten().collect()
    }

    /// Retries a client's join that failed with [`JoinError::OtherCluster`], and moves the client if its cluster was restored
    /// there. Any other result is returned unchanged.
    ///
    /// The client first tries every server that it remembers. If all have failed, and the other cluster has restored a snapshot
    /// of the client's cluster, the client moves there. Otherwise the second refusal tells both sides whether the client has
    /// servers. Call this only after all other joins have ended, because they may find a server that has moved.
    ///
    /// # Errors
    /// The join has failed again.
    pub async fn follow_restore(&self, joined: Result<Uuid, JoinError>) -> Result<Uuid, JoinError> {
        let (address, successor) = match joined {
            Err(JoinError::OtherCluster {
                address, successor, ..
            }) if !is_server(&self.settings.tags) => (address, successor),
            other => return other,
        };
        if !self.has_remaining_server().await
            && let Some(cluster) = successor
        {
            self.ask(|reply| Command::MoveTo { cluster, reply }).await;
        }
        self.contact(address, None).await
    }

    /// Whether a server of this node's cluster may still run. Joins the members of that cluster that it finds.
    async fn has_remaining_server(&self) -> bool {
        let listed = self.members();
        let is_serving = |member: &Member| is_active(member.status) && has_data(member);
        if listed.iter().any(|member| is_serving(member)) {
            return true;
        }
        let servers = self.known_servers().await;
        let members = self.ask(|reply| Command::KnownMembers { reply }).await;
        let mut members = members.unwrap_or_default();
        // If no member is known to be a server, any remembered member may be one.
        let are_roles_known = !servers.is_empty();
        if are_roles_known {
            members.retain(|(id, member)| {
                listed.iter().all(|listed| listed.id != *id)
                    && servers.iter().all(|server| server.addr != member.addr)
            });
            members.sort_by_key(|(_, member)| Reverse(member.seen));
            members.truncate(WITNESSES_MAX);
        }
        let servers = servers.iter().map(|server| (server.addr, true));
        let members = members
            .iter()
            .map(|(_, member)| (member.addr, !are_roles_known));
        let addresses: Vec<_> = servers.chain(members).collect();
        futures::stream::iter(addresses)
            .map(|(address, may_be_server)| self.finds_server(address, may_be_server))
            .buffer_unordered(REJOIN_PARALLEL)
            .any(std::future::ready)
            .await
    }

    /// Whether a server of this node's cluster may run at `address`. Joins any member of that cluster there.
    async fn finds_server(&self, address: SocketAddr, may_be_server: bool) -> bool {
        match self.occupant(address).await {
            Occupant::Node(node) if cluster_of(&node.tags) == cluster_of(&self.local().tags) => {
                if let Err(error) = self.contact(address, Some(node.id)).await {
                    tracing::debug!(target: "serf", "cannot rejoin: member={} error={error}", node.name);
                }
                has_data(&node)
            }
            Occupant::Unresponsive if may_be_server => {
                tracing::warn!(target: "serf", "staying in this cluster: its server at {address} accepts connections and does not respond, so it may still run");
                true
            }
            Occupant::Node(_) | Occupant::Unresponsive | Occupant::Nothing => false,
        }
    }

    async fn occupant(&self, address: SocketAddr) -> Occupant {
        if !self.settings.allows(address) {
            return Occupant::Nothing;
        }
        let prober = Prober {
            env: &self.env,
            sealer: self.shared.sealer.as_deref(),
            certificates: self.settings.verified_certificates(),
            pool: &self.settings.pool,
            connect_time: REJOIN_LIMIT,
        };
        prober.occupant(&self.settings.identity(0), address).await
    }
}

/// Whether a member is a server with Raft data.
fn has_data(member: &Member) -> bool {
    member.tags.contains_key(CLUSTER)
}
