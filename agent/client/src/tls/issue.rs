//! Creates certificate authorities and issues certificates.

use std::fmt;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    KeyPair, KeyUsagePurpose, NameConstraints, PKCS_ECDSA_P256_SHA256, SanType,
};
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::issuer::Issuer;
use super::{pem, signing_key};

/// How far the start of a certificate's validity is backdated, because the verifier's clock may be behind.
const BACKDATED: Duration = Duration::from_secs(600);

/// A certificate with its key, both in PEM form.
#[derive(Clone, PartialEq, Eq)]
pub struct Pair {
    /// The certificate.
    pub cert: String,
    /// The private key in PKCS#8 format. It is a secret.
    pub key: String,
}

/// Hides the key.
impl fmt::Debug for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pair(hidden)")
    }
}

/// Parameters of a new certificate authority.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Authority {
    /// Common name.
    pub common_name: String,
    /// Validity period.
    pub lifetime: Duration,
    /// Name constraints: the DNS domains for which the CA may issue certificates; empty for no restriction.
    pub only_names: Vec<String>,
    /// URI in the CA's certificate, such as `spiffe://ID.DOMAIN` for Connect.
    pub uri: Option<String>,
}

/// The subject of a new certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names {
    /// Common name.
    pub common_name: String,
    /// DNS names.
    pub dns: Vec<String>,
    /// IP addresses.
    pub ips: Vec<IpAddr>,
    /// Whether the certificate is valid for server authentication. It is always valid for client authentication.
    pub server: bool,
}

/// Creates a self-signed certificate authority with an ECDSA P-256 key.
///
/// # Errors
/// The library's error, mostly for invalid names.
pub fn authority(asked: &Authority) -> Result<Pair, rcgen::Error> {
    authority_at(asked, SystemTime::now())
}

/// As [`authority`], with a lifetime that counts from `now`.
///
/// # Errors
/// As for [`authority`].
pub fn authority_at(asked: &Authority, now: SystemTime) -> Result<Pair, rcgen::Error> {
    let mut params = params(now, asked.lifetime, &asked.common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    if let Some(uri) = &asked.uri {
        params.subject_alt_names = vec![SanType::URI(uri.as_str().try_into()?)];
    }
    if !asked.only_names.is_empty() {
        let names = asked.only_names.iter().cloned();
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: names.map(GeneralSubtree::DnsName).collect(),
            excluded_subtrees: Vec::new(),
        });
    }
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    Ok(Pair {
        cert: params.self_signed(&key)?.pem(),
        key: key.serialize_pem(),
    })
}

/// Whether a CA's key matches its certificate. If not, the certificates that it issues fail verification.
///
/// # Errors
/// When the certificate or the key cannot be parsed.
pub fn has_own_key(authority: &Pair) -> Result<bool, rcgen::Error> {
    let (der, key) = read(authority)?;
    let parsed = X509Certificate::from_der(&der);
    let (_, cert) = parsed.map_err(|_| rcgen::Error::CouldNotParseCertificate)?;
    Ok(*cert.public_key().subject_public_key.data == *key.public_key_raw())
}

/// Issues a certificate signed by `authority`.
///
/// # Errors
/// When the CA's certificate or key cannot be parsed, or a name is invalid.
pub fn certificate(
    authority: &Pair,
    names: &Names,
    lifetime: Duration,
) -> Result<Pair, rcgen::Error> {
    certificate_at(authority, names, lifetime, SystemTime::now())
}

/// As [`certificate`], with a lifetime that counts from `now`.
///
/// # Errors
/// As for [`certificate`].
pub fn certificate_at(
    authority: &Pair,
    names: &Names,
    lifetime: Duration,
    now: SystemTime,
) -> Result<Pair, rcgen::Error> {
    let (der, key) = read(authority)?;
    let issuer = Issuer::new(&der, key)?;
    let mut params = params(now, lifetime, &names.common_name);
    let dns = names
        .dns
        .iter()
        .map(|name| Ok(SanType::DnsName(name.as_str().try_into()?)));
    params.subject_alt_names = dns.collect::<Result<_, rcgen::Error>>()?;
    let ips = names.ips.iter().copied().map(SanType::IpAddress);
    params.subject_alt_names.extend(ips);
    params.key_usages = vec![
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyEncipherment,
    ];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if names.server {
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    Ok(Pair {
        cert: issuer.sign(&params, &key, None)?,
        key: key.serialize_pem(),
    })
}

/// Parses the certificate and the key of a CA.
fn read(authority: &Pair) -> Result<(CertificateDer<'static>, KeyPair), rcgen::Error> {
    let key = signing_key::read(&authority.key).ok_or(rcgen::Error::CouldNotParseKeyPair)?;
    let chain = pem::certificates(&authority.cert);
    let mut chain = chain.map_err(|_| rcgen::Error::CouldNotParseCertificate)?;
    Ok((chain.swap_remove(0), key))
}

fn params(now: SystemTime, lifetime: Duration, common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = (now - BACKDATED).into();
    params.not_after = (now + lifetime).into();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params
}
