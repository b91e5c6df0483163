//! TLS for server RPC, the HTTPS API and gRPC.
//!
//! Each handshake uses the active configuration. After a reload, connections that no longer satisfy it are drained and
//! replaced within a minute. A new set of files is activated atomically.
//!
//! The settings have Consul's meaning. With `verify_outgoing`, outgoing connections use TLS and verify the other side. A
//! server with a certificate accepts connections with and without TLS, unless `verify_incoming` requires TLS and a
//! certificate. So a running cluster can be migrated without downtime: first install certificates everywhere, then enable
//! `verify_outgoing`, then `verify_incoming`.
//!
//! May use the group `host` and those below it: `cluster`, `data`, `client`, `base`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::{ServerName, TrustAnchor};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{ClientConfig, ServerConfig, client::verify_server_name};

use agent_client::tls::pem::Validity;
use agent_config as config;
use agent_env::{BoxStream, Net};
use agent_types::ReportedErrors;

mod authorities;
mod auto_encrypt;
mod defect;
pub mod expiry;
mod https;
mod outgoing;
mod peeked;
mod setup;
#[cfg(test)]
mod tests;

pub use agent_client::tls::Error;
pub use defect::Defect;
pub use https::Https;

use auto_encrypt::{ClientVerifier, MeshRoots, OwnCertificate};
use expiry::CertificateFile;
use peeked::{PeekedStream, is_handshake};
use setup::ClientCertificate;

/// The TLS configuration of an agent.
pub struct Tls {
    active: ArcSwap<ActiveConfig>,
    /// Name in the certificates of this datacenter's servers: `server.DATACENTER.DOMAIN`.
    server_name: ServerName<'static>,
    domain: String,
    is_server: bool,
    /// Source addresses for connections to servers in this datacenter (LAN) and in other datacenters (WAN).
    sources: (IpAddr, IpAddr),
    /// Finds the datacenter of a server; set once the node knows other datacenters.
    datacenter_lookup: OnceLock<Box<DatacenterLookup>>,
    auto_encrypt: AutoEncrypt,
    /// Expired peer certificates that have already been logged.
    reported: ReportedErrors,
    /// Notified whenever a new configuration is activated. The value counts the activations that removed a CA.
    changes: watch::Sender<u64>,
    /// Counts the configuration changes that require HTTPS clients to reconnect.
    https_changes: AtomicU64,
    /// Notified on configuration changes that require gRPC clients to reconnect.
    grpc_changes: watch::Sender<()>,
}

/// Certificates and roots of `auto_encrypt`.
#[derive(Default)]
struct AutoEncrypt {
    /// Certificate of a client with `auto_encrypt.tls`.
    own: Option<Arc<OwnCertificate>>,
    /// Roots on a server with `auto_encrypt.allow_tls`.
    mesh: Option<Arc<MeshRoots>>,
}

impl AutoEncrypt {
    fn new(settings: &config::AutoEncrypt) -> Self {
        Self {
            own: settings.tls.then(Arc::default),
            mesh: settings.allow_tls.then(Arc::default),
        }
    }
}

/// Finds the datacenter of a server by its address.
type DatacenterLookup = dyn Fn(SocketAddr) -> Option<String> + Send + Sync;

/// The current configuration.
struct ActiveConfig {
    rpc_in: Option<Arc<ServerConfig>>,
    /// Verifier of client certificates on the server port, with `auto_encrypt.allow_tls`.
    verifier: Option<Arc<ClientVerifier>>,
    rpc_out: Option<Arc<ClientConfig>>,
    /// Like `rpc_out`, for a connection to any agent, whose certificate need not have the name of a server.
    agent_out: Option<Arc<ClientConfig>>,
    /// Configuration without a client certificate, for a client that requests its first certificate.
    without_certificate: Option<Arc<ClientConfig>>,
    https: Option<Arc<ServerConfig>>,
    grpc: Option<Arc<ServerConfig>>,
    for_checks: Option<CheckTls>,
    settings: config::Tls,
    digest: String,
    /// Why other agents would reject this agent's certificate, if they would.
    defect: Option<Defect>,
    certificate_files: Vec<CertificateFile>,
    /// The trusted CAs for connections between agents. The next two fields hold those for the HTTPS API and gRPC.
    authorities: Vec<TrustAnchor<'static>>,
    https_authorities: Vec<TrustAnchor<'static>>,
    grpc_authorities: Vec<TrustAnchor<'static>>,
}

