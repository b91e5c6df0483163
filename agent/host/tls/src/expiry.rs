//! Detects expired certificates, and warns when the agent's own certificates expire soon. Pure.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use tokio_rustls::rustls::{CertificateError, Error as TlsError};

use super::authorities::{chain_ends, own_issuer};
use agent_client::tls::files;
use agent_client::tls::pem::{self, Validity};
use agent_config as config;

const DAY: i64 = 86_400;

/// How long before a certificate expires the agent starts to warn, in seconds.
const WARNING_PERIOD: i64 = 30 * DAY;

/// The remedy that messages suggest for an expiring CA.
pub const ROTATE_CA: &str = "add a new CA to the trusted CAs of all agents, reload them, and replace the certificates that the old CA issued";

/// A file with a certificate that this agent presents, or with its CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFile {
    /// Path of the file.
    pub path: PathBuf,
    /// Validity period of the certificate. It ends no later than the intermediate certificates that it needs.
    pub validity: Validity,
    /// Whether the file contains the CA rather than the agent's certificate.
    pub is_ca: bool,
}

/// Lists the agent's configured certificates, starting with the one for connections between agents. If a CA expires before the
/// certificate that it issued, the CA is listed right after that certificate. Unreadable files are skipped, because they already
/// prevent the agent from starting.
pub fn certificate_files(tls: &config::Tls) -> Vec<CertificateFile> {
    let mut found: Vec<CertificateFile> = Vec::new();
    for interface in tls.interfaces() {
        let Some(path) = &interface.cert_file else {
            continue;
        };
        let chain = files::certificates(path).unwrap_or_default();
        let validity = chain.first().map(pem::validity_of);
        if let Some(Ok(mut validity)) = validity
            && found.iter().all(|file| file.path != *path)
        {
            validity.ends = chain_ends(interface, &chain).unwrap_or(validity.ends);
            let path = path.clone();
            found.push(CertificateFile {
                path,
                validity,
                is_ca: false,
            });
            if let Some(ca) = own_issuer(interface)
                && ca.validity.ends < validity.ends
                && found.iter().all(|file| file.path != ca.path)
            {
                found.push(CertificateFile {
                    path: ca.path,
                    validity: ca.validity,
                    is_ca: true,
                });
            }
        }
    }
    found
}

/// Whether a certificate is due for replacement because it expires within 30 days or has expired. `now` is in seconds since the
/// Unix epoch.
pub fn is_due(validity: Validity, now: i64) -> bool {
    // Short-lived certificates are renewed often, so limit the warning period to 40% of their lifetime.
    let period = WARNING_PERIOD.min((validity.ends - validity.begins) / 10 * 4);
    validity.ends - now <= period
}

/// Formats seconds since the Unix epoch as a date.
pub fn date(unix_seconds: i64) -> String {
    jiff::Timestamp::from_second(unix_seconds)
        .map_or_else(|_| unix_seconds.to_string(), |time| time.to_string())
}

/// When the certificate of the other side expired, if a handshake failed for that reason.
pub(super) fn peer_expired_at(error: &io::Error) -> Option<i64> {
    match error.get_ref()?.downcast_ref::<TlsError>()? {
        TlsError::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. }) => {
            i64::try_from(not_after.as_secs()).ok()
        }
        _ => None,
    }
}

/// Decides when to warn about the agent's expiring certificates: at startup, once a day, when a certificate has just expired, and
/// when its replacement also expires soon.
#[derive(Default)]
pub struct ExpiryWarnings {
    last: BTreeMap<PathBuf, LastWarning>,
}

struct LastWarning {
    validity: Validity,
    is_expired: bool,
    at: i64,
}

impl ExpiryWarnings {
    /// The warnings that are due at `now`, in seconds since the Unix epoch.
    pub fn due(&mut self, certificates: &[CertificateFile], now: i64) -> Vec<String> {
        certificates
            .iter()
            .filter_map(|file| self.due_for(file, now))
            .collect()
    }

    fn due_for(&mut self, file: &CertificateFile, now: i64) -> Option<String> {
        let validity = file.validity;
        if !is_due(validity, now) {
            return None;
        }
        let is_expired = now > validity.ends;
        let is_known = self.last.get(&file.path).is_some_and(|last| {
            last.validity == validity && last.is_expired == is_expired && now - last.at < DAY
        });
        if is_known {
            return None;
        }

        let warning = LastWarning {
            validity,
            is_expired,
            at: now,
        };
        self.last.insert(file.path.clone(), warning);
        let path = file.path.display();
        let date = date(validity.ends);
        let what = if is_expired {
            format!("expired at {date}, and other agents reject it")
        } else {
            format!("expires at {date}")
        };
        let remedy = if file.is_ca {
            ROTATE_CA
        } else {
            "replace the file"
        };
        Some(format!(
            "the TLS certificate {path} {what}: {remedy}, then run 'agent reload'"
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio_rustls::rustls::pki_types::UnixTime;

    use super::*;

    fn file(begins: i64, ends: i64) -> [CertificateFile; 1] {
        [CertificateFile {
            path: "a.pem".into(),
            validity: Validity { begins, ends },
            is_ca: false,
        }]
    }

    #[test]
    fn agent_warns_once_a_day_in_the_last_30_days_and_when_the_certificate_has_expired() {
        let mut warnings = ExpiryWarnings::default();
        let ends = 365 * DAY;
        let certificate = file(0, ends);
        let hours = (0..ends + 2 * DAY).step_by(3600);
        let due = hours.flat_map(|now| {
            let due = warnings.due(&certificate, now);
            due.into_iter().map(move |text| (now, text))
        });
        let due: Vec<_> = due.collect();
        let at: Vec<_> = due.iter().map(|(now, _)| (now - ends) / DAY).collect();
        // Warnings are due both at the expiry time and in the first hour after it.
        let expected: Vec<_> = (-30..=0).chain([0, 1]).collect();
        assert_eq!(at, expected);
        assert_eq!(
            due[0].1,
            "the TLS certificate a.pem expires at 1971-01-01T00:00:00Z: replace the file, then run 'agent reload'"
        );
        let last = &due[due.len() - 1].1;
        assert!(last.contains("a.pem expired at 1971-01-01T00:00:00Z"));
    }

    #[test]
    fn date_of_an_expired_certificate_is_read_from_the_handshake_error() {
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let time = at(9);
        let not_after = at(5);
        let expired = CertificateError::ExpiredContext { time, not_after };
        for (error, expected) in [(expired, Some(5)), (CertificateError::UnknownIssuer, None)] {
            let error = io::Error::other(TlsError::InvalidCertificate(error));
            assert_eq!(peer_expired_at(&error), expected);
        }
        assert_eq!(peer_expired_at(&io::ErrorKind::TimedOut.into()), None);
    }

    #[test]
    fn short_lived_certificate_causes_a_warning_only_if_its_renewal_is_late() {
        let mut warnings = ExpiryWarnings::default();
        let certificate = file(0, 10 * DAY);
        assert_eq!(warnings.due(&certificate, 5 * DAY), [""; 0]);
        assert_eq!(warnings.due(&certificate, 6 * DAY).len(), 1);
        // The certificate is replaced by one that also expires soon, and then by a fresh one.
        assert_eq!(warnings.due(&file(0, 9 * DAY), 6 * DAY).len(), 1);
        assert_eq!(warnings.due(&file(6 * DAY, 16 * DAY), 6 * DAY), [""; 0]);
    }
}
