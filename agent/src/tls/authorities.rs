//! The certificates of `ca_file` or `ca_path`. rustls keeps only the name and key of a trust anchor, so each handshake
//! selects those that are valid CAs at its time.

use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{
    CryptoProvider, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error as TlsError, RootCertStore,
    SignatureScheme,
};
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

use crate::config::TlsInterface;
use agent_client::tls::pem::Validity;
use agent_client::tls::{ChainVerifier, Error, files};

/// A certificate that the settings name as trusted.
#[derive(Debug)]
pub(super) struct Authority {
    pub(super) path: PathBuf,
    pub(super) validity: Validity,
    /// Whether it may issue certificates.
    pub(super) is_ca: bool,
    subject: Vec<u8>,
    certificate: CertificateDer<'static>,
}

/// Verifies the other side of a connection with the authorities of an interface.
#[derive(Debug)]
pub(super) struct Verifier {
    authorities: Vec<Authority>,
    subjects: Vec<DistinguishedName>,
    provider: Arc<CryptoProvider>,
    requires_client_certificate: bool,
    /// Whether the certificate of a server must have the expected name.
    pub(super) verifies_name: bool,
}

impl Authority {
    fn load(tls: &TlsInterface) -> Result<Vec<Self>, Error> {
        let paths = match (&tls.ca_file, &tls.ca_path) {
            (Some(file), _) => vec![file.clone()],
            (None, Some(directory)) => files::files_of(directory)?,
            (None, None) => Vec::new(),
        };
        let mut all = Vec::new();
        for path in paths {
            for certificate in files::certificates(&path)? {
                let (_, parsed) =
                    parse_x509_certificate(&certificate).map_err(|error| Error::Content {
                        what: "CA certificates",
                        path: path.clone(),
                        why: error.to_string(),
                    })?;
                all.push(Self {
                    path: path.clone(),
                    validity: Validity {
                        begins: parsed.validity().not_before.timestamp(),
                        ends: parsed.validity().not_after.timestamp(),
                    },
                    // Version 1 has no extensions.
                    is_ca: parsed.is_ca() || parsed.version() == X509Version::V1,
                    subject: parsed.subject().as_raw().to_vec(),
                    certificate: certificate.clone(),
                });
            }
        }
        Ok(all)
    }

    /// The best authority that the interface's own chain names as an issuer: a CA, and then the one that expires last.
    pub(super) fn of_own_certificate(tls: &TlsInterface) -> Option<Self> {
        let chain = files::certificates(tls.cert_file.as_ref()?).ok()?;
        let is_issuer = |authority: &Self| {
            let mut parsed = chain.iter().flat_map(|one| parse_x509_certificate(one));
            parsed.any(|(_, one)| one.issuer().as_raw() == authority.subject)
        };
        let all = Self::load(tls).ok()?;
        let is_own = |one: &Self| chain.first() == Some(&one.certificate);
        let best = all
            .into_iter()
            .filter(is_issuer)
            .max_by_key(|one| (is_own(one), one.is_ca, one.validity.ends));
        // A self-signed certificate needs no CA.
        best.filter(|one| !is_own(one))
    }
}

impl Verifier {
    pub(super) fn load(tls: &TlsInterface, provider: Arc<CryptoProvider>) -> Result<Self, Error> {
        let roots = super::setup::authorities(tls)?;
        Ok(Self {
            authorities: Authority::load(tls)?,
            subjects: roots.map(|roots| roots.subjects()).unwrap_or_default(),
            provider,
            requires_client_certificate: tls.verify_incoming,
            verifies_name: true,
        })
    }

    /// Whether the settings name no authority.
    pub(super) fn is_empty(&self) -> bool {
        self.authorities.is_empty()
    }

    /// The trust anchors for a certificate. One that is no CA vouches only for itself.
    fn roots_for(&self, shown: &CertificateDer<'_>, now: UnixTime) -> Arc<RootCertStore> {
        let valid = self.authorities.iter().filter(|one| {
            (one.is_ca || one.certificate == *shown)
                && now.as_secs().cast_signed() <= one.validity.ends
        });
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(valid.map(|one| CertificateDer::from(&*one.certificate)));
        Arc::new(roots)
    }
}

/// The methods for handshake signatures, which both traits have.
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
        WebPkiClientVerifier::builder_with_provider(
            self.roots_for(shown, now),
            self.provider.clone(),
        )
        .build()
        // No root is valid.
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
        ChainVerifier::new(
            self.roots_for(shown, now),
            self.provider.clone(),
            self.verifies_name,
        )
        .verify_server_cert(shown, intermediates, name, ocsp, now)
    }

    verify_signatures!();
}
