//! The registered state of a sync's catalog node, and the transactions that change it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;

use operator_api::agent::api::{Request, catalog};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::annotations::NAMESPACE_META;
use super::instances::{Instance, Port};

/// Meta key of the node: identity of the sync that owns it.
const OWNER_META: &str = "external-k8s-sync-owner";
/// ID of the node check that turns critical when the sync's session ends.
pub(super) const HEARTBEAT_CHECK: &str = "catalog-sync";
const READINESS_CHECK: &str = "Kubernetes Readiness Check";
/// Maximum number of operations in a transaction, besides the node operation. Older Consul accepts 64 in total.
pub(super) const OPERATIONS_MAX: usize = 63;
/// Transaction size after which no further instance is added. Consul accepts 512 KiB by default.
const FULL_BYTES: usize = 256 << 10;
/// Prefix of the response to a write that exceeds the state quota. The text is needed to recognize this case, because its status,
/// 500, can also mean that the outcome is unknown.
const QUOTA_EXCEEDED: &str = "state quota exceeded: ";

/// A sync's catalog node with its instances and checks.
#[derive(Debug, Clone, Default)]
pub struct Registered {
    pub(super) node: Option<Node>,
    pub(super) instances: BTreeMap<Arc<str>, Entry>,
    /// The name of the heartbeat check's session, and whether the check is passing.
    pub(super) heartbeat: Option<(String, bool)>,
    /// Whether ACLs are known to hide further instances.
    pub is_filtered: bool,
}

/// A node of the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Node {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    tagged_addresses: Option<BTreeMap<String, String>>,
    meta: Option<BTreeMap<String, String>>,
    modify_index: u64,
}

