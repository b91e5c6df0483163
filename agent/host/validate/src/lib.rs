//! Checks that an agent with a given configuration would start on this machine, without starting it.
//!
//! `agent validate` and the rehearsal of a takeover run these checks. They are not part of `agent-config`, because they also load
//! the certificates and the definitions of services.
//!
//! May use the group `host` and those below it: `cluster`, `data`, `client`, `base`.

mod host;

use std::io::ErrorKind;

use agent_config::Config;
use agent_tls::{Defect, Tls};

pub use host::HostError;

/// The start of every message about an invalid configuration. Source: Consul.
pub const FAILED: &str = "Config validation failed";

/// Why an agent would not start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The certificates cannot be loaded.
    #[error("{FAILED}: {0}")]
    Tls(agent_tls::Error),
    /// The issuer of the certificate is unusable. Holds the description of the [`Defect`].
    #[error("{FAILED}: {0}")]
    Issuer(String),
    /// A path, a listener or a definition is unusable.
    #[error("{FAILED}: {0}")]
    Host(HostError),
}

/// Runs all checks, and returns the certificates.
pub fn check(config: &Config) -> Result<Tls, Error> {
    let tls = check_tls(config)?;
    check_host(config)?;
    Ok(tls)
}

/// Loads the certificates, and checks that their CA is usable.
pub fn check_tls(config: &Config) -> Result<Tls, Error> {
    let tls = Tls::load(config).map_err(Error::Tls)?;
    // An issuer that lacks `CA:TRUE` or has expired is an error, because the agent would be cut off from its cluster.
    if let Some(defect @ (Defect::NoCa(_) | Defect::ExpiredCa(_))) = tls.defect() {
        return Err(Error::Issuer(defect.to_string()));
    }
    Ok(tls)
}

/// Checks the requirements for starting on this machine, other than certificates and free ports.
pub fn check_host(config: &Config) -> Result<(), Error> {
    host::check(config).map_err(Error::Host)
}

/// Whether the certificates cannot be loaded because one of their files is not installed.
pub fn is_missing_file(error: &agent_tls::Error) -> bool {
    matches!(error, agent_tls::Error::Read { source, .. } if source.kind() == ErrorKind::NotFound)
}
