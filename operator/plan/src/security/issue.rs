//! Issues keys, certificates and tokens.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use agent_types::GossipKey;
use operator_api::agent::Random;
use operator_api::agent::tls::issue::{Authority, Names, Pair};
use operator_api::agent::tls::pem;

use super::federation::Export;
use super::user_secrets::{UserCertificate, UserSecretError, UserSecrets};
use super::{
    ClusterSecrets, NextCertificates, RebuildState, Stages, Tokens, certificate_name,
    token_rotation,
};
use operator_api::crd::{ConsulCluster, TlsMode};
use operator_api::names;

const DAY: Duration = Duration::from_secs(86_400);

/// Lifetime of the certificate authority.
const AUTHORITY_DAYS: u32 = 3650;

/// Why the secrets of a cluster cannot be issued.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IssueError {
    /// A Secret of the user cannot be used.
    #[error(transparent)]
    UserSecret(#[from] UserSecretError),
    /// The [`Issuer`] failed to create a CA, with this message.
    #[error("cannot create a CA: {0}")]
    Authority(String),
    /// The [`Issuer`] failed to sign a certificate, with this message.
    #[error("cannot issue a certificate: {0}")]
    Certificate(String),
    /// The CAs of the primary datacenter do not accept the first certificate of the servers.
    #[error("the primary datacenter would refuse the servers' certificate ({reason}): {remedy}")]
    UntrustedByPrimary {
        /// The verifier's message.
        reason: String,
        /// What the user should do.
        remedy: &'static str,
    },
}

/// Generates key pairs and signs their certificates. The driver provides it, because that needs the operating system's
/// random numbers. `now` is in seconds since 1970, and the lifetime counts from then.
pub trait Issuer {
    /// A self-signed certificate authority.
    ///
    /// # Errors
    /// A name is invalid.
    fn authority(&self, asked: &Authority, now: i64) -> Result<Pair, Box<dyn Error>>;

    /// A certificate signed by `signer`.
    ///
    /// # Errors
    /// A name is invalid, or the signer cannot be parsed.
    fn certificate(
        &self,
        signer: &Pair,
        names: &Names,
        lifetime: Duration,
        now: i64,
    ) -> Result<Pair, Box<dyn Error>>;
}

/// Creates all secrets of a new cluster, with those that the user provides.
///
/// # Errors
/// A Secret of the user is invalid, or a name cannot be used in a certificate.
pub fn issue(
    cluster: &ConsulCluster,
    user_secrets: &UserSecrets,
    stages: Stages,
    now: i64,
    random: &dyn Random,
    issuer: &dyn Issuer,
) -> Result<ClusterSecrets, IssueError> {
    if let Some(problem) = user_secrets.problem() {
        return Err(problem.clone().into());
    }
    let export = user_secrets.federation.clone().transpose()?;
    let mut first = certificates(cluster, user_secrets, None, now, issuer)?;
    if let Some(export) = &export {
        first = export.first_certificates(cluster, first, now)?;
    }
    let token = || random.uuid().to_string();
    let given_text = |found: &Option<Result<String, UserSecretError>>| found.clone()?.ok();
    let management = given_text(&user_secrets.management).unwrap_or_else(token);
    Ok(ClusterSecrets {
        stages,
        gossip_key: export
            .as_ref()
            .map(|export| export.gossip_key.clone())
            .or_else(|| given_text(&user_secrets.gossip_key))
            .unwrap_or_else(|| GossipKey::random(|| random.next_u64()).to_string()),
        gossip_next: None,
        gossip_old: None,
        gossip_key_created: now,
        authorities: first.authorities,
        signer: first.signer,
        server: first.server,
        client: first.client,
        next: None,
        tokens: Tokens {
            rotation: Some(token_rotation::State::new(
                &management,
                user_secrets,
                random,
            )),
            management,
            agent: token(),
            dns: token(),
            recovery: token(),
            client_recovery: token(),
        },
        done: BTreeMap::new(),
        rebuild: RebuildState::Original,
        federation: export.as_ref().map(Export::state).unwrap_or_default(),
    })
}

/// Issues certificates with the given CA or a new one, or returns the user's certificates.
///
/// # Errors
/// As for [`issue`].
pub(super) fn certificates(
    cluster: &ConsulCluster,
    user_secrets: &UserSecrets,
    signer: Option<&Pair>,
    now: i64,
    issuer: &dyn Issuer,
) -> Result<NextCertificates, IssueError> {
    if let Some(given) = user_certificates(user_secrets)? {
        return Ok(given);
    }

    let signer = match signer {
        Some(signer) => signer.clone(),
        None => authority(cluster, now, issuer)?,
    };
    Ok(NextCertificates {
        authorities: signer.cert.clone(),
        server: certificate(cluster, &signer, true, now, issuer)?,
        client: Some(certificate(cluster, &signer, false, now, issuer)?),
        signer: Some(signer),
    })
}

/// The certificates in the user's Secrets. None if the spec names none.
///
/// # Errors
/// A Secret of the user is invalid.
pub(super) fn user_certificates(
    user_secrets: &UserSecrets,
) -> Result<Option<NextCertificates>, UserSecretError> {
    let Some(servers) = &user_secrets.servers else {
        return Ok(None);
    };

    let UserCertificate { authorities, pair } = servers.clone()?;
    let clients = user_secrets.clients.clone().transpose()?;
    // Servers and clients trust both CAs.
    let more = clients.as_ref().map_or("", |clients| &clients.authorities);
    Ok(Some(NextCertificates {
        authorities: super::bundle(&authorities, more),
        signer: None,
        server: pair,
        client: clients.map(|clients| clients.pair),
    }))
}

