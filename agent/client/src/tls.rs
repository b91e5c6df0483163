//! TLS settings for clients, and creation and validation of certificates.

pub mod files;
pub mod issue;
pub mod issuer;
pub mod pem;
pub mod signing_key;
pub mod trust;
mod unverified;
mod verifier;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, ConfigBuilder, Error as TlsError, WantsVerifier,
};

use agent_io::BoxStream;

pub use files::Error;
use trust::Trusted;
pub use unverified::unverified;
pub use verifier::ChainVerifier;

/// TLS settings of an HTTPS client. By default it trusts the system's CAs and has no client certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientTls {
    /// PEM file with trusted CA certificates.
    pub ca_file: Option<PathBuf>,
    /// Directory with PEM files of trusted CA certificates. Used only if `ca_file` is unset.
    pub ca_path: Option<PathBuf>,
    /// PEM file with the client certificate.
    pub cert_file: Option<PathBuf>,
    /// PEM file with the client certificate's key.
    pub key_file: Option<PathBuf>,
    /// Expected server name, instead of the host of the address.
    pub server_name: Option<String>,
    /// Whether to skip verification of the server's certificate.
    pub skip_verify: bool,
}

/// The crypto provider for all TLS connections.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but it is in the binary anyway, and builds much faster than aws-lc"
)]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

impl ClientTls {
    /// Loads the certificate and key files, and builds the client's TLS configuration.
    ///
    /// # Errors
    /// The first file that cannot be read or parsed.
    pub fn load(&self) -> Result<Arc<ClientConfig>, Error> {
        let provider = Arc::new(crypto_provider());
        let builder = builder(Arc::clone(&provider))?;
        let roots = trust::load(self.ca_file.as_deref(), self.ca_path.as_deref())?;
        let verifier = if self.skip_verify {
            ChainVerifier::anybody(provider)
        } else if roots.is_empty() {
            ChainVerifier::of_services(system(), provider)
        } else {
            ChainVerifier::of_services(roots, provider)
        };
        let builder = builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        match (&self.cert_file, &self.key_file) {
            (Some(cert), Some(key)) => builder
                .with_client_auth_cert(files::certificates(cert)?, files::key(key)?)
                .map_err(|error| files::unusable_pair(cert, key, &error)),
            _ => Ok(builder.with_no_client_auth()),
        }
        .map(Arc::new)
    }

    /// Builds a configuration that trusts the CA certificates in `pem` and has no client certificate.
    ///
    /// # Errors
    /// When the text has no CA certificate.
    pub fn trusting(pem: &str) -> Result<Arc<ClientConfig>, Error> {
        let refused = |why: &str| Error::Setup(format!("invalid CA certificates: {why}"));
        let roots = trust::parse(pem).map_err(|error| refused(&error.to_string()))?;
        if roots.is_empty() {
            return Err(refused("there is none"));
        }
        let provider = Arc::new(crypto_provider());
        let verifier = ChainVerifier::of_services(roots, Arc::clone(&provider));
        let config = builder(provider)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Ok(Arc::new(config))
    }
}

fn builder(
    provider: Arc<CryptoProvider>,
) -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, Error> {
    ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Setup(error.to_string()))
}

/// The system's CA certificates. Unreadable ones are skipped.
fn system() -> Vec<Trusted> {
    let all = rustls_native_certs::load_native_certs().certs;
    all.into_iter().flat_map(Trusted::parse).collect()
}

/// Performs the TLS handshake with the server called `name`.
///
/// # Errors
/// `InvalidInput` if `name` is not a valid server name; otherwise the connection or certificate error.
pub async fn handshake(
    stream: BoxStream,
    config: Arc<ClientConfig>,
    name: &str,
) -> io::Result<BoxStream> {
    let name = ServerName::try_from(name.to_owned())
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    let connector = TlsConnector::from(config);
    Ok(Box::new(connector.connect(name, stream).await?))
}

/// Whether a [`handshake`] failed because a certificate of the server has expired.
pub(crate) fn is_expiry(error: &io::Error) -> bool {
    matches!(
        error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<TlsError>()),
        Some(TlsError::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. }
        ))
    )
}

/// Computes the `tls.files_sha256` value that an agent with these PEM files reports in `info`.
pub fn digest_of(authorities: Option<&str>, certificate: Option<&str>) -> String {
    let parts = [authorities, certificate].into_iter().flatten();
    let texts: Vec<&[u8]> = parts.map(str::as_bytes).collect();
    digest(&texts)
}

/// SHA-256 of the concatenated texts in hexadecimal; empty for no texts.
pub fn digest(texts: &[&[u8]]) -> String {
    use sha2::Digest as _;
    if texts.is_empty() {
        return String::new();
    }
    let mut sum = sha2::Sha256::new();
    texts.iter().for_each(|text| sum.update(text));
    data_encoding::HEXLOWER.encode(&sum.finalize())
}
