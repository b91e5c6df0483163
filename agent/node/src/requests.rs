//! Requests to the cluster that have a typed result. Reads and writes of the state are in `route`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use super::{Error, LeafWatch, Node, PeerRef};
use crate::limits::Operation;
use crate::route::Routed;
use agent_acl::login::{Login, LoginResponse, OidcCallback, OidcMethod, OidcStart};
use agent_acl::replication::ReplicationStatus;
use agent_acl::{Access, Permissions, Resource};
use agent_ca::{SharedLeaf, Update};
use agent_gossip::UserEvent;
use agent_leader::autopilot::ClusterHealth;
use agent_rpc::{ProxyList, StateReport, StateUsage, call};
use agent_state::Session;
use agent_types::coordinate::Coordinate;

/// Timeout for a server of another datacenter to accept an event.
const FIRE_TIMEOUT: Duration = Duration::from_secs(7);

impl Node {
    /// Removes a server, given by address or by id, from the Raft configuration.
    pub async fn remove_peer(&self, peer: PeerRef) -> Result<(), Error> {
        self.route().call(call::RemovePeer { peer }).await
    }

    /// Transfers leadership to `id`, or to the most up-to-date voter.
    pub async fn transfer_leader(&self, id: Option<Uuid>) -> Result<(), Error> {
        self.route().call(call::TransferLeader { to: id }).await
    }

    /// Renews a session's TTL on the leader; `None` if the session does not exist.
    pub async fn renew_session(&self, id: Uuid) -> Result<Option<Arc<Session>>, Error> {
        self.route().call(call::RenewSession { id }).await
    }

    /// Health of the servers, from the leader.
    pub async fn health(&self) -> Result<ClusterHealth, Error> {
        self.route().call(call::Health).await
    }

    /// Asks the leader to compare the state of all servers now.
    pub async fn verify_state(&self) -> Result<StateReport, Error> {
        self.route().call(call::VerifyState).await
    }

    /// Asks all servers to verify and repair their files now.
    pub async fn verify_files(&self) -> Result<agent_rpc::FileReport, Error> {
        self.route().call(call::VerifyFiles).await
    }

    /// The size of the state and its quota, from the leader. The largest prefixes and services are included if `is_detailed` is
    /// set, or the state is near its quota.
    ///
    /// # Errors
    /// Without `operator:read`, or without a leader.
    pub async fn state_usage(&self, is_detailed: bool) -> Result<StateUsage, Error> {
        self.route().call(call::StateUsage { is_detailed }).await
    }

    /// Sends a node's coordinate to the leader, which writes it with the next batch if the catalog has that node.
    ///
    /// # Errors
    /// When there is no leader.
    pub async fn update_coordinate(&self, node: &str, coordinate: Coordinate) -> Result<(), Error> {
        let node = node.to_owned();
        let request = call::UpdateCoordinate { node, coordinate };
        self.route().call(request).await
    }

    /// Changes the configuration of the certificate authority, and its root if the key changes. Returns false if the
    /// configuration has changed since the caller read it.
    ///
    /// # Errors
    /// [`Error::Refused`] if the configuration is invalid. Nothing has changed then.
    pub async fn set_ca_config(&self, update: Update) -> Result<bool, Error> {
        self.route().call(call::SetCa { update }).await
    }

    /// Status of ACL replication, from the leader.
    ///
    /// # Errors
    /// If the leader does not answer.
    pub async fn acl_replication_status(&self) -> Result<ReplicationStatus, Error> {
        self.call_anonymously(call::ReplicationStatus).await
    }

    /// Creates a token for the identity that an auth method verifies. The handle's own token does not matter.
    ///
    /// # Errors
    /// [`Error::Denied`] if the method does not verify the bearer token, or no binding rule applies. Nothing has
    /// changed then.
    pub async fn login(&self, login: Login) -> Result<LoginResponse, Error> {
        self.call_anonymously(call::Login { login }).await
    }

