//! Checks the flags for the address of the agent's gRPC port and its CA.

use super::flags::Flags;
use super::read_ca;
use crate::api::flag_or_variable;
use crate::{Failure, Io};
use agent_client::{Address, Client};
use agent_envoy::bootstrap::{EnvoyAddress, XdsServer};
use agent_envoy::host_port;
use agent_envoy::xds_discovery::{self, Discovered};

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
    if let Err(error) = xds_discovery::dial(address).await {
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
    let discovered = xds_discovery::discover(client).await;
    match discovered.map_err(Failure::because("Error looking up xDS port"))? {
        Discovered::Url(url) => Ok(url),
        Discovered::Guess(address) => {
            io.warn(format!(
                "-grpc-addr not provided, and the token lacks agent:read to discover it. Defaulting to {address}"
            ));
            Ok(address)
        }
    }
}
