//! CA certificates: roots, and roots cross-signed by their predecessor.

use std::time::Duration;

use data_encoding::HEXLOWER;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyIdMethod, KeyPair,
    KeyUsagePurpose, PublicKeyData as _, SanType, SignatureAlgorithm, SubjectPublicKeyInfo,
};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use uuid::Uuid;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree};

use super::settings::{self, KeyKind, RootCertError, Settings};
use super::sign::Signer;
use super::{Error, spiffe};
use agent_client::tls::pem::{Validity, validity_of};
use agent_client::tls::signing_key;
use agent_state::CaRoot;

/// How far certificates are backdated to allow for clock skew. Consul's value.
pub(super) const DRIFT_MS: u64 = 60_000;

/// Time and serial number of a new certificate.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stamp {
    /// Milliseconds since the Unix epoch.
    pub(super) now_ms: u64,
    /// Random number from which the serial number is derived.
    pub(super) serial: u64,
}

impl Stamp {
    /// A positive serial number of 63 bits, which every X.509 parser accepts.
    pub(super) fn serial(self) -> u64 {
        (self.serial >> 1).max(1)
    }

    pub(super) fn not_before_ms(self) -> u64 {
        whole_seconds(self.now_ms.saturating_sub(DRIFT_MS))
    }

    pub(super) fn not_after_ms(self, life: Duration) -> u64 {
        let life = u64::try_from(life.as_millis()).unwrap_or(u64::MAX);
        whole_seconds(self.now_ms.saturating_add(life).min(NOT_AFTER_MAX_MS))
    }

    pub(super) fn params(self, not_before_ms: u64, not_after_ms: u64) -> CertificateParams {
        let at = |ms| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(ms);
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.serial_number = Some(self.serial().to_be_bytes().to_vec().into());
        params.not_before = at(not_before_ms);
        params.not_after = at(not_after_ms);
        params.use_authority_key_identifier_extension = true;
        params
    }
}

/// The latest time that a certificate can contain: the last second of the year 9999.
const NOT_AFTER_MAX_MS: u64 = 253_402_300_799_000;

/// Rounds down to seconds, the resolution of times in certificates.
fn whole_seconds(ms: u64) -> u64 {
    ms - ms % 1000
}

/// Creates a root, using the private key and certificate from the settings if they are set.
pub(super) fn create_root(
    settings: &Settings,
    cluster_id: Uuid,
    stamp: Stamp,
) -> Result<CaRoot, Error> {
    let key = match settings.private_key.as_str() {
        "" => KeyPair::generate_for(algorithm(settings.key))?,
        pem => read_key(pem)?,
    };
    let pem = match settings.root_cert.as_str() {
        "" => create_root_cert(settings, cluster_id, &key, stamp)?,
        pem => {
            validate_root(pem, &key, stamp)?;
            check_usable_by_proxies(pem, &spiffe::trust_domain(cluster_id))?;
            pem.to_owned()
        }
    };

    let der = read_cert(&pem)?;
    let cert = parse(&der)?;
    let ms = |at: x509_parser::time::ASN1Time| u64::try_from(at.timestamp()).unwrap_or(0) * 1000;
    if ms(cert.validity().not_before) > stamp.now_ms.saturating_add(DRIFT_MS) {
        return Err(RootCertError::NotYetValid.into());
    }

    let (kind, bits) = key_type(&key);
    Ok(CaRoot {
        id: hex_with_colons(digest(&SHA1_FOR_LEGACY_USE_ONLY, &der).as_ref()),
        name: "Consul CA Primary Cert".to_owned(),
        serial_number: u64::try_from(&cert.serial).unwrap_or(0),
        signing_key_id: key_id(&cert).map(hex_with_colons).unwrap_or_default(),
        external_trust_domain: cluster_id.to_string(),
        not_before_ms: ms(cert.validity().not_before),
        not_after_ms: ms(cert.validity().not_after),
        root_cert: pem,
        private_key_type: kind.to_owned(),
        private_key_bits: bits,
        signing_key: key.serialize_pem(),
        active: true,
        ..CaRoot::default()
    })
}

/// Validity of the user-provided root certificate, if there is one.
pub fn user_provided_validity(settings: &Settings) -> Option<Validity> {
    validity_of(&read_cert(&settings.root_cert).ok()?).ok()
}

/// Validates a user-provided private key and root certificate, except for the certificate's validity period.
///
/// # Errors
/// When the key cannot be parsed, or the certificate is not a usable CA certificate for the key.
pub fn validate_user_provided(settings: &Settings) -> Result<(), Error> {
    if settings.private_key.is_empty() {
        return Ok(());
    }
    let key = read_key(&settings.private_key)?;
    let stamp = Stamp {
        now_ms: 0,
        serial: 0,
    };
    match settings.root_cert.as_str() {
        "" => Ok(()),
        pem => validate_root(pem, &key, stamp),
    }
}

