//! Certificate signing requests (CSRs), and the certificates issued for them.

use std::net::IpAddr;
use std::time::Duration;

use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DistinguishedName, ExtendedKeyUsagePurpose,
    IsCa, KeyPair, KeyUsagePurpose, PublicKeyData as _, SanType,
};
use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::pki_types::CertificateSigningRequestDer;
use x509_parser::time::ASN1Time;

use super::cert::{Stamp, algorithm, hex_with_colons, parse, read_cert, read_key, uri};
use super::settings::KeyKind;
use super::{Error, spiffe};
use agent_client::tls::issuer::Issuer;
use agent_state::CaRoot;

/// Maximum number of DNS names and addresses in an agent's certificate. The next constant is the limit for an ingress gateway.
const NAMES_MAX: usize = 64;
const INGRESS_NAMES_MAX: usize = 1024;

/// A private key and the CSR for it.
pub struct KeyAndCsr {
    /// The private key in PEM. It never leaves the agent.
    pub private_key: String,
    /// The CSR (PKCS #10, DER).
    pub csr: Vec<u8>,
}

/// Generates a private key, and a CSR with this URI.
///
/// # Errors
/// When the URI is not valid in a certificate.
pub fn request(name: &str) -> Result<KeyAndCsr, Error> {
    request_for(vec![uri(name)?])
}

/// Like [`request`], for an agent or an ingress gateway, whose certificate also contains DNS names and addresses.
///
/// # Errors
/// When a name is not valid in a certificate.
pub fn request_of_agent(name: &str, dns: &[String], ips: &[IpAddr]) -> Result<KeyAndCsr, Error> {
    let mut names = vec![uri(name)?];
    for name in dns {
        names.push(SanType::DnsName(name.as_str().try_into()?));
    }
    names.extend(ips.iter().copied().map(SanType::IpAddress));
    request_for(names)
}

fn request_for(names: Vec<SanType>) -> Result<KeyAndCsr, Error> {
    // Always P-256, regardless of the root's key type: with TLS 1.2, Envoy accepts no other curve.
    let key = KeyPair::generate_for(algorithm(KeyKind::P256))?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.subject_alt_names = names;
    Ok(KeyAndCsr {
        csr: params.serialize_request(&key)?.der().to_vec(),
        private_key: key.serialize_pem(),
    })
}

/// An issued certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signed {
    /// The serial number in colon-separated hexadecimal.
    pub serial_number: String,
    /// The certificate in PEM, followed by its intermediate certificates.
    pub cert: String,
    /// The SPIFFE ID in the certificate.
    pub uri: String,
    /// Start of the validity period, in milliseconds since the Unix epoch.
    pub valid_after_ms: u64,
    /// End of the validity period, in milliseconds since the Unix epoch.
    pub valid_before_ms: u64,
    /// ID of the root that signed the certificate.
    pub root_id: String,
    /// Index of the state store at the time of signing.
    pub index: u64,
}

/// The datacenter and domain for which certificates are issued.
#[derive(Debug, Clone, Copy)]
pub struct SigningScope<'a> {
    /// The datacenter that signs.
    pub datacenter: &'a str,
    /// The DNS domain of the datacenter, without a trailing dot.
    pub domain: &'a str,
    /// Whether the subject is an ingress or API gateway, whose certificate may have host names.
    pub is_ingress: bool,
}

/// The subject of a certificate request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// A service.
    Service(String),
    /// The agent of a node.
    Agent(String),
}

