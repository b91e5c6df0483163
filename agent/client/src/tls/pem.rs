//! Parses and validates certificates in PEM text, so that errors appear before the first TLS handshake.

use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, RootCertStore};
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Error};

use super::issue::Pair;
use super::trust;
use agent_types::pem;
pub use agent_types::pem::normalize;
pub(super) use agent_types::pem::reason;

/// Validity period of a certificate, in seconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// First valid second.
    pub begins: i64,
    /// Last valid second.
    pub ends: i64,
}

impl Validity {
    pub(super) fn of(certificate: &X509Certificate<'_>) -> Self {
        Self {
            begins: certificate.validity().not_before.timestamp(),
            ends: certificate.validity().not_after.timestamp(),
        }
    }
}

/// Why a certificate and its key cannot be used. The public functions convert this error to a `String`, because their signatures
/// are part of a released API and must not change.
#[derive(Debug, thiserror::Error)]
enum PairError {
    #[error("ca.crt: {0}")]
    ParseCa(trust::ParseError),
    #[error("ca.crt: the certificate has expired, or lacks CA:TRUE")]
    NoValidCa,
    #[error("ca.crt: {0}")]
    BuildVerifier(VerifierBuilderError),
    #[error("tls.crt: {0}")]
    ParseChain(pem::Error),
    #[error("tls.crt: {0}")]
    ReadValidity(Unreadable),
    #[error("tls.crt: {0}")]
    ParseCertificate(rustls::Error),
    #[error("tls.crt: the certificate expired {seconds} s ago")]
    Expired { seconds: i64 },
    #[error("tls.crt: the certificate is not valid until {seconds} s from now")]
    NotYetValid { seconds: i64 },
    #[error("tls.crt: the certificate cannot be verified with ca.crt: {0}")]
    Verify(rustls::Error),
    #[error("\"{name}\" is not a valid name for a certificate")]
    InvalidName { name: String },
    #[error("tls.crt: the certificate is not valid for {name}")]
    MissingName { name: String },
    #[error("tls.key: there is no private key in PEM format")]
    NoKey,
    #[error("tls.crt and tls.key do not match: {0}")]
    KeyMismatch(rustls::Error),
}

/// A certificate is not valid X.509.
#[derive(Debug, thiserror::Error)]
#[error("it cannot be read: {0}")]
struct Unreadable(x509_parser::nom::Err<X509Error>);

/// Parses the certificates in a PEM text, which must contain at least one.
///
/// # Errors
/// When the text is damaged or has no certificate.
pub fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    pem::certificates(pem).map_err(|error| error.to_string())
}

/// Checks that a PEM text has CA certificates.
///
/// # Errors
/// When the text has no certificate, or an invalid one.
pub fn check_authorities(pem: &str) -> Result<(), String> {
    pem::check_authorities(pem).map_err(|error| error.to_string())
}

/// Validity period of the first certificate in a PEM text.
///
/// # Errors
/// When the text has no certificate, or the certificate cannot be parsed.
pub fn validity(pem: &str) -> Result<Validity, String> {
    validity_of(&certificates(pem)?[0])
}

/// Validity period of a certificate.
///
/// # Errors
/// When it cannot be parsed.
pub fn validity_of(certificate: &CertificateDer<'_>) -> Result<Validity, String> {
    read_validity(certificate).map_err(|error| error.to_string())
}

/// The last second in which the first certificate of `chain` and its CA in `authorities` are both valid.
///
/// # Errors
/// When a certificate cannot be parsed.
pub fn trusted_until(authorities: &str, chain: &str) -> Result<i64, String> {
    let trusted = trust::parse(authorities).map_err(|error| error.to_string())?;
    let chain = certificates(chain)?;
    let own = validity_of(&chain[0])?.ends;
    if trusted.iter().all(|ca| ca.validity.ends >= own) {
        return Ok(own);
    }
    let ends = trusted.iter().filter_map(|ca| {
        let end = ca.validity.ends.min(own);
        verify(std::slice::from_ref(ca), &chain, end)
            .is_ok()
            .then_some(end)
    });
    Ok(ends.max().unwrap_or(own))
}

