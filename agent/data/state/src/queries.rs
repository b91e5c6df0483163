//! Queries that have the type of their result: one function for each.
//!
//! [`Query`] and [`Answer`](crate::Answer) are the wire format, and serve code that handles any query, such as ACL filters and
//! caches. Code that needs a particular result builds its query here. Queries with the same result have the same type, so a caller
//! can choose among them at run time. The arguments are described at the variants of [`Query`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use uuid::Uuid;

use crate::topology::TopologyRequest;
use crate::{
    AclBindingRule, AclMethod, AclPolicy, AclQuery, AclRole, AclToken, Autopilot, CaConfig,
    CaRoots, CatalogOverview, CatalogSummary, CatalogUsage, Check, ConfigEntry, Edit,
    GatewayBackend, GraphQuery, HistoryEntry, KvEntry, KvPage, KvPageQuery, Node, NodeCoordinate,
    NodeInfo, PreparedQuery, PreparedSearch, Query, RevisionQuery, Scope, SearchOrigin,
    ServiceGroup, ServiceHealth, ServiceNode, ServiceTopology, ServicesOfNode, Session, Store,
    TokenFilter, TxnError, TxnOp, TxnResult, UndoPlan, UndoTarget, VirtualIp,
};
use agent_entries::chain::ChainRequest;
use agent_entries::gateways::GatewayService;
use agent_entries::intentions::{Decision, End};

mod results;
#[cfg(test)]
mod tests;

pub use results::{AclRow, AclRows, AddressOwners, FromAnswer};

/// A [`Query`] whose result is a `T`.
pub struct TypedQuery<T> {
    query: Query,
    result: PhantomData<fn() -> T>,
}

/// Service names with their tags.
pub type ServiceTags = BTreeMap<String, BTreeSet<String>>;

/// The metadata that a node must have.
type NodeMeta = BTreeMap<String, String>;

