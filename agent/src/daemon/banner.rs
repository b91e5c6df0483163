//! The summary that an agent prints at the start, before its log.

use std::fmt::Write as _;

use crate::{AGENT_VERSION, BUILD_DATE};
use crate::{PRODUCT, REVISION, VERSION};
use agent_config::{Bootstrap, Config, TlsInterface};

/// Whether gossip is encrypted: a key is configured, or stored in the keyring file.
fn is_encrypted(config: &Config) -> bool {
    let settings = &config.encryption;
    let kept = config.data_dir.join("serf/local.keyring");
    settings.key.is_some() || (settings.keyring_file && kept.exists())
}

/// Formats the banner. The node ID is unknown at the first start, when it has not been generated yet.
pub(super) fn print(config: &Config, node_id: Option<&str>) -> String {
    let port = |port: Option<u16>| port.map_or("-1".to_owned(), |port| port.to_string());
    let verified = |tls: &TlsInterface| {
        let incoming = tls.verify_incoming;
        let outgoing = tls.verify_outgoing;
        format!("Verify Incoming: {incoming}, Verify Outgoing: {outgoing}")
    };
    let rpc_tls = format!(
        "{} (Verify Hostname: {})",
        verified(&config.tls.rpc),
        config.tls.verify_server_hostname
    );
    let verifies_grpc = config.tls.grpc.iter().any(|tls| tls.verify_incoming);
    let http: Vec<_> = config.http.iter().map(ToString::to_string).collect();
    let lines = [
        ("Release", format!("'{PRODUCT} {AGENT_VERSION}'")),
        ("Version", format!("'{VERSION}'")),
        ("Revision", format!("'{REVISION}'")),
        ("Build Date", format!("'{BUILD_DATE}'")),
        (
            "Node ID",
            node_id.map_or("generated at this start".to_owned(), |id| format!("'{id}'")),
        ),
        ("Node name", format!("'{}'", config.node_name)),
        (
            "Datacenter",
            format!(
                "'{}' (Segment: '{}')",
                config.datacenter,
                if config.server { "<all>" } else { "" }
            ),
        ),
        (
            "Server",
            format!(
                "{} (Bootstrap: {})",
                config.server,
                config.bootstrap == Bootstrap::Alone
            ),
        ),
        (
            "Client Addr",
            format!(
                "{http:?} (HTTP: {}, HTTPS: {}, gRPC: {}, gRPC-TLS: {}, DNS: {})",
                port(config.ports.http),
                port(config.ports.https),
                port(config.ports.grpc),
                port(config.ports.grpc_tls),
                port(config.ports.dns)
            ),
        ),
        (
            "Cluster Addr",
            format!(
                "{} (LAN: {}, WAN: {})",
                config.advertise_addr,
                config.ports.serf_lan,
                port(config.ports.serf_wan)
            ),
        ),
        ("Gossip Encryption", is_encrypted(config).to_string()),
        ("ACL Enabled", config.acl.enabled.to_string()),
        ("HTTPS TLS", verified(&config.tls.https)),
        ("gRPC TLS", format!("Verify Incoming: {verifies_grpc}")),
        ("Internal RPC TLS", rpc_tls),
    ];
    let mut text = String::from("==> Starting Consul agent...\n");
    for (label, value) in lines {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{label:>20}: {value}");
    }
    text.push_str("\n==> Log data will now stream in as it occurs:\n\n");
    text
}