/// Checks that a certificate matches its key and CA, is valid at `now` (seconds since the Unix epoch), and has all of
/// `names`.
///
/// # Errors
/// The first problem. The message never contains the key.
pub fn check(authorities: &str, pair: &Pair, names: &[String], now: i64) -> Result<(), String> {
    check_issued(authorities, pair, names, now).map_err(|error| error.to_string())
}

/// Whether the first certificate in a PEM text is valid for this DNS name.
pub fn has_dns_name(pem: &str, name: &str) -> bool {
    use tokio_rustls::rustls::client::verify_server_name;
    let has_name = || {
        let first = certificates(pem).ok()?.into_iter().next()?;
        verify_server_name(&(&first).try_into().ok()?, &name.try_into().ok()?).ok()
    };
    has_name().is_some()
}

/// Checks that a certificate matches its key. Does not check its issuer or validity period.
///
/// # Errors
/// The first problem. The message never contains the key.
pub fn check_pair(pair: &Pair) -> Result<(), String> {
    chain_with_key(pair)
        .map(drop)
        .map_err(|error| error.to_string())
}

fn read_validity(certificate: &CertificateDer<'_>) -> Result<Validity, Unreadable> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(Unreadable)?;
    Ok(Validity::of(&parsed))
}

fn check_issued(
    authorities: &str,
    pair: &Pair,
    names: &[String],
    now: i64,
) -> Result<(), PairError> {
    let trusted = trust::parse(authorities).map_err(PairError::ParseCa)?;
    if trusted.is_empty() {
        return Err(PairError::ParseCa(pem::Error::NoCertificate.into()));
    }

    let chain = chain_with_key(pair)?;
    let validity = read_validity(&chain[0]).map_err(PairError::ReadValidity)?;
    if now > validity.ends {
        let seconds = now - validity.ends;
        return Err(PairError::Expired { seconds });
    }
    if now < validity.begins {
        let seconds = validity.begins - now;
        return Err(PairError::NotYetValid { seconds });
    }
    verify(&trusted, &chain, now)?;

    let parsed = ParsedCertificate::try_from(&chain[0]).map_err(PairError::ParseCertificate)?;
    for name in names {
        let wanted = ServerName::try_from(name.clone())
            .map_err(|_| PairError::InvalidName { name: name.clone() })?;
        verify_server_name(&parsed, &wanted)
            .map_err(|_| PairError::MissingName { name: name.clone() })?;
    }
    Ok(())
}

fn verify(
    trusted: &[trust::Trusted],
    chain: &[CertificateDer<'static>],
    now: i64,
) -> Result<(), PairError> {
    let own = &chain[0];
    let between = &chain[1..];
    let at = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(now).unwrap_or(0)));
    let roots = trust::roots_for(trusted, own, at);
    if roots.is_empty() {
        return Err(PairError::NoValidCa);
    }
    let provider = Arc::new(super::crypto_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
        .build()
        .map_err(PairError::BuildVerifier)?;
    verifier
        .verify_client_cert(own, between, at)
        .map_err(PairError::Verify)?;
    Ok(())
}

fn chain_with_key(pair: &Pair) -> Result<Vec<CertificateDer<'static>>, PairError> {
    let chain = pem::certificates(&pair.cert).map_err(PairError::ParseChain)?;
    // Discard the library's error, because it may quote the private key.
    let key = PrivateKeyDer::from_pem_slice(normalize(&pair.key).as_bytes())
        .map_err(|_| PairError::NoKey)?;
    CertifiedKey::from_der(chain.clone(), key, &super::crypto_provider())
        .map_err(PairError::KeyMismatch)?;
    Ok(chain)
}

