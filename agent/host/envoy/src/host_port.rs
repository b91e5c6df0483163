//! Addresses of the form `HOST:PORT`.

use std::io;
use std::net::{IpAddr, SocketAddr};

/// Why a host name cannot be resolved.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    /// The lookup has failed.
    #[error("cannot resolve {host:?}: {source}")]
    Lookup {
        /// The host name.
        host: String,
        /// The resolver's error.
        source: io::Error,
    },
    /// The lookup has returned no address.
    #[error("{0:?} has no IP address")]
    NoAddress(String),
}

/// Splits `HOST:PORT`. An IPv6 address is in brackets, and the host may be empty.
pub fn split(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    Some((host, port.parse().ok()?))
}

/// Resolves a host, because Envoy needs IP addresses in its bootstrap. Prefers IPv4, on which agents listen by default.
/// An empty host means localhost.
pub async fn resolve(host: &str, port: u16) -> Result<SocketAddr, ResolveError> {
    if host.is_empty() || host == "localhost" {
        return Ok(SocketAddr::new(IpAddr::from([127, 0, 0, 1]), port));
    }
    let found = tokio::net::lookup_host((host, port)).await;
    let found = found.map_err(|source| ResolveError::Lookup {
        host: host.to_owned(),
        source,
    })?;
    let best = found.min_by_key(SocketAddr::is_ipv6);
    best.ok_or_else(|| ResolveError::NoAddress(host.to_owned()))
}