/// TLS settings for health checks with `enable_agent_tls_for_checks`.
#[derive(Clone)]
pub struct CheckTls {
    /// Trusts the agent's CAs, and presents its certificate.
    pub config: Arc<ClientConfig>,
    /// Expected name in a service's certificate, unless the check specifies its own.
    pub server_name: String,
}

/// A loaded configuration that is not in use yet.
pub struct Prepared(ActiveConfig);

/// Identity of the other end of a connection to the server port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    /// Unknown: no TLS, or no certificate.
    Unidentified,
    /// A client without the certificate that `verify_incoming` requires. It may only request one.
    Applicant,
    /// A client with a valid certificate.
    Client,
    /// A server of this datacenter, by the name in its certificate.
    Server,
}

impl Tls {
    /// Loads the files named in the settings.
    ///
    /// # Errors
    /// The first file that cannot be read or has invalid content.
    pub fn load(config: &config::Config) -> Result<Self, Error> {
        let domain = config.domain.trim_end_matches('.').to_owned();
        let name = server_dns_name(&config.datacenter, &domain);
        let server_name = ServerName::try_from(name.clone()).map_err(|_| Error::Name { name })?;
        let auto_encrypt = AutoEncrypt::new(&config.auto_encrypt);
        let lan = config.rpc_bind().ip();
        let active = ActiveConfig::load(
            &config.tls,
            &auto_encrypt,
            config.server.then_some(&server_name),
        )?;
        active.warn_of_defect();
        Ok(Self {
            active: ArcSwap::from_pointee(active),
            server_name,
            domain,
            is_server: config.server,
            sources: (lan, config.wan_bind().map_or(lan, |wan| wan.ip())),
            datacenter_lookup: OnceLock::new(),
            auto_encrypt,
            reported: ReportedErrors::default(),
            changes: watch::Sender::new(0),
            https_changes: AtomicU64::new(0),
            grpc_changes: watch::Sender::new(()),
        })
    }

    /// Loads the files again with these settings, without activating them.
    ///
    /// # Errors
    /// See [`Tls::load`].
    pub fn prepare(&self, settings: &config::Tls) -> Result<Prepared, Error> {
        let server_name = self.is_server.then_some(&self.server_name);
        ActiveConfig::load(settings, &self.auto_encrypt, server_name).map(Prepared)
    }

    /// Checks that a prepared configuration would not disconnect this agent from the cluster. `now` is in seconds since the Unix
    /// epoch.
    ///
    /// # Errors
    /// If a working certificate would be replaced by one that other agents refuse.
    pub fn check_replacement(&self, Prepared(new): &Prepared, now: i64) -> Result<(), Error> {
        let old = self.active.load();
        // A client agent without a certificate has no working one to protect, and its first certificate may be meant only for
        // HTTPS.
        let works = (self.is_server || old.settings.rpc.has_certificate())
            && old.defect.is_none()
            && self.certificate_ends().is_none_or(|end| now <= end);
        match &new.defect {
            Some(defect) if works => Err(Error::Setup(format!(
                "{defect}. To use these files anyway, restart the agent"
            ))),
            _ => Ok(()),
        }
    }

    /// Why other agents would reject the active certificate, if they would.
    pub fn defect(&self) -> Option<Defect> {
        self.active.load().defect.clone()
    }

    /// Sets the function that finds the datacenter of a server by its address: certificates of other datacenters
    /// contain other names. Only the first call has an effect.
    pub fn set_datacenter_lookup(
        &self,
        find: impl Fn(SocketAddr) -> Option<String> + Send + Sync + 'static,
    ) {
        // Set only once per process, so ignore the error.
        let _ = self.datacenter_lookup.set(Box::new(find));
    }

