//! Reads PEM files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_rustls::rustls::pki_types::pem::{Error as PemError, PemObject as _};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{Error as TlsError, RootCertStore};

use super::{pem, trust};
use agent_io::text_file;

/// Why TLS cannot be set up. The previous settings stay in use.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or directory cannot be read.
    #[error("cannot read {what} {}: {source}", path.display())]
    Read {
        /// Expected content.
        what: &'static str,
        /// Path.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A file without the expected content.
    #[error("{} does not contain {what} in PEM format: {why}", path.display())]
    Content {
        /// Expected content.
        what: &'static str,
        /// Path.
        path: PathBuf,
        /// The problem.
        why: String,
    },
    /// A certificate and a key that do not match.
    #[error("cannot use the certificate {} with the key {}: {why}", cert.display(), key.display())]
    Pair {
        /// The certificate's file.
        cert: PathBuf,
        /// The key's file.
        key: PathBuf,
        /// The problem.
        why: String,
    },
    /// An unsupported cipher suite.
    #[error("tls_cipher_suites: {name:?} is not supported; use {known}")]
    Suite {
        /// Name of the suite.
        name: String,
        /// The supported suites.
        known: String,
    },
    /// Datacenter and domain do not form a valid server name.
    #[error("{name:?} is not a valid server name for a certificate: change datacenter or domain")]
    Name {
        /// The name.
        name: String,
    },
    /// The library refused the settings.
    #[error("cannot set up TLS: {0}")]
    Setup(String),
}

/// The certificates in a file, in their order.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let what = "certificates";
    let bytes = read(what, path)?;
    let wrong = |why: String| Error::Content {
        what,
        path: path.to_owned(),
        why,
    };
    let text = pem::normalize(&String::from_utf8_lossy(&bytes));
    let found: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|error| wrong(pem::reason(&error, &text)))?;
    if !found.is_empty() {
        Ok(found)
    } else if is_der(&bytes) {
        Err(wrong(format!("{DER} 'openssl x509 -inform der'")))
    } else {
        Err(wrong(pem::reason(&PemError::NoItemsFound, &text)))
    }
}

/// The key in a file: PKCS#8, PKCS#1 or SEC1.
pub fn key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    let what = "a private key";
    let bytes = read(what, path)?;
    let text = pem::normalize(&String::from_utf8_lossy(&bytes));
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| Error::Content {
        what,
        path: path.to_owned(),
        why: if is_der(&bytes) {
            format!("{DER} 'openssl pkey -inform der'")
        } else if text.contains("ENCRYPTED") {
            "the key is encrypted; decrypt it with 'openssl pkey'".to_owned()
        } else {
            pem::reason(&error, &text)
        },
    })
}

/// Start of the error message for a file in DER format.
const DER: &str = "it is in DER format; convert it with";

/// Whether the content looks like a certificate or key in DER format: it starts with the header of an ASN.1 SEQUENCE that is
/// longer than 127 bytes.
fn is_der(bytes: &[u8]) -> bool {
    matches!(bytes, [0x30, 0x81 | 0x82, ..])
}

/// Loads the CA certificates from a file, or from the files of a directory; `None` if neither is given.
pub fn authorities(
    file: Option<&Path>,
    folder: Option<&Path>,
) -> Result<Option<Arc<RootCertStore>>, Error> {
    let all = trust::load(file, folder)?;
    Ok((!all.is_empty()).then(|| Arc::new(trust::roots(&all))))
}

/// Lists the certificate files in a directory.
///
/// # Errors
/// When the directory cannot be read, or has no certificate file.
pub fn files_of(folder: &Path) -> Result<Vec<PathBuf>, Error> {
    let what = "the CA directory";
    let failed = |source| Error::Read {
        what,
        path: folder.to_owned(),
        source,
    };
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default();
        let name = name.to_string_lossy().to_lowercase();
        let ending = name.rsplit_once('.').map(|(_, ending)| ending);
        // Skip `._*` files, in which macOS stores the attributes of other files.
        if matches!(ending, Some("pem" | "crt" | "cer")) && !name.starts_with("._") {
            files.push(path);
        }
    }
    files.sort();
    if files.is_empty() {
        Err(failed(io::Error::other(
            "the directory has no .pem, .crt or .cer file",
        )))
    } else {
        Ok(files)
    }
}

/// Reads a file. `what` describes its content in errors.
pub fn read(what: &'static str, path: &Path) -> Result<Vec<u8>, Error> {
    let bytes = read_unchanged(what, path)?;
    // The text around the PEM blocks may have any encoding, so keep the raw bytes if decoding fails.
    Ok(text_file::decode(&bytes).map_or(bytes, String::into_bytes))
}

/// Reads a file without converting its encoding.
///
/// # Errors
/// When it cannot be read.
pub fn read_unchanged(what: &'static str, path: &Path) -> Result<Vec<u8>, Error> {
    agent_io::bounded_file::read(path).map_err(|source| Error::Read {
        what,
        path: path.to_owned(),
        source,
    })
}

/// The error for a certificate and a key that cannot be used together.
pub fn unusable_pair(cert: &Path, key: &Path, error: &TlsError) -> Error {
    Error::Pair {
        cert: cert.to_owned(),
        key: key.to_owned(),
        why: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pem_file_may_be_utf16_or_contain_other_text() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.pem");
        let pem = "-----BEGIN CERTIFICATE-----\n";
        let utf16: Vec<u8> = format!("\u{feff}{pem}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        let latin1 = [b"M\xfcller\n".as_slice(), pem.as_bytes()].concat();
        for (saved, wanted) in [(&utf16, pem.as_bytes()), (&latin1, &latin1[..])] {
            fs::write(&path, saved).unwrap();
            assert_eq!(read("certificates", &path).unwrap(), wanted);
        }
    }

    #[test]
    fn ca_directory_may_contain_other_files() {
        let folder = tempfile::tempdir().unwrap();
        let names = ["A.PEM", "b.crt", "b.crt~", "._b.crt", "readme"];
        for name in names {
            fs::write(folder.path().join(name), "").unwrap();
        }
        let found = files_of(folder.path()).unwrap();
        assert_eq!(
            found,
            ["A.PEM", "b.crt"].map(|name| folder.path().join(name))
        );
    }
}