fn create_root_cert(
    settings: &Settings,
    cluster_id: Uuid,
    key: &KeyPair,
    stamp: Stamp,
) -> Result<String, Error> {
    let mut params = stamp.params(stamp.not_before_ms(), stamp.not_after_ms(settings.root_ttl));
    let number = stamp.serial() as u32;
    let cluster = cluster_id.to_string();
    let name = format!("pri-{number:08x}.consul.ca.{}.consul", &cluster[..8]);
    params.distinguished_name.push(DnType::CommonName, name);
    params.subject_alt_names = vec![uri(&spiffe::of_authority(cluster_id))?];
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = CA_KEY_USAGES.to_vec();
    Ok(params.self_signed(key)?.pem())
}

pub(super) const CA_KEY_USAGES: [KeyUsagePurpose; 3] = [
    KeyUsagePurpose::KeyCertSign,
    KeyUsagePurpose::CrlSign,
    KeyUsagePurpose::DigitalSignature,
];

/// Checks that a user-provided root can sign certificates with this key.
fn validate_root(pem: &str, key: &KeyPair, stamp: Stamp) -> Result<(), Error> {
    let der = read_cert(pem)?;
    let cert = parse(&der)?;
    if !cert.is_ca() {
        return Err(RootCertError::NotCa.into());
    }
    if cert.public_key().raw != key.subject_public_key_info() {
        return Err(RootCertError::WrongKey.into());
    }
    let now = i64::try_from(stamp.now_ms / 1000).unwrap_or(i64::MAX);
    if cert.validity().not_after.timestamp() <= now {
        return Err(RootCertError::Expired.into());
    }
    if key_id(&cert).is_none() {
        return Err(RootCertError::NoKeyId.into());
    }
    Ok(())
}

/// Checks every certificate in a root's PEM text. Proxies get the whole text in one bundle with the other roots, so one bad
/// certificate affects all roots.
fn check_text(pem: &str) -> Result<(), Error> {
    let all = agent_types::pem::certificates(pem).map_err(RootCertError::InvalidPem)?;
    all.iter().try_for_each(|der| parse(der).map(drop))
}

/// Returns the reason why proxies cannot use a stored root, if any. A stored root may predate the checks of a new one.
pub fn defect(root: &CaRoot) -> Option<Error> {
    let checked = match root.external_trust_domain.parse() {
        Ok(id) if root.active => {
            check_usable_by_proxies(&root.root_cert, &spiffe::trust_domain(id))
        }
        _ => check_text(&root.root_cert),
    };
    checked.err()
}

/// Truncates a corrupt PEM text to its first certificate, which is the root itself.
pub(super) fn remove_damage(root: &mut CaRoot) {
    const END: &str = "-----END CERTIFICATE-----";
    if check_text(&root.root_cert).is_err()
        && let Some((own, _)) = root.root_cert.split_once(END)
    {
        root.root_cert = format!("{own}{END}\n");
    }
}

/// Refuses a new root if it would make proxies reject the whole root bundle, or the certificates that this root signs.
fn check_usable_by_proxies(pem: &str, trust_domain: &str) -> Result<(), Error> {
    check_text(pem)?;
    let der = read_cert(pem)?;
    let cert = parse(&der)?;
    if matches!(cert.key_usage(), Ok(Some(usage)) if !usage.value.key_cert_sign()) {
        return Err(RootCertError::CannotSignCertificates.into());
    }

    let Ok(Some(constraints)) = cert.name_constraints() else {
        return Ok(());
    };
    // Whether any URI constraint covers the trust domain; `None` if there are no URI constraints.
    let covers = |subtrees: &Option<Vec<GeneralSubtree<'_>>>| {
        let hosts = subtrees
            .iter()
            .flatten()
            .filter_map(|subtree| match subtree.base {
                GeneralName::URI(host) => Some(host.to_lowercase()),
                _ => None,
            });
        hosts
            .map(|host| {
                host == trust_domain || host.starts_with('.') && trust_domain.ends_with(&host)
            })
            .max()
    };
    if covers(&constraints.value.permitted_subtrees) == Some(false)
        || covers(&constraints.value.excluded_subtrees) == Some(true)
    {
        let trust_domain = trust_domain.to_owned();
        return Err(RootCertError::NameConstraints { trust_domain }.into());
    }
    Ok(())
}

