//! The HTTP API: its listen addresses, and the blocks `http_config` and `unix_sockets`. Pure.

use std::net::{Ipv4Addr, SocketAddr};

use super::build::{invalid, parse_ip, within};
use super::layer::{Layer, Number};
use super::{Error, HttpAddress, HttpConfig, Tls, UnixSockets};
use agent_types::cidr::{self, IpNet};

/// Number of header bytes that Go's HTTP server accepts beyond the configured limit.
const GO_EXTRA_BYTES: usize = 4096;

/// Upper bound for the configurable size limit of request headers, in bytes.
const HEADER_BYTES_MAX: usize = 1 << 20;

/// Default size limit of request headers, in bytes. Real clients send a few kilobytes.
const HEADER_BYTES: usize = 64 << 10;

/// Parses the value of a key that lists networks.
pub(super) fn networks(key: &str, texts: &[String]) -> Result<Vec<IpNet>, Error> {
    let parse = |text: &String| {
        cidr::parse(text).ok_or_else(|| Error::Invalid(format!("{key}: invalid cidr: {text}")))
    };
    texts.iter().map(parse).collect()
}

pub(super) fn check(layer: &Layer) -> Result<HttpConfig, Error> {
    let http = &layer.http_config;
    let max = i64::from(i32::MAX);
    let header_bytes = match http.max_header_bytes {
        None | Some(Number(0)) => HEADER_BYTES,
        number => {
            let bytes: usize = within("http_config.max_header_bytes", number, 0, 0, max)?;
            (bytes + GO_EXTRA_BYTES).min(HEADER_BYTES_MAX)
        }
    };
    Ok(HttpConfig {
        allow_write_http_from: networks("allow_write_http_from", &http.allow_write_http_from)?,
        allowed_hosts: http
            .allowed_hosts
            .iter()
            .map(|name| allowed_host(name))
            .collect::<Result<_, _>>()?,
        block_endpoints: http.block_endpoints.clone(),
        header_bytes_max: header_bytes,
        response_headers: http.response_headers.clone(),
        use_cache: http.use_cache.unwrap_or(true),
    })
}

fn allowed_host(text: &str) -> Result<String, Error> {
    let host = text.trim_end_matches('.');
    let is_label = |label: &str| {
        let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        !label.is_empty() && label.chars().all(is_valid)
    };
    let name = host.strip_prefix("*.").unwrap_or(host);
    if name.split('.').all(is_label) {
        return Ok(host.to_owned());
    }
    invalid(format!(
        "http_config.allowed_hosts: {text:?} is not a host name: write a name such as \"consul.example.com\" or \"*.example.com\", without a scheme or a port"
    ))
}

pub(super) fn unix_sockets(layer: &Layer) -> Result<UnixSockets, Error> {
    let non_empty = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
    let sockets = &layer.unix_sockets;
    let group = non_empty(&sockets.group);
    let mode = match non_empty(&sockets.mode) {
        // Whoever may connect may use the API, so the umask must not decide.
        None if group.is_some() => 0o660,
        None => 0o600,
        Some(text) => match u32::from_str_radix(&text, 8) {
            Ok(mode) if mode <= 0o7777 => mode & 0o777,
            _ => {
                return invalid(format!(
                    "unix_sockets.mode: {text:?} is not a file mode: write an octal number such as \"0660\""
                ));
            }
        },
    };
    Ok(UnixSockets {
        user: non_empty(&sockets.user),
        group,
        mode,
    })
}

/// Listen addresses of the HTTPS API. As in Consul, the agent listens even without a certificate; every handshake then fails
/// until a reload provides one.
pub(super) fn https_addresses(
    layer: &Layer,
    port: Option<u16>,
    tls: &Tls,
    has_automatic_certificate: bool,
    warnings: &mut Vec<String>,
) -> Result<Vec<HttpAddress>, Error> {
    let addresses = addresses(layer, "addresses.https", &layer.addresses.https, port)?;
    if !addresses.is_empty() && !tls.https.has_certificate() && !has_automatic_certificate {
        warnings.push(
            "ports.https is set, but there is no certificate, so every HTTPS connection fails: set cert_file and key_file in tls.https or tls.defaults, or auto_encrypt.tls on a client"
                .to_owned(),
        );
    }
    Ok(addresses)
}

/// Listen addresses of one protocol. They come from the protocol's key in `addresses`, or from `client_addr` if that key is
/// unset.
pub(super) fn addresses(
    layer: &Layer,
    key: &'static str,
    addresses: &Option<String>,
    port: Option<u16>,
) -> Result<Vec<HttpAddress>, Error> {
    let Some(port) = port else {
        return Ok(Vec::new());
    };
    let non_empty = |text: &Option<String>| text.clone().filter(|text| !text.trim().is_empty());
    let (key, text) = match (non_empty(addresses), non_empty(&layer.client_addr)) {
        (Some(text), _) => (key, text),
        (None, Some(text)) => ("client_addr", text),
        (None, None) => ("client_addr", Ipv4Addr::LOCALHOST.to_string()),
    };
    text.split_whitespace()
        .map(|text| match text.strip_prefix("unix://") {
            Some("") => invalid(format!("{key}: unix:// needs a path")),
            Some(_) if key == "client_addr" => invalid("client_addr cannot be a unix socket"),
            Some(path) => Ok(HttpAddress::Unix(path.into())),
            None => parse_ip(key, text).map(|ip| HttpAddress::Tcp(SocketAddr::new(ip, port))),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use crate::testing::load_text;
    use crate::{Config, Error};

    fn load(text: &str) -> Result<Config, Error> {
        let text = format!("data_dir = \"/d\"\n{text}");
        load_text("a.hcl", &text).map(|loaded| loaded.config)
    }

    #[test]
    fn unix_sockets_are_private_unless_a_group_or_a_mode_is_set() {
        for (text, mode) in [
            ("", 0o600),
            ("unix_sockets { group = \"100\" }", 0o660),
            ("unix_sockets { mode = \"777\" }", 0o777),
        ] {
            assert_eq!(load(text).unwrap().unix_sockets.mode, mode, "{text}");
        }
        assert!(load("unix_sockets { mode = \"rw\" }").is_err());
    }

    #[test]
    fn allowed_hosts_are_names_or_domains() {
        let with = |host: &str| load(&format!("http_config {{ allowed_hosts = [{host:?}] }}"));
        let config = with("*.example.com.").unwrap();
        assert_eq!(config.http_config.allowed_hosts, ["*.example.com"]);
        for wrong in ["*", "", "http://a.example", "a.example:8500"] {
            assert!(with(wrong).is_err(), "{wrong}");
        }
    }
}