/// Signs a CSR with the active root. `now_ms` is the time, `serial` a random number.
///
/// # Errors
/// [`Error::Request`] when the CSR contains anything other than the SPIFFE ID of a service or an agent of this datacenter and the
/// names allowed for that ID.
pub fn sign(
    csr: &[u8],
    root: &CaRoot,
    trust_domain: &str,
    scope: SigningScope<'_>,
    ttl: Duration,
    (now_ms, serial): (u64, u64),
) -> Result<Signed, Error> {
    let csr = read(csr)?;
    let (name, host, datacenter) = match subject(&csr)? {
        (name, spiffe::Id::Service(id)) => {
            // Intentions compare URIs as strings, so a non-canonical encoding would bypass them.
            let canonical = spiffe::of_service(&id.host, &id.datacenter, &id.service);
            match &csr.params.subject_alt_names[1..] {
                _ if name != canonical => {
                    return refuse(format!("SPIFFE ID in CSR must be written as {canonical}"));
                }
                [] => {}
                hosts if scope.is_ingress => validate_names(hosts, scope, INGRESS_NAMES_MAX)?,
                _ => return refuse("CSR must contain one URI, and nothing else".to_owned()),
            }
            (name, id.host, id.datacenter)
        }
        (name, spiffe::Id::Agent(id)) => {
            validate_names(&csr.params.subject_alt_names[1..], scope, NAMES_MAX)?;
            (name, id.host, id.datacenter)
        }
        (_, spiffe::Id::Other) => {
            return refuse("SPIFFE ID in CSR must be a service or agent ID".to_owned());
        }
    };

    if !host.eq_ignore_ascii_case(trust_domain) {
        return refuse(format!(
            "SPIFFE ID in CSR from a different trust domain: {host}, we are {trust_domain}"
        ));
    }
    if datacenter != scope.datacenter {
        let own = scope.datacenter;
        return refuse(format!(
            "SPIFFE ID in CSR from a different datacenter: {datacenter}, we are {own}"
        ));
    }

    let signer = Signer::valid_at(root, now_ms)?;
    let stamp = Stamp { now_ms, serial };
    let begin = stamp.not_before_ms();
    let end = stamp.not_after_ms(ttl).min(signer.not_after_ms);
    let mut params = stamp.params(begin, end);
    params
        .subject_alt_names
        .clone_from(&csr.params.subject_alt_names);
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyEncipherment,
        KeyUsagePurpose::DataEncipherment,
        KeyUsagePurpose::KeyAgreement,
    ];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ClientAuth,
        ExtendedKeyUsagePurpose::ServerAuth,
    ];

    let mut cert = signer.issuer.sign(&params, &csr.public_key, None)?;
    cert.extend(root.intermediate_certs.iter().map(String::as_str));
    Ok(Signed {
        serial_number: hex_with_colons(&stamp.serial().to_be_bytes()),
        cert,
        uri: name.to_owned(),
        valid_after_ms: begin,
        valid_before_ms: end,
        root_id: root.id.clone(),
        index: 0,
    })
}

/// The subject of a CSR; `None` when the CSR is invalid.
pub fn subject_of(csr: &[u8]) -> Option<Subject> {
    match subject(&read(csr).ok()?).ok()? {
        (_, spiffe::Id::Service(id)) => Some(Subject::Service(id.service)),
        (_, spiffe::Id::Agent(id)) => Some(Subject::Agent(id.agent)),
        (_, spiffe::Id::Other) => None,
    }
}

pub(super) fn read(csr: &[u8]) -> Result<CertificateSigningRequestParams, Error> {
    let mut csr =
        CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(csr))
            .map_err(|error| Error::Request(format!("invalid CSR: {error}")))?;
    // Move the URI to the front, because Go clients write it after the other names.
    csr.params
        .subject_alt_names
        .sort_by_key(|name| !matches!(name, SanType::URI(_)));
    Ok(csr)
}

fn refuse<T>(why: String) -> Result<T, Error> {
    Err(Error::Request(why))
}

/// The SPIFFE id in a CSR.
fn subject(csr: &CertificateSigningRequestParams) -> Result<(&str, spiffe::Id), Error> {
    let Some(SanType::URI(name)) = csr.params.subject_alt_names.first() else {
        return refuse("CSR must contain a URI".to_owned());
    };
    match spiffe::parse(name.as_str()) {
        Some(id) => Ok((name.as_str(), id)),
        None => refuse("SPIFFE ID in CSR must be a service or agent ID".to_owned()),
    }
}

