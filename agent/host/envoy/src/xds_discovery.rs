//! Asks the agent for the address of its gRPC port, and tests whether the port is reachable.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use hyper::StatusCode;
use serde_json::Value;
use tokio::net::{TcpStream, UnixStream};

use crate::bootstrap::EnvoyAddress;
use agent_client::{Address, Client, api};

/// The conventional port of gRPC without TLS.
const DEFAULT_PORT: u16 = 8502;

/// Timeout of the reachability test. It is short, because the test delays Envoy's start.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The address of the agent's gRPC port.
#[derive(Debug)]
pub enum Discovered {
    /// The URL that the agent reports.
    Url(String),
    /// The conventional `HOST:PORT`, because the token may not ask the agent.
    Guess(String),
}

/// Why the gRPC port is unknown.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The agent has no gRPC port.
    #[error("agent has grpc disabled. Set ports.grpc or ports.grpc_tls in its configuration.")]
    Disabled,
    /// The request to the agent has failed.
    #[error(transparent)]
    Request(agent_client::Error),
}

/// Asks the agent for its gRPC port.
///
/// # Errors
/// See [`Error`].
pub async fn discover(client: &Client) -> Result<Discovered, Error> {
    let host = match client.address() {
        Address::Tcp { host, .. } | Address::Tls { host, .. } => host.as_str(),
        Address::Unix(_) => "localhost",
    };
    match client.send(&api::agent::self_()).await {
        Ok(agent) => reported_url(&agent, host)
            .map(Discovered::Url)
            .ok_or(Error::Disabled),
        Err(agent_client::Error::Status {
            status: StatusCode::FORBIDDEN,
            body,
        }) if body.contains("Permission denied") => Ok(Discovered::Guess(Address::host_and_port(
            host,
            DEFAULT_PORT,
        ))),
        Err(error) => Err(Error::Request(error)),
    }
}

/// Opens a connection, and closes it again.
///
/// # Errors
/// Nothing accepts the connection in time.
pub async fn dial(address: &EnvoyAddress) -> io::Result<()> {
    let dial = async {
        match address {
            EnvoyAddress::Socket(address) => TcpStream::connect(address).await.map(drop),
            EnvoyAddress::Pipe(path) => UnixStream::connect(path).await.map(drop),
        }
    };
    tokio::time::timeout(DIAL_TIMEOUT, dial).await?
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
