//! Requests to the cluster that have a typed result. Reads and writes of the state are in `route`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use super::{Error, LeafWatch, Node, PeerRef};
use crate::limits::Operation;
use agent_acl::login::{Login, LoginResponse, OidcCallback, OidcMethod, OidcRequest, OidcStart};
use agent_acl::replication::ReplicationStatus;
use agent_acl::{Access, Permissions, Resource};
use agent_ca::{SharedLeaf, Update};
use agent_gossip::UserEvent;
use agent_leader::autopilot::ClusterHealth;
use agent_rpc::{Answer, ProxyList, Request, StateReport, StateUsage};
use agent_state::{Outcome, Session};
use agent_types::coordinate::Coordinate;

/// Timeout for a server of another datacenter to accept an event.
const FIRE_TIMEOUT: Duration = Duration::from_secs(7);

impl Node {
    /// Removes a server, given by address or by id, from the Raft configuration.
    pub async fn remove_peer(&self, peer: PeerRef) -> Result<(), Error> {
        self.route().call_leader(Request::RemovePeer(peer)).await?;
        Ok(())
    }

    /// Transfers leadership to `id`, or to the most up-to-date voter.
    pub async fn transfer_leader(&self, id: Option<Uuid>) -> Result<(), Error> {
        self.route()
            .call_leader(Request::TransferLeader(id))
            .await?;
        Ok(())
    }

    /// Renews a session's TTL on the leader; `None` if the session does not exist.
    pub async fn renew_session(&self, id: Uuid) -> Result<Option<Arc<Session>>, Error> {
        match self.route().call_leader(Request::RenewSession(id)).await? {
            Answer::Session(session) => Ok(session),
            _ => Err(Error::Unknown),
        }
    }

    /// Health of the servers, from the leader.
    pub async fn health(&self) -> Result<ClusterHealth, Error> {
        match self.route().call_leader(Request::Health).await? {
            Answer::Health(health) => Ok(health),
            _ => Err(Error::Unknown),
        }
    }

    /// Asks the leader to compare the state of all servers now.
    pub async fn verify_state(&self) -> Result<StateReport, Error> {
        match self.route().call_leader(Request::VerifyState).await? {
            Answer::StateReport(report) => Ok(report),
            _ => Err(Error::Unknown),
        }
    }

    /// Asks all servers to verify and repair their files now. A leader of a release before 0.7.0 refuses the request.
    pub async fn verify_files(&self) -> Result<agent_rpc::FileReport, Error> {
        match self.route().call_leader(Request::VerifyFiles).await? {
            Answer::FileReport(report) => Ok(report),
            _ => Err(Error::Unknown),
        }
    }

    /// The size of the state and its quota, from the leader. The largest prefixes and services are included if `is_detailed` is
    /// set, or the state is near its quota.
    ///
    /// # Errors
    /// Without `operator:read`, or without a leader of 0.4.0 or later.
    pub async fn state_usage(&self, is_detailed: bool) -> Result<StateUsage, Error> {
        match self
            .route()
            .call_leader(Request::StateUsage { is_detailed })
            .await
        {
            Ok(Answer::StateUsage(usage)) => Ok(*usage),
            Ok(_) => Err(Error::Unknown),
            Err(Error::Refused(why)) => Err(Error::Refused(format!(
                "reporting the state size needs a leader of 0.4.0 or later: {why}"
            ))),
            Err(error) => Err(error),
        }
    }

    /// Sends a node's coordinate to the leader, which writes it with the next batch if the catalog has that node.
    ///
    /// # Errors
    /// When there is no leader.
    pub async fn update_coordinate(&self, node: &str, coordinate: Coordinate) -> Result<(), Error> {
        let request = Request::UpdateCoordinate(node.to_owned(), Box::new(coordinate));
        match self.route().call_leader(request).await? {
            Answer::Done => Ok(()),
            _ => Err(Error::Unknown),
        }
    }

