//! `agent connect redirect-traffic`: sends the TCP traffic of a network namespace through a transparent proxy.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use clap::Args;
use ipnet::IpNet;
use serde_json::Value;

use super::registration;
use crate::api::ApiFlags;
use crate::{CommandResult, Failure, Io, flags};
use agent_client::api::service::Registration;
use agent_client::{Client, api};
use agent_envoy::iptables;
use agent_envoy::proxy_config::{InvalidKey, ProxyConfig};
use agent_envoy::redirection::{Ports, Redirection, User, parse_network};

/// The port of a transparent proxy's outbound listener, unless it is configured. Source: Consul.
const OUTBOUND_PORT: u16 = 15001;

/// Applies iptables rules that redirect inbound and outbound TCP traffic to a transparent proxy. Needs iptables and
/// CAP_NET_ADMIN. Running it again replaces the rules.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// User that the proxy runs as, whose traffic is not redirected; required
    #[arg(long)]
    proxy_uid: Option<User>,
    /// Service ID of the proxy, from whose registration the ports are taken
    #[arg(long, default_value = "")]
    proxy_id: String,
    /// Node of the catalog on which -proxy-id is registered, if it is not the agent's
    #[arg(long, default_value = "")]
    node_name: String,
    /// Port of the proxy's public listener, instead of -proxy-id
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    proxy_inbound_port: u16,
    /// Port of the proxy's outbound listener, with -proxy-inbound-port
    #[arg(long, default_value_t = OUTBOUND_PORT)]
    proxy_outbound_port: u16,
    /// IP address to which all DNS queries are redirected
    #[arg(long, default_value = "")]
    consul_dns_ip: String,
    /// Redirect only the DNS queries that are sent to -consul-dns-ip (default: 127.0.0.1), to this port on that address
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    consul_dns_port: u16,
    /// Inbound port, or FIRST:LAST, that is not redirected; can be repeated
    #[arg(long)]
    exclude_inbound_port: Vec<Ports>,
    /// Outbound port, or FIRST:LAST, that is not redirected; can be repeated
    #[arg(long)]
    exclude_outbound_port: Vec<Ports>,
    /// IP address or network to which traffic is not redirected; can be repeated
    #[arg(long, value_parser = parse_network)]
    exclude_outbound_cidr: Vec<IpNet>,
    /// Further user whose traffic is not redirected; can be repeated
    #[arg(long)]
    exclude_uid: Vec<User>,
    /// Also redirect outbound IPv6 traffic; inbound IPv6 traffic is always redirected
    #[arg(long)]
    ipv6: Option<bool>,
    /// Path of the network namespace, such as /var/run/netns/web [default: that of this process]
    #[arg(long, default_value = "")]
    netns: String,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let mut redirection = from_flags(&flags)?;
    if !flags.proxy_id.is_empty() {
        let client = flags.api.client(io)?;
        let node = Some(flags.node_name.as_str()).filter(|name| !name.is_empty());
        let proxy = registration::read(&client, &flags.proxy_id, node).await?;
        add_ports(&mut redirection, &proxy)?;
        if proxy.proxy["Expose"]["Checks"] == true && node.is_none() {
            let ports = exposed_check_ports(&client, &proxy, io).await?;
            redirection.excluded_inbound_ports.extend(ports);
        }
    }
    let namespace = (!flags.netns.is_empty()).then(|| Path::new(&flags.netns));
    let skipped = iptables::apply(&redirection, namespace).map_err(Failure::because(
        "Error setting up traffic redirection rules",
    ))?;
    if let Some(error) = skipped {
        io.warn(format!(
            "Connections to link-local IPv6 addresses bypass the proxy, until you disable IPv6 or make ip6tables work: {error}"
        ));
    }
    writeln!(io.out, "Successfully applied traffic redirection rules")?;
    Ok(0)
}

