//! Parses the address of an agent's HTTP API. Pure.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use super::escape_path;

/// Port of the HTTP API, for an address without a scheme.
const AGENT_PORT: u16 = 8500;
/// Default ports for URLs without a port.
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// The address of an agent's HTTP API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// Plain HTTP to a host name or IP address (without brackets) and a port.
    Tcp {
        /// Name or address.
        host: String,
        /// Port.
        port: u16,
    },
    /// As `Tcp`, with TLS.
    Tls {
        /// Name or address.
        host: String,
        /// Port.
        port: u16,
    },
    /// A Unix socket.
    Unix(PathBuf),
}

/// The location of an agent's HTTP API: its address, and its path prefix behind a reverse proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Endpoint {
    /// The address.
    pub(super) address: Address,
    /// Escaped path prefix before `/v1`, without a trailing slash; usually empty.
    prefix: String,
    /// Whether the port is a default, because the address specified none.
    is_default_port: bool,
}

impl Endpoint {
    /// The same endpoint with TLS. Unix sockets are unchanged.
    #[must_use]
    pub(super) fn secured(mut self) -> Self {
        self.address = match self.address {
            Address::Tcp { host, .. } if self.is_default_port => Address::Tls {
                host,
                port: HTTPS_PORT,
            },
            Address::Tcp { host, port } => Address::Tls { host, port },
            other => other,
        };
        self
    }

    /// Prepends the prefix to an API path, for use in the request line.
    pub(super) fn path(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    /// The full URL for an API path.
    pub(super) fn url(&self, path: &str) -> String {
        format!("{}{}{path}", self.address.base_url(), self.prefix)
    }
}

/// Why an address cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// Not a supported format.
    #[error(
        "invalid address {address:?}: {reason}; expected HOST:PORT, http://HOST:PORT, https://HOST:PORT or unix://PATH"
    )]
    Invalid {
        /// The address as given, without its credentials.
        address: String,
        /// Why the address is invalid.
        reason: &'static str,
    },
    /// A token or password with characters that cannot be sent.
    #[error("the value for the header {name} contains invalid characters")]
    Header {
        /// The header.
        name: &'static str,
    },
}

impl FromStr for Address {
    type Err = AddressError;

    /// Parses an address without a path. Only a [`Client`](crate::Client) accepts an address with a path.
    fn from_str(text: &str) -> Result<Self, AddressError> {
        let endpoint: Endpoint = text.parse()?;
        if endpoint.prefix.is_empty() {
            Ok(endpoint.address)
        } else {
            Err(AddressError::Invalid {
                address: text.to_owned(),
                reason: "it has a path",
            })
        }
    }
}

impl FromStr for Endpoint {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let invalid = |reason| AddressError::Invalid {
            address: without_credentials(text),
            reason,
        };
        let (scheme, rest) = match text.split_once("://") {
            Some(("unix", "")) => return Err(invalid("it has no path")),
            Some(("unix", path)) => {
                return Ok(Self {
                    address: Address::Unix(path.into()),
                    prefix: String::new(),
                    is_default_port: false,
                });
            }
            Some((scheme @ ("http" | "https"), rest)) => (Some(scheme), rest),
            Some(_) => return Err(invalid("unknown scheme")),
            None => (None, text),
        };

        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let path = path.trim_matches('/');
        if authority.contains('@') {
            return Err(invalid("an address cannot contain a user or a password"));
        }
        if rest.contains(['?', '#']) {
            return Err(invalid("an address cannot contain a query or a fragment"));
        }
        if scheme.is_none() && !path.is_empty() {
            return Err(invalid("a path needs http:// or https:// before the host"));
        }

        let is_secured = scheme == Some("https");
        let default = match scheme {
            None => AGENT_PORT,
            Some(_) if is_secured => HTTPS_PORT,
            Some(_) => HTTP_PORT,
        };
        let split = split_port(authority).ok_or_else(|| invalid("the port is not a number"))?;
        let (host, port) = split;
        if host.is_empty() || host.contains(char::is_whitespace) {
            return Err(invalid("the host is empty or contains whitespace"));
        }

        let host = host.to_owned();
        let is_default_port = port.is_none();
        let port = port.unwrap_or(default);
        Ok(Self {
            address: if is_secured {
                Address::Tls { host, port }
            } else {
                Address::Tcp { host, port }
            },
            prefix: match path {
                "" => String::new(),
                path => format!("/{}", escape_path(path)),
            },
            is_default_port,
        })
    }
}

/// The text of an address without the user and password in it, for messages.
fn without_credentials(text: &str) -> String {
    let start = text.find("://").map_or(0, |at| at + "://".len());
    match text[start..].rsplit_once('@') {
        Some((_, rest)) => format!("{}...@{rest}", &text[..start]),
        None => text.to_owned(),
    }
}