    /// The expected name in the certificate of the server at this address.
    fn name_at(&self, address: SocketAddr) -> ServerName<'static> {
        let found = self.datacenter_lookup.get().and_then(|find| find(address));
        found
            .and_then(|datacenter| {
                ServerName::try_from(server_dns_name(&datacenter, &self.domain)).ok()
            })
            .unwrap_or_else(|| self.server_name.clone())
    }

    /// Activates a prepared configuration for new handshakes. Returns whether connections to servers must be replaced,
    /// because they were opened with other settings.
    pub fn activate(&self, Prepared(active): Prepared) -> bool {
        active.warn_of_defect();
        let active = Arc::new(active);
        let before = self.active.swap(Arc::clone(&active));
        let has_removed = !includes(&active.authorities, &before.authorities);
        self.changes
            .send_modify(|removals| *removals += u64::from(has_removed));
        if active.settings.https != before.settings.https
            || !includes(&active.https_authorities, &before.https_authorities)
        {
            self.https_changes.fetch_add(1, Ordering::Relaxed);
        }
        if active.settings.grpc != before.settings.grpc
            || !includes(&active.grpc_authorities, &before.grpc_authorities)
        {
            self.grpc_changes.send_replace(());
        }
        !active.connects_like(&before)
    }

    /// Number of configuration changes so far that required HTTPS clients to reconnect.
    pub fn https_changes(&self) -> u64 {
        self.https_changes.load(Ordering::Relaxed)
    }

    /// Watches for changes after which gRPC clients have to connect again.
    pub fn watch_grpc(&self) -> watch::Receiver<()> {
        self.grpc_changes.subscribe()
    }

    /// Watches for the activation of new settings or files. The value increases when a CA is no longer trusted.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// The active settings for health checks; `None` without `enable_agent_tls_for_checks`.
    pub fn for_checks(&self) -> Option<CheckTls> {
        self.active.load().for_checks.clone()
    }

    /// Whether connections to the server port need TLS and a certificate.
    pub fn requires_certificates(&self) -> bool {
        let active = self.active.load();
        active.rpc_in.is_some() && active.settings.rpc.verify_incoming
    }

    /// Whether this agent verifies the certificates of other agents, in either direction.
    pub fn verifies_agents(&self) -> bool {
        self.active.load().rpc_out.is_some() || self.requires_certificates()
    }

    /// The files with the agent's own certificates that are in use.
    pub fn certificate_files(&self) -> Vec<CertificateFile> {
        self.active.load().certificate_files.clone()
    }

    /// When the certificate that this agent presents expires, or its CA if that is earlier, in seconds since the Unix epoch.
    /// `None` without a certificate.
    pub fn certificate_ends(&self) -> Option<i64> {
        let active = self.active.load();
        let files = &active.certificate_files;
        let of_file = files
            .get(1)
            .filter(|file| file.is_ca)
            .or(files.first())
            .map(|file| file.validity);
        Some(of_file.or_else(|| self.automatic_certificate())?.ends)
    }

    /// Validity period of the automatic certificate; `None` without one.
    pub fn automatic_certificate(&self) -> Option<Validity> {
        self.auto_encrypt.own.as_ref()?.validity()
    }

    /// Logs once if a handshake has failed because the other side's certificate has expired. `whose` names the other
    /// side.
    pub fn report_expired(&self, from: IpAddr, whose: &str, error: &io::Error) {
        let Some(at) = expiry::peer_expired_at(error) else {
            return;
        };
        let date = expiry::date(at);
        if self.reported.is_new(from, &date) {
            tracing::warn!(target: "agent", "refused the TLS certificate of {whose}: it expired at {date}. Replace the certificate on that machine, then run 'agent reload' there");
        }
    }

    /// A network whose connections to servers use TLS as configured when they are opened.
    pub fn outgoing(self: &Arc<Self>, net: Arc<dyn Net>) -> Arc<dyn Net> {
        Arc::new(outgoing::Outgoing::new(net, Arc::clone(self)))
    }

    /// Like [`Tls::outgoing`], without a certificate: for a client that requests its first one.
    pub fn without_certificate(self: &Arc<Self>, net: Arc<dyn Net>) -> Arc<dyn Net> {
        Arc::new(outgoing::Outgoing::without_certificate(
            net,
            Arc::clone(self),
        ))
    }

    /// Whether this client still waits for its automatic certificate. Until then it connects to no server.
    pub fn waits_for_certificate(&self) -> bool {
        let own = self.auto_encrypt.own.as_ref();
        own.is_some_and(|own| !own.is_available())
            && !self.active.load().settings.rpc.has_certificate()
    }

    /// Sets the automatic certificate with its intermediates, and its private key, in PEM. New handshakes use it.
    ///
    /// # Errors
    /// When the certificate or key is invalid. The previous certificate then stays in use.
    pub fn set_own_certificate(&self, chain: &str, key: &str) -> Result<(), Error> {
        match &self.auto_encrypt.own {
            Some(own) => own.set(chain, key),
            None => Ok(()),
        }
    }

    /// Sets the CA roots of the service mesh, in PEM. Agents of this trust domain may connect with their certificates.
    ///
    /// # Errors
    /// When the roots are invalid. The previous roots then stay in use.
    pub fn set_mesh_roots(&self, roots: &str, trust_domain: &str) -> Result<(), Error> {
        match &self.auto_encrypt.mesh {
            Some(mesh) => mesh.set(roots, trust_domain),
            None => Ok(()),
        }
    }

    /// Whether connections to the server port may use TLS.
    pub fn accepts_rpc(&self) -> bool {
        self.active.load().rpc_in.is_some()
    }

    /// Accepts a connection to the server port, with or without TLS as configured. The caller sets the time limit.
    ///
    /// # Errors
    /// When the handshake fails, or when a connection without TLS is not allowed.
    pub async fn accept_rpc(&self, stream: BoxStream) -> io::Result<(BoxStream, Peer)> {
        let active = self.active.load_full();
        let Some(config) = &active.rpc_in else {
            return Ok((stream, Peer::Unidentified));
        };

        let stream = PeekedStream::peek(stream).await?;
        if !is_handshake(stream.first()) {
            if active.settings.rpc.verify_incoming {
                let why = "the connection does not use TLS, which verify_incoming requires";
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
            }
            return Ok((Box::new(stream), Peer::Unidentified));
        }

        let secured = TlsAcceptor::from(Arc::clone(config)).accept(stream).await?;
        let peer = match secured.get_ref().1.peer_certificates() {
            None | Some([]) if active.settings.rpc.verify_incoming => Peer::Applicant,
            None | Some([]) => Peer::Unidentified,
            Some(certs @ [own, ..]) => {
                let has_server_name = ParsedCertificate::try_from(own)
                    .is_ok_and(|cert| verify_server_name(&cert, &self.server_name).is_ok());
                let verifier = active.verifier.as_ref();
                let is_server = has_server_name
                    && verifier.is_none_or(|verifier| verifier.is_signed_by_files(certs));
                if is_server {
                    Peer::Server
                } else {
                    Peer::Client
                }
            }
        };
        Ok((Box::new(secured), peer))
    }

    /// The hexadecimal SHA-256 digest of the active CA file and certificate file for server RPC, in this order. Empty if there
    /// are none. It lets callers detect when the agent has loaded changed files.
    pub fn digest(&self) -> String {
        self.active.load().digest.clone()
    }

    /// Whether Raft connections need a certificate with a server's name.
    pub fn only_servers_speak_raft(&self) -> bool {
        let active = self.active.load();
        active.settings.verify_server_hostname && active.settings.rpc.verify_incoming
    }
}

