//! Reconciles the catalog with gossip: decides which row to write next. Does no I/O.

mod queue;

use std::net::IpAddr;
use std::sync::Arc;

use uuid::Uuid;

use agent_config::Config;
use agent_gossip::{Member, MemberList, Status};
use agent_state::{
    Check, CheckStatus, Command, Deregister, Node, Register, SERF_HEALTH, Service, Store, queries,
};
pub use queue::Queue;

/// Id and name of the service whose instances are the servers.
const CONSUL: &str = agent_state::SERVERS_SERVICE;

/// A change of one node in the catalog.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeChange {
    /// The node's name in lower case.
    pub node: String,
    /// The command that makes the change.
    pub command: Command,
    /// The message to log once the change is made; `None` if only details change.
    pub event: Option<String>,
}

impl NodeChange {
    fn new(name: &str, command: Command, event: Option<String>) -> Self {
        Self {
            node: name.to_lowercase(),
            command,
            event,
        }
    }
}

/// Decides the next change that makes a catalog node match gossip; `None` if it already matches. `name` is in lower case.
///
/// Nodes without a [`SERF_HEALTH`] check were registered by API clients and are not changed, unless a member has their
/// name.
fn change_of(
    name: &str,
    members: &MemberList,
    datacenter: &str,
    store: &Store,
) -> Option<NodeChange> {
    if members.named(name).next().is_none() {
        // Only a node-level check shows that the node had an agent. A service check with the same ID does not.
        let had_agent = serf_health(store, name).is_some_and(|check| check.service_id.is_empty());
        return match store.read(&queries::node(name.to_owned())) {
            Some(row) if had_agent => Some(deregister(&row.node, "reaped")),
            _ => None,
        };
    }
    // Pick a single member for each name, or two dead members would replace each other in the catalog forever.
    let named = members.named(name);
    let named = named.filter(|member| member.tags.get("dc") == Some(datacenter));
    let is_alive = |member: &Member| matches!(member.status, Status::Alive | Status::Leaving);
    let member = named.min_by_key(|member| (!is_alive(member), member.id))?;
    match member.status {
        Status::Alive | Status::Leaving => {
            register(member, datacenter, store, CheckStatus::Passing)
        }
        Status::Failed => register(member, datacenter, store, CheckStatus::Critical),
        Status::Left => is_gossip_node(store, name).then(|| deregister(&member.name, "left")),
    }
}

fn deregister(name: &str, reason: &str) -> NodeChange {
    let event = format!("deregistering member: member={name} partition=default reason={reason}");
    let node = name.to_owned();
    NodeChange::new(
        name,
        Command::Deregister(Deregister::Node { node }),
        Some(event),
    )
}

/// Whether this node was registered because of gossip.
fn is_gossip_node(store: &Store, node: &str) -> bool {
    serf_health(store, node).is_some()
}

fn serf_health(store: &Store, node: &str) -> Option<Arc<Check>> {
    store
        .read(&queries::node_checks(node.to_owned()))
        .into_iter()
        .find(|check| check.check_id == SERF_HEALTH)
}

fn register(
    member: &Member,
    datacenter: &str,
    store: &Store,
    health: CheckStatus,
) -> Option<NodeChange> {
    let service = service_row(member);
    let check = check_row(member, health);
    let known = store.read(&queries::node(member.name.clone()));
    let known_health = serf_health(store, &member.name).map(|check| check.status);

    if let Some(former) = known
        .as_deref()
        .filter(|known| is_other_node(known, member))
        && known_health != Some(CheckStatus::Critical)
    {
        return Some(release_name(former, member));
    }

    let node = node_row(member, datacenter, known.as_deref());
    let known_service = store
        .read(&queries::node_services(member.name.clone()))
        .and_then(|found| found.services.into_iter().find(|row| row.id == CONSUL))
        .filter(|found| service.is_some() || found.is_of_server());

    let is_known = known.is_some();
    let same_node = known.is_some_and(|known| {
        Node {
            create_index: 0,
            modify_index: 0,
            ..(*known).clone()
        } == node
    });
    let same_service = known_service.map(|known| Service {
        create_index: 0,
        modify_index: 0,
        ..(*known).clone()
    }) == service;
    if same_node && same_service && known_health == Some(health) {
        return None;
    }

    if service.is_none() && !same_service {
        let node = member.name.clone();
        let id = CONSUL.to_owned();
        let command = Command::Deregister(Deregister::Service { node, id });
        return Some(NodeChange::new(&member.name, command, None));
    }

    let event = match health {
        _ if known_health == Some(health) => None,
        CheckStatus::Passing => Some("member joined, marking health alive"),
        _ => Some("member failed, marking health critical"),
    };
    let command = Command::Register(Box::new(Register {
        node,
        // Do not overwrite the node row: before this command is applied, the node's agent may write that row itself, with its
        // metadata.
        skip_node_update: !is_known || same_node,
        services: service.into_iter().collect(),
        checks: vec![check],
    }));
    let event = event.map(|event| format!("{event}: member={}", member.name));
    Some(NodeChange::new(&member.name, command, event))
}

