//! `auto_encrypt`: certificates of the service mesh's CA, in addition to those from files. Clients present them, and
//! servers accept them. On both sides, new certificates and roots take effect without rebuilding the rustls configuration.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use tokio_rustls::rustls::client::ResolvesClientCert;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::{
    CryptoProvider, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error as TlsError, SignatureScheme,
};
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

use agent_ca::spiffe;
use agent_client::tls::Error;
use agent_client::tls::pem::{self, Validity};

/// The certificate that a client agent received from the servers, if any. The agent presents it to servers and on the HTTPS API.
#[derive(Debug, Default)]
pub(super) struct OwnCertificate(ArcSwapOption<CertifiedKey>);

impl OwnCertificate {
    pub(super) fn is_available(&self) -> bool {
        self.0.load().is_some()
    }

    /// Validity period of the certificate, if there is one.
    pub(super) fn validity(&self) -> Option<Validity> {
        pem::validity_of(self.0.load().as_ref()?.cert.first()?).ok()
    }

    /// Sets the certificate with its intermediates, and its private key, in PEM.
    pub(super) fn set(&self, chain: &str, key: &str) -> Result<(), Error> {
        let error = |why: String| Error::Setup(format!("the automatic certificate: {why}"));
        let chain = pem::certificates(chain).map_err(|why| error(why.to_string()))?;
        // The library's error is dropped: it may quote the key.
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| error("there is no private key".to_owned()))?;
        let own = CertifiedKey::from_der(chain, key, &agent_client::tls::crypto_provider());
        let own = own.map_err(|source| error(source.to_string()))?;
        self.0.store(Some(Arc::new(own)));
        Ok(())
    }
}

impl ResolvesServerCert for OwnCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.load_full()
    }
}

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.load_full()
    }

    fn has_certs(&self) -> bool {
        self.is_available()
    }
}

/// Current CA roots of the service mesh on a server.
#[derive(Debug, Default)]
pub(super) struct MeshRoots(ArcSwapOption<Roots>);

#[derive(Debug)]
struct Roots {
    verifier: Arc<dyn ClientCertVerifier>,
    trust_domain: String,
}

impl MeshRoots {
    /// Sets the roots, in PEM. Without any, no certificate of the mesh is accepted.
    pub(super) fn set(&self, roots: &str, trust_domain: &str) -> Result<(), Error> {
        let error = |why: String| Error::Setup(format!("the CA roots of the service mesh: {why}"));
        let roots = pem::roots(roots).map_err(|why| error(why.to_string()))?;
        if roots.is_empty() {
            self.0.store(None);
            return Ok(());
        }
        let provider = Arc::new(agent_client::tls::crypto_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let verifier = verifier
            .build()
            .map_err(|source| error(source.to_string()))?;
        self.0.store(Some(Arc::new(Roots {
            verifier,
            trust_domain: trust_domain.to_owned(),
        })));
        Ok(())
    }
}

/// Verifier of client certificates. It accepts those of the configured CA files, and agent certificates of the mesh's
/// CA, but no service certificates. A client without a certificate may only request one ([`super::Peer::Applicant`]).
pub(super) struct ClientVerifier {
    files: Option<Arc<dyn ClientCertVerifier>>,
    mesh: Arc<MeshRoots>,
    provider: Arc<CryptoProvider>,
}

impl ClientVerifier {
    pub(super) fn new(
        files: Option<Arc<dyn ClientCertVerifier>>,
        mesh: Arc<MeshRoots>,
        provider: Arc<CryptoProvider>,
    ) -> Self {
        Self {
            files,
            mesh,
            provider,
        }
    }

    /// Whether a certificate is signed by a CA from the configured files. Only such certificates can identify servers.
    pub(super) fn is_signed_by_files(&self, certs: &[CertificateDer<'_>]) -> bool {
        let (Some(files), [own, intermediates @ ..]) = (&self.files, certs) else {
            return false;
        };
        files
            .verify_client_cert(own, intermediates, UnixTime::now())
            .is_ok()
    }
}

impl fmt::Debug for ClientVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientVerifier").finish_non_exhaustive()
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Send no CA hints, because the mesh's roots change. Without hints, clients present whatever certificate they have.
        &[]
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        let unknown = || TlsError::InvalidCertificate(CertificateError::UnknownIssuer);
        let by_files = match &self.files {
            Some(files) => files.verify_client_cert(own, intermediates, now),
            None => Err(unknown()),
        };
        let (Err(why), Some(mesh)) = (&by_files, self.mesh.0.load_full()) else {
            return by_files;
        };
        match mesh.verifier.verify_client_cert(own, intermediates, now) {
            Ok(verified) if is_agent(own, &mesh.trust_domain) => Ok(verified),
            Ok(_) => Err(TlsError::InvalidCertificate(
                CertificateError::ApplicationVerificationFailure,
            )),
            Err(other) if other == unknown() => Err(why.clone()),
            Err(other) => Err(other),
        }
    }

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
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// Whether a certificate belongs to an agent of this trust domain.
fn is_agent(own: &CertificateDer<'_>, trust_domain: &str) -> bool {
    let Ok((_, cert)) = X509Certificate::from_der(own) else {
        return false;
    };
    let names = cert.subject_alternative_name().ok().flatten();
    let mut names = names.iter().flat_map(|names| &names.value.general_names);
    names.any(|name| match name {
        GeneralName::URI(text) => match spiffe::parse(text) {
            Some(spiffe::Id::Agent(id)) => id.host.eq_ignore_ascii_case(trust_domain),
            _ => false,
        },
        _ => false,
    })
}
