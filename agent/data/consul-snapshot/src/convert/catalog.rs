//! Nodes with their services and checks, coordinates, and virtual IPs.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use rmpv::Value;
use serde::Deserialize;
use serde_json::Value as Json;
use uuid::Uuid;

use super::fields::{is_unset, remove, row, set, text, without_unset};
use super::{PEERING, Refused, UNREADABLE};
use crate::value::{into_bytes, into_json, take};
use agent_state::{
    Check, CheckStatus, Locality, Mesh, Node, NodeCoordinate, NodeInfo, Service, ServicePort,
    Session, VirtualIp,
};
use agent_types::coordinate::Coordinate;
use agent_types::duration;

/// Fields of a check's definition that are nanoseconds in Consul, and durations with a unit here.
const TIMES: [&str; 4] = [
    "DeregisterCriticalServiceAfter",
    "Interval",
    "TTL",
    "Timeout",
];

/// Adds a registration: a node, perhaps with one service or check.
pub(super) fn register(
    nodes: &mut BTreeMap<String, NodeInfo>,
    mut fields: Json,
) -> Result<(), Refused> {
    let name = text(&fields, "Node").to_owned();
    if !text(&fields, "PeerName").is_empty() {
        return Err(Refused(PEERING, name));
    }
    let service = remove(&mut fields, "Service");
    let check = remove(&mut fields, "Check");
    let info = match nodes.entry(name.to_lowercase()) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(free) => free.insert(NodeInfo {
            node: Arc::new(node(fields)?),
            services: Vec::new(),
            checks: Vec::new(),
        }),
    };
    if !service.is_null() {
        info.services.push(Arc::new(self::service(service)?));
    }
    if !check.is_null() {
        info.checks.push(Arc::new(self::check(check)?));
    }
    Ok(())
}

fn node(mut fields: Json) -> Result<Node, serde_json::Error> {
    let meta = remove(&mut fields, "NodeMeta");
    if !meta.is_null() {
        set(&mut fields, "Meta", meta);
    }
    // External nodes may have an ID that is not a UUID, or no ID.
    if Uuid::try_parse(text(&fields, "ID")).is_err() {
        remove(&mut fields, "ID");
    }
    row(&Node::default(), fields)
}

fn service(mut fields: Json) -> Result<Service, serde_json::Error> {
    let proxy = without_unset(remove(&mut fields, "Proxy"));
    let connect = without_unset(remove(&mut fields, "Connect"));
    let locality = remove(&mut fields, "Locality");
    let ports: Option<Vec<ServicePort>> = serde_json::from_value(remove(&mut fields, "Ports"))?;
    let service = Service {
        mesh: mesh(&proxy, &connect),
        ..row(&Service::default(), fields)?
    };
    Ok(service
        .with_locality(serde_json::from_value::<Locality>(locality).ok())
        .with_ports(&ports.unwrap_or_default()))
}

/// The settings for the service mesh, as if the service had been registered here.
fn mesh(proxy: &Json, connect: &Json) -> Option<Box<Mesh>> {
    let stored = |value: &Json| {
        if is_unset(value) {
            String::new()
        } else {
            value.to_string()
        }
    };
    let mesh = Mesh {
        destination: text(proxy, "DestinationServiceName").to_owned(),
        native: connect.get("Native") == Some(&Json::Bool(true)),
        proxy: stored(proxy),
        connect: stored(connect),
    };
    (mesh != Mesh::default()).then(|| Box::new(mesh))
}

fn check(mut fields: Json) -> Result<Check, serde_json::Error> {
    // Consul's catalog accepts any status, and treats an unknown one like a warning.
    let status = fields["Status"].as_str();
    if status.is_some_and(|status| CheckStatus::parse(status).is_none()) {
        set(&mut fields, "Status", CheckStatus::Warning.as_str().into());
    }
    let mut definition = without_unset(remove(&mut fields, "Definition"));
    for name in TIMES {
        if let Some(nanoseconds) = definition.get(name).and_then(Json::as_u64) {
            let time = duration::print(Duration::from_nanos(nanoseconds));
            set(&mut definition, name, time.into());
        }
    }
    Ok(Check {
        definition: if is_unset(&definition) {
            String::new()
        } else {
            definition.to_string()
        },
        ..row(&Check::default(), fields)?
    })
}

/// Removes the checks of services that could not be converted from a node.
pub(super) fn without_lost_checks(mut info: NodeInfo) -> NodeInfo {
    let ids = info.services.iter().map(|service| service.id.as_str());
    let ids = spellings(ids);
    info.checks.retain_mut(|check| {
        let Some(id) = ids.get(&check.service_id.to_lowercase()) else {
            return check.service_id.is_empty();
        };
        Arc::make_mut(check).service_id.clone_from(id);
        true
    });
    info
}

/// Rewrites the check IDs in a session to the letter case in which its node stores them.
pub(super) fn link_checks(session: &mut Session, info: &NodeInfo) {
    let stored = spellings(info.checks.iter().map(|check| check.check_id.as_str()));
    let of_services = session.service_checks.iter_mut().flatten();
    for id in of_services
        .map(|check| &mut check.id)
        .chain(&mut session.node_checks)
    {
        if let Some(stored) = stored.get(&id.to_lowercase()) {
            id.clone_from(stored);
        }
    }
}

/// Maps lower-case IDs to the stored IDs. Consul's catalog links rows case-insensitively, but ours needs the exact IDs.
fn spellings<'a>(ids: impl Iterator<Item = &'a str>) -> BTreeMap<String, String> {
    ids.map(|id| (id.to_lowercase(), id.to_owned())).collect()
}

/// Converts a batch of network coordinates.
pub(super) fn coordinates(batch: Json) -> Result<Vec<NodeCoordinate>, Refused> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Row {
        node: String,
        coord: Coordinate,
    }
    let rows: Vec<Row> = serde_json::from_value(batch)?;
    let rows = rows.into_iter().filter(|row| row.coord.is_valid());
    let rows = rows.map(|row| NodeCoordinate {
        node: row.node,
        place: row.coord,
    });
    Ok(rows.collect())
}

/// Converts the virtual IP of a service. Consul stores the offset from 240.0.0.0 in the form of an address.
pub(super) fn virtual_ip(value: Value) -> Result<VirtualIp, Refused> {
    let address = take(value.clone(), "IP").and_then(into_bytes);
    let fields = into_json(value);
    let service = fields.get("Service").unwrap_or(&Json::Null);
    // Consul 1.13 moved the name one level down, to add the peer.
    let name = text(service.get("ServiceName").unwrap_or(service), "Name");
    if !text(service, "Peer").is_empty() {
        return Err(Refused(PEERING, name.to_owned()));
    }
    let manual = fields.get("ManualIPs").and_then(Json::as_array);
    let manual = manual.into_iter().flatten().filter_map(Json::as_str);
    let manual = manual.map(str::to_owned).collect();
    offset(&address.unwrap_or_default())
        .and_then(|offset| VirtualIp::at(name, offset, manual))
        .ok_or_else(|| Refused(UNREADABLE, name.to_owned()))
}

/// The numeric value of an IPv4 address, which Go may also write in IPv4-mapped IPv6 form.
fn offset(address: &[u8]) -> Option<u32> {
    if let Ok(bytes) = <[u8; 4]>::try_from(address) {
        return Some(u32::from_be_bytes(bytes));
    }
    let address = Ipv6Addr::from(<[u8; 16]>::try_from(address).ok()?);
    address.to_ipv4_mapped().map(u32::from)
}
