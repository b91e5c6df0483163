//! Creates rustls configurations from settings and files.

use std::sync::Arc;

use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{
    ClientConfig, Error as TlsError, RootCertStore, ServerConfig, SupportedCipherSuite,
    SupportedProtocolVersion,
};

use agent_client::tls::ClientTls;
use agent_client::tls::files::{self, Error};

use super::authorities::Verifier;
use super::auto_encrypt::{ClientVerifier, MeshRoots, OwnCertificate};
use agent_config::{TlsInterface, TlsVersion};

/// Configuration for incoming handshakes.
pub(super) struct Incoming {
    pub(super) config: Arc<ServerConfig>,
    /// The verifier of client certificates, if certificates of the service mesh are accepted.
    pub(super) verifier: Option<Arc<ClientVerifier>>,
}

/// Creates the configuration for incoming handshakes; `None` without a certificate. `own` is an automatic certificate,
/// used if there are no files. Agents with a certificate of the `mesh` are accepted as well.
pub(super) fn incoming(
    tls: &TlsInterface,
    own: Option<&Arc<OwnCertificate>>,
    mesh: Option<&Arc<MeshRoots>>,
) -> Result<Option<Incoming>, Error> {
    if !tls.has_certificate() && own.is_none() {
        return Ok(None);
    }

    let provider = provider(tls)?;
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(versions(tls.min_version))
        .map_err(setup)?;

    let files = Verifier::load(tls, provider.clone())?;
    let files = (!files.is_empty()).then(|| Arc::new(files) as Arc<dyn ClientCertVerifier>);
    let verifier =
        mesh.map(|mesh| Arc::new(ClientVerifier::new(files.clone(), mesh.clone(), provider)));
    let verifies_clients = verifier.is_some() || files.is_some();
    let builder = match (&verifier, files) {
        (Some(verifier), _) => builder.with_client_cert_verifier(verifier.clone()),
        (None, Some(files)) => builder.with_client_cert_verifier(files),
        (None, None) => builder.with_no_client_auth(),
    };

    let mut config = match (&tls.cert_file, &tls.key_file, own) {
        (Some(cert), Some(key), _) => builder
            .with_single_cert(files::certificates(cert)?, files::key(key)?)
            .map_err(|e| files::unusable_pair(cert, key, &e))?,
        (_, _, Some(own)) => builder.with_cert_resolver(own.clone()),
        _ => return Ok(None),
    };

    if verifies_clients {
        // Disable session resumption. A resumed session is not verified again, so it would outlive the client's certificate and
        // its CA.
        config.session_storage = Arc::new(NoServerSessionStorage {});
    }
    let config = Arc::new(config);
    Ok(Some(Incoming { config, verifier }))
}

/// Like [`incoming`], for the APIs that applications use. Without `verify_incoming`, no client certificate is requested, because
/// an invalid one would abort the handshake.
pub(super) fn api(
    tls: &TlsInterface,
    own: Option<&Arc<OwnCertificate>>,
) -> Result<Option<Incoming>, Error> {
    if tls.verify_incoming {
        return incoming(tls, own, None);
    }
    let without_authorities = TlsInterface {
        ca_file: None,
        ca_path: None,
        ..tls.clone()
    };
    incoming(&without_authorities, own, None)
}

/// Like [`api`], and negotiates HTTP/2, without which gRPC clients close the connection.
pub(super) fn grpc(
    tls: &TlsInterface,
    own: Option<&Arc<OwnCertificate>>,
) -> Result<Option<Arc<ServerConfig>>, Error> {
    Ok(api(tls, own)?.map(|incoming| {
        let mut config = Arc::unwrap_or_clone(incoming.config);
        config.alpn_protocols = vec![b"h2".to_vec()];
        Arc::new(config)
    }))
}

