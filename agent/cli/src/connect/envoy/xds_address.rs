//! Determines the address of the agent's gRPC port for Envoy, and whether it uses TLS.

use std::net::SocketAddr;
use std::time::Duration;

use hyper::StatusCode;
use serde_json::Value;
use tokio::net::{TcpStream, UnixStream};

use super::flags::Flags;
use super::read_ca;
use crate::api::flag_or_variable;
use crate::{Failure, Io};
use agent_client::{Address, Client, api};
use agent_envoy::bootstrap::{EnvoyAddress, XdsServer};
use agent_envoy::host_port;

/// The conventional port of gRPC without TLS.
const DEFAULT_PORT: u16 = 8502;

/// Timeout of the reachability test. It is short, because the test delays Envoy's start.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Determines the xDS server from the flags, or else by asking the agent.
pub(super) async fn find(
    flags: &Flags,
    client: &Client,
    io: &mut Io<'_>,
) -> Result<XdsServer, Failure> {
    let url = match &flags.grpc_addr {
        Some(url) => url.clone(),
        None => discover(client, io).await?,
    };
    let own_ca = read_ca(flags.grpc_ca_file.as_deref(), flags.grpc_ca_path.as_deref())?;
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", &url));
    let scheme = scheme.to_ascii_lowercase();
    if scheme == "unix" && !rest.is_empty() {
        let address = EnvoyAddress::Pipe(rest.to_owned());
        return Ok(XdsServer {
            address,
            ca_pem: own_ca,
        });
    }

    let host_and_port = host_port::split(rest.trim_end_matches('/'));
    let ("http" | "https", Some((host, port))) = (scheme.as_str(), host_and_port) else {
        return Err(Failure::Usage(format!(
            "Invalid gRPC address {url:?} in -grpc-addr or CONSUL_GRPC_ADDR: expected HOST:PORT, https://HOST:PORT or unix://PATH"
        )));
    };
    let address = host_port::resolve(host, port).await;
    let address = address.map_err(Failure::because("Invalid gRPC address"))?;

    // The stream carries the token and private keys. Where TLS is expected, only `-grpc-addr http://` sends them to another host
    // without it.
    let has_scheme = url.contains("://");
    let is_guess = flags.grpc_addr.is_none() && !has_scheme;
    let is_chosen = flags.grpc_addr.is_some() && has_scheme;
    let expects_tls =
        own_ca.is_some() || is_guess && matches!(client.address(), Address::Tls { .. });
    if scheme == "http" && expects_tls && !is_chosen && !address.ip().is_loopback() {
        return Err(Failure::Usage(format!(
            "Envoy would send its token to {address} without TLS, although a CA for gRPC or HTTPS is set: set -grpc-addr to https://HOST:PORT, or to http://{address} for plaintext"
        )));
    }

    let ca_pem = match (scheme.as_str(), own_ca) {
        ("https", Some(ca)) => Some(ca),
        ("https", None) => Some(http_ca(flags, io)?),
        (_, Some(_)) => {
            io.warn(format!("Envoy connects to {address} without TLS, although a CA for gRPC is set: for TLS, start -grpc-addr with https://."));
            None
        }
        (_, None) => None,
    };
    let address = EnvoyAddress::Socket(address);
    Ok(XdsServer { address, ca_pem })
}

/// Warns if nothing listens at the address. Envoy starts anyway, and retries.
pub(super) async fn warn_if_unreachable(address: &EnvoyAddress, io: &mut Io<'_>) {
    let dial = async {
        match address {
            EnvoyAddress::Socket(address) => TcpStream::connect(address).await.map(drop),
            EnvoyAddress::Pipe(path) => UnixStream::connect(path).await.map(drop),
        }
    };
    let dialed = tokio::time::timeout(DIAL_TIMEOUT, dial).await;
    if let Err(error) = dialed.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        io.warn(format!(
            "There was an error dialing the xDS address {address}: {error}"
        ));
    }
}

