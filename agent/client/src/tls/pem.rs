//! Parses and validates certificates in PEM text, so that errors appear before the first TLS handshake.

use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::CertifiedKey;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::issue::Pair;
use super::trust;
pub(super) use agent_types::pem::reason;
use agent_types::pem::{NONE, all};
pub use agent_types::pem::{certificates, check_authorities, normalize};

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
    let parsed = X509Certificate::from_der(certificate);
    let (_, cert) = parsed.map_err(|error| format!("it cannot be read: {error}"))?;
    Ok(Validity::of(&cert))
}

/// The last second in which the first certificate of `chain` and its CA in `authorities` are both valid.
///
/// # Errors
/// When a certificate cannot be parsed.
pub fn trusted_until(authorities: &str, chain: &str) -> Result<i64, String> {
    let trusted = trust::parse(authorities)?;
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
    let trusted = trust::parse(authorities).map_err(|why| format!("ca.crt: {why}"))?;
    if trusted.is_empty() {
        return Err(format!("ca.crt: {NONE}"));
    }
    let chain = chain_with_key(pair)?;
    let good = validity(&pair.cert).map_err(|why| format!("tls.crt: {why}"))?;
    if now > good.ends {
        return Err(format!("tls.crt: it expired {} s ago", now - good.ends));
    }
    if now < good.begins {
        return Err(format!(
            "tls.crt: it is not valid until {} s from now",
            good.begins - now
        ));
    }
    verify(&trusted, &chain, now)?;
    let parsed =
        ParsedCertificate::try_from(&chain[0]).map_err(|error| format!("tls.crt: {error}"))?;
    for name in names {
        let wanted = ServerName::try_from(name.clone())
            .map_err(|_| format!("\"{name}\" is not a valid name for a certificate"))?;
        verify_server_name(&parsed, &wanted)
            .map_err(|_| format!("tls.crt: it is not valid for {name}"))?;
    }
    Ok(())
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
    chain_with_key(pair).map(drop)
}

fn verify(
    trusted: &[trust::Trusted],
    chain: &[CertificateDer<'static>],
    now: i64,
) -> Result<(), String> {
    let own = &chain[0];
    let between = &chain[1..];
    let at = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(now).unwrap_or(0)));
    let roots = trust::roots_for(trusted, own, at);
    if roots.is_empty() {
        return Err("ca.crt: it has expired, or lacks CA:TRUE".to_owned());
    }
    let provider = Arc::new(super::crypto_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
        .build()
        .map_err(|error| format!("ca.crt: {error}"))?;
    verifier
        .verify_client_cert(own, between, at)
        .map_err(|error| format!("tls.crt: it cannot be verified with ca.crt: {error}"))?;
    Ok(())
}

fn chain_with_key(pair: &Pair) -> Result<Vec<CertificateDer<'static>>, String> {
    let chain = certificates(&pair.cert).map_err(|why| format!("tls.crt: {why}"))?;
    // The library's error may quote the key.
    let key = PrivateKeyDer::from_pem_slice(normalize(&pair.key).as_bytes())
        .map_err(|_| "tls.key: there is no private key in PEM format".to_owned())?;
    CertifiedKey::from_der(chain.clone(), key, &super::crypto_provider())
        .map_err(|error| format!("tls.crt and tls.key do not match: {error}"))?;
    Ok(chain)
}

/// Parses the CA certificates in a PEM text; there may be none.
///
/// # Errors
/// A message about the first invalid certificate.
pub fn roots(pem: &str) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for root in all(pem)? {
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
    fn invalid_pairs_are_refused_without_showing_the_key() {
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
                "it expired",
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
