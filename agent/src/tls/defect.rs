//! Defects of the agent's own certificate, with which connections between agents fail.

use std::path::PathBuf;

use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

use super::authorities::own_issuer;
use super::expiry::ROTATE_CA;
use crate::config::TlsInterface;
use agent_client::tls::files;

/// Why agents refuse a certificate, with the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Defect {
    /// The certificate in this file lacks an extended key usage.
    #[error("agents that verify the certificate {} refuse it: issue it with the extended key usages clientAuth and serverAuth", .0.display())]
    Usage(PathBuf),
    /// Its issuer in this file is no CA.
    #[error("agents refuse each other, because the issuer of their certificates in {} lacks CA:TRUE: {}", .0.display(), ROTATE_CA)]
    NoCa(PathBuf),
    /// Its CA in this file has expired.
    #[error("agents refuse each other, because their CA in {} has expired: {}", .0.display(), ROTATE_CA)]
    ExpiredCa(PathBuf),
}

/// The defect of the certificate for connections between agents, if these use TLS.
pub(super) fn find(rpc: &TlsInterface, is_server: bool) -> Option<Defect> {
    let uses_tls = rpc.verify_outgoing || (is_server && rpc.verify_incoming);
    let path = rpc.cert_file.as_ref().filter(|_| uses_tls)?;
    match own_issuer(rpc) {
        Some(issuer) if !issuer.is_ca => return Some(Defect::NoCa(issuer.path)),
        Some(ca) if ca.validity.ends < ASN1Time::now().timestamp() => {
            return Some(Defect::ExpiredCa(ca.path));
        }
        _ => {}
    }
    let chain = files::certificates(path).ok()?;
    let (_, own) = parse_x509_certificate(chain.first()?).ok()?;
    // Without the extension, a certificate has all usages.
    let usage = own.extended_key_usage().ok()??.value;
    let lacks_usage =
        (rpc.verify_outgoing && !usage.client_auth) || (is_server && !usage.server_auth);
    lacks_usage.then(|| Defect::Usage(path.clone()))
}
