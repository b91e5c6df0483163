//! Selects an HTTP proxy from the environment variables. It follows the rules of Go's HTTP client, as Consul's commands do.

use std::io;
use std::net::IpAddr;

use hyper::header::HeaderValue;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::address::{Address, split_port};
use super::call::reason;
use super::outgoing::basic_auth;
use agent_io::BoxStream;

/// Maximum size of the status line and headers of a proxy's response, in bytes.
const HEAD_BYTES_MAX: usize = 8 << 10;

/// An HTTP proxy.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    pub(super) host: String,
    pub(super) port: u16,
    /// Value of `Proxy-Authorization`.
    pub(super) authorization: Option<HeaderValue>,
}

impl Proxy {
    /// Selects the proxy for an agent's address from the environment; `None` for a direct connection.
    pub fn of(address: &Address, env: &dyn Fn(&str) -> Option<String>) -> Option<Self> {
        let non_empty = |name: &str| env(name).filter(|value| !value.is_empty());
        let given = |name: &str| non_empty(name).or_else(|| non_empty(&name.to_lowercase()));
        let (host, port, variable) = match address {
            Address::Tcp { host, port } => (host, *port, "HTTP_PROXY"),
            Address::Tls { host, port } => (host, *port, "HTTPS_PROXY"),
            Address::Unix(_) => return None,
        };
        let proxy = given(variable)?;
        if is_direct(host, port, &given("NO_PROXY").unwrap_or_default()) {
            None
        } else {
            Self::parse(&proxy)
        }
    }

    /// Parses `http://USER:PASSWORD@HOST:PORT`. Only the host is required. Other schemes are not supported.
    fn parse(url: &str) -> Option<Self> {
        let rest = match url.split_once("://") {
            Some(("http", rest)) => rest,
            Some(_) => return None,
            None => url,
        };
        let authority = rest.split('/').next()?;
        let (user, authority) = match authority.rsplit_once('@') {
            Some((user, authority)) => (Some(user), authority),
            None => (None, authority),
        };
        let (host, port) = split_port(authority).filter(|(host, _)| !host.is_empty())?;
        Some(Self {
            host: host.to_owned(),
            port: port.unwrap_or(80),
            authorization: user.map(basic_auth),
        })
    }

    /// The error for a failed connection to the proxy, worded as in Go.
    pub(super) fn unreachable(&self, error: &io::Error) -> io::Error {
        let place = Address::host_and_port(&self.host, self.port);
        io::Error::other(format!(
            "proxyconnect tcp: dial tcp {place}: {}",
            reason(error)
        ))
    }

    /// Opens a `CONNECT` tunnel to `host` and `port` through the proxy at the other end of `stream`.
    pub(super) async fn tunnel(
        &self,
        mut stream: BoxStream,
        host: &str,
        port: u16,
    ) -> io::Result<BoxStream> {
        let to = Address::host_and_port(host, port);
        let authorization = self
            .authorization
            .as_ref()
            .and_then(|value| value.to_str().ok());
        let authorization = authorization.map_or_else(String::new, |text| {
            format!("Proxy-Authorization: {text}\r\n")
        });
        let request = format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n{authorization}\r\n");
        stream.write_all(request.as_bytes()).await?;

        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") && head.len() < HEAD_BYTES_MAX {
            head.push(stream.read_u8().await?);
        }
        let head = String::from_utf8_lossy(&head);
        let line = head.lines().next().unwrap_or_default();
        match line.split(' ').nth(1) {
            Some("200") => Ok(stream),
            _ => Err(io::Error::other(format!(
                "the proxy {} refused the connection: {line:?}",
                Address::host_and_port(&self.host, self.port)
            ))),
        }
    }
}