fn from_flags(flags: &Flags) -> Result<Redirection, Failure> {
    let usage = |text: &str| Err(Failure::Usage(text.to_owned()));
    let Some(proxy_user) = flags.proxy_uid.clone() else {
        return usage("-proxy-uid is required");
    };
    let outbound_port = match flags.proxy_outbound_port {
        0 => OUTBOUND_PORT,
        port => port,
    };
    let has_ports = flags.proxy_inbound_port != 0 || outbound_port != OUTBOUND_PORT;
    if flags.proxy_id.is_empty() {
        if flags.proxy_inbound_port == 0 {
            return usage("either -proxy-id or -proxy-inbound-port are required");
        }
        if !flags.node_name.is_empty() {
            return usage("'-node-name' requires '-proxy-id'");
        }
    } else if has_ports {
        return usage(
            "-proxy-inbound-port or -proxy-outbound-port cannot be provided together with -proxy-id, whose registration has the ports",
        );
    }

    let dns_ip: Option<IpAddr> = match flags.consul_dns_ip.as_str() {
        "" => (flags.consul_dns_port != 0).then_some([127, 0, 0, 1].into()),
        text => {
            let expected = format!("-consul-dns-ip: expected an IP address, got {text:?}");
            Some(text.parse().map_err(|_| Failure::Usage(expected))?)
        }
    };
    if dns_ip.is_some_and(|ip| ip.is_ipv6()) && !flags::on(flags.ipv6) {
        return usage("An IPv6 address in -consul-dns-ip requires -ipv6");
    }

    Ok(Redirection {
        inbound_port: flags.proxy_inbound_port,
        outbound_port,
        has_outbound_ipv6: flags::on(flags.ipv6),
        dns_ip,
        dns_port: Some(flags.consul_dns_port).filter(|port| *port != 0),
        excluded_inbound_ports: flags.exclude_inbound_port.clone(),
        excluded_outbound_ports: flags.exclude_outbound_port.clone(),
        excluded_networks: flags.exclude_outbound_cidr.clone(),
        excluded_users: [&[proxy_user], flags.exclude_uid.as_slice()].concat(),
    })
}

/// Reads the ports of the proxy's listeners from its registration. The ports for metrics and exposed paths are excluded from
/// redirection.
fn add_ports(redirection: &mut Redirection, proxy: &Registration) -> Result<(), Failure> {
    let config = ProxyConfig(&proxy.proxy["Config"]);
    redirection.inbound_port = config.port("bind_port")?.unwrap_or(proxy.port);
    if redirection.inbound_port == 0 {
        return Err(Failure::Message(format!(
            "Proxy {:?} has no port: register it with one",
            proxy.id
        )));
    }
    if let Some(port) = port_in(&proxy.proxy["TransparentProxy"]["OutboundListenerPort"]) {
        redirection.outbound_port = port;
    }
    let excluded = &mut redirection.excluded_inbound_ports;
    for key in ["envoy_prometheus_bind_addr", "envoy_stats_bind_addr"] {
        let address = config.bind_address(key)?;
        excluded.extend(address.map(|address| Ports::one(address.port())));
    }
    let paths = proxy.proxy["Expose"]["Paths"].as_array().into_iter();
    let ports = paths
        .flatten()
        .filter_map(|path| port_in(&path["ListenerPort"]));
    excluded.extend(ports.map(Ports::one));
    Ok(())
}

/// The ports on which the proxy exposes the checks of its service.
async fn exposed_check_ports(
    client: &Client,
    proxy: &Registration,
    io: &mut Io<'_>,
) -> Result<Vec<Ports>, Failure> {
    let checks = client.send(&api::service::checks().returning()).await;
    let mut checks: BTreeMap<String, Value> =
        checks.map_err(Failure::because("Error listing the checks of the agent"))?;
    checks.retain(|_, check| {
        check["ServiceID"] == proxy.proxy["DestinationServiceID"]
            && matches!(check["Type"].as_str(), Some("http" | "grpc"))
    });
    let mut ports = Vec::new();
    for (id, check) in checks {
        match port_in(&check["ExposedPort"]) {
            Some(port) => ports.push(Ports::one(port)),
            None => io.warn(format!(
                "Check {id:?} has no exposed port, so it may fail: run this command again when the proxy is connected, or exclude its port with -exclude-inbound-port."
            )),
        }
    }
    Ok(ports)
}

fn port_in(value: &Value) -> Option<u16> {
    u16::try_from(value.as_u64()?)
        .ok()
        .filter(|port| *port != 0)
}

impl From<InvalidKey> for Failure {
    fn from(error: InvalidKey) -> Self {
        Self::Message(error.to_string())
    }
}
