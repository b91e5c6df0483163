//! Turns the catalogs of both sides into objects that can be compared. Pure.
//!
//! Nodes with the check `serfHealth` are members of their cluster: its leader creates and deletes them, and their agents remove
//! unknown services from them. So the migration never writes to an agent's node on the new side, and never registers that check
//! there.
//!
//! With [`CatalogScope::All`], the node of an old agent, such as `web1`, is copied too. It keeps its name, which DNS and ACL
//! rules depend on. Its ID is not copied, so that a new agent on the same host can take over the name. After that, the services
//! that the new agent lacks are registered on the node `web1-migrated`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use crate::object::{Inventory, Object, text};

#[cfg(test)]
mod tests;

/// Which nodes of the catalog are copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CatalogScope {
    /// Only external nodes, which no agent maintains.
    #[default]
    External,
    /// Also the nodes of the old side's agents, as external registrations.
    All,
}

/// The check that marks a node as a cluster member.
const SERF_HEALTH: &str = "serfHealth";
/// The ID under which `serfHealth` is registered on a copied node.
const COPIED_HEALTH: &str = "migrated-serfHealth";
/// Suffix for the name of a copied agent node, if another node of the new cluster has that name.
const SUFFIX: &str = "-migrated";
/// The metadata key on a copied agent node that holds its name in the old cluster.
const ORIGIN: &str = "migrated-from-node";
/// Id and name of the service whose instances are the servers.
const SERVERS: &str = "consul";

/// A node with its services and checks, as [`crate::read`] assembles it.
#[derive(Clone)]
struct NodeRow<'a> {
    node: &'a Value,
    name: &'a str,
    services: Vec<&'a Value>,
    services_by_id: &'a Value,
    checks: Vec<&'a Value>,
}

impl<'a> NodeRow<'a> {
    fn of(row: &'a Value) -> Self {
        let services = row.get("Services").and_then(Value::as_object);
        let checks = row.get("Checks").and_then(Value::as_array);
        let node = &row["Node"];
        Self {
            node,
            name: text(node, "Node"),
            services: services.map_or_else(Vec::new, |all| all.values().collect()),
            services_by_id: &row["Services"],
            checks: checks.map_or_else(Vec::new, |all| all.iter().collect()),
        }
    }

    fn is_agent(&self) -> bool {
        self.checks.iter().any(|check| is_serf_health(check))
    }

    fn is_copy(&self) -> bool {
        !self.is_agent() && self.node["Meta"].get(ORIGIN).is_some()
    }

    /// The ID of a check's instance; empty for a node check. Consul matches the ID case-insensitively.
    fn service_of(&self, check: &'a Value) -> &'a str {
        let id = text(check, "ServiceID");
        if id.is_empty() || self.services_by_id.get(id).is_some() {
            return id;
        }
        let mut ids = self
            .services
            .iter()
            .copied()
            .map(|service| text(service, "ID"));
        ids.find(|other| other.to_lowercase() == id.to_lowercase())
            .unwrap_or(id)
    }

    /// The state of an instance, from its own checks and those of its node.
    fn state(&self, service: &Value) -> State {
        let ids = ["", text(service, "ID")];
        let checks = self
            .checks
            .iter()
            .filter(|check| check["Status"] == "critical")
            .filter(|check| ids.contains(&self.service_of(check)));
        let states = checks.map(|check| {
            let id = text(check, "CheckID");
            if id == "_node_maintenance" || id.starts_with("_service_maintenance:") {
                State::Maintenance
            } else if text(check, "Output").is_empty()
                && (check["Type"] != "ttl" || check["CreateIndex"] == check["ModifyIndex"])
            {
                State::Unchecked
            } else {
                State::Failing
            }
        });
        states.max().unwrap_or(State::Serving)
    }

    /// The service name, address and port of an instance.
    fn endpoint(&self, service: &Value) -> (String, String, String) {
        let address = match text(service, "Address") {
            "" => text(self.node, "Address"),
            address => address,
        };
        let port = service.get("Port").map(Value::to_string);
        let name = text(service, "Service").to_lowercase();
        (name, address.to_owned(), port.unwrap_or_default())
    }
}

/// The health state of an instance, which determines whether it gets traffic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Serving,
    /// A check has had no result yet. That is inferred from its empty output, because only a TTL check can fail without output.
    Unchecked,
    Failing,
    Maintenance,
}

/// Whether this check shows that its node has an agent.
pub(crate) fn is_serf_health(check: &Value) -> bool {
    text(check, "CheckID") == SERF_HEALTH
}