    /// Deletes this handle's token.
    ///
    /// # Errors
    /// [`Error::Denied`] if the token was not created by a login.
    pub async fn logout(&self) -> Result<(), Error> {
        match self.route().call(call::Logout).await {
            Err(Error::BelongsToPrimary(primary)) => {
                let primary = self.for_datacenter(&primary).without_rate_limits();
                primary.route().call(call::Logout).await?;
            }
            result => result?,
        }
        // Remove the token from the cache. Otherwise a client agent would accept it until the cache entry expires.
        self.inner.resolver.forget(&self.secret());
        Ok(())
    }

    /// The auth methods that support a browser login. Needs no token.
    ///
    /// # Errors
    /// If the leader does not answer.
    pub async fn oidc_methods(&self) -> Result<Vec<OidcMethod>, Error> {
        self.call_anonymously(call::OidcMethods).await
    }

    /// Begins a login in a browser, and returns the address of the provider's login page.
    ///
    /// # Errors
    /// [`Error::Denied`] if the auth method does not allow it, or the provider cannot be asked.
    pub async fn oidc_login_page(&self, start: OidcStart) -> Result<String, Error> {
        self.call_anonymously(call::OidcStart { start }).await
    }

    /// Completes a browser login: creates a token for the user that the OIDC provider redirected back.
    ///
    /// # Errors
    /// As [`Node::login`].
    pub async fn oidc_callback(&self, callback: OidcCallback) -> Result<LoginResponse, Error> {
        self.call_anonymously(call::OidcCallback { callback }).await
    }

    /// Fires a user event in this handle's datacenter.
    ///
    /// # Errors
    /// If the token may not fire it, this client has not joined, or the other datacenter is not reachable.
    pub async fn fire(&self, event: UserEvent) -> Result<(), Error> {
        self.route().check_rate_limit(|| Operation::FIRE)?;
        match &self.scope.remote_datacenter {
            None => {
                if !self
                    .permissions()
                    .await?
                    .may(Resource::Event, &event.name, Access::Write)
                {
                    return Err(Error::Denied("Permission denied".into()));
                }
                // A client that has not joined has a stale Lamport clock, so the pool would discard the event after the join.
                if !self.is_server() && self.membership().lan.member_list().len() == 1 {
                    return Err(Error::NoServers);
                }
                self.membership().lan.fire(event).await;
            }
            Some(datacenter) => {
                let deadline = Instant::now() + FIRE_TIMEOUT;
                self.route()
                    .call_datacenter(datacenter, call::Fire { event }, deadline)
                    .await?;
            }
        }
        Ok(())
    }

    async fn call_anonymously<C: Routed>(&self, call: C) -> Result<C::Output, Error> {
        let scope = self.scope.with_secret("");
        self.route().with(&scope).call(call).await
    }

    /// Returns the certificate of a service, and whether it came from the cache. Waits up to `wait` for a certificate with an
    /// index above `min_index`. If none arrives, returns the current certificate.
    ///
    /// # Errors
    /// If the caller lacks `service:write`, or if no valid certificate is cached and the leader does not sign a new one.
    pub async fn leaf(
        &self,
        permissions: &Permissions,
        service: &str,
        min_index: u64,
        wait: Duration,
    ) -> Result<(SharedLeaf, bool), Error> {
        permissions.need(Resource::Service, service, Access::Write)?;
        let mut watch = self.watch_leaf(service, &[]);
        watch.index = min_index;
        watch.wait(self.route(), wait).await
    }

    /// Starts watching the certificate of a service. An ingress gateway's certificate may also be valid for `hosts`.
    pub fn watch_leaf(&self, service: &str, hosts: &[String]) -> LeafWatch {
        LeafWatch::new(&self.inner.leaves, service, hosts)
    }

    /// The proxies of this handle's datacenter that its token may read. Works without a leader.
    ///
    /// # Errors
    /// If the token is unknown, or no server responds.
    pub async fn proxy_status(&self) -> Result<ProxyList, Error> {
        self.proxies().list(self.route()).await
    }
}