    /// Changes the configuration of the certificate authority, and its root if the key changes. Returns false if the
    /// configuration has changed since the caller read it.
    ///
    /// # Errors
    /// [`Error::Refused`] if the configuration is invalid. Nothing has changed then.
    pub async fn set_ca_config(&self, update: Update) -> Result<bool, Error> {
        match self
            .route()
            .call_leader(Request::SetCa(Box::new(update)))
            .await?
        {
            Answer::Applied(Outcome::Bool(done)) => Ok(done),
            _ => Err(Error::Unknown),
        }
    }

    /// Status of ACL replication, from the leader.
    ///
    /// # Errors
    /// If the leader does not answer.
    pub async fn acl_replication_status(&self) -> Result<ReplicationStatus, Error> {
        match self.call_anonymously(Request::ReplicationStatus).await? {
            Answer::ReplicationStatus(status) => Ok(*status),
            _ => Err(Error::Unknown),
        }
    }

    /// Creates a token for the identity that an auth method verifies. The handle's own token does not matter.
    ///
    /// # Errors
    /// [`Error::Denied`] if the method does not verify the bearer token, or no binding rule applies. Nothing has
    /// changed then.
    pub async fn login(&self, login: Login) -> Result<LoginResponse, Error> {
        let request = Request::Login(Box::new(login));
        match self.call_anonymously(request).await? {
            Answer::LoginResponse(done) => Ok(done.decoded()),
            _ => Err(Error::Unknown),
        }
    }

    /// Deletes this handle's token.
    ///
    /// # Errors
    /// [`Error::Denied`] if the token was not created by a login.
    pub async fn logout(&self) -> Result<(), Error> {
        self.route().call_leader(Request::Logout).await?;
        // Otherwise a client would accept the cached token until the cache entry expires.
        self.inner.resolver.forget(&self.secret());
        Ok(())
    }

    /// The auth methods that support a browser login. Needs no token.
    ///
    /// # Errors
    /// If the leader does not answer.
    pub async fn oidc_methods(&self) -> Result<Vec<OidcMethod>, Error> {
        match self.call_oidc(OidcRequest::Methods).await? {
            Answer::OidcMethods(methods) => Ok(methods),
            _ => Err(Error::Unknown),
        }
    }

    /// Begins a login in a browser, and returns the address of the provider's login page.
    ///
    /// # Errors
    /// [`Error::Denied`] if the auth method does not allow it, or the provider cannot be asked.
    pub async fn oidc_login_page(&self, start: OidcStart) -> Result<String, Error> {
        match self.call_oidc(OidcRequest::Start(start)).await? {
            Answer::OidcLoginPage(url) => Ok(url),
            _ => Err(Error::Unknown),
        }
    }

    /// Completes a browser login: creates a token for the user that the OIDC provider redirected back.
    ///
    /// # Errors
    /// As [`Node::login`].
    pub async fn oidc_callback(&self, callback: OidcCallback) -> Result<LoginResponse, Error> {
        match self.call_oidc(OidcRequest::Callback(callback)).await? {
            Answer::LoginResponse(done) => Ok(done.decoded()),
            _ => Err(Error::Unknown),
        }
    }

    async fn call_oidc(&self, request: OidcRequest) -> Result<Answer, Error> {
        let request = Request::Oidc(Box::new(request));
        self.call_anonymously(request).await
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
                let request = || Request::Fire(event.clone());
                self.route()
                    .ask_datacenter(datacenter, request, deadline)
                    .await?;
            }
        }
        Ok(())
    }

    async fn call_anonymously(&self, request: Request) -> Result<Answer, Error> {
        let scope = self.scope.with_secret("");
        self.route().with(&scope).call_leader(request).await
    }

    /// Returns the certificate of a service, and whether it came from the cache. Waits up to `wait` for one with an
    /// index above `min_index`, and then returns the old one.
    ///
    /// # Errors
    /// Without `service:write`, or if no valid certificate is cached and the leader signs none.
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
    /// If the token is unknown, or no server of 0.4.0 or later responds.
    pub async fn proxy_status(&self) -> Result<ProxyList, Error> {
        self.proxies().list(self.route()).await
    }
}
