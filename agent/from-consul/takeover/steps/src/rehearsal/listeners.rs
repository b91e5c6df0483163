//! Compares Consul's listeners with those that this agent would open with the same configuration. Performs no I/O.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::slice;

use serde_json::Value;

use super::Findings;
use agent_config::{Config, HttpAddress};

/// This agent's addresses for one protocol.
pub(super) struct Listener {
    /// Key in the `ports` block.
    key: &'static str,
    /// Field of `DebugConfig` with Consul's addresses.
    field: &'static str,
    addresses: Vec<HttpAddress>,
}

pub(super) fn of(config: &Config) -> Vec<Listener> {
    let tcp = |addresses: &[SocketAddr]| addresses.iter().copied().map(HttpAddress::Tcp).collect();
    let listener = |key, field, addresses| Listener {
        key,
        field,
        addresses,
    };
    let grpc = &config.grpc;
    let mut listeners = vec![
        listener("http", "HTTPAddrs", config.http.clone()),
        listener("https", "HTTPSAddrs", config.https.clone()),
        listener("dns", "DNSAddrs", tcp(&config.dns.addresses)),
        // Include the TLS addresses, because before Consul 1.14 `ports.grpc` also served TLS.
        listener(
            "grpc",
            "GRPCAddrs",
            [&grpc.addresses[..], &grpc.tls_addresses].concat(),
        ),
        listener("grpc_tls", "GRPCTLSAddrs", grpc.tls_addresses.clone()),
        listener("serf_lan", "SerfBindAddrLAN", tcp(&[config.gossip_bind()])),
    ];
    if config.server {
        listeners.extend([
            listener("server", "RPCBindAddr", tcp(&[config.rpc_bind()])),
            listener(
                "serf_wan",
                "SerfBindAddrWAN",
                tcp(config.wan_bind().as_slice()),
            ),
        ]);
    }
    listeners
}

pub(super) fn lowest_port(listeners: &[Listener]) -> Option<u16> {
    let addresses = listeners.iter().flat_map(|listener| &listener.addresses);
    addresses.filter_map(port).min()
}

/// Whether a client may be connected to an address. Always true for a Unix socket, whose clients are unknown.
pub(super) fn is_in_use(address: &HttpAddress, connected_ports: &BTreeSet<u16>) -> bool {
    port(address).is_none_or(|port| connected_ports.contains(&port))
}

/// Reports the addresses in Consul's `/v1/agent/self` that are missing from `ours`.
pub(super) fn compare(
    about: &Value,
    ours: &[Listener],
    connected_ports: &BTreeSet<u16>,
    findings: &mut Findings,
) {
    for Listener {
        key,
        field,
        addresses,
    } in ours
    {
        let shown = &about["DebugConfig"][field];
        let shown = shown
            .as_array()
            .map_or(slice::from_ref(shown), Vec::as_slice);
        for address in shown.iter().filter_map(parse) {
            if addresses.iter().any(|own| covers(own, &address)) {
                continue;
            }
            // Consul often has its gRPC and WAN ports open without using them, so losing them is an error only if they are in
            // use. gRPC clients stay connected, so a gRPC port without connections is unused.
            let is_needed = match *key {
                "grpc" | "grpc_tls" => is_in_use(&address, connected_ports),
                "serf_wan" => about["Stats"]["consul"]["known_datacenters"] != "1",
                _ => true,
            };
            let advice = if is_needed {
                "Correct the ports and addresses in the configuration."
            } else {
                "Nothing uses this port now."
            };
            let text = format!(
                "Consul listens on {address} (ports.{key}), but the new agent would not. {advice}"
            );
            findings.add(is_needed, text);
        }
    }
}

/// Parses a listener address. Skips UDP addresses, which duplicate the TCP addresses of DNS.
fn parse(address: &Value) -> Option<HttpAddress> {
    match address.as_str()?.split_once("://")? {
        ("tcp", address) => address.parse().ok().map(HttpAddress::Tcp),
        ("unix", path) => Some(HttpAddress::Unix(path.into())),
        _ => None,
    }
}

fn port(address: &HttpAddress) -> Option<u16> {
    match address {
        HttpAddress::Tcp(address) => Some(address.port()),
        HttpAddress::Unix(_) => None,
    }
}

fn covers(own: &HttpAddress, other: &HttpAddress) -> bool {
    let is_wildcard = matches!(own, HttpAddress::Tcp(own) if own.ip().is_unspecified());
    own == other || (is_wildcard && port(own) == port(other))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Numbers of errors and warnings if Consul listens on 127.0.0.1:80.
    fn count(key: &'static str, own: &str, connected_port: u16) -> (usize, usize) {
        let about = json!({"DebugConfig": {"Addrs": ["tcp://127.0.0.1:80", "udp://127.0.0.1:80"]}});
        let addresses = vec![HttpAddress::Tcp(own.parse().unwrap())];
        let ours = [Listener {
            key,
            field: "Addrs",
            addresses,
        }];
        let mut findings = Findings::default();
        compare(&about, &ours, &[connected_port].into(), &mut findings);
        (findings.errors.len(), findings.warnings.len())
    }

    #[test]
    fn missing_listener_is_an_error_unless_it_is_an_unused_grpc_port() {
        assert_eq!(count("dns", "127.0.0.1:80", 1), (0, 0));
        assert_eq!(count("dns", "0.0.0.0:80", 1), (0, 0));
        assert_eq!(count("dns", "127.0.0.2:80", 1), (1, 0));
        assert_eq!(count("grpc", "0.0.0.0:81", 1), (0, 1));
        assert_eq!(count("grpc", "0.0.0.0:81", 80), (1, 0));
    }
}