/// The CA certificates of the HTTP API.
fn http_ca(flags: &Flags, io: &Io<'_>) -> Result<String, Failure> {
    let file = flag_or_variable(flags.api.ca_file.as_deref(), "CONSUL_CACERT", io);
    let directory = flag_or_variable(flags.api.ca_path.as_deref(), "CONSUL_CAPATH", io);
    read_ca(file.as_deref(), directory.as_deref())?.ok_or_else(|| {
        let text = "The gRPC port uses TLS, but Envoy has no CA to verify it: set -grpc-ca-file or CONSUL_GRPC_CACERT";
        Failure::Message(text.to_owned())
    })
}

/// Asks the agent for the URL of its gRPC port. If the token may not ask, guesses an address, which has no scheme.
async fn discover(client: &Client, io: &mut Io<'_>) -> Result<String, Failure> {
    let host = match client.address() {
        Address::Tcp { host, .. } | Address::Tls { host, .. } => host.as_str(),
        Address::Unix(_) => "localhost",
    };
    match client.send(&api::agent::self_()).await {
        Ok(agent) => reported_url(&agent, host).ok_or_else(|| {
            let text = "Error looking up xDS port: agent has grpc disabled. Set ports.grpc or ports.grpc_tls in its configuration.";
            Failure::Message(text.to_owned())
        }),
        Err(agent_client::Error::Status {
            status: StatusCode::FORBIDDEN,
            body,
        }) if body.contains("Permission denied") => {
            let url = Address::host_and_port(host, DEFAULT_PORT);
            io.warn(format!(
                "-grpc-addr not provided, and the token lacks agent:read to discover it. Defaulting to {url}"
            ));
            Ok(url)
        }
        Err(error) => Err(Failure::because("Error looking up xDS port")(error)),
    }
}

/// Extracts the URL of the gRPC port from `/v1/agent/self`, preferring TLS. The URL uses the host of the HTTP API, unless gRPC
/// does not listen on that host.
fn reported_url(agent: &Value, http_host: &str) -> Option<String> {
    let listeners = [
        ("https", "TLS", "GRPCTLSAddrs"),
        ("http", "Plaintext", "GRPCAddrs"),
    ];
    listeners.into_iter().find_map(|(scheme, port, addresses)| {
        let port = u16::try_from(agent["xDS"]["Ports"][port].as_u64()?).ok();
        let port = port.filter(|port| *port != 0)?;
        let urls = agent["DebugConfig"][addresses].as_array().into_iter();
        let urls: Vec<&str> = urls.flatten().filter_map(Value::as_str).collect();
        let sockets: Vec<SocketAddr> = urls
            .iter()
            .filter_map(|url| url.strip_prefix("tcp://")?.parse().ok())
            .collect();
        let is_on_http_host = sockets
            .iter()
            .any(|socket| socket.ip().is_unspecified() || Ok(socket.ip()) == http_host.parse());
        let pipe = urls.iter().find(|url| url.starts_with("unix://"));
        Some(match (sockets.first(), pipe) {
            (Some(socket), _) if !is_on_http_host => format!("{scheme}://{socket}"),
            (None, Some(pipe)) => (*pipe).to_owned(),
            _ => format!("{scheme}://{}", Address::host_and_port(http_host, port)),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn discovered_xds_address_prefers_the_tls_port_and_the_host_of_the_http_api() {
        let url = |plain: i32, tls: i32, addresses: Value| {
            let agent = json!({
                "xDS": {"Ports": {"Plaintext": plain, "TLS": tls}},
                "DebugConfig": {"GRPCAddrs": addresses},
            });
            reported_url(&agent, "10.0.0.1").unwrap_or_default()
        };
        assert_eq!(url(-1, -1, json!([])), "");
        assert_eq!(url(1, 2, json!([])), "https://10.0.0.1:2");
        for (addresses, wanted) in [
            (json!(null), "http://10.0.0.1:1"),
            (json!(["tcp://0.0.0.0:1"]), "http://10.0.0.1:1"),
            (json!(["tcp://[::1]:1"]), "http://[::1]:1"),
            (
                json!(["tcp://[::1]:1", "tcp://10.0.0.1:1"]),
                "http://10.0.0.1:1",
            ),
            (json!(["unix:///run/grpc"]), "unix:///run/grpc"),
        ] {
            assert_eq!(url(1, -1, addresses), wanted);
        }
    }
}