/// The DNS name in the certificates of a datacenter's servers.
fn server_dns_name(datacenter: &str, domain: &str) -> String {
    format!("server.{datacenter}.{domain}")
}

impl ActiveConfig {
    fn load(
        settings: &config::Tls,
        auto_encrypt: &AutoEncrypt,
        server_name: Option<&ServerName<'_>>,
    ) -> Result<Self, Error> {
        let AutoEncrypt { own, mesh } = auto_encrypt;
        let verify_name = settings.verify_server_hostname;
        // Compute the digest before loading the files. If they change in between, the digest may describe older files than the
        // active ones, but never newer ones.
        let digest = digest(&settings.rpc)?;
        let rpc_in = setup::incoming(&settings.rpc, None, mesh.as_ref())?;
        let https = setup::api(&settings.https, own.as_ref())?;
        let to_servers =
            |verify_name, certificate| setup::outgoing(&settings.rpc, verify_name, certificate);
        let with_certificate = |verify_name| {
            if !settings.rpc.verify_outgoing {
                return Ok(None);
            }
            let certificate = own
                .as_ref()
                .map_or(ClientCertificate::Files, ClientCertificate::Automatic);
            to_servers(verify_name, certificate).map(Some)
        };

        Ok(Self {
            digest,
            defect: defect::find(settings, server_name),
            verifier: rpc_in.as_ref().and_then(|rpc| rpc.verifier.clone()),
            rpc_in: rpc_in.map(|rpc| rpc.config),
            rpc_out: with_certificate(verify_name)?,
            agent_out: with_certificate(false)?,
            without_certificate: match own {
                Some(_) => Some(to_servers(true, ClientCertificate::None)?),
                None => None,
            },
            https: https.map(|https| https.config),
            grpc: match &settings.grpc {
                Some(tls) => setup::grpc(tls, own.as_ref())?,
                None => None,
            },
            for_checks: match settings.name_for_checks.clone() {
                Some(server_name) => Some(CheckTls {
                    config: setup::for_checks(&settings.rpc, own.as_ref())?,
                    server_name,
                }),
                None => None,
            },
            certificate_files: expiry::certificate_files(settings),
            settings: settings.clone(),
            authorities: trusted(&settings.rpc),
            https_authorities: trusted(&settings.https),
            grpc_authorities: settings.grpc.iter().flat_map(trusted).collect(),
        })
    }