/// Whether to bypass the proxy, because the host is a loopback address or matches an entry of `NO_PROXY`. An entry is `*`, a
/// network, an address or a domain. A domain also matches its subdomains; with a leading dot, it matches only subdomains. An
/// address or a domain may have a port.
fn is_direct(host: &str, port: u16, exceptions: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let ip = host.parse::<IpAddr>().ok();
    if host == "localhost" || ip.is_some_and(|ip| ip.to_canonical().is_loopback()) {
        return true;
    }
    exceptions.split(',').any(|entry| {
        let entry = entry.trim().to_ascii_lowercase();
        if let Some((network, bits)) = entry.split_once('/') {
            return ip.is_some_and(|ip| contains(network, bits, ip));
        }
        let (name, only) = split_port(&entry).unwrap_or((entry.as_str(), None));
        let is_named = match (name, ip, name.parse::<IpAddr>()) {
            ("", ..) => false,
            ("*", ..) => true,
            (_, ip, Ok(own)) => ip == Some(own),
            (_, Some(_), Err(_)) => false,
            (_, None, Err(_)) => is_within(&host, name),
        };
        is_named && only.is_none_or(|only| only == port)
    })
}

/// Whether a host is in a domain.
fn is_within(host: &str, domain: &str) -> bool {
    let domain = match domain.strip_prefix('*') {
        Some(below) if below.starts_with('.') => below,
        _ => domain,
    };
    match host.strip_suffix(domain) {
        Some("") => true,
        Some(rest) => domain.starts_with('.') || rest.ends_with('.'),
        None => false,
    }
}

/// Whether an address is in the network `NETWORK/BITS`.
fn contains(network: &str, bits: &str, ip: IpAddr) -> bool {
    let Ok(bits) = bits.parse::<u32>() else {
        return false;
    };
    // A /0 network shifts by the full width. `checked_shr` then returns `None`, which counts as a match.
    match (network.parse(), ip) {
        (Ok(IpAddr::V4(own)), IpAddr::V4(ip)) if bits <= 32 => {
            let differing = u32::from(own) ^ u32::from(ip);
            differing.checked_shr(32 - bits).unwrap_or(0) == 0
        }
        (Ok(IpAddr::V6(own)), IpAddr::V6(ip)) if bits <= 128 => {
            let differing = u128::from(own) ^ u128::from(ip);
            differing.checked_shr(128 - bits).unwrap_or(0) == 0
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_is_selected_from_the_environment_as_in_go() {
        let proxy = |address: &str, variables: &[(&str, &str)]| {
            let env = |name: &str| {
                let found = variables.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| (*value).to_owned())
            };
            let address: Address = address.parse().expect("valid");
            let proxy = Proxy::of(&address, &env)?;
            Some((
                Address::host_and_port(&proxy.host, proxy.port),
                proxy.authorization,
            ))
        };
        let both = [
            ("HTTP_PROXY", "http://u%40:p@plain:3128/"),
            ("https_proxy", "secure"),
        ];
        let authorization = Some(HeaderValue::from_static("Basic dUA6cA=="));
        let plain = Some(("plain:3128".to_owned(), authorization));
        assert_eq!(proxy("consul.test:8500", &both), plain);
        let secure = Some(("secure:80".to_owned(), None));
        assert_eq!(proxy("https://consul.test", &both), secure);
        for direct in ["localhost:8500", "127.0.0.9:1", "[::1]:8500", "unix:///s"] {
            assert_eq!(proxy(direct, &both), None, "{direct}");
        }
        assert_eq!(proxy("a:1", &[("HTTP_PROXY", "socks5://p:1")]), None);
        assert_eq!(proxy("a:1", &[]), None);
    }

    #[test]
    fn no_proxy_matches_domains_addresses_and_networks() {
        for (host, exceptions, wanted) in [
            ("consul.test", "", false),
            ("consul.test", "*", true),
            ("consul.test", "other, Consul.Test", true),
            ("a.consul.test", "consul.test", true),
            ("myconsul.test", "consul.test", false),
            ("consul.test", ".consul.test", false),
            ("a.consul.test", "*.consul.test", true),
            ("consul.test", "consul.test:8500", true),
            ("consul.test", "consul.test:80", false),
            ("10.1.2.3", "10.1.2.3", true),
            ("10.1.2.3", "10.1.0.0/16", true),
            ("10.1.2.3", "10.2.0.0/16,0.0.0.0/33", false),
            ("10.1.2.3", "0.0.0.0/0", true),
            ("fd00::1", "fd00::/8", true),
        ] {
            let direct = is_direct(host, 8500, exceptions);
            assert_eq!(direct, wanted, "{host} {exceptions:?}");
        }
    }
}
