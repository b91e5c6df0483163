//! Keeps agents at public addresses out unless they have a secret of the cluster, and reports the refusals on both sides.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, join_all};

use super::affiliation::remote_server_at;
use crate::{Membership, Node};
use agent_acl::DefaultPolicy;
use agent_env::BoxStream;
use agent_gossip::{Certificates, Gossip};
use agent_leader::peers::server_addr;
use agent_tls::{Peer, Tls};
use agent_types::ReportedErrors;
use agent_types::access::{Access, Acls, KeyUse, STRANGER_REMEDY};

/// Delay before a refusal is logged. An agent that has a secret proves it within this time, so its refusal is not logged.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// The agents with which this agent has recently failed to communicate because one of the two has a public address.
#[derive(Debug, Clone, Default)]
pub struct Strangers {
    /// The addresses that this agent refuses.
    pub refused: BTreeSet<IpAddr>,
    /// The addresses of the agents that refuse this one.
    pub refused_by: BTreeSet<IpAddr>,
}

/// The agent's certificates for server RPC, as gossip uses them. The reference is weak, because [`Tls`] holds the gossip pools.
#[derive(Debug)]
pub(crate) struct RpcCertificates(pub(crate) Weak<Tls>);

impl RpcCertificates {
    fn tls(&self) -> io::Result<Arc<Tls>> {
        let tls = self.0.upgrade();
        tls.ok_or_else(|| io::Error::other("the agent has stopped"))
    }
}

impl Certificates for RpcCertificates {
    fn are_verified(&self) -> bool {
        self.0.upgrade().is_some_and(|tls| tls.verifies_agents())
    }

    fn present(&self, stream: BoxStream) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move { self.tls()?.secure_to_agent(stream).await }.boxed()
    }

    fn verify(&self, stream: BoxStream) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move {
            match self.tls()?.accept_rpc(stream).await? {
                (stream, Peer::Client | Peer::Server) => Ok(stream),
                (_, Peer::Unidentified | Peer::Applicant) => {
                    Err(io::Error::other("the agent has no certificate"))
                }
            }
        }
        .boxed()
    }
}

impl Membership {
    fn gossip_pools(&self) -> impl Iterator<Item = &Gossip> {
        std::iter::once(&self.lan).chain(self.wan.as_ref().map(|wan| &wan.gossip))
    }

    /// Whether a gossip pool vouches for a connection from `source` to the server port.
    pub(crate) fn admits(&self, source: IpAddr) -> bool {
        self.gossip_pools().any(|pool| pool.admits(source))
    }

    /// The recent refusals on all ports, without those of addresses that have been admitted since.
    pub(crate) fn strangers(&self) -> Strangers {
        let mut refused = self.server_port.refused();
        refused.retain(|address| !self.admits(*address));
        let mut refused_by = self.server_port.refused_by();
        for pool in self.gossip_pools() {
            let addresses = pool.refusals().refused().into_iter();
            refused.extend(addresses.filter(|address| !pool.admits(*address)));
            refused_by.extend(pool.refusals().refused_by());
        }
        Strangers {
            refused: refused.into_iter().collect(),
            refused_by: refused_by.iter().map(SocketAddr::ip).collect(),
        }
    }

    /// Proves the gossip key to the servers that refuse this agent, and logs each remaining refusal once per address.
    pub(crate) async fn follow_refusals(self: Arc<Self>) {
        let reported = ReportedErrors::default();
        let wan = self.wan.as_ref().map_or(&self.lan, |wan| &wan.gossip);
        loop {
            tokio::select! {
                biased;
                () = self.server_port.added() => {}
                () = self.lan.refusals().added() => {}
                () = wan.refusals().added() => {}
            }
            let servers = self.server_port.refused_by().into_iter();
            join_all(servers.map(|server| self.prove_key(server))).await;
            tokio::time::sleep(REPORT_DELAY).await;

            let strangers = self.strangers();
            for address in strangers.refused {
                if reported.is_new(address, "refused") {
                    tracing::warn!(target: "agent", "refused an unauthenticated agent at the public address {address}. If it belongs to this cluster, {STRANGER_REMEDY}");
                }
            }
            for address in strangers.refused_by {
                if reported.is_new(address, "refused by") {
                    tracing::warn!(target: "agent", "the agent at {address} refuses this agent, which is unauthenticated and has a public address: {STRANGER_REMEDY}");
                }
            }
        }
    }

    /// Proves the gossip key to the server with this server address. A server refuses an agent that has the key if it does not
    /// list that agent yet, or if NAT changes the agent's address.
    async fn prove_key(&self, address: SocketAddr) {
        let servers = self.servers();
        let local = servers
            .iter()
            .find(|server| server_addr(server) == Some(address));
        let is_proved = match (local, &self.wan) {
            (Some(server), _) => self.lan.prove_key(server).await,
            (None, Some(wan)) => match remote_server_at(&self.lan, &wan.gossip, address) {
                Some(server) => wan.gossip.prove_key(&server).await,
                None => false,
            },
            (None, None) => false,
        };
        if is_proved {
            self.server_port.end_refused_by(address);
        }
    }
}

impl Node {
    /// The settings of this agent that decide who can join it and who can write.
    pub(crate) fn access_settings(&self) -> Access {
        let lan = &self.membership().lan;
        let settings = lan.settings();
        let allowed = settings.allowed_cidrs.iter();
        let trusted = settings.trusted_networks.iter();
        let wan = self.membership().wan.as_ref().map(|wan| &wan.gossip);
        let open_wan = wan.filter(|wan| wan.key_use() != KeyUse::Required);
        let open_wan = open_wan
            .into_iter()
            .flat_map(|wan| &wan.settings().allowed_cidrs);
        Access {
            gossip_key: lan.key_use(),
            certificates: self.tls().verifies_agents(),
            allowed_cidrs: allowed.map(ToString::to_string).collect(),
            trusted_networks: trusted.map(ToString::to_string).collect(),
            open_wan_cidrs: open_wan.map(ToString::to_string).collect(),
            acls: match self.inner.resolver.policy.get() {
                None => Acls::Disabled,
                Some(DefaultPolicy::Allow) => Acls::Allow,
                Some(DefaultPolicy::Deny) => Acls::Deny,
            },
        }
    }
}
