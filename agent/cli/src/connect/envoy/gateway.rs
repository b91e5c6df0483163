//! `-gateway` and `-register`: the kinds of gateways, their addresses and their registration.

use std::net::IpAddr;
use std::str::FromStr;

use serde_json::{Map, Value, json};

use super::flags::Flags;
use crate::Failure;
use agent_client::{Client, api};
use agent_config::sockaddr::{self, Network};
use agent_envoy::host_port;

/// Default port of a gateway. Source: Consul.
const DEFAULT_PORT: u16 = 8443;

/// The value of `-gateway`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GatewayKind {
    Api,
    Ingress,
    Mesh,
    Terminating,
}

impl GatewayKind {
    /// The `Kind` of the service.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Api => "api-gateway",
            Self::Ingress => "ingress-gateway",
            Self::Mesh => "mesh-gateway",
            Self::Terminating => "terminating-gateway",
        }
    }
}

impl FromStr for GatewayKind {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "api" => Ok(Self::Api),
            "ingress" => Ok(Self::Ingress),
            "mesh" => Ok(Self::Mesh),
            "terminating" => Ok(Self::Terminating),
            _ => Err("Gateway must be one of: api, terminating, mesh, or ingress"),
        }
    }
}

/// `HOST:PORT`, `:PORT` or `IP`, or a go-sockaddr template that expands to one of these.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct GatewayAddress {
    /// Host name or IP address; may be empty.
    pub(super) host: String,
    pub(super) port: u16,
}

impl GatewayAddress {
    fn to_json(&self) -> Value {
        json!({"Address": self.host, "Port": self.port})
    }

    /// Whether a process on this machine can bind to the address.
    fn is_bindable(&self, network: &Network) -> bool {
        let mut own = network.addresses.iter().map(|own| own.address.ip);
        let ip = self.host.parse::<IpAddr>();
        ip.is_ok_and(|ip| ip.is_loopback() || own.any(|own| own == ip))
    }
}

impl Default for GatewayAddress {
    fn default() -> Self {
        Self {
            host: String::new(),
            port: DEFAULT_PORT,
        }
    }
}

impl FromStr for GatewayAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = if sockaddr::is_template(text) {
            sockaddr::expand(text, &Network::detect()).map_err(|e| e.to_string())?
        } else {
            text.to_owned()
        };
        let (host, port) = match text.parse::<IpAddr>() {
            Ok(_) => (text.as_str(), DEFAULT_PORT),
            Err(_) => host_port::split(&text)
                .ok_or_else(|| format!("expected HOST:PORT or an IP address, got {text:?}"))?,
        };
        let host = host.to_owned();
        Ok(Self { host, port })
    }
}

/// `NAME=ADDRESS`.
#[derive(Debug, Clone)]
pub(super) struct NamedAddress(String, GatewayAddress);

impl FromStr for NamedAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, address) = text.split_once('=').ok_or("expected NAME=IP:PORT")?;
        Ok(Self(name.to_owned(), address.parse()?))
    }
}

/// Registers the gateway with the agent, and returns its name.
pub(super) async fn register<'a>(
    flags: &'a Flags,
    kind: GatewayKind,
    id: &str,
    client: &Client,
) -> Result<&'a str, Failure> {
    let name = flags.gateway_name(kind);
    let service = definition(flags, kind, id, &Network::detect())?;
    let response = client.execute(&api::service::register(&service)).await;
    let failed = format!("Error registering service {name:?}");
    response.map_err(Failure::because(&failed))?;
    Ok(name)
}

/// The service definition of the gateway.
fn definition(
    flags: &Flags,
    kind: GatewayKind,
    id: &str,
    network: &Network,
) -> Result<Value, Failure> {
    let lan = flags.address.clone().unwrap_or_default();
    let wan = flags.wan_address.clone().unwrap_or_default();
    let tagged = [("lan", &lan), ("wan", &wan)].into_iter();
    let tagged: Map<String, Value> = tagged
        .filter(|(_, address)| !address.host.is_empty())
        .map(|(tag, address)| (tag.to_owned(), address.to_json()))
        .collect();
    let mut service = json!({
        "Kind": kind.name(),
        "ID": id,
        "Name": flags.gateway_name(kind),
        "Address": lan.host,
        "Port": lan.port,
        "TaggedAddresses": tagged,
    });

    if !flags.bind_address.is_empty() {
        let named = flags.bind_address.iter();
        let named: Map<String, Value> = named
            .map(|NamedAddress(name, address)| (name.clone(), address.to_json()))
            .collect();
        service["Proxy"]["Config"] =
            json!({"envoy_gateway_no_default_bind": true, "envoy_gateway_bind_addresses": named});
    } else if lan.is_bindable(network) && wan.is_bindable(network) {
        service["Proxy"]["Config"] = json!({"envoy_gateway_no_default_bind": true, "envoy_gateway_bind_tagged_addresses": true});
    } else if !lan.host.is_empty() && !lan.is_bindable(network) {
        return Err(Failure::Message(format!(
            "The LAN address {:?} will not be bindable: set -address to an IP address of this machine, or add -bind-address",
            lan.host
        )));
    }

    // Add a TCP check for an API gateway only if it serves /ready on its registered port. Otherwise nothing listens on that port.
    let is_ready_there = flags.ready_address() == Some((lan.host.clone(), lan.port));
    if kind != GatewayKind::Api || is_ready_there {
        let (host, port) = match (kind, flags.ready_address()) {
            (GatewayKind::Ingress, Some(ready)) => ready,
            _ => (lan.host, lan.port),
        };
        let host = if host.is_empty() { "127.0.0.1" } else { &host };
        service["Check"] = json!({
            "Name": format!("{} listening", kind.name()),
            "TCP": agent_client::Address::host_and_port(host, port),
            "Interval": "10s",
            "DeregisterCriticalServiceAfter": flags.deregister_after_critical,
        });
    }
    Ok(service)
}