    /// Logs a certificate defect. It is only a warning, because a single server still works.
    fn warn_of_defect(&self) {
        if let Some(defect) = &self.defect {
            tracing::warn!(target: "agent", "{defect}");
        }
    }

    /// Whether connections to servers are opened in the same way.
    fn connects_like(&self, other: &Self) -> bool {
        let own = &self.settings;
        let others = &other.settings;
        if !own.rpc.verify_outgoing && !others.rpc.verify_outgoing {
            return true;
        }
        let rpc = config::TlsInterface {
            verify_incoming: others.rpc.verify_incoming,
            ..own.rpc.clone()
        };
        rpc == others.rpc
            && own.verify_server_hostname == others.verify_server_hostname
            && self.digest == other.digest
            && self.authorities == other.authorities
    }
}

/// The CAs that the settings specify.
fn trusted(tls: &config::TlsInterface) -> Vec<TrustAnchor<'static>> {
    // Ignore errors: if the CAs are needed, loading them has already failed earlier.
    let found = setup::authorities(tls).ok().flatten();
    found.map_or_else(Vec::new, |found| found.roots.clone())
}

fn includes(all: &[TrustAnchor<'static>], some: &[TrustAnchor<'static>]) -> bool {
    some.iter().all(|authority| all.contains(authority))
}

/// See [`Tls::digest`].
fn digest(tls: &config::TlsInterface) -> Result<String, Error> {
    let files = [&tls.ca_file, &tls.cert_file];
    let files = files.into_iter().flatten();
    let texts: Vec<_> = files
        // Hash the unmodified bytes: the operator compares the digest with that of its Secret.
        .map(|path| agent_client::tls::files::read_unchanged("certificates", path))
        .collect::<Result<_, _>>()?;
    let texts: Vec<&[u8]> = texts.iter().map(Vec::as_slice).collect();
    Ok(agent_client::tls::digest(&texts))
}
