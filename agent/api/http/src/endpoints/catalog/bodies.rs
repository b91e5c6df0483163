//! The request bodies of `/v1/catalog/register` and `/v1/catalog/deregister`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::check_definition;
use crate::error::Error;
use crate::json::undecodable;
use agent_config::service_definition::{PortFields, admission, parse_mesh, read_ports};
use agent_state::{
    Check, CheckStatus, Locality, Node, Register, Service, ServiceAddress, SmallMap, Weights,
};
use agent_types::name;

/// Fields of Consul's nodes, services and checks that have no effect in a registration.
pub(crate) const IGNORED_FIELDS: &[&str] = &[
    "address",
    "check.servicename",
    "check.servicetags",
    "checks.servicename",
    "checks.servicetags",
    "contenthash",
    "locality",
    "locallyregisteredassidecar",
    "lockindex",
    "node.datacenter",
    "service.ai",
    "service.datacenter",
    "token",
    // py-consul repeats its token in this field.
    "writerequest",
];

/// Fields that have no effect in a deregistration. Clients send back a node that they have read. The list has no fields of
/// services and checks, because a request without `ServiceID` and `CheckID` removes the whole node.
pub(super) const IGNORED_IN_DEREGISTRATION: &[&str] = &[
    "address",
    "locality",
    "meta",
    "nodemeta",
    "taggedaddresses",
    "token",
    "writerequest",
];

