use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{
    CryptoProvider, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    DigitallySignedStruct, Error as TlsError, RootCertStore, SignatureScheme,
};
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

use super::trust::{self, Trusted};

/// A certificate verifier for servers that checks the chain and optionally the server name.
#[derive(Debug)]
pub struct ChainVerifier {
    trust: Trust,
    provider: Arc<CryptoProvider>,
}

/// Which servers are accepted.
#[derive(Debug)]
enum Trust {
    /// Servers with a certificate issued by one of these CAs.
    Roots {
        roots: Arc<RootCertStore>,
        by_name: bool,
    },
    /// Servers whose certificate is valid for their name, and is either in this list or issued by a valid CA in this list.
    Certificates(Vec<Trusted>),
    /// Any server that holds the private key of its certificate.
    AnyCertificate,
    /// Any server, even one whose certificate or key the provider cannot parse.
    Unchecked,
}

impl ChainVerifier {
    /// Trusts certificates issued by these CAs. With `by_name`, the server name must match too.
    pub fn new(roots: Arc<RootCertStore>, provider: Arc<CryptoProvider>, by_name: bool) -> Self {
        let trust = Trust::Roots { roots, by_name };
        Self { trust, provider }
    }

    /// Verifies servers as Go does: a server may also present a trusted self-signed certificate directly, even if that
    /// certificate is marked as a CA, as those from `openssl req -x509` are.
    pub(super) fn of_services(trusted: Vec<Trusted>, provider: Arc<CryptoProvider>) -> Self {
        let trust = Trust::Certificates(trusted);
        Self { trust, provider }
    }

    /// Accepts any certificate. Handshake signatures are still checked.
    pub(super) fn anybody(provider: Arc<CryptoProvider>) -> Self {
        let trust = Trust::AnyCertificate;
        Self { trust, provider }
    }

    /// Accepts any certificate, and does not check the handshake signature either. That check would only prove that the server
    /// holds the key of an unverified certificate.
    pub(super) fn unchecked(provider: Arc<CryptoProvider>) -> Self {
        let trust = Trust::Unchecked;
        Self { trust, provider }
    }
}

/// Whether a certificate is currently valid, and has the name and key of a trusted CA that has no name constraints. Such a
/// certificate is safe to accept, because the holder of that key could issue any certificate anyway.
fn is_valid_root(own: &CertificateDer<'_>, roots: &RootCertStore, now: UnixTime) -> bool {
    let mut shown = RootCertStore::empty();
    let is_root = shown.add(own.clone()).is_ok()
        && (shown.roots.iter())
            .all(|root| root.name_constraints.is_none() && roots.roots.contains(root));
    let now = ASN1Time::from_timestamp(now.as_secs().cast_signed());
    let (Ok((_, parsed)), Ok(now)) = (parse_x509_certificate(own), now) else {
        return false;
    };
    is_root && parsed.validity().is_valid_at(now)
}

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let (roots, by_name, accepts_roots) = match &self.trust {
            Trust::Roots { roots, by_name } => (Arc::clone(roots), *by_name, false),
            Trust::Certificates(all) => (Arc::new(trust::roots_for(all, own, now)), true, true),
            Trust::AnyCertificate | Trust::Unchecked => return Ok(ServerCertVerified::assertion()),
        };
        let cert = ParsedCertificate::try_from(own)?;
        let known = self.provider.signature_verification_algorithms.all;
        let chain = verify_server_cert_signed_by_trust_anchor(&cert, &roots, between, now, known);
        if chain.is_err() && !(accepts_roots && is_valid_root(own, &roots, now)) {
            chain?;
        }
        if by_name {
            verify_server_name(&cert, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        if let Trust::Unchecked = self.trust {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let known = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, known)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        if let Trust::Unchecked = self.trust {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let known = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, known)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let known = &self.provider.signature_verification_algorithms;
        let mut schemes = known.supported_schemes();
        if let Trust::Unchecked = self.trust {
            schemes.push(SignatureScheme::ECDSA_NISTP521_SHA512);
        }
        schemes
    }
}