/// Splits an address into the host, without brackets, and the optional port. An IPv6 address without brackets has no port.
pub(super) fn split_port(text: &str) -> Option<(&str, Option<u16>)> {
    if let Some(rest) = text.strip_prefix('[') {
        let (host, after) = rest.split_once(']')?;
        return match after.strip_prefix(':') {
            Some(port) => Some((host, Some(port.parse().ok()?))),
            None if after.is_empty() => Some((host, None)),
            None => None,
        };
    }
    match text.split_once(':') {
        Some((_, port)) if port.contains(':') => Some((text, None)),
        Some(("", port)) => Some(("127.0.0.1", Some(port.parse().ok()?))),
        Some((host, port)) => Some((host, Some(port.parse().ok()?))),
        None => Some((text, None)),
    }
}

impl Address {
    /// `HOST:PORT`, with brackets around an IPv6 address.
    pub fn host_and_port(host: &str, port: u16) -> String {
        if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        }
    }

    /// The value of the `Host` header, which omits the scheme's default port.
    pub(super) fn host_header(&self) -> String {
        match self {
            Address::Tcp { host, port } => Self::host_for(host, *port, HTTP_PORT),
            Address::Tls { host, port } => Self::host_for(host, *port, HTTPS_PORT),
            Address::Unix(_) => "localhost".to_owned(),
        }
    }

    fn host_for(host: &str, port: u16, default: u16) -> String {
        let mut text = Self::host_and_port(host, port);
        if port == default {
            text.truncate(text.len() - format!(":{port}").len());
        }
        text
    }

    /// The URL without the path.
    pub(super) fn base_url(&self) -> String {
        match self {
            Address::Tcp { .. } => format!("http://{}", self.host_header()),
            Address::Tls { .. } => format!("https://{}", self.host_header()),
            Address::Unix(path) => format!("unix://{}", path.display()),
        }
    }

    /// The address as Go prints it in dial errors.
    pub(super) fn place(&self) -> String {
        match self {
            Address::Tcp { host, port } | Address::Tls { host, port } => {
                format!("tcp {}", Self::host_and_port(host, *port))
            }
            Address::Unix(path) => format!("unix {}", path.display()),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.base_url())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn supported_address_formats_are_parsed() {
        let tcp = |host: &str, port| {
            Ok(Address::Tcp {
                host: host.into(),
                port,
            })
        };
        let tls = |host: &str, port| {
            Ok(Address::Tls {
                host: host.into(),
                port,
            })
        };
        for (text, wanted) in [
            ("127.0.0.1:8500", tcp("127.0.0.1", 8500)),
            ("127.0.0.1", tcp("127.0.0.1", 8500)),
            (":8501", tcp("127.0.0.1", 8501)),
            ("http://consul.local", tcp("consul.local", 80)),
            ("http://consul.local:8500/", tcp("consul.local", 8500)),
            ("https://consul.local", tls("consul.local", 443)),
            ("https://[::1]", tls("::1", 443)),
            ("https://a.b:1/", tls("a.b", 1)),
            ("[::1]:8500", tcp("::1", 8500)),
            ("::1", tcp("::1", 8500)),
            (
                "unix:///run/a.sock",
                Ok(Address::Unix("/run/a.sock".into())),
            ),
        ] {
            assert_eq!(text.parse::<Address>(), wanted, "{text}");
        }
    }

    #[test]
    fn url_includes_the_path_prefix_and_omits_a_default_port() {
        for (text, wanted) in [
            ("https://a/consul", "https://a/consul/v1/kv/k"),
            ("https://a:443/b/c//", "https://a/b/c/v1/kv/k"),
            ("http://a:80", "http://a/v1/kv/k"),
            ("http://[::1]:443/x y", "http://[::1]:443/x%20y/v1/kv/k"),
            ("a", "http://a:8500/v1/kv/k"),
        ] {
            let endpoint: Endpoint = text.parse().expect("a usable address");
            assert_eq!(endpoint.url("/v1/kv/k"), wanted, "{text}");
        }
    }

    #[test]
    fn enabling_tls_keeps_an_explicit_port() {
        for (text, wanted) in [
            ("consul.local", "https://consul.local"),
            ("http://consul.local", "https://consul.local"),
            ("http://consul.local:8501", "https://consul.local:8501"),
            ("unix:///run/a.sock", "unix:///run/a.sock"),
        ] {
            let endpoint: Endpoint = text.parse().expect("a usable address");
            assert_eq!(endpoint.secured().url(""), wanted, "{text}");
        }
    }

    #[test]
    fn invalid_addresses_are_refused_with_a_reason_and_without_their_password() {
        let expected = "expected HOST:PORT, http://HOST:PORT, https://HOST:PORT or unix://PATH";
        for (text, wanted) in [
            ("a:b", "\"a:b\": the port is not a number"),
            ("ftp://a", "\"ftp://a\": unknown scheme"),
            ("", "\"\": the host is empty or contains whitespace"),
            (
                "a/b",
                "\"a/b\": a path needs http:// or https:// before the host",
            ),
            (
                "http://a/?b",
                "\"http://a/?b\": an address cannot contain a query or a fragment",
            ),
            (
                "https://user:secret@a",
                "\"https://...@a\": an address cannot contain a user or a password",
            ),
        ] {
            let error = text.parse::<Endpoint>().expect_err("unusable");
            let wanted = format!("invalid address {wanted}; {expected}");
            assert_eq!(error.to_string(), wanted);
        }
        assert!("http://a/b".parse::<Address>().is_err());
    }
}