#[derive(Deserialize, Default)]
#[serde(default)]
pub(crate) struct Deregistration {
    pub(super) datacenter: String,
    pub(super) node: String,
    pub(super) serviceid: String,
    pub(super) checkid: String,
    /// Selects nothing, but users send it in an attempt to select a service or a check.
    pub(super) id: String,
    /// As `id`.
    pub(super) name: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(crate) struct Registration {
    pub(super) datacenter: String,
    id: String,
    node: String,
    address: String,
    taggedaddresses: Option<BTreeMap<String, String>>,
    nodemeta: BTreeMap<String, String>,
    service: Option<ServiceBody>,
    check: Option<CheckBody>,
    checks: Vec<CheckBody>,
    skipnodeupdate: bool,
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(crate) struct ServiceBody {
    kind: String,
    id: String,
    service: String,
    tags: Vec<String>,
    address: String,
    taggedaddresses: BTreeMap<String, AddressBody>,
    meta: BTreeMap<String, String>,
    port: u16,
    ports: Vec<PortFields>,
    socketpath: String,
    weights: Option<WeightsBody>,
    enabletagoverride: bool,
    proxy: Option<Value>,
    connect: Option<Value>,
    locality: Option<Locality>,
    /// Used only in transactions. A registration ignores it and accepts any value.
    pub(crate) modifyindex: Option<Value>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct AddressBody {
    address: String,
    port: u16,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct WeightsBody {
    passing: u32,
    warning: u32,
}

impl WeightsBody {
    /// Converts to `Weights`. As in Consul, weights that DNS cannot represent are replaced by the default.
    fn into_weights(self) -> Weights {
        let Self { passing, warning } = self;
        if passing > 0 && passing.max(warning) <= u32::from(u16::MAX) {
            Weights { passing, warning }
        } else {
            Weights::default()
        }
    }
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(crate) struct CheckBody {
    pub(crate) node: String,
    checkid: String,
    name: String,
    status: String,
    notes: String,
    output: String,
    serviceid: String,
    #[serde(rename = "type")]
    kind: String,
    interval: String,
    timeout: String,
    exposedport: u16,
    definition: Option<Value>,
    /// Used only in transactions. A registration ignores it and accepts any value.
    pub(crate) modifyindex: Option<Value>,
}

impl Registration {
    /// The unknown fields in the registration's check definitions.
    pub(super) fn unknown_fields(&self) -> impl Iterator<Item = String> {
        self.check
            .iter()
            .chain(&self.checks)
            .flat_map(CheckBody::unknown_fields)
    }

    pub(super) fn into_command(self, datacenter: &str) -> Result<Register, Error> {
        if self.node.is_empty() {
            return Err(Error::internal("Must provide node"));
        }
        if self.address.is_empty() && !self.skipnodeupdate {
            return Err(Error::internal(
                "Must provide address if SkipNodeUpdate is not set",
            ));
        }

        name::check("node name", &self.node)
            .map_err(|error| Error::bad_request(error.to_string()))?;
        let id = match self.id.as_str() {
            "" => None,
            text => Some(
                Uuid::try_parse(text)
                    .map_err(|_| Error::bad_request(format!("Invalid node ID {text:?}")))?,
            ),
        };

        let services = self.service.map(ServiceBody::into_row).transpose()?;
        let checks = self.check.into_iter().chain(self.checks);
        let checks = checks.map(|check| check.into_row(&self.node));
        let checks: Vec<Check> = checks.collect::<Result<_, _>>()?;
        check_counts(&checks)?;
        Ok(Register {
            node: Node {
                id,
                node: self.node,
                address: self.address,
                datacenter: datacenter.to_owned(),
                tagged_addresses: SmallMap::from_nullable(self.taggedaddresses),
                meta: self.nodemeta.into(),
                create_index: 0,
                modify_index: 0,
            },
            skip_node_update: self.skipnodeupdate,
            services: services.into_iter().collect(),
            checks,
        })
    }
}

impl ServiceBody {
    /// Converts to a `Service` that has only its ID set.
    pub(crate) fn into_id(self) -> Result<Service, Error> {
        let id = if self.id.is_empty() {
            self.service
        } else {
            self.id
        };
        if id.is_empty() {
            return Err(Error::internal("Must provide service ID"));
        }
        Ok(Service {
            id,
            ..Service::default()
        })
    }

    pub(crate) fn into_row(self) -> Result<Service, Error> {
        if self.service.is_empty() {
            return Err(Error::internal("Must provide service name with ID"));
        }
        name::check("service name", &self.service)
            .map_err(|error| Error::bad_request(error.to_string()))?;
        let ports = read_ports(self.port, &self.ports)
            .map_err(|error| Error::bad_request(error.to_string()))?;

        let tagged_addresses = self.taggedaddresses.into_iter().map(|(name, address)| {
            let AddressBody { address, port } = address;
            (name, ServiceAddress { address, port })
        });
        let service = Service {
            kind: self.kind,
            id: if self.id.is_empty() {
                self.service.clone()
            } else {
                self.id
            },
            service: self.service,
            tags: self.tags.into(),
            address: self.address,
            tagged_addresses: tagged_addresses.collect(),
            meta: self.meta.into(),
            port: self.port,
            socket_path: self.socketpath,
            weights: self
                .weights
                .map_or_else(Weights::default, WeightsBody::into_weights),
            enable_tag_override: self.enabletagoverride,
            mesh: parse_mesh(self.proxy, self.connect).map_err(undecodable)?,
            create_index: 0,
            modify_index: 0,
        };
        admission::check_names(&service).map_err(|error| Error::bad_request(error.to_string()))?;
        Ok(service.with_locality(self.locality).with_ports(&ports))
    }
}

impl CheckBody {
    /// The unknown fields in the check's definition.
    pub(crate) fn unknown_fields(&self) -> impl Iterator<Item = String> {
        self.definition
            .iter()
            .flat_map(check_definition::unknown_fields)
    }

    pub(crate) fn into_row(self, node: &str) -> Result<Check, Error> {
        if !self.node.is_empty() && !self.node.eq_ignore_ascii_case(node) {
            return Err(Error::internal(format!(
                "check node {:?} does not match node {node:?}",
                self.node
            )));
        }

        let status = match self.status.as_str() {
            "" => CheckStatus::default(),
            text => CheckStatus::parse(text)
                .ok_or_else(|| Error::internal(format!("Invalid check status: '{text}'")))?,
        };
        let check_id = if self.checkid.is_empty() {
            self.name.clone()
        } else {
            self.checkid
        };
        if check_id.is_empty() {
            return Err(Error::internal("Must provide check name or ID"));
        }

        let definition = match self.definition {
            Some(Value::Object(fields)) => {
                check_definition::normalize(fields).map_err(undecodable)?
            }
            _ => Map::new(),
        };
        Ok(Check {
            node: node.to_owned(),
            check_id,
            name: self.name,
            status,
            notes: self.notes,
            output: self.output,
            service_id: self.serviceid,
            kind: if self.kind.is_empty() {
                check_type(&definition).to_owned()
            } else {
                self.kind
            },
            interval: self.interval,
            timeout: self.timeout,
            exposed_port: self.exposedport,
            definition: if definition.is_empty() {
                String::new()
            } else {
                Value::Object(definition).to_string()
            },
            ..Check::default()
        })
    }
}

/// Refuses a registration that gives a service too many checks.
fn check_counts(checks: &[Check]) -> Result<(), Error> {
    if checks.len() <= admission::CHECKS_MAX {
        return Ok(());
    }
    let mut counts = BTreeMap::<&str, usize>::new();
    for check in checks.iter().filter(|check| !check.service_id.is_empty()) {
        *counts.entry(&check.service_id).or_default() += 1;
    }
    counts
        .into_iter()
        .try_for_each(|(id, count)| admission::check_count(id, count))
        .map_err(|error| Error::bad_request(error.to_string()))
}

/// Infers the type of an externally run check from the type-specific field in its definition.
fn check_type(definition: &Map<String, Value>) -> &'static str {
    let types = [
        ("GRPC", "grpc"),
        ("HTTP", "http"),
        ("TCP", "tcp"),
        ("UDP", "udp"),
        ("AliasNode", "alias"),
        ("AliasService", "alias"),
        ("H2PING", "h2ping"),
        ("OSService", "os_service"),
        ("SessionName", "session"),
    ];
    let found = types
        .iter()
        .find(|(field, _)| definition.contains_key(*field));
    found.map_or("", |(_, kind)| kind)
}