/// Whether the catalog node `known`, which has the member's name, has a different node id than the member.
fn is_other_node(known: &Node, member: &Member) -> bool {
    known.id.is_some_and(|id| id != member.id)
}

/// Marks the catalog node that previously had a member's name as failed, so that the member, which has another node id, can take
/// over the name.
///
/// Names are unique in gossip, so the former node is gone: it lost its data directory, or its row comes from the snapshot of
/// another cluster. Its sessions end, like those of any failed node.
fn release_name(former: &Node, member: &Member) -> NodeChange {
    let event = format!(
        "node name has a new owner, marking the former node as failed: member={} id={} former_id={}",
        member.name,
        member.id,
        former.id.unwrap_or_default()
    );
    mark_failed(former, member, event)
}

/// Marks the catalog node of a member that gossip does not list, and that has failed its probes. `None` if the node is marked
/// already, or if the catalog has another ID or address than the probes used.
fn failure_of_missing(member: &Member, store: &Store) -> Option<NodeChange> {
    let row = store.read(&queries::node(member.name.clone()))?;
    let was_probed = row.id == Some(member.id) && row.address == member.addr.ip().to_string();
    if !was_probed || serf_health(store, &member.name)?.status == CheckStatus::Critical {
        return None;
    }
    let event = format!(
        "member failed, marking health critical: member={}",
        member.name
    );
    Some(mark_failed(&row, member, event))
}

fn mark_failed(node: &Node, member: &Member, event: String) -> NodeChange {
    let command = Command::Register(Box::new(Register {
        node: node.clone(),
        skip_node_update: true,
        services: Vec::new(),
        checks: vec![check_row(member, CheckStatus::Critical)],
    }));
    NodeChange::new(&member.name, command, Some(event))
}

/// An agent's own node row in the catalog. It is equal to the row that the leader writes, unless the agent's
/// configuration adds to it.
pub fn own_row(config: &Config, id: Uuid) -> Node {
    let mut row = base_row(
        &config.node_name,
        id,
        config.advertise_addr,
        agent_types::version::VERSION,
        &config.datacenter,
    );
    let wan = config.wan.advertise;
    let family = if wan.is_ipv4() { "ipv4" } else { "ipv6" };
    for name in ["wan".to_owned(), format!("wan_{family}")] {
        row.tagged_addresses.insert(name, wan.to_string());
    }
    row.tagged_addresses.extend(config.tagged_addresses.clone());
    row.meta.extend(config.node_meta.clone());
    row
}

fn base_row(name: &str, id: Uuid, ip: IpAddr, version: &str, datacenter: &str) -> Node {
    let family = if ip.is_ipv4() { "ipv4" } else { "ipv6" };
    let addresses = [
        "lan".to_owned(),
        format!("lan_{family}"),
        "wan".to_owned(),
        format!("wan_{family}"),
    ]
    .map(|name| (name, ip.to_string()));
    let meta = [("consul-network-segment", ""), ("consul-version", version)]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    Node {
        id: Some(id),
        node: name.to_owned(),
        address: ip.to_string(),
        datacenter: datacenter.to_owned(),
        tagged_addresses: addresses.into(),
        meta: meta.into(),
        create_index: 0,
        modify_index: 0,
    }
}

/// The node row of a member. Further addresses and metadata, which only the agent itself knows, stay as they are in the
/// catalog.
fn node_row(member: &Member, datacenter: &str, known: Option<&Node>) -> Node {
    let build = member.tags.get("build").unwrap_or_default();
    let version = build.split(':').next().unwrap_or_default();
    let base = base_row(
        &member.name,
        member.id,
        member.addr.ip(),
        version,
        datacenter,
    );
    match known.filter(|known| known.id == base.id && known.address == base.address) {
        None => base,
        Some(known) => Node {
            tagged_addresses: known.tagged_addresses.clone(),
            meta: known.meta.clone(),
            ..base
        },
    }
}

fn service_row(member: &Member) -> Option<Service> {
    if member.tags.get("role") != Some(CONSUL) {
        return None;
    }

    let port = member.tags.get("port")?.parse().ok()?;
    let meta = [
        ("non_voter", "false"),
        ("raft_version", "3"),
        ("read_replica", "false"),
        ("serf_protocol_current", "2"),
        ("serf_protocol_max", "5"),
        ("serf_protocol_min", "1"),
        ("version", agent_types::version::VERSION),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let grpc_ports = ["grpc_port", "grpc_tls_port"]
        .into_iter()
        .filter_map(|name| Some((name.to_owned(), member.tags.get(name)?.to_owned())));
    Some(Service {
        id: CONSUL.to_owned(),
        service: CONSUL.to_owned(),
        port,
        meta: meta.into_iter().chain(grpc_ports).collect(),
        ..Service::default()
    })
}

fn check_row(member: &Member, status: CheckStatus) -> Check {
    let output = match status {
        CheckStatus::Passing => "Agent alive and reachable",
        _ => "Agent not live or unreachable",
    };
    Check {
        node: member.name.clone(),
        check_id: SERF_HEALTH.to_owned(),
        name: "Serf Health Status".to_owned(),
        status,
        output: output.to_owned(),
        ..Check::default()
    }
}

#[cfg(test)]
mod tests;