/// Declares a function for each row, and a test that the store answers it with the row's type.
macro_rules! queries {
    ($($(#[$doc:meta])+ $name:ident($($argument:ident: $type:ty),*) -> $result:ty = $query:expr;)+) => {
        $(
            $(#[$doc])+
            pub fn $name($($argument: $type),*) -> TypedQuery<$result> {
                TypedQuery::new($query)
            }
        )+

        #[test]
        fn the_store_answers_each_query_with_its_type() {
            $(tests::assert_answered($name($(<$type as tests::Example>::example()),*));)+
        }
    };
}

queries! {
    /// Nothing. The index is that of the last applied command.
    noop() -> () = Query::Noop;
    /// The cluster ID.
    cluster_id() -> Option<Uuid> = Query::ClusterId;
    /// The autopilot configuration.
    autopilot() -> Option<Autopilot> = Query::Autopilot;
    /// The history of the cluster's servers, oldest first.
    server_history() -> Vec<Arc<HistoryEntry>> = Query::History;
    /// The results of a read-only transaction, or its errors.
    txn(operations: Vec<TxnOp>) -> Result<Vec<TxnResult>, Vec<TxnError>> = Query::Txn(operations);

    /// One KV entry.
    kv_get(key: String) -> Option<KvEntry> = Query::KvGet { key };
    /// The KV entries with a prefix.
    kv_list(prefix: String) -> Vec<KvEntry> = Query::KvList { prefix };
    /// The keys with a prefix, truncated after the separator.
    kv_keys(prefix: String, separator: String) -> Vec<Arc<str>> = Query::KvKeys { prefix, separator };
    /// A page of the keys with a prefix, or of their changes.
    kv_page(page: KvPageQuery) -> Box<KvPage> = Query::KvPage(Box::new(page));

    /// The latest changes of keys or config entries; `None` if the history is off.
    edits(scope: Scope) -> Option<Vec<Edit>> = Query::Revisions(Box::new(RevisionQuery::Edits(scope)));
    /// The deleted names in a folder; `None` if the history is off.
    deleted(scope: Scope) -> Option<Vec<String>> = Query::Revisions(Box::new(RevisionQuery::Deleted(scope)));
    /// What an undo would change; `None` if the history is off.
    undo_plan(scope: Scope, target: UndoTarget) -> Option<UndoPlan> =
        Query::Revisions(Box::new(RevisionQuery::Undo(scope, target)));

    /// All nodes.
    nodes(meta: NodeMeta) -> Vec<Arc<Node>> = Query::Nodes { meta };
    /// One node.
    node(node: String) -> Option<Arc<Node>> = Query::Node { node };
    /// A node with its services.
    node_services(node: String) -> Option<ServicesOfNode> = Query::NodeServices { node };
    /// One node or all nodes, with their services and checks.
    node_infos(node: Option<String>) -> Vec<NodeInfo> = Query::NodeInfos { node };
    /// A node with its services and checks, for the anti-entropy sync of its agent.
    node_inventory(node: String) -> Vec<NodeInfo> = Query::NodeInventory { node };
    /// The numbers of nodes, services and instances.
    catalog_usage() -> Box<CatalogUsage> = Query::CatalogSummary(CatalogSummary::Usage);
    /// The numbers of nodes, instances and checks in each status.
    catalog_overview() -> Box<CatalogOverview> = Query::CatalogSummary(CatalogSummary::Overview);
    /// The nodes and services with an address.
    address_owners(address: String) -> AddressOwners = Query::AddressOwners { address };
    /// The network coordinates of all nodes.
    coordinates() -> Vec<Arc<NodeCoordinate>> = Query::Coordinates;
    /// The network coordinate of a node, in a list of at most one.
    node_coordinate(node: String) -> Vec<Arc<NodeCoordinate>> = Query::NodeCoordinate { node };

    /// All service names.
    services(meta: NodeMeta) -> ServiceTags = Query::Services { meta };
    /// The service names in a group, without tags.
    service_group(group: ServiceGroup) -> ServiceTags = Query::ServiceGroup(group);
    /// The instances of all services.
    instances(meta: NodeMeta) -> Vec<ServiceNode> = Query::Instances { meta };
    /// The instances of a service.
    service_nodes(service: String, tags: Vec<String>) -> Vec<ServiceNode> = Query::ServiceNodes { service, tags };
    /// The instances of a service, with their checks.
    service_health(service: String, tags: Vec<String>, passing: bool) -> Vec<ServiceHealth> =
        Query::ServiceHealth { service, tags, passing };
    /// The mesh endpoints of a service, with their checks.
    mesh_health(service: String, tags: Vec<String>, passing: bool) -> Vec<ServiceHealth> =
        Query::MeshHealth { service, tags, passing };
    /// The ingress gateways of a service, with their checks.
    ingress_health(service: String, tags: Vec<String>, passing: bool) -> Vec<ServiceHealth> =
        Query::IngressHealth { service, tags, passing };

    /// The checks on a node.
    node_checks(node: String) -> Vec<Arc<Check>> = Query::NodeChecks { node };
    /// The checks of a service.
    service_checks(service: String) -> Vec<Arc<Check>> = Query::ServiceChecks { service };
    /// The checks in a state.
    state_checks(state: String) -> Vec<Arc<Check>> = Query::StateChecks { state };
    /// The checks in a state, on nodes with this metadata.
    checks_with_meta(service: Option<String>, state: String, meta: NodeMeta) -> Vec<Arc<Check>> =
        Query::ChecksWithMeta { service, state, meta };

    /// One session.
    session(id: Uuid) -> Option<Arc<Session>> = Query::Session { id };
    /// All sessions.
    sessions() -> Vec<Arc<Session>> = Query::Sessions;
    /// The sessions of a node.
    node_sessions(node: String) -> Vec<Arc<Session>> = Query::NodeSessions { node };

    /// All prepared queries.
    prepared_queries() -> Vec<Arc<PreparedQuery>> = Query::PreparedQueries;
    /// A list of the prepared queries that the token may list, which includes the one with this ID if it is among them.
    listed_prepared_query(id: Uuid) -> Vec<Arc<PreparedQuery>> = Query::ListedPreparedQuery { id };
    /// The prepared query that matches an ID or a name. A template is not rendered.
    prepared_query(id_or_name: String) -> Option<Arc<PreparedQuery>> = Query::PreparedQuery { id_or_name };

    /// The config entries of a kind, or of all kinds if `kind` is empty.
    entries(kind: String) -> Vec<Arc<ConfigEntry>> = Query::Entries { kind };
    /// One config entry.
    entry(kind: String, name: String) -> Option<Arc<ConfigEntry>> = Query::Entry { kind, name };
    /// A discovery chain in Consul's JSON, or the reason why the config entries are inconsistent.
    chain(request: ChainRequest) -> Result<String, String> = Query::Chain(Box::new(request));
    /// The services that a gateway exposes.
    gateway_services(gateway: String) -> Vec<GatewayService> = Query::GatewayServices { gateway };
    /// The names of the exported services, with their peers.
    exported_services() -> Vec<(String, Vec<String>)> = Query::ExportedServices;
    /// The virtual IPs of a service.
    virtual_ip(service: String) -> Option<Arc<VirtualIp>> = Query::VirtualIp { service };
    /// The roots of the certificate authority.
    ca_roots() -> CaRoots = Query::CaRoots;
    /// The configuration of the certificate authority.
    ca_config() -> Option<CaConfig> = Query::CaConfig;

    /// The upstreams and downstreams of a service.
    topology(request: TopologyRequest) -> Box<ServiceTopology> = Query::Graph(GraphQuery::Topology(request));
    /// The services that a gateway exposes, with their instances.
    gateway_backends(gateway: String) -> Vec<GatewayBackend> = Query::Graph(GraphQuery::Gateway { gateway });
    /// The intentions for the services that a gateway exposes.
    gateway_intentions(gateway: String) -> Vec<Arc<ConfigEntry>> = Query::Graph(GraphQuery::Intentions { gateway });
    /// The intentions that apply to services as sources or as destinations.
    matching_intentions(end: End, services: Vec<String>) -> Vec<Arc<ConfigEntry>> =
        Query::Graph(GraphQuery::Matching { end, services });
    /// The entries that have an intention with this ID.
    intention(id: String) -> Vec<Arc<ConfigEntry>> = Query::Graph(GraphQuery::Intention { id });
    /// The entry of a destination, with only its intentions from one source.
    intentions_between(source: String, destination: String) -> Vec<Arc<ConfigEntry>> =
        Query::Graph(GraphQuery::Between { source, destination });
    /// The decision of the intentions on a connection; `None` if no intention applies.
    connection_decision(source: String, destination: String) -> Option<Decision> =
        Query::Graph(GraphQuery::Connection { source, destination });

    /// Nothing. The index changes whenever the permissions of any token change.
    acl_grants() -> () = Query::Acl(AclQuery::Grants);
    /// The tokens that match a filter.
    acl_tokens(filter: TokenFilter) -> AclRows<AclToken> = Query::Acl(AclQuery::Tokens(filter));
    /// The token with an accessor ID.
    acl_token(accessor: Uuid) -> AclRows<AclToken> = Query::Acl(AclQuery::Token(accessor));
    /// The token with a secret ID.
    acl_token_with_secret(secret: String) -> AclRows<AclToken> = Query::Acl(AclQuery::SecretToken(secret));
    /// All policies.
    acl_policies() -> AclRows<AclPolicy> = Query::Acl(AclQuery::Policies);
    /// The policy with an ID.
    acl_policy(id: Uuid) -> AclRows<AclPolicy> = Query::Acl(AclQuery::Policy(id));
    /// The policy with a name.
    acl_policy_named(name: String) -> AclRows<AclPolicy> = Query::Acl(AclQuery::PolicyNamed(name));
    /// All roles, or those that link a policy.
    acl_roles(policy: Option<Uuid>) -> AclRows<AclRole> = Query::Acl(AclQuery::Roles(policy));
    /// The role with an ID.
    acl_role(id: Uuid) -> AclRows<AclRole> = Query::Acl(AclQuery::Role(id));
    /// The role with a name.
    acl_role_named(name: String) -> AclRows<AclRole> = Query::Acl(AclQuery::RoleNamed(name));
    /// All auth methods.
    acl_methods() -> AclRows<AclMethod> = Query::Acl(AclQuery::Methods);
    /// The auth method with a name.
    acl_method(name: String) -> AclRows<AclMethod> = Query::Acl(AclQuery::Method(name));
    /// All binding rules, or those of an auth method.
    acl_binding_rules(method: Option<String>) -> AclRows<AclBindingRule> = Query::Acl(AclQuery::BindingRules(method));
    /// The binding rule with an ID.
    acl_binding_rule(id: Uuid) -> AclRows<AclBindingRule> = Query::Acl(AclQuery::BindingRule(id));
}

/// The instances that a prepared query finds with its own token. A server answers this query, and the store does not.
pub fn prepared_search(mut search: PreparedSearch) -> TypedQuery<Vec<ServiceHealth>> {
    search.origin = None;
    TypedQuery::new(Query::PreparedSearch(Box::new(search)))
}

/// The nodes of the instances of [`prepared_search`], the nearest to `origin` first.
pub fn prepared_ranking(
    mut search: PreparedSearch,
    origin: SearchOrigin,
) -> TypedQuery<Vec<Arc<str>>> {
    search.origin = Some(origin);
    TypedQuery::new(Query::PreparedSearch(Box::new(search)))
}

impl<T> TypedQuery<T> {
    fn new(query: Query) -> Self {
        Self {
            query,
            result: PhantomData,
        }
    }

    /// The query in its wire format.
    pub fn query(&self) -> &Query {
        &self.query
    }

    /// See [`Query::merged`].
    #[must_use]
    pub fn merged(self) -> Self {
        Self::new(self.query.merged())
    }
}

impl<T> From<TypedQuery<T>> for Query {
    fn from(typed: TypedQuery<T>) -> Self {
        typed.query
    }
}

impl<T> Clone for TypedQuery<T> {
    fn clone(&self) -> Self {
        Self::new(self.query.clone())
    }
}

impl<T> PartialEq for TypedQuery<T> {
    fn eq(&self, other: &Self) -> bool {
        self.query == other.query
    }
}

impl<T> fmt::Debug for TypedQuery<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.query.fmt(f)
    }
}

impl Store {
    /// The result of a query.
    ///
    /// # Panics
    /// For [`prepared_search`] and [`prepared_ranking`], which only a server can answer.
    pub fn read<T: FromAnswer>(&self, query: &TypedQuery<T>) -> T {
        T::from_answer(self.query(query.query())).expect("the store answers a query with its type")
    }
}
