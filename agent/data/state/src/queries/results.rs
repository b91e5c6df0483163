//! The result types of queries, and their conversion from the wire format.

use std::sync::Arc;

use uuid::Uuid;

use super::ServiceTags;
use crate::{
    AclAnswer, AclBindingRule, AclMethod, AclNames, AclPolicy, AclRole, AclToken, Answer,
    Autopilot, CaConfig, CaRoots, CatalogOverview, CatalogUsage, Check, ConfigEntry, Edit,
    GatewayBackend, GraphAnswer, HistoryEntry, KvEntry, KvPage, Node, NodeCoordinate, NodeInfo,
    PreparedQuery, RevisionAnswer, Service, ServiceHealth, ServiceNode, ServiceTopology,
    ServicesOfNode, Session, TxnError, TxnResult, UndoPlan, VirtualIp,
};
use agent_entries::gateways::GatewayService;
use agent_entries::intentions::Decision;

/// The result of a [`TypedQuery`](super::TypedQuery).
pub trait FromAnswer: Sized + Send + 'static {
    /// The result in an answer; `None` if the answer belongs to another kind of query.
    fn from_answer(answer: Answer) -> Option<Self>;
}

/// A kind of ACL object: token, policy, role, auth method or binding rule.
pub trait AclRow: Sized + Send + Sync + 'static {
    /// The objects in an answer; `None` if they are of another kind.
    fn rows(answer: AclAnswer) -> Option<AclRows<Self>>;
}

/// ACL objects of one kind. A query for one object returns at most one.
#[derive(Debug)]
pub struct AclRows<K> {
    /// The objects.
    pub rows: Vec<Arc<K>>,
    /// The names of the existing policies and roles that the objects link to.
    pub names: AclNames,
}

/// The owners of an IP address.
#[derive(Debug)]
pub struct AddressOwners {
    /// Nodes with this address, sorted by name.
    pub nodes: Vec<Arc<Node>>,
    /// Services whose own address is this one, sorted by node and ID.
    pub services: Vec<Arc<Service>>,
}

/// Implements [`FromAnswer`] for each row: the type, the answer that holds it, and its value.
macro_rules! results {
    ($($result:ty: $answer:pat => $value:expr;)+) => {$(
        impl FromAnswer for $result {
            #[inline]
            fn from_answer(answer: Answer) -> Option<Self> {
                match answer {
                    $answer => Some($value),
                    _ => None,
                }
            }
        }
    )+};
}

results! {
    (): Answer::Nothing | Answer::Acl(AclAnswer::Nothing) => ();
    Option<Uuid>: Answer::ClusterId(id) => id;
    Option<Autopilot>: Answer::Autopilot(config) => config;
    Vec<Arc<HistoryEntry>>: Answer::History(rows) => rows;
    Result<Vec<TxnResult>, Vec<TxnError>>: Answer::Txn(results) => results;

    Option<KvEntry>: Answer::Kv(entry) => entry;
    Vec<KvEntry>: Answer::KvList(entries) => entries;
    Vec<Arc<str>>: Answer::Keys(keys) => keys;
    Box<KvPage>: Answer::KvPage(page) => page;

    Vec<Arc<Node>>: Answer::Nodes(rows) => rows;
    Option<Arc<Node>>: Answer::Node(row) => row;
    Option<ServicesOfNode>: Answer::NodeServices(row) => row;
    Vec<NodeInfo>: Answer::NodeInfos(rows) => rows;
    Box<CatalogUsage>: Answer::CatalogUsage(usage) => usage;
    Box<CatalogOverview>: Answer::CatalogOverview(overview) => overview;
    AddressOwners: Answer::AddressOwners { nodes, services } => AddressOwners { nodes, services };
    Vec<Arc<NodeCoordinate>>: Answer::Coordinates(rows) => rows;
    ServiceTags: Answer::Services(names) => names;
    Vec<ServiceNode>: Answer::ServiceNodes(rows) => rows;
    Vec<ServiceHealth>: Answer::ServiceHealth(rows) => rows;
    Vec<Arc<Check>>: Answer::Checks(rows) => rows;

    Option<Arc<Session>>: Answer::Session(row) => row;
    Vec<Arc<Session>>: Answer::Sessions(rows) => rows;
    Vec<Arc<PreparedQuery>>: Answer::PreparedQueries(rows) => rows;
    Option<Arc<PreparedQuery>>: Answer::PreparedQuery(row) => row;

    Vec<Arc<ConfigEntry>>: Answer::Entries(rows) => rows;
    Option<Arc<ConfigEntry>>: Answer::Entries(rows) => rows.into_iter().next();
    Result<String, String>: Answer::Chain(chain) => chain;
    Vec<GatewayService>: Answer::GatewayServices(rows) => rows;
    Vec<(String, Vec<String>)>: Answer::ExportedServices(rows) => rows;
    Option<Arc<VirtualIp>>: Answer::VirtualIp(row) => row;
    CaRoots: Answer::CaRoots(roots) => roots;
    Option<CaConfig>: Answer::CaConfig(config) => config;

    Box<ServiceTopology>: Answer::Graph(GraphAnswer::Topology(topology)) => topology;
    Vec<GatewayBackend>: Answer::Graph(GraphAnswer::Gateway(backends)) => backends;
    Option<Decision>: Answer::Graph(GraphAnswer::Connection(decision)) => decision;
}

/// Implements [`FromAnswer`] for the results of the history, which are `None` while it is off.
macro_rules! revision_results {
    ($($result:ty: $variant:ident;)+) => {$(
        impl FromAnswer for Option<$result> {
            fn from_answer(answer: Answer) -> Option<Self> {
                let Answer::Revisions(answer) = answer else {
                    return None;
                };
                match *answer {
                    RevisionAnswer::Off => Some(None),
                    RevisionAnswer::$variant(result) => Some(Some(result)),
                    _ => None,
                }
            }
        }
    )+};
}

revision_results! {
    Vec<Edit>: Edits;
    Vec<String>: Deleted;
    UndoPlan: Undo;
}

impl<K: AclRow> FromAnswer for AclRows<K> {
    fn from_answer(answer: Answer) -> Option<Self> {
        match answer {
            Answer::Acl(answer) => K::rows(answer),
            _ => None,
        }
    }
}

/// Implements [`AclRow`] for each row: the type, the answer that holds it, and its objects and names.
macro_rules! acl_rows {
    ($($kind:ty: $answer:pat => $value:expr;)+) => {$(
        impl AclRow for $kind {
            fn rows(answer: AclAnswer) -> Option<AclRows<Self>> {
                let (rows, names) = match answer {
                    $answer => $value,
                    _ => return None,
                };
                Some(AclRows { rows, names })
            }
        }
    )+};
}

acl_rows! {
    AclToken: tokens @ AclAnswer::Tokens(..) => tokens.into_tokens()?;
    AclRole: AclAnswer::Roles(rows, names) => (rows, names);
    AclPolicy: AclAnswer::Policies(rows) => (rows, AclNames::new());
    AclMethod: AclAnswer::Methods(rows) => (rows, AclNames::new());
    AclBindingRule: AclAnswer::BindingRules(rows) => (rows, AclNames::new());
}
