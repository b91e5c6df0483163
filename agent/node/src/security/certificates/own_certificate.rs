//! The certificate that this agent presents to others. Warns before a certificate from a file expires.
//!
//! With `auto_encrypt`, a client requests its certificate at startup, and again before it expires or when the CA root
//! changes. It is kept in memory only, so a restart requests a new one.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tokio_rustls::rustls;

use crate::{AgentTokens, Caller, Error, Health, Membership, ReadOptions, Router, Scope};
use agent_ca::{self as ca, Signed, spiffe};
use agent_config::Config;
use agent_env::{Backoff, Env, with_jitter};
use agent_raft::transport::{self, Pool, Purpose};
use agent_rpc::{Call, Request, Response, call};
use agent_state::queries::FromAnswer as _;
use agent_state::{CaRoots, Query};
use agent_tls::Tls;
use agent_tls::expiry::ExpiryWarnings;

/// Timeout of a request to one server.
const CALL_TIMEOUT: Duration = Duration::from_secs(7);

/// Initial and maximum backoff after all servers have failed, before jitter.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Maximum interval between checks of the active CA root.
const ROOT_CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// Interval between checks whether certificates from files expire soon.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// Logs warnings about this agent's certificates that have expired or will soon, until the node stops.
pub(crate) async fn warn_of_expiry(env: Env, tls: Arc<Tls>) {
    let mut changes = tls.watch();
    let mut warnings = ExpiryWarnings::default();
    loop {
        changes.mark_unchanged();
        let now = i64::try_from(env.clock.unix_ms() / 1000).unwrap_or(i64::MAX);
        for warning in warnings.due(&tls.certificate_files(), now) {
            tracing::warn!(target: "agent", "{warning}");
        }
        tokio::select! {
            () = sleep(EXPIRY_CHECK_INTERVAL) => {}
            // After a reload there may be other files.
            _ = changes.changed() => {}
        }
    }
}

/// The task of an `auto_encrypt` client.
pub(crate) struct CertificateRenewal {
    pub(crate) env: Env,
    pub(crate) config: Arc<Config>,
    pub(crate) tls: Arc<Tls>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) router: Arc<Router>,
    pub(crate) tokens: Arc<AgentTokens>,
    pub(crate) health: Arc<Health>,
}

/// Why a request for a certificate failed. The address is that of the server that was asked.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("no server is known")]
    NoServers,
    #[error(transparent)]
    Transport(transport::Error),
    #[error("{0}: {1}: is auto_encrypt.allow_tls = true set there?")]
    TurnedAway(SocketAddr, transport::Error),
    #[error("{0}: {1}")]
    Refused(SocketAddr, Error),
    #[error("{0}: unexpected response")]
    UnexpectedResponse(SocketAddr),
    #[error("{0}: {1}")]
    SigningRequest(SocketAddr, ca::Error),
    #[error("{0}: {1}")]
    Install(SocketAddr, agent_tls::Error),
}

impl CertificateRenewal {
    /// Requests and renews this client's certificate until the node stops.
    pub(crate) async fn run(self) {
        let mut backoff = Backoff::new(RETRY_PAUSE, RETRY_PAUSE_MAX);
        let mut last_error = String::new();
        let random = &*self.env.random;
        loop {
            match self.request_from_any_server().await {
                Ok(signed) => {
                    backoff.reset();
                    last_error.clear();
                    self.health.certificate_error.store(None);
                    tracing::info!(target: "agent", "received the agent's certificate: uri={} serial={}", signed.uri, signed.serial_number);
                    self.until_due(&signed).await;
                }
                // No server is known yet: wait for gossip.
                Err(_) if self.membership.alive_servers().is_empty() => {
                    self.pause(with_jitter(RETRY_PAUSE, random)).await;
                }
                Err(error) => {
                    let why = error.to_string();
                    if why != last_error {
                        tracing::warn!(target: "agent", "no certificate for this agent yet, will retry: {why}");
                        last_error.clone_from(&why);
                    }
                    self.health.certificate_error.store(Some(Arc::new(why)));
                    self.pause(backoff.next_pause(random)).await;
                }
            }
        }
    }

    /// Sleeps for `pause`. If no server is known, returns early when the servers change.
    async fn pause(&self, pause: Duration) {
        let mut members = self.membership.lan.watch_servers();
        members.mark_unchanged();
        let no_server = self.membership.alive_servers().is_empty();
        tokio::select! {
            () = sleep(pause) => {}
            _ = members.changed(), if no_server => {}
        }
    }