/// Parses the CA certificates in a PEM text; there may be none.
///
/// # Errors
/// A message about the first invalid certificate.
pub fn roots(pem: &str) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for root in pem::all(pem).map_err(|error| error.to_string())? {
        roots.add(root).map_err(|error| error.to_string())?;
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::issue::{Authority, Names, authority, certificate};

    const DAY: Duration = Duration::from_secs(86_400);

    fn ca() -> Pair {
        authority(&Authority {
            common_name: "CA".into(),
            lifetime: DAY * 10,
            ..Authority::default()
        })
        .unwrap()
    }

    fn server(ca: &Pair) -> Pair {
        let names = Names {
            common_name: "server.dc1.consul".into(),
            dns: vec!["server.dc1.consul".into()],
            server: true,
            ..Names::default()
        };
        certificate(ca, &names, DAY).unwrap()
    }

    #[test]
    fn no_certificate_is_lost_when_pem_files_are_concatenated_or_reformatted() {
        let first = ca().cert;
        let other = ca().cert;
        let joined = |before: &str, between: &str| format!("{before}{first}{between}{other}");
        let good = joined("", "");
        assert_eq!(normalize(&good), good);
        let commented = joined("# Müller -----BEGIN\n", "\nSubject: CN = CA\n");
        assert_eq!(normalize(&commented), commented);
        for text in [
            good.replace("-----\n-----", "----------"),
            joined("\u{feff}", "\u{feff}"),
            good.replace('\n', "\r\n"),
            good.replace('\n', "\n    "),
            good.replace('\n', " "),
            good.replace('\n', "\\n"),
            good.replace('\n', "\\r\\n"),
        ] {
            assert_eq!(certificates(&text), certificates(&good), "{text}");
        }
        assert_eq!(certificates(&good).unwrap().len(), 2);
    }

    #[test]
    fn invalid_certificate_or_key_is_refused_with_an_error_that_omits_the_private_key() {
        let issuer = ca();
        let other = ca();
        let good = server(&issuer);
        let now = validity(&good.cert).unwrap().begins + 60;
        let name = vec!["server.dc1.consul".to_owned()];
        assert_eq!(check(&issuer.cert, &good, &name, now), Ok(()));
        let both = format!("{}{}", other.cert, issuer.cert);
        assert_eq!(check(&both, &good, &name, now), Ok(()));
        let mixed = Pair {
            key: server(&issuer).key,
            ..good.clone()
        };
        let torn = Pair {
            key: good.key[..60].to_owned(),
            ..good.clone()
        };
        let empty = Pair {
            cert: String::new(),
            ..good.clone()
        };
        let other_name = vec!["server.dc2.consul".to_owned()];
        let cases = [
            (check(&other.cert, &good, &name, now), "cannot be verified"),
            (check("", &good, &name, now), "ca.crt: there is no"),
            (check(&issuer.cert, &mixed, &name, now), "do not match"),
            (
                check(&issuer.cert, &torn, &name, now),
                "tls.key: there is no",
            ),
            (
                check(&issuer.cert, &empty, &name, now),
                "tls.crt: there is no",
            ),
            (
                check(&issuer.cert, &good, &name, now + 90_000),
                "the certificate expired",
            ),
            (
                check(&issuer.cert, &good, &name, now - 4000),
                "not valid until",
            ),
            (
                check(&issuer.cert, &good, &other_name, now),
                "is not valid for server.dc2",
            ),
        ];
        for (result, expected) in cases {
            let why = result.unwrap_err();
            assert!(why.contains(expected), "{why}");
            for line in good.key.lines().skip(1).take(1) {
                assert!(!why.contains(line), "{why}");
            }
        }
    }

    #[test]
    fn an_issuer_that_has_expired_or_is_not_a_ca_is_refused() {
        for (issuer, after_end) in [(ca(), 1), (server(&ca()), -1)] {
            let names = Names {
                common_name: "client".into(),
                dns: vec!["localhost".into()],
                ..Names::default()
            };
            let issued = certificate(&issuer, &names, DAY * 20).unwrap();
            let now = validity(&issuer.cert).unwrap().ends + after_end;
            let why = check(&issuer.cert, &issued, &[], now).unwrap_err();
            assert!(why.contains("expired, or lacks CA:TRUE"), "{why}");
        }
    }
}
