//! Trusted certificates. A rustls trust anchor has only a name and a key, so rustls cannot check its expiry or its CA flag. Each
//! handshake therefore first selects the certificates that are valid CAs at that time.

use std::path::{Path, PathBuf};

use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::error::X509Error;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

use super::pem::Validity;
use super::{Error, files};

/// A trusted certificate from the settings or from the system store.
#[derive(Debug)]
pub struct Trusted {
    /// The certificate's file; empty unless it comes from `ca_file` or `ca_path`.
    pub path: PathBuf,
    /// The certificate.
    pub certificate: CertificateDer<'static>,
    /// The certificate's validity period.
    pub validity: Validity,
    /// Whether the certificate may issue other certificates.
    pub is_ca: bool,
}

/// Why a certificate cannot be trusted.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParseError {
    #[error(transparent)]
    Pem(#[from] agent_types::pem::Error),
    #[error(transparent)]
    TrustAnchor(#[from] tokio_rustls::rustls::Error),
    #[error(transparent)]
    X509(#[from] x509_parser::nom::Err<X509Error>),
}

impl Trusted {
    pub(super) fn parse(certificate: CertificateDer<'static>) -> Result<Self, ParseError> {
        RootCertStore::empty().add(certificate.clone())?;
        let (_, parsed) = parse_x509_certificate(&certificate)?;
        Ok(Self {
            path: PathBuf::new(),
            certificate: certificate.clone(),
            validity: Validity::of(&parsed),
            // Treat every X.509 version 1 certificate as a CA, because that version has no extension with which to mark one.
            is_ca: parsed.is_ca() || parsed.version() == X509Version::V1,
        })
    }
}

/// The certificates in a PEM text; there may be none.
pub(super) fn parse(pem: &str) -> Result<Vec<Trusted>, ParseError> {
    agent_types::pem::all(pem)?
        .into_iter()
        .map(Trusted::parse)
        .collect()
}

/// Loads the certificates from `file`, or from the files in `directory` if no file is given. The result is empty only if neither
/// is given.
///
/// # Errors
/// The first file that cannot be read or parsed.
pub fn load(file: Option<&Path>, directory: Option<&Path>) -> Result<Vec<Trusted>, Error> {
    let paths = match (file, directory) {
        (Some(file), _) => vec![file.to_owned()],
        (None, Some(directory)) => files::files_of(directory)?,
        (None, None) => Vec::new(),
    };
    let mut all = Vec::new();
    for path in paths {
        for certificate in files::certificates(&path)? {
            let path = path.clone();
            match Trusted::parse(certificate) {
                Ok(trusted) => all.push(Trusted { path, ..trusted }),
                Err(error) => {
                    let what = "CA certificates";
                    let why = error.to_string();
                    return Err(Error::Content { what, path, why });
                }
            }
        }
    }
    Ok(all)
}

/// Selects the trust anchors for verifying `shown`, the certificate that the peer presented. A trusted certificate that is not a
/// CA is included only if it is `shown` itself.
pub fn roots_for(all: &[Trusted], shown: &CertificateDer<'_>, now: UnixTime) -> RootCertStore {
    roots(all.iter().filter(|trusted| {
        (trusted.is_ca || trusted.certificate == *shown)
            && now.as_secs().cast_signed() <= trusted.validity.ends
    }))
}

/// The trust anchors of all these certificates, valid or not.
pub fn roots<'a>(all: impl IntoIterator<Item = &'a Trusted>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(
        all.into_iter()
            .map(|trusted| CertificateDer::from(&*trusted.certificate)),
    );
    roots
}