    /// Asks all servers that are alive, in random order, until one issues a certificate, and uses it.
    async fn request_from_any_server(&self) -> Result<Signed, RequestError> {
        // Open new connections each time rather than keep them, because a certificate is requested only every few days.
        let net = self.tls.without_certificate(self.env.net.clone());
        let random = self.env.random.clone();
        let versions = self.membership.versions.clone();
        let pool = Pool::new(net, random, versions, Purpose::Certify);
        let mut servers = self.membership.alive_servers();
        let mut last_error = RequestError::NoServers;
        while !servers.is_empty() {
            let pick = self.env.random.below(servers.len() as u64) as usize;
            match self
                .request_certificate(servers.swap_remove(pick), &pool)
                .await
            {
                Ok(signed) => return Ok(signed),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    async fn request_certificate(
        &self,
        server: SocketAddr,
        pool: &Pool,
    ) -> Result<Signed, RequestError> {
        let read = call::Read {
            query: Query::CaRoots,
            options: ReadOptions::default(),
        };
        let reply = self.call(server, pool, read).await?;
        let roots =
            CaRoots::from_answer(reply.answer).ok_or(RequestError::UnexpectedResponse(server))?;

        let requested = self
            .signing_request(&roots)
            .map_err(|error| RequestError::SigningRequest(server, error))?;
        let csr = requested.csr.into();
        let signed = self.call(server, pool, call::SignLeaf { csr }).await?;

        self.tls
            .set_own_certificate(&signed.cert, &requested.private_key)
            .map_err(|error| RequestError::Install(server, error))?;
        self.router.replace_connections();
        Ok(signed)
    }

    /// Sends a request with the agent's token on a connection of `pool`.
    async fn call<C: Call>(
        &self,
        server: SocketAddr,
        pool: &Pool,
        call: C,
    ) -> Result<C::Output, RequestError> {
        let scope = Scope::of(self.tokens.agent());
        let request: Request = call.into();
        let with_token = self.router.route(&scope).with_caller_token(&request);
        let request = with_token.unwrap_or(request);

        match request.send(pool, server, CALL_TIMEOUT).await {
            Ok(Response(Ok(answer))) => {
                C::output(answer).ok_or(RequestError::UnexpectedResponse(server))
            }
            Ok(Response(Err(error))) => Err(RequestError::Refused(server, error)),
            Err(error) if is_turned_away(&error) => Err(RequestError::TurnedAway(server, error)),
            Err(error) => Err(RequestError::Transport(error)),
        }
    }

    fn signing_request(&self, roots: &CaRoots) -> Result<ca::KeyAndCsr, ca::Error> {
        let Some(cluster_id) = roots.active().and(roots.cluster_id) else {
            return Err(ca::Error::Uninitialized);
        };
        let config = &self.config;
        let datacenter = &config.datacenter;
        let auto = &config.auto_encrypt;
        let domain = config.domain.trim_end_matches('.');
        let mut dns = vec![
            "localhost".to_owned(),
            format!("client.{datacenter}.{domain}"),
        ];
        dns.extend(auto.dns_san.iter().cloned());
        let mut ips: Vec<IpAddr> = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        ips.extend(&auto.ip_san);
        let trust_domain = spiffe::trust_domain(cluster_id);
        let name = spiffe::of_agent(&trust_domain, datacenter, &config.node_name);
        ca::request_of_agent(&name, &dns, &ips)
    }

    /// Waits until a certificate must be renewed: before it expires, or when the CA root has changed.
    async fn until_due(&self, signed: &Signed) {
        let env = &self.env;
        let now = env.clock.unix_ms();
        let random = env.random.next_u64();
        let renew_at = ca::renewal_time(now, signed.valid_before_ms, random);
        let own = Scope::of(Caller::Agent)
            .without_rate_limits()
            .with_caller(self.tokens.agent());
        let own = self.router.route(&own);
        // Only a root change after the certificate was signed matters.
        let mut last_index = signed.index;
        loop {
            let left = Duration::from_millis(renew_at.saturating_sub(env.clock.unix_ms()));
            if left.is_zero() {
                return;
            }
            match own
                .ca_roots(last_index, left.min(ROOT_CHECK_INTERVAL))
                .await
            {
                Ok((roots, index)) if index > last_index => {
                    last_index = index;
                    if roots.active().is_some_and(|root| root.id != signed.root_id) {
                        return;
                    }
                }
                Ok(_) => {}
                Err(error) => {
                    log_roots_error(&error);
                    let longest = RETRY_PAUSE_MAX.min(left);
                    self.pause(with_jitter(longest, &*env.random)).await;
                }
            }
        }
    }
}

fn log_roots_error(error: &Error) {
    tracing::debug!(target: "agent", "failed to read the CA roots: {error}");
}

/// Whether the server closed the connection, as servers without `allow_tls` do.
fn is_turned_away(error: &transport::Error) -> bool {
    match error {
        transport::Error::Lost(_) => true,
        transport::Error::Connect { source, .. } => {
            let tls = source.get_ref().and_then(|inner| inner.downcast_ref());
            matches!(tls, Some(rustls::Error::AlertReceived(_)))
                || source.kind() == io::ErrorKind::ConnectionReset
        }
        _ => false,
    }
}