/// The certificate to present to servers.
pub(super) enum ClientCertificate<'a> {
    /// The certificate from files, if configured.
    Files,
    /// The certificate from files if configured, otherwise the automatic certificate.
    Automatic(&'a Arc<OwnCertificate>),
    /// No certificate.
    None,
}

/// Creates the configuration for outgoing handshakes. With `verify_name`, the server's certificate must contain the
/// expected name.
pub(super) fn outgoing(
    tls: &TlsInterface,
    verify_name: bool,
    certificate: ClientCertificate<'_>,
) -> Result<Arc<ClientConfig>, Error> {
    let provider = provider(tls)?;
    let mut verifier = Verifier::load(tls, provider.clone())?;
    verifier.verifies_name = verify_name;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions(tls.min_version))
        .map_err(setup)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));

    let mut config = match (&tls.cert_file, &tls.key_file, &certificate) {
        (Some(cert), Some(key), ClientCertificate::Files | ClientCertificate::Automatic(_)) => {
            builder
                .with_client_auth_cert(files::certificates(cert)?, files::key(key)?)
                .map_err(|e| files::unusable_pair(cert, key, &e))?
        }
        (_, _, ClientCertificate::Automatic(own)) => {
            builder.with_client_cert_resolver(Arc::clone(own) as _)
        }
        _ => builder.with_no_client_auth(),
    };
    if matches!(certificate, ClientCertificate::Automatic(_)) {
        // Without resumption, each handshake presents the current certificate.
        config.resumption = Resumption::disabled();
    }
    Ok(Arc::new(config))
}

/// Creates the configuration for health checks. Without CAs it trusts those of the system. `own` is an automatic
/// certificate, used if there are no files.
pub(super) fn for_checks(
    tls: &TlsInterface,
    own: Option<&Arc<OwnCertificate>>,
) -> Result<Arc<ClientConfig>, Error> {
    let files = ClientTls {
        ca_file: tls.ca_file.clone(),
        ca_path: tls.ca_path.clone(),
        cert_file: tls.cert_file.clone(),
        key_file: tls.key_file.clone(),
        ..ClientTls::default()
    };
    let mut config = Arc::unwrap_or_clone(files.load()?);
    if let Some(own) = own
        && !tls.has_certificate()
    {
        config.client_auth_cert_resolver = Arc::clone(own) as _;
    }
    // Disable session resumption, so that each run of a check verifies the service's current certificate.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// The trusted CAs; `None` if the settings specify none.
pub(super) fn authorities(tls: &TlsInterface) -> Result<Option<Arc<RootCertStore>>, Error> {
    files::authorities(tls.ca_file.as_deref(), tls.ca_path.as_deref())
}

fn setup(error: TlsError) -> Error {
    Error::Setup(error.to_string())
}

fn versions(min: TlsVersion) -> &'static [&'static SupportedProtocolVersion] {
    static ALL: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];
    match min {
        TlsVersion::V12 => &ALL,
        TlsVersion::V13 => &ALL[..1],
    }
}

/// The cryptography provider, limited to the configured cipher suites for TLS 1.2.
fn provider(tls: &TlsInterface) -> Result<Arc<CryptoProvider>, Error> {
    let mut provider = agent_client::tls::crypto_provider();
    if tls.cipher_suites.is_empty() {
        return Ok(Arc::new(provider));
    }
    let is_tls12 = |suite: &SupportedCipherSuite| suite.tls13().is_none();
    let suite_name = |suite: &SupportedCipherSuite| format!("{:?}", suite.suite());
    let known = provider.cipher_suites.iter().filter(|s| is_tls12(s));
    let known: Vec<String> = known.map(suite_name).collect();
    for name in &tls.cipher_suites {
        if !known.contains(name) {
            return Err(Error::Suite {
                name: name.clone(),
                known: known.join(", "),
            });
        }
    }
    provider
        .cipher_suites
        .retain(|suite| !is_tls12(suite) || tls.cipher_suites.contains(&suite_name(suite)));
    Ok(Arc::new(provider))
}
