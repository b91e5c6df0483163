//! Verifies other agents and clients with the certificates of `ca_file` or `ca_path`.

use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::crypto::{
    CryptoProvider, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error as TlsError, SignatureScheme,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;

use agent_client::tls::trust::{self, Trusted};
use agent_client::tls::{ChainVerifier, Error, files};
use agent_config::TlsInterface;

/// Verifies the other side of a connection against the CAs of an interface.
#[derive(Debug)]
pub(super) struct Verifier {
    authorities: Vec<Trusted>,
    subjects: Vec<DistinguishedName>,
    provider: Arc<CryptoProvider>,
    requires_client_certificate: bool,
    /// Whether the certificate of a server must have the expected name.
    pub(super) verifies_name: bool,
}

fn load(tls: &TlsInterface) -> Result<Vec<Trusted>, Error> {
    trust::load(tls.ca_file.as_deref(), tls.ca_path.as_deref())
}

/// The trusted certificate that signed part of the interface's own chain. Among several, prefers a CA, then the latest expiry.
pub(super) fn own_issuer(tls: &TlsInterface) -> Option<Trusted> {
    let chain = files::certificates(tls.cert_file.as_ref()?).ok()?;
    let is_issuer = |trusted: &Trusted| {
        let mut parsed = chain.iter().flat_map(|der| parse_x509_certificate(der));
        parse_x509_certificate(&trusted.certificate)
            .is_ok_and(|(_, issuer)| parsed.any(|(_, cert)| is_issued_by(&cert, &issuer)))
    };
    let is_own = |trusted: &Trusted| chain.first() == Some(&trusted.certificate);
    let best = load(tls)
        .ok()?
        .into_iter()
        .filter(is_issuer)
        .max_by_key(|trusted| (is_own(trusted), trusted.is_ca, trusted.validity.ends));
    // A self-signed certificate needs no CA.
    best.filter(|trusted| !is_own(trusted))
}

/// The earliest expiry among the certificates of a chain, up to the first certificate with a trusted issuer. `None` if no issuer
/// is trusted.
pub(super) fn chain_ends(tls: &TlsInterface, chain: &[CertificateDer<'_>]) -> Option<i64> {
    let trusted = load(tls).ok()?;
    let chain: Vec<_> = chain
        .iter()
        .flat_map(|der| parse_x509_certificate(der))
        .map(|(_, parsed)| parsed)
        .collect();

    let (mut current, intermediates) = chain.split_first()?;
    let mut ends = i64::MAX;
    for _ in &chain {
        ends = ends.min(current.validity().not_after.timestamp());
        let mut issuers = trusted
            .iter()
            .flat_map(|ca| parse_x509_certificate(&ca.certificate));
        if issuers.any(|(_, issuer)| is_issued_by(current, &issuer)) {
            return Some(ends);
        }
        // A file may contain both an expired intermediate and its replacement.
        current = intermediates
            .iter()
            .filter(|candidate| is_issued_by(current, candidate))
            .max_by_key(|candidate| candidate.validity().not_after.timestamp())?;
    }
    None
}

/// Whether `issuer` issued `certificate`. The signature is verified too, because self-signed certificates, and the old and new CA
/// of a rotation, often have the same subject.
fn is_issued_by(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    certificate.issuer().as_raw() == issuer.subject().as_raw()
        && certificate
            .verify_signature(Some(issuer.public_key()))
            .is_ok()
}

impl Verifier {
    pub(super) fn load(tls: &TlsInterface, provider: Arc<CryptoProvider>) -> Result<Self, Error> {
        let authorities = load(tls)?;
        Ok(Self {
            subjects: trust::roots(&authorities).subjects(),
            authorities,
            provider,
            requires_client_certificate: tls.verify_incoming,
            verifies_name: true,
        })
    }

    /// Whether the settings specify no CA.
    pub(super) fn is_empty(&self) -> bool {
        self.authorities.is_empty()
    }

    /// Whether the presented certificate is itself a valid trusted CA, like one from `openssl req -x509`. Go accepts such a
    /// certificate, but webpki does not.
    fn is_valid_ca(&self, shown: &CertificateDer<'_>, now: UnixTime) -> bool {
        self.authorities.iter().any(|trusted| {
            let period = trusted.validity.begins..=trusted.validity.ends;
            trusted.is_ca
                && trusted.certificate == *shown
                && period.contains(&now.as_secs().cast_signed())
        })
    }
}

/// Implements the handshake signature methods that the client and server verifier traits share.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, TlsError> {
            let algorithms = &self.provider.signature_verification_algorithms;
            verify_tls12_signature(message, certificate, signed, algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, TlsError> {
            let algorithms = &self.provider.signature_verification_algorithms;
            verify_tls13_signature(message, certificate, signed, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            let algorithms = &self.provider.signature_verification_algorithms;
            algorithms.supported_schemes()
        }
    };
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn client_auth_mandatory(&self) -> bool {
        self.requires_client_certificate
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        if self.is_valid_ca(shown, now) {
            return Ok(ClientCertVerified::assertion());
        }
        WebPkiClientVerifier::builder_with_provider(
            trust::roots_for(&self.authorities, shown, now).into(),
            self.provider.clone(),
        )
        .build()
        // Building fails if none of the roots is valid.
        .map_err(|_| CertificateError::UnknownIssuer)?
        .verify_client_cert(shown, intermediates, now)
    }

    verify_signatures!();
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        if self.is_valid_ca(shown, now) {
            if self.verifies_name {
                verify_server_name(&ParsedCertificate::try_from(shown)?, name)?;
            }
            return Ok(ServerCertVerified::assertion());
        }
        ChainVerifier::new(
            trust::roots_for(&self.authorities, shown, now).into(),
            self.provider.clone(),
            self.verifies_name,
        )
        .verify_server_cert(shown, intermediates, name, ocsp, now)
    }

    verify_signatures!();
}
