use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::{CheckDefinition, Error, PortFields, check, mesh, read_fields, read_ports};
use agent_state::{Locality, Service, ServiceAddress, Weights};
use agent_types::Secret;

/// The validated definition of a service, with its checks.
#[derive(Debug, Clone, PartialEq)]
pub struct ServiceDefinition {
    /// The service as it is written to the catalog.
    pub service: Service,
    /// The service's checks, each with its ID and service ID filled in.
    pub checks: Vec<CheckDefinition>,
    /// Whether this is a sidecar from another service's definition. It is deregistered together with that service.
    pub sidecar: bool,
    /// Token for writes to the catalog; empty for the agent's default.
    pub token: Secret,
}

/// Maximum weight, limited by the size of the field in DNS answers.
const WEIGHT_MAX: u32 = 65535;

/// The fields of a normalized service definition.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Fields {
    address: String,
    check: Option<Value>,
    checks: Vec<Value>,
    connect: Option<Value>,
    enabletagoverride: bool,
    id: String,
    kind: String,
    locality: Option<Locality>,
    locallyregisteredassidecar: bool,
    meta: BTreeMap<String, String>,
    name: String,
    port: u16,
    ports: Vec<PortFields>,
    proxy: Option<Value>,
    socketpath: String,
    taggedaddresses: BTreeMap<String, Address>,
    tags: Vec<String>,
    token: Secret,
    weights: Option<WeightFields>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Address {
    address: String,
    port: u16,
}

#[derive(Debug, Deserialize)]
#[serde(default)]
struct WeightFields {
    passing: u32,
    warning: u32,
}

impl Default for WeightFields {
    fn default() -> Self {
        let Weights { passing, warning } = Weights::default();
        Self { passing, warning }
    }
}

/// Validates a normalized service definition.
pub(super) fn read(value: &Value) -> Result<ServiceDefinition, Error> {
    let fields: Fields = read_fields(value)?;
    if fields.name.is_empty() {
        return Err(Error::NoServiceName);
    }

    let refuse = |why: &str| Err(Error::Service(why.to_owned()));
    if matches!(fields.address.as_str(), "0.0.0.0" | "::" | "[::]") {
        return refuse("Invalid service address");
    }
    let ports = read_ports(fields.port, &fields.ports)?;
    let has_port = fields.port != 0 || !ports.is_empty();
    if !fields.socketpath.is_empty() && (!fields.address.is_empty() || has_port) {
        return refuse(
            "Invalid service: a socket path cannot be combined with an address or a port",
        );
    }
    validate_meta(&fields.meta)?;

    let weights = fields.weights.unwrap_or_default();
    if weights.passing < 1 {
        return refuse("Invalid Weights: Passing must be greater than 0");
    }
    if weights.passing.max(weights.warning) > WEIGHT_MAX {
        return refuse("Invalid Weights: DNS Weight must be between 0 and 65535");
    }

    let addresses = fields.taggedaddresses.into_iter().map(|(name, address)| {
        let Address { address, port } = address;
        (name, ServiceAddress { address, port })
    });
    let service = Service {
        kind: fields.kind,
        id: if fields.id.is_empty() {
            fields.name.clone()
        } else {
            fields.id
        },
        service: fields.name,
        tags: fields.tags.into(),
        address: fields.address,
        tagged_addresses: addresses.collect(),
        meta: fields.meta.into(),
        port: fields.port,
        socket_path: fields.socketpath,
        weights: Weights {
            passing: weights.passing,
            warning: weights.warning,
        },
        enable_tag_override: fields.enabletagoverride,
        mesh: mesh::from_fields(fields.proxy.as_ref(), fields.connect.as_ref()),
        create_index: 0,
        modify_index: 0,
    };
    let service = service.with_locality(fields.locality).with_ports(&ports);
    validate_proxy(&service)?;

    let definitions: Vec<&Value> = fields.check.iter().chain(&fields.checks).collect();
    let checks = definitions.iter().enumerate().map(|(n, value)| {
        let number = (definitions.len() > 1).then_some(n + 1);
        service_check(value, &service, number)
    });
    let checks = checks.collect::<Result<_, _>>()?;
    Ok(ServiceDefinition {
        service,
        checks,
        sidecar: fields.locallyregisteredassidecar,
        token: fields.token,
    })
}

/// Validates a check of a service, and sets its id and name if they are missing.
fn service_check(
    value: &Value,
    service: &Service,
    number: Option<usize>,
) -> Result<CheckDefinition, Error> {
    let mut check = check::read(value)?;
    if check.id.is_empty() {
        check.id = match number {
            None => format!("service:{}", service.id),
            Some(number) => format!("service:{}:{number}", service.id),
        };
    }
    if check.name.is_empty() {
        check.name = format!("Service '{}' check", service.service);
    }
    check.service_id = service.id.clone();
    Ok(check)
}

fn validate_meta(meta: &BTreeMap<String, String>) -> Result<(), Error> {
    let refuse = |why: String| Err(Error::Service(format!("Invalid Service Meta: {why}")));
    if meta.len() > 64 {
        return refuse("Node metadata cannot contain more than 64 key/value pairs".to_owned());
    }
    for (key, value) in meta {
        let valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        let why = if key.is_empty() {
            "Key cannot be blank"
        } else if !key.chars().all(valid) {
            "Key contains invalid characters"
        } else if key.len() > 128 {
            "Key is too long (limit: 128 characters)"
        } else if value.chars().count() > 512 {
            "Value is too long (limit: 512 characters)"
        } else {
            continue;
        };
        return refuse(format!(
            "Couldn't load metadata pair ('{key}', '{value}'): {why}"
        ));
    }
    Ok(())
}

/// Checks the required fields of a proxy.
fn validate_proxy(service: &Service) -> Result<(), Error> {
    let refuse = |why: &str| Err(Error::Service(format!("Invalid service: {why}")));
    match service.kind.as_str() {
        "" | "mesh-gateway" | "terminating-gateway" | "ingress-gateway" | "api-gateway" => Ok(()),
        "connect-proxy" => {
            let destination = service.mesh.as_ref().map(|mesh| mesh.destination.as_str());
            if destination.unwrap_or_default().trim().is_empty() {
                return refuse(
                    "Proxy.DestinationServiceName must be non-empty for Connect proxy services",
                );
            }
            if service.port == 0 && service.socket_path.is_empty() {
                return refuse("Port or SocketPath must be set for a Connect proxy");
            }
            Ok(())
        }
        _ => refuse("unknown kind of service"),
    }
}