/// Rejects names with which a client could impersonate a server. Server certificates are only issued by administrators.
fn validate_names(names: &[SanType], scope: SigningScope<'_>, most: usize) -> Result<(), Error> {
    if names.len() > most {
        return refuse(format!(
            "CSR must contain at most {most} names besides its SPIFFE ID"
        ));
    }
    let domain = scope.domain;
    let datacenter = scope.datacenter;
    let is_of_ingress = |name: &str| {
        let is_under = |label: &str| {
            label != datacenter
                && (name == format!("*.{label}.{domain}")
                    || name == format!("*.{label}.{datacenter}.{domain}"))
        };
        scope.is_ingress && (is_under("ingress") || is_under("api-gateway"))
    };

    for name in names {
        match name {
            SanType::IpAddress(_) => {}
            // Envoy matches intentions against DNS names, too.
            SanType::DnsName(name) if name.as_str().contains('/') => {
                return refuse(format!(
                    "CSR contains {:?}, which is not a DNS name",
                    name.as_str()
                ));
            }
            SanType::DnsName(name) if is_of_ingress(name.as_str()) => {}
            SanType::DnsName(name) if is_server_name(name.as_str(), domain) => {
                return refuse(format!(
                    "CSR contains the server name {:?}: remove it from auto_encrypt.dns_san",
                    name.as_str()
                ));
            }
            SanType::DnsName(_) => {}
            _ => {
                return refuse("CSR must contain one URI, DNS names and addresses only".to_owned());
            }
        }
    }
    Ok(())
}

/// Whether a certificate with this name could be valid for `server.DATACENTER.DOMAIN`.
fn is_server_name(name: &str, domain: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let domain = domain.to_ascii_lowercase();
    let name = name.trim_end_matches('.');
    let is_in_domain = name
        .strip_suffix(&domain)
        .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    is_in_domain && (name.starts_with("server.") || name.contains('*'))
}

/// The signing key and its certificate, which is the root or an intermediate.
pub(super) struct Signer {
    pub(super) issuer: Issuer,
    /// The certificate of the key.
    pub(super) pem: String,
    pub(super) not_before_ms: u64,
    /// Expiry of the certificate. Issued certificates expire no later.
    pub(super) not_after_ms: u64,
    /// Whether the certificate is the root itself.
    pub(super) is_root: bool,
}

impl Signer {
    /// Like [`Signer::of`], but fails if the certificate has expired.
    pub(super) fn valid_at(root: &CaRoot, now_ms: u64) -> Result<Self, Error> {
        let signer = Self::of(root)?;
        if signer.not_after_ms <= now_ms {
            return Err(Error::Expired);
        }
        Ok(signer)
    }

    /// The signer of a root: its signing key and the certificate that matches that key.
    ///
    /// # Errors
    /// When no certificate matches the root's signing key.
    pub(super) fn of(root: &CaRoot) -> Result<Self, Error> {
        let key = read_key(&root.signing_key)?;
        let public = key.subject_public_key_info();
        let all = std::iter::once(&root.root_cert).chain(&root.intermediate_certs);
        for (index, pem) in all.enumerate() {
            let der = read_cert(pem)?;
            let cert = parse(&der)?;
            if cert.public_key().raw != public {
                continue;
            }
            let ms = |at: ASN1Time| u64::try_from(at.timestamp()).unwrap_or(0) * 1000;
            return Ok(Self {
                pem: pem.clone(),
                not_before_ms: ms(cert.validity().not_before),
                not_after_ms: ms(cert.validity().not_after),
                is_root: index == 0,
                issuer: Issuer::new(&der, key)?,
            });
        }
        Err(Error::Make(
            "no certificate of the CA matches its key".to_owned(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_that_could_match_a_server_count_as_server_names() {
        for name in [
            "server.dc1.consul",
            "SERVER.dc2.Consul.",
            "*.dc1.consul",
            "*.consul",
            "server.consul",
        ] {
            assert!(is_server_name(name, "consul"), "{name}");
        }
        for name in [
            "localhost",
            "client.dc1.consul",
            "server.example.org",
            "*.example.org",
            "server.dc1.notconsul",
        ] {
            assert!(!is_server_name(name, "consul"), "{name}");
        }
    }
}