/// The nodes and services that the agents of the new side maintain.
#[derive(Default)]
struct Agents {
    nodes: BTreeSet<String>,
    /// The names of all nodes except copies. Not limited to agent nodes, because those may briefly lack `serfHealth`.
    taken: BTreeSet<String>,
    /// The state of each instance, by node name and service ID.
    services: BTreeMap<(String, String), State>,
    endpoints: BTreeMap<(String, String, String), State>,
}

impl Agents {
    fn of(rows: &[NodeRow<'_>]) -> Self {
        let mut agents = Self::default();
        let others = rows.iter().filter(|row| !row.is_copy());
        agents
            .taken
            .extend(others.map(|row| row.name.to_lowercase()));
        for row in rows.iter().filter(|row| row.is_agent()) {
            let node = row.name.to_lowercase();
            for service in &row.services {
                let id = text(service, "ID").to_owned();
                agents
                    .services
                    .insert((node.clone(), id), row.state(service));
                agents
                    .endpoints
                    .insert(row.endpoint(service), row.state(service));
            }
            agents.nodes.insert(node);
        }
        agents
    }

    /// The health of an instance on the new cluster's agent, if the instance has moved there.
    fn state(&self, row: &NodeRow<'_>, service: &Value) -> Option<State> {
        let id = text(service, "ID").to_owned();
        let state = self.services.get(&(row.name.to_lowercase(), id));
        state
            .or_else(|| self.endpoints.get(&row.endpoint(service)))
            .copied()
    }
}

/// The inventories of both sides.
pub(crate) fn inventories(
    scope: CatalogScope,
    old: &[Value],
    new: &[Value],
) -> (Inventory, Inventory) {
    let new: Vec<_> = new.iter().map(NodeRow::of).collect();
    let agents = Agents::of(&new);
    let mut wanted = Inventory::default();
    for row in old.iter().map(NodeRow::of) {
        match (row.is_agent(), scope) {
            (true, CatalogScope::External) => {
                let reason = "an agent of the old cluster manages it: -catalog=all copies it";
                wanted.leave_out(row.name, reason);
            }
            (true, CatalogScope::All) => add_of_agent(&mut wanted, &row, &agents),
            (false, _) if row.is_copy() => wanted.leave_out(
                row.name,
                "another migration created this node as a copy of an agent's node",
            ),
            (false, _) if agents.nodes.contains(&row.name.to_lowercase()) => {
                wanted.leave_out(
                    row.name,
                    "an agent of the new cluster has the same node name",
                );
            }
            (false, _) => {
                let services = usable_services(&mut wanted, &row);
                add(&mut wanted, &row, &services, Owner::External);
            }
        }
    }

    let mut present = Inventory::default();
    for row in new.iter().filter(|row| !row.is_agent()) {
        let owner = if row.is_copy() && scope == CatalogScope::All {
            Owner::Migration
        } else {
            Owner::External
        };
        add(&mut present, row, &row.services, owner);
    }
    (wanted, present)
}

/// Who maintains a node on the new side.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    /// An external registration, maintained by its registrant.
    External,
    /// A copy of an agent's node, maintained by the migration.
    Migration,
}

/// The services of a node of the old side, without proxies.
fn usable_services<'a>(inventory: &mut Inventory, row: &NodeRow<'a>) -> Vec<&'a Value> {
    let services = row.services.iter().copied();
    let (proxies, services): (Vec<_>, Vec<_>) =
        services.partition(|service| !text(service, "Kind").is_empty());
    for proxy in proxies {
        let name = service_name(&row.name.to_lowercase(), text(proxy, "ID"));
        let reason = "this proxy belongs to the old service mesh, and the new mesh does not trust its certificates";
        inventory.leave_out(name, reason);
    }
    services
}

/// Adds a node of an old agent with the services that have not moved yet.
fn add_of_agent(inventory: &mut Inventory, row: &NodeRow<'_>, agents: &Agents) {
    let mut services = usable_services(inventory, row);
    services.retain(|service| match (row.state(service), agents.state(row, service)) {
        _ if text(service, "ID") == SERVERS => false,
        (_, None) | (State::Serving, Some(State::Unchecked)) => true,
        (State::Maintenance, Some(State::Serving)) => {
            let reason = "it is in maintenance only on its old agent: run 'agent maint -enable' on the new agent, or end maintenance on the old agent";
            inventory.fail(service_name(row.name, text(service, "ID")), reason);
            false
        }
        _ => false,
    });

    let name = if !agents.taken.contains(&row.name.to_lowercase()) {
        row.name.to_owned()
    } else if services.is_empty() {
        return;
    } else {
        format!("{}{SUFFIX}", row.name)
    };

    let mut node = row.node.clone();
    if let Value::Object(fields) = &mut node {
        fields.remove("ID");
        fields.insert("Node".to_owned(), name.clone().into());
        let meta = fields.get_mut("Meta").and_then(Value::as_object_mut);
        let mut meta = meta.map(std::mem::take).unwrap_or_default();
        meta.insert(ORIGIN.to_owned(), row.name.into());
        fields.insert("Meta".to_owned(), Value::Object(meta));
    }
    let renamed = NodeRow {
        node: &node,
        name: &name,
        ..row.clone()
    };
    add(inventory, &renamed, &services, Owner::Migration);
}