/// A registered instance. Its content is only compared, so only hashes are stored.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "ServiceRow")]
pub(super) struct Entry {
    /// Name of its service.
    pub(super) service: Box<str>,
    /// Whether a sync registered this instance. Other tools may use the node too.
    pub(super) is_synced: bool,
    /// The instance's Kubernetes namespace and first tag. Only kept while the node has no owner.
    pub(super) origin: Option<Box<(String, String)>>,
    content: u64,
    /// Hash of the named ports, which Consul supports since 1.22. `None` if there are none.
    ports: Option<u64>,
    /// Readiness checks: ID, and whether it passes.
    pub(super) checks: Vec<(String, bool)>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ServiceRow {
    service: String,
    address: String,
    /// A signed 64-bit number, because the catalog accepts any number as a port or a weight.
    port: i64,
    ports: Option<Vec<Port>>,
    tags: Option<Vec<String>>,
    meta: Option<BTreeMap<String, String>>,
    weights: Option<Weights>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: i64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NodeRows {
    node: Option<Node>,
    services: Option<BTreeMap<Arc<str>, Entry>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct CheckRow {
    #[serde(rename = "CheckID")]
    id: String,
    name: String,
    status: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    definition: Option<Definition>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Definition {
    session_name: String,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl From<ServiceRow> for Entry {
    fn from(row: ServiceRow) -> Self {
        let tags = row.tags.unwrap_or_default();
        let meta = row.meta.unwrap_or_default();
        let weight = row.weights.map_or(1, |weights| weights.passing);
        let ports = row.ports.filter(|ports| !ports.is_empty());
        Self {
            service: row.service.as_str().into(),
            is_synced: meta.contains_key(NAMESPACE_META),
            origin: meta.get(NAMESPACE_META).map(|namespace| {
                Box::new((namespace.clone(), tags.first().cloned().unwrap_or_default()))
            }),
            content: hash((row.service, row.address, row.port, tags, meta, weight)),
            ports: ports.map(hash),
            checks: Vec::new(),
        }
    }
}

impl Entry {
    /// The entry that results from registering this instance, without checks.
    pub(super) fn of(instance: &Instance) -> Self {
        let template = &instance.template;
        let name = &template.name;
        let tags = &template.tags;
        let weight = i64::from(template.weight);
        let port = i64::from(instance.port());
        Self {
            service: name.as_str().into(),
            is_synced: true,
            origin: None,
            content: hash((name, &instance.address, port, tags, instance.meta(), weight)),
            ports: Some(hash(&*instance.ports)),
            checks: Vec::new(),
        }
    }

    pub(super) fn matches(&self, instance: &Instance) -> bool {
        let wanted = Self::of(instance);
        self.content == wanted.content && (self.ports.is_none() || self.ports == wanted.ports)
    }
}

impl Registered {
    /// Reads the response of `/v1/catalog/node/NAME`.
    ///
    /// # Errors
    /// The response has an unexpected format.
    pub fn read(body: &[u8]) -> Result<Self, serde_json::Error> {
        let rows = serde_json::from_slice::<Option<NodeRows>>(body)?.unwrap_or_default();
        let mut instances = rows.services.unwrap_or_default();
        if rows.node.as_ref().and_then(Node::owner).is_some() {
            instances.values_mut().for_each(|entry| entry.origin = None);
        }
        Ok(Self {
            node: rows.node,
            instances,
            ..Self::default()
        })
    }

    /// Adds the response of `/v1/health/node/NAME`.
    ///
    /// # Errors
    /// The response has an unexpected format.
    pub fn with_checks(mut self, body: &[u8]) -> Result<Self, serde_json::Error> {
        for check in serde_json::from_slice::<Option<Vec<CheckRow>>>(body)?.unwrap_or_default() {
            let passes = check.status == "passing";
            if check.id == HEARTBEAT_CHECK {
                self.heartbeat = Some((check.definition.unwrap_or_default().session_name, passes));
            } else if check.name == READINESS_CHECK
                && let Some(entry) = self.instances.get_mut(check.service_id.as_str())
            {
                entry.checks.reserve_exact(1);
                entry.checks.push((check.id, passes));
            }
        }
        Ok(self)
    }
}

impl Node {
    /// A node that does not exist yet. No agent runs there, so the address is a placeholder.
    pub(super) fn new(name: &str) -> Self {
        Self {
            node: name.to_owned(),
            address: "127.0.0.1".to_owned(),
            ..Self::default()
        }
    }

    fn meta(&self, key: &str) -> Option<&str> {
        self.meta.as_ref()?.get(key).map(String::as_str)
    }

    pub(super) fn owner(&self) -> Option<&str> {
        self.meta(OWNER_META)
    }

    pub(super) fn is_of_a_sync(&self) -> bool {
        self.meta("external-source") == Some("kubernetes")
    }

    pub(super) fn owned_by(mut self, owner: &str) -> Self {
        let meta = self.meta.get_or_insert_default();
        meta.insert("external-source".to_owned(), "kubernetes".to_owned());
        meta.insert(OWNER_META.to_owned(), owner.to_owned());
        self
    }
}

/// The format of the ports in a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortForm {
    Named,
    /// For Consul before 1.22, which refuses the field `Ports`.
    Single,
}

/// One change of the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Operation {
    /// Registers an instance, with its named ports or only its default port.
    Register(Arc<Instance>, PortForm),
    SetCheck(Arc<Instance>),
    /// Deletes a check, given the IDs of the instance and of the check.
    DeleteCheck(Arc<str>, String),
    /// Deregisters an instance and its checks, given its ID and the service name, which Consul requires.
    Deregister(Arc<str>, Box<str>),
    /// Sets the heartbeat check, given the name of the session.
    SetHeartbeat(String),
    DeleteHeartbeat,
    DeleteNode,
}

impl Operation {
    pub(super) fn instance_id(&self) -> Option<&Arc<str>> {
        match self {
            Self::Register(instance, _) | Self::SetCheck(instance) => Some(&instance.id),
            Self::DeleteCheck(id, _) | Self::Deregister(id, _) => Some(id),
            Self::SetHeartbeat(_) | Self::DeleteHeartbeat | Self::DeleteNode => None,
        }
    }

    fn to_json(&self, node: &str) -> Value {
        let delete_check =
            |id: &str| json!({"Check": {"Verb": "delete", "Check": {"Node": node, "CheckID": id}}});
        match self {
            Self::Register(instance, form) => {
                let template = &instance.template;
                let mut service = json!({
                    "ID": instance.id, "Service": template.name, "Tags": template.tags,
                    "Address": instance.address, "Port": instance.port(), "Meta": instance.meta(),
                    "Weights": {"Passing": template.weight, "Warning": 1},
                });
                if *form == PortForm::Named && !instance.ports.is_empty() {
                    service["Ports"] = json!(*instance.ports);
                }
                json!({"Service": {"Verb": "set", "Node": node, "Service": service}})
            }
            Self::SetCheck(instance) => {
                let (status, output) = match instance.is_ready {
                    Some(false) => ("critical", "Kubernetes health checks failing"),
                    _ => ("passing", "Kubernetes health checks passing"),
                };
                json!({"Check": {"Verb": "set", "Check": {
                    "Node": node, "CheckID": instance.check_id(), "Name": READINESS_CHECK,
                    "Type": "kubernetes-readiness", "ServiceID": instance.id,
                    "Status": status, "Output": output,
                }}})
            }
            Self::DeleteCheck(_, id) => delete_check(id),
            Self::Deregister(id, name) => {
                json!({"Service": {"Verb": "delete", "Node": node, "Service": {"ID": id, "Service": name}}})
            }
            Self::SetHeartbeat(session) => json!({"Check": {"Verb": "set", "Check": {
                "Node": node, "CheckID": HEARTBEAT_CHECK, "Name": "Kubernetes Catalog Sync",
                "Notes": "Critical while the catalog sync of this Kubernetes cluster does not work",
                "Type": "session", "Status": "passing", "Definition": {"SessionName": session},
            }}}),
            Self::DeleteHeartbeat => delete_check(HEARTBEAT_CHECK),
            Self::DeleteNode => json!({"Node": {"Verb": "delete", "Node": {"Node": node}}}),
        }
    }
}

/// A request for `/v1/txn`. It begins with a check-and-set of the node, so it changes nothing once the
/// node has another owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    pub(super) operations: Vec<Operation>,
    node: String,
    /// The JSON array without its closing bracket.
    body: String,
}

impl Transaction {
    pub(super) fn on(node: &Node) -> Self {
        Self {
            operations: Vec::new(),
            node: node.node.clone(),
            body: format!("[{}", json!({"Node": {"Verb": "cas", "Node": node}})),
        }
    }

    /// Whether these operations for one more instance fit.
    pub(super) fn has_room(&self, more: &[Operation]) -> bool {
        self.operations.is_empty()
            || (self.operations.len() + more.len() <= OPERATIONS_MAX
                && self.body.len() < FULL_BYTES)
    }

    pub(super) fn push(&mut self, operation: Operation) {
        self.body.push(',');
        self.body
            .push_str(&operation.to_json(&self.node).to_string());
        self.operations.push(operation);
    }

    pub(super) fn registers(&self, id: &Arc<str>) -> bool {
        let mut all = self.operations.iter();
        all.any(
            |operation| matches!(operation, Operation::Register(instance, _) if instance.id == *id),
        )
    }

    /// The body of the request.
    pub fn body(&self) -> String {
        format!("{}]", self.body)
    }
}

/// A change of one instance's health, as a request to `/v1/catalog/`. Unlike transactions, such requests are not refused by rate
/// limits if they fail a check or deregister an instance.
#[derive(Debug)]
pub struct HealthUpdate {
    pub(super) operation: Operation,
    /// The request that makes the change.
    pub request: Request,
}

impl HealthUpdate {
    /// Converts an operation into a health update. `None` if the operation needs a transaction.
    pub(super) fn of(operation: Operation, node: &str) -> Option<Self> {
        let request = match &operation {
            Operation::SetCheck(_) => {
                catalog::register_check(node, &operation.to_json(node)["Check"]["Check"])
            }
            Operation::Deregister(id, _) => catalog::deregister_service(node, id),
            _ => return None,
        };
        Some(Self { operation, request })
    }
}

/// The response to a [`Transaction`], with status 200 or 409.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Outcome {
    pub(super) results: Option<Vec<OperationResult>>,
    pub(super) errors: Option<Vec<OperationError>>,
    /// The optional field for which Consul refused the whole request.
    #[serde(skip)]
    pub(super) unknown: Option<OptionalField>,
    /// The message with which the state quota refused the whole request.
    #[serde(skip)]
    pub(super) over_quota: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct OperationResult {
    pub(super) node: Option<Node>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct OperationError {
    pub(super) op_index: usize,
    pub(super) what: String,
}

/// Fields that older releases of Consul lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OptionalField {
    /// The ports of a service.
    Ports,
    /// The session name of a check.
    SessionName,
}

impl Outcome {
    /// The outcome of a request that was refused as a whole. `None` unless the sync can retry without the cause: an optional
    /// field, or additions that exceed the quota.
    pub fn of_refusal(response: &str) -> Option<Self> {
        if response.starts_with(QUOTA_EXCEEDED) {
            return Some(Self {
                over_quota: Some(response.to_owned()),
                ..Self::default()
            });
        }
        let field = match response.split_once("unknown field ")?.1.split('"').nth(1)? {
            "Ports" => OptionalField::Ports,
            "SessionName" => OptionalField::SessionName,
            _ => return None,
        };
        Some(Self {
            unknown: Some(field),
            ..Self::default()
        })
    }

    /// Consul's first reason, if it refused the transaction.
    pub fn first_error(&self) -> Option<&str> {
        let first = self.errors.iter().flatten().next();
        first
            .map(|error| error.what.as_str())
            .or(self.over_quota.as_deref())
    }
}