/// Signs the new root's key with the old root, for clients that know only the old root.
pub(super) fn cross_sign(
    new: &CaRoot,
    old: &CaRoot,
    life: Duration,
    stamp: Stamp,
) -> Result<String, Error> {
    let der = read_cert(&new.root_cert)?;
    let cert = parse(&der)?;
    let end = stamp.not_after_ms(life).min(old.not_after_ms);
    let mut params = stamp.params(stamp.not_before_ms(), end);
    if cert.subject().iter().next().is_some() {
        // Set a placeholder subject: without one, rcgen marks the subject alternative names as critical.
        params.distinguished_name.push(DnType::CommonName, "CA");
    }

    let names = cert.subject_alternative_name().ok().flatten();
    for name in names.iter().flat_map(|names| &names.value.general_names) {
        if let GeneralName::URI(text) = name {
            params.subject_alt_names.push(uri(text)?);
        }
    }
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = CA_KEY_USAGES.to_vec();
    let id = key_id(&cert).unwrap_or_default().to_vec();
    params.key_identifier_method = KeyIdMethod::PreSpecified(id);
    let key = SubjectPublicKeyInfo::from_der(cert.public_key().raw)?;

    let signer = Signer::of(old)?;
    if !signer.is_root {
        return Err(Error::Make(
            "only the primary datacenter has the root's key".to_owned(),
        ));
    }
    Ok(signer
        .issuer
        .sign(&params, &key, Some(cert.subject().as_raw()))?)
}

/// Validity of the intermediate certificate that signs in a secondary datacenter; `None` if the root itself signs.
pub fn intermediate_validity(root: &CaRoot) -> Option<Validity> {
    let own = read_cert(&root.root_cert).ok()?;
    let first = read_cert(root.intermediate_certs.first()?).ok()?;
    let is_cross_signed_root =
        parse(&first).ok()?.public_key().raw == parse(&own).ok()?.public_key().raw;
    if is_cross_signed_root {
        return None;
    }
    validity_of(&first).ok()
}

pub(super) fn uri(text: &str) -> Result<SanType, Error> {
    Ok(SanType::URI(Ia5String::try_from(text)?))
}

pub(super) fn algorithm(kind: KeyKind) -> &'static SignatureAlgorithm {
    match kind {
        KeyKind::P256 => &rcgen::PKCS_ECDSA_P256_SHA256,
        KeyKind::P384 => &rcgen::PKCS_ECDSA_P384_SHA384,
    }
}

/// Consul's name for the key's type, and its length in bits.
pub(super) fn key_type(key: &KeyPair) -> (&'static str, u32) {
    match key.algorithm() {
        alg if *alg == rcgen::PKCS_ECDSA_P256_SHA256 => ("ec", 256),
        alg if *alg == rcgen::PKCS_ECDSA_P384_SHA384 => ("ec", 384),
        // Derive the bits from the length of the raw key, which holds the modulus, the exponent and their lengths: a 2048-bit key
        // has 270 bytes.
        alg if *alg == rcgen::PKCS_RSA_SHA256 => {
            let bytes = u32::try_from(key.public_key_raw().len()).unwrap_or(0);
            ("rsa", (bytes / 128) * 1024)
        }
        _ => ("ed25519", 256),
    }
}

/// Like [`key_type`], for a key that this version generates.
pub(super) fn new_key_type(kind: KeyKind) -> (&'static str, u32) {
    match kind {
        KeyKind::P256 => ("ec", 256),
        KeyKind::P384 => ("ec", 384),
    }
}

/// Reads a private key in PKCS #8, SEC 1 (EC) or PKCS #1 (RSA) format.
pub(super) fn read_key(pem: &str) -> Result<KeyPair, Error> {
    signing_key::read(pem).ok_or(Error::Settings(settings::Error::InvalidPrivateKey))
}

pub(super) fn read_cert(pem: &str) -> Result<CertificateDer<'static>, Error> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| RootCertError::NotPem.into())
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], cert)) => Ok(cert),
        _ => Err(RootCertError::NotCertificate.into()),
    }
}

pub(super) fn key_id<'a>(cert: &'a X509Certificate<'_>) -> Option<&'a [u8]> {
    use x509_parser::extensions::ParsedExtension::SubjectKeyIdentifier;
    cert.iter_extensions()
        .find_map(|extension| match extension.parsed_extension() {
            SubjectKeyIdentifier(id) => Some(id.0),
            _ => None,
        })
}

pub(super) fn hex_with_colons(bytes: &[u8]) -> String {
    let pairs: Vec<_> = bytes.chunks(1).map(|byte| HEXLOWER.encode(byte)).collect();
    pairs.join(":")
}
