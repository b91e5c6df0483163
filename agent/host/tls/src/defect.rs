//! Detects defects in the agent's own certificate that make connections between agents fail.

use std::path::PathBuf;
use std::time::Duration;

use tokio_rustls::rustls::client::danger::ServerCertVerifier as _;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

use super::authorities::{Verifier, chain_ends, own_issuer};
use super::expiry::{ROTATE_CA, date};
use agent_client::tls::{crypto_provider, files};
use agent_config as config;

/// How far the issuer's clock may be ahead, in seconds. Other agents reject a new certificate for up to that long.
const CLOCK_SKEW_MAX_SECONDS: i64 = 60;

/// Why agents refuse a certificate, with the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Defect {
    /// The certificate in this file lacks an extended key usage.
    #[error("agents that verify the certificate {} refuse it: issue it with the extended key usages clientAuth and serverAuth", .0.display())]
    Usage(PathBuf),
    /// The issuer certificate in this file is not a CA.
    #[error("agents refuse each other, because the issuer of their certificates in {} lacks CA:TRUE: {}", .0.display(), ROTATE_CA)]
    NoCa(PathBuf),
    /// The CA in this file has expired.
    #[error("agents refuse each other, because their CA in {} has expired: {}", .0.display(), ROTATE_CA)]
    ExpiredCa(PathBuf),
    /// The certificate in this file, or an intermediate that it needs, has expired.
    #[error("agents refuse the certificate {}, because it or its intermediate has expired: renew it", .0.display())]
    Expired(PathBuf),
    /// The certificate in this file is not valid before this date.
    #[error("agents refuse the certificate {} before {}: install it after that time, or correct the clock of this machine or of the issuer", .0.display(), .1)]
    NotYetValid(PathBuf, String),
    /// The server's certificate in this file fails the verification that this server applies to other servers. The string is the
    /// reason.
    #[error("agents with these settings refuse the certificate {} ({}): a server's certificate must be issued by a CA in ca_file and be followed by its intermediate certificates; with verify_server_hostname, it must also be valid for the name server.DATACENTER.DOMAIN", .0.display(), .1)]
    Unverified(PathBuf, String),
}

/// Finds a defect in the certificate for connections between agents, if they use TLS. `server_name` is `None` on a client.
pub(super) fn find(tls: &config::Tls, server_name: Option<&ServerName<'_>>) -> Option<Defect> {
    let rpc = &tls.rpc;
    let is_server = server_name.is_some();
    let now = ASN1Time::now().timestamp();
    let uses_tls = rpc.verify_outgoing || (is_server && rpc.verify_incoming);
    if !uses_tls {
        return None;
    }
    let path = rpc.cert_file.as_ref()?;

    match own_issuer(rpc) {
        Some(issuer) if !issuer.is_ca => return Some(Defect::NoCa(issuer.path)),
        Some(ca) if ca.validity.ends < now => {
            return Some(Defect::ExpiredCa(ca.path));
        }
        _ => {}
    }

    let chain = files::certificates(path).ok()?;
    let (leaf, intermediates) = chain.split_first()?;
    let (_, own) = parse_x509_certificate(leaf).ok()?;
    if chain_ends(rpc, &chain).unwrap_or(own.validity().not_after.timestamp()) < now {
        return Some(Defect::Expired(path.clone()));
    }
    let begins = own.validity().not_before.timestamp();
    if begins > now + CLOCK_SKEW_MAX_SECONDS {
        return Some(Defect::NotYetValid(path.clone(), date(begins)));
    }

    // Without the extension, a certificate has all usages.
    if let Ok(Some(usage)) = own.extended_key_usage()
        && ((rpc.verify_outgoing && !usage.value.client_auth)
            || (is_server && !usage.value.server_auth))
    {
        return Some(Defect::Usage(path.clone()));
    }

    // Only servers verify their own chain, because a client's certificate may come from a CA that only servers trust.
    if !rpc.verify_outgoing {
        return None;
    }
    let name = server_name?;
    let mut verifier = Verifier::load(rpc, crypto_provider().into()).ok()?;
    verifier.verifies_name = tls.verify_server_hostname;
    let at = now.max(begins);
    let at = UnixTime::since_unix_epoch(Duration::from_secs(at.unsigned_abs()));
    let verified = verifier.verify_server_cert(leaf, intermediates, name, &[], at);
    Some(Defect::Unverified(
        path.clone(),
        verified.err()?.to_string(),
    ))
}