/// Reissues the certificates in a Secret left by an earlier cluster, if they are for another datacenter or domain. Returns None
/// if they still match.
///
/// # Errors
/// As for [`issue()`].
pub fn reissue(
    cluster: &ConsulCluster,
    user_secrets: &UserSecrets,
    earlier: &ClusterSecrets,
    now: i64,
    issuer: &dyn Issuer,
) -> Result<Option<ClusterSecrets>, IssueError> {
    if pem::has_dns_name(&earlier.server.cert, &certificate_name(cluster, true)) {
        return Ok(None);
    }
    let issued = certificates(cluster, user_secrets, earlier.signer.as_ref(), now, issuer)?;
    Ok(Some(ClusterSecrets {
        authorities: issued.authorities,
        signer: issued.signer,
        server: issued.server,
        client: issued.client,
        next: None,
        ..earlier.clone()
    }))
}

fn authority(cluster: &ConsulCluster, now: i64, issuer: &dyn Issuer) -> Result<Pair, IssueError> {
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let asked = Authority {
        common_name: format!("Agents of {namespace}/{name}"),
        lifetime: DAY * AUTHORITY_DAYS,
        ..Authority::default()
    };
    issuer
        .authority(&asked, now)
        .map_err(|error| IssueError::Authority(error.to_string()))
}

fn cluster_domain(cluster: &ConsulCluster) -> &str {
    let tls = cluster.spec.tls.as_ref();
    tls.and_then(|tls| tls.cluster_domain.as_deref())
        .unwrap_or("cluster.local")
}

/// Whether a certificate of the servers has the full name of their Service.
pub(super) fn has_cluster_domain(cluster: &ConsulCluster, certificate: &str) -> bool {
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let wanted = format!("{name}.{namespace}.svc.{}", cluster_domain(cluster));
    pem::has_dns_name(certificate, &wanted)
}

/// The addresses and the DNS names in `certificateNames` of `spec.externalAccess` and `spec.tls`.
fn external_names(cluster: &ConsulCluster) -> (Vec<IpAddr>, Vec<String>) {
    let access = cluster.spec.external_access.iter();
    let own = cluster
        .spec
        .tls
        .iter()
        .flat_map(|tls| &tls.certificate_names);
    let names = access
        .flat_map(|access| &access.certificate_names)
        .chain(own);
    let ips = names.clone().filter_map(|name| name.parse().ok());
    let dns = names.filter(|name| name.parse::<IpAddr>().is_err() && !name.contains(':'));
    (ips.collect(), dns.cloned().collect())
}

/// Whether a server certificate covers all [`external_names`].
pub(super) fn has_external_names(cluster: &ConsulCluster, certificate: &str) -> bool {
    let (ips, dns) = external_names(cluster);
    let mut names = ips.iter().map(IpAddr::to_string).chain(dns);
    // Test a wildcard with `_`: no listed name contains one, so only a wildcard in the certificate can match.
    names.all(|name| pem::has_dns_name(certificate, &name.replace('*', "_")))
}

/// Issues the certificate that all servers, or all clients, share. It is not per pod, because pods are replaced often.
fn certificate(
    cluster: &ConsulCluster,
    signer: &Pair,
    server: bool,
    now: i64,
    issuer: &dyn Issuer,
) -> Result<Pair, IssueError> {
    let role_name = certificate_name(cluster, server);
    let mut dns = vec![role_name, "localhost".to_owned()];
    let mut ips = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    if server {
        let external = external_names(cluster);
        ips.extend(external.0);
        dns.extend(external.1);
        let name = cluster.metadata.name.as_deref().unwrap_or_default();
        let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
        let set = names::server(name);
        let domain = cluster_domain(cluster);
        dns.extend([
            name.to_owned(),
            format!("{name}.{namespace}"),
            format!("{name}.{namespace}.svc"),
            format!("{name}.{namespace}.svc.{domain}"),
            format!("{set}.{namespace}.svc"),
            format!("*.{set}.{namespace}.svc"),
            format!("*.{set}.{namespace}.svc.{domain}"),
        ]);
    }
    sign(cluster, signer, dns, ips, now, issuer)
}

/// A certificate for the first start of the servers or clients of another datacenter.
pub(super) fn for_datacenter(
    cluster: &ConsulCluster,
    signer: &Pair,
    datacenter: &str,
    server: bool,
    now: i64,
    issuer: &dyn Issuer,
) -> Result<Pair, IssueError> {
    let dns = vec![
        super::name_in_datacenter(cluster, datacenter, server),
        "localhost".to_owned(),
    ];
    sign(cluster, signer, dns, Vec::new(), now, issuer)
}

/// Issues a certificate for these names. The first one is its common name.
fn sign(
    cluster: &ConsulCluster,
    signer: &Pair,
    dns: Vec<String>,
    ips: Vec<IpAddr>,
    now: i64,
    issuer: &dyn Issuer,
) -> Result<Pair, IssueError> {
    let names = Names {
        common_name: dns.first().cloned().unwrap_or_default(),
        dns,
        ips,
        // Clients serve HTTPS, too.
        server: true,
    };
    let days = cluster.spec.tls.clone().unwrap_or_default();
    let days = u32::try_from(days.certificate_days).unwrap_or(1).max(1);
    issuer
        .certificate(signer, &names, DAY * days, now)
        .map_err(|error| IssueError::Certificate(error.to_string()))
}

/// Whether the operator issues the certificates.
pub fn issues_certificates(cluster: &ConsulCluster) -> bool {
    let tls = cluster.spec.tls.as_ref();
    tls.is_none_or(|tls| tls.mode != TlsMode::Secret)
}