/// A warning if this registration creates the copy of a node under another name.
pub(crate) fn renaming_warning(registration: &Value) -> Option<String> {
    let name = text(registration, "Node");
    let origin = registration["NodeMeta"][ORIGIN].as_str()?;
    (name != origin).then(|| format!(
        "Warning: some services of {origin} are on the node {name}, because the new agent lacks them or has not checked them yet. ACL rules for the name {origin} do not cover that node. Register the services with the new agent"
    ))
}

fn node_name(node: &str) -> String {
    format!("node {node}")
}

fn service_name(node: &str, id: &str) -> String {
    format!("service {id} on {node}")
}

/// Adds a node, the given services, and the checks of the node and of those services.
///
/// An instance without checks counts as passing. So it is created after the node's checks, and in the same request as its
/// own checks.
fn add(inventory: &mut Inventory, row: &NodeRow<'_>, services: &[&Value], owner: Owner) {
    let node = row.name.to_lowercase();
    let objects = &mut inventory.objects;
    let object = |stage: u8, parent: Option<String>, value: Value| Object {
        value,
        stage,
        parent,
        is_maintained: owner == Owner::Migration,
        ..Object::default()
    };

    let mut registration = without(row.node, &["Datacenter", "Meta"]);
    // Normalize the ID, because Consul returns a UUID in the case in which it was sent.
    if let Some(Value::String(id)) = registration.get_mut("ID") {
        id.make_ascii_lowercase();
    }
    registration.insert("NodeMeta".to_owned(), row.node["Meta"].clone());
    objects.insert(
        node_name(&node),
        object(0, None, Value::Object(registration)),
    );

    for service in services {
        let id = text(service, "ID");
        // Remove the service mesh settings, and the virtual addresses that each cluster assigns itself.
        let mut service = without(service, &["Connect", "Proxy"]);
        let tagged = service.get_mut("TaggedAddresses");
        if let Some(tagged) = tagged.and_then(Value::as_object_mut) {
            tagged.retain(|name, _| !name.starts_with("consul-virtual"));
        }
        let value = json!({"Node": row.name, "SkipNodeUpdate": true, "Service": service});
        objects.insert(
            service_name(&node, id),
            object(2, Some(node_name(&node)), value),
        );
    }

    for check in &row.checks {
        let service = row.service_of(check);
        let id = match text(check, "CheckID") {
            SERF_HEALTH => COPIED_HEALTH,
            id => id,
        };
        let mut check = without(check, &["Node", "ServiceName", "ServiceTags"]);
        check.insert("CheckID".to_owned(), id.into());
        check.insert("ServiceID".to_owned(), service.into());
        // Consul's catalog accepts any status, and treats an unknown one like a warning.
        if let Some(status) = check.get_mut("Status")
            && !matches!(status.as_str(), Some("passing" | "critical"))
        {
            *status = "warning".into();
        }
        let value = json!({"Node": row.name, "SkipNodeUpdate": true, "Check": check});
        let (stage, parent) = if service.is_empty() {
            (1, node_name(&node))
        } else if let Some(instance) = objects.get_mut(&service_name(&node, service)) {
            let checks = instance.at_creation.entry("Checks");
            if let Value::Array(checks) = checks.or_insert_with(|| json!([])) {
                checks.push(check.into());
            }
            (3, service_name(&node, service))
        } else {
            continue;
        };
        objects.insert(
            format!("check {id} on {node}"),
            object(stage, Some(parent), value),
        );
    }
}

/// The fields of an object, except for `removed` and the Raft indexes.
fn without(value: &Value, removed: &[&str]) -> Map<String, Value> {
    let mut fields = value.as_object().cloned().unwrap_or_default();
    fields.retain(|field, _| {
        !matches!(field.as_str(), "CreateIndex" | "ModifyIndex")
            && !removed.contains(&field.as_str())
    });
    fields
}
