//! Parses PEM text, tolerating the formatting errors that copying and concatenating files often cause.

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::{Error as PemError, PemObject as _};

/// Why the certificates of a PEM text cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text has no certificate.
    #[error("there is no certificate in the PEM text")]
    NoCertificate,
    /// A section of the text is damaged.
    #[error("the text is not in PEM format: {reason}")]
    NotPem {
        /// The parser's error, as described by [`reason`].
        reason: String,
    },
}

/// Why a PEM text cannot be used as CA certificates.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthoritiesError {
    /// The text cannot be parsed.
    #[error("invalid CA certificates: {0}")]
    Parse(Error),
    /// A certificate cannot be a trust anchor.
    #[error("invalid CA certificates: a certificate is invalid: {0}")]
    InvalidCertificate(webpki::Error),
}

/// Checks that a PEM text has CA certificates.
///
/// # Errors
/// If the text has no certificate, or an invalid one.
pub fn check_authorities(pem: &str) -> Result<(), AuthoritiesError> {
    for root in certificates(pem).map_err(AuthoritiesError::Parse)? {
        webpki::anchor_from_trusted_cert(&root).map_err(AuthoritiesError::InvalidCertificate)?;
    }
    Ok(())
}

/// Parses the certificates in a PEM text, which must contain at least one.
///
/// # Errors
/// If the text is damaged or has no certificate.
pub fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let all = all(pem)?;
    if all.is_empty() {
        Err(Error::NoCertificate)
    } else {
        Ok(all)
    }
}

/// Parses the certificates in a PEM text; there may be none.
///
/// # Errors
/// If the text is damaged.
pub fn all(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = normalize(pem);
    CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|error| Error::NotPem {
            reason: reason(&error, &pem),
        })
}

/// Describes why a normalized PEM text cannot be parsed. The library's own message is not used, because it quotes bytes of the
/// text, which may be a private key.
pub fn reason(error: &PemError, pem: &str) -> String {
    let damaged = "the PEM data is damaged: copy the whole file again";
    match error {
        PemError::NoItemsFound => {
            let mut labels = pem.lines().filter_map(|line| line.strip_prefix(BEGIN));
            match labels.next() {
                Some(label) => format!("there is none, only {}", label.trim_end_matches('-')),
                None => "there is none".to_owned(),
            }
        }
        PemError::MissingSectionEnd { .. } => format!("a line {END}...----- is missing: {damaged}"),
        _ => damaged.to_owned(),
    }
}

/// Puts each `-----BEGIN ...-----` and `-----END ...-----` on its own line; otherwise parsers silently skip the certificate.
/// Well-formed text is unchanged.
///
/// This repairs texts that were concatenated without a newline or with a byte order mark between them, that are indented, or that
/// were copied as one line, with spaces or `\n` in place of newlines.
pub fn normalize(pem: &str) -> String {
    let pem = pem.replace("\\r", "").replace("\\n", "\n");
    let mut lines = String::with_capacity(pem.len() + 1);
    let mut rest = pem.as_str();
    while let Some((before, boundary, after)) = split_at_boundary(rest) {
        if boundary.starts_with(END) {
            for word in before.split_whitespace() {
                lines.push_str(word);
                lines.push('\n');
            }
        } else {
            lines.push_str(before.trim_end_matches([' ', '\t', '\u{feff}']));
            if !lines.is_empty() && !lines.ends_with('\n') {
                lines.push('\n');
            }
        }
        lines.push_str(boundary);
        lines.push('\n');
        rest = after.strip_prefix('\r').unwrap_or(after);
        rest = rest.strip_prefix('\n').unwrap_or(rest);
    }
    lines.push_str(rest);
    lines
}

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";

/// Splits a text at its first `-----BEGIN ...-----` or `-----END ...-----` marker. Returns the text before, the marker, and the
/// text after.
fn split_at_boundary(pem: &str) -> Option<(&str, &str, &str)> {
    pem.match_indices('-').find_map(|(start, _)| {
        let found = &pem[start..];
        let kind = [BEGIN, END]
            .into_iter()
            .find(|kind| found.starts_with(*kind))?;
        let length = kind.len() + found[kind.len()..].find(['-', '\r', '\n'])?;
        found[length..].starts_with("-----").then(|| {
            let (boundary, after) = found.split_at(length + 5);
            (&pem[..start], boundary, after)
        })
    })
}
