//! Queries of the state machine, and their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::acl::{AclAnswer, AclQuery};
use super::autopilot::Autopilot;
use super::ca::{CaConfig, CaRoots};
use super::catalog::{
    CatalogOverview, CatalogSummary, CatalogUsage, Check, CheckStatus, Node, NodeInfo, Service,
    ServiceHealth, ServiceNode, ServicesOfNode,
};
use super::coordinates::NodeCoordinate;
use super::history::HistoryEntry;
use super::kv::{KvEntry, KvPage, KvPageQuery};
use super::mesh_topology::{GraphAnswer, GraphQuery};
use super::prepared::PreparedQuery;
use super::revisions::{RevisionAnswer, RevisionQuery};
use super::session::Session;
use super::txn::{TxnError, TxnOp, TxnResult};
use super::virtual_ips::VirtualIp;
use super::{Indexes, Tables};
use agent_entries::ConfigEntry;
use agent_entries::chain::ChainRequest;
use agent_entries::gateways::GatewayService;

/// A read of the state. Append only: servers forward queries, and the variant's position is its wire format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// Reads nothing. Its index is that of the last applied command.
    Noop,
    /// One KV entry.
    KvGet {
        /// The key.
        key: String,
    },
    /// KV entries by prefix.
    KvList {
        /// The prefix; empty for all.
        prefix: String,
    },
    /// Keys by prefix.
    KvKeys {
        /// The prefix; empty for all.
        prefix: String,
        /// Keys are truncated after the first separator that follows the prefix; empty for whole keys.
        separator: String,
    },
    /// All nodes.
    Nodes {
        /// Only nodes with all of this metadata.
        meta: BTreeMap<String, String>,
    },
    /// One node.
    Node {
        /// Its name; case does not matter.
        node: String,
    },
    /// Service names with their tags.
    Services {
        /// Only on nodes with all of this metadata.
        meta: BTreeMap<String, String>,
    },
    /// Instances of a service.
    ServiceNodes {
        /// Its name; case does not matter.
        service: String,
        /// Only instances with all of these tags.
        tags: Vec<String>,
    },
    /// Services on a node.
    NodeServices {
        /// Its name or ID; case does not matter.
        node: String,
    },
    /// Checks on a node.
    NodeChecks {
        /// Its name; case does not matter.
        node: String,
    },
    /// Checks of a service, without node checks.
    ServiceChecks {
        /// Its name; case does not matter.
        service: String,
    },
    /// Checks in a state.
    StateChecks {
        /// passing, warning, critical or any.
        state: String,
    },
    /// Instances of a service with their service and node checks.
    ServiceHealth {
        /// Its name; case does not matter.
        service: String,
        /// Only instances with all of these tags.
        tags: Vec<String>,
        /// Only instances whose checks all pass.
        passing: bool,
    },
    /// One session.
    Session {
        /// Its id.
        id: Uuid,
    },
    /// All sessions.
    Sessions,
    /// Sessions of a node.
    NodeSessions {
        /// Its name; case does not matter.
        node: String,
    },
    /// The cluster id.
    ClusterId,
    /// The autopilot configuration.
    Autopilot,
    /// A read-only transaction. Its index is that of the last applied command.
    Txn(Vec<TxnOp>),
    /// Nodes and services with this address.
    AddressOwners {
        /// An IP address in its canonical form.
        address: String,
    },
    /// Mesh endpoints of a service (sidecar proxies, native instances and terminating gateways) with their checks.
    MeshHealth {
        /// The service's name; case does not matter.
        service: String,
        /// Only instances with all of these tags.
        tags: Vec<String>,
        /// Only instances whose checks all pass.
        passing: bool,
    },
    /// All instances of all services.
    Instances {
        /// Only on nodes with all of this metadata.
        meta: BTreeMap<String, String>,
    },
    /// Checks on nodes with this metadata.
    ChecksWithMeta {
        /// Only checks of this service.
        service: Option<String>,
        /// passing, warning, critical or any.
        state: String,
        /// Only on nodes with all of this metadata.
        meta: BTreeMap<String, String>,
    },
    /// Every prepared query.
    PreparedQueries,
    /// The prepared query that matches an id or a name, including templates.
    PreparedQuery {
        /// Id or name; case does not matter.
        id_or_name: String,
    },
    /// Network coordinates of all nodes.
    Coordinates,
    /// The network coordinate of one node.
    NodeCoordinate {
        /// Its name; case does not matter.
        node: String,
    },
    /// Config entries.
    Entries {
        /// The kind; empty for all kinds.
        kind: String,
    },
    /// One config entry.
    Entry {
        /// Its kind.
        kind: String,
        /// Its name; case does not matter.
        name: String,
    },
    /// The compiled discovery chain of a service.
    Chain(Box<ChainRequest>),
    /// Services that a gateway exposes.
    GatewayServices {
        /// The gateway's name; case does not matter.
        gateway: String,
    },
    /// Ingress gateways of a service, with their checks.
    IngressHealth {
        /// The service's name; case does not matter.
        service: String,
        /// Only instances with all of these tags.
        tags: Vec<String>,
        /// Only instances whose checks all pass.
        passing: bool,
    },
    /// A query whose proxies and gateways are merged with central configuration.
    Merged(Mergeable),
    /// Services exported to peers.
    ExportedServices,
    /// The virtual IPs of a service.
    VirtualIp {
        /// Its name; case does not matter.
        service: String,
    },
    /// The roots of the certificate authority.
    CaRoots,
    /// The configuration of the certificate authority.
    CaConfig,
    /// A read of the ACL tables.
    Acl(AclQuery),
    /// Nodes with their services and checks.
    NodeInfos {
        /// The node's name; `None` for all nodes.
        node: Option<String>,
    },
    /// The service topology, for the UI.
    Graph(GraphQuery),
    /// The history of the cluster's servers.
    History,
    /// The names of the services in a [`ServiceGroup`]. The answer is an [`Answer::Services`] without tags.
    ServiceGroup(ServiceGroup),
    /// The history of keys and config entries.
    Revisions(Box<RevisionQuery>),
    /// One node, for the anti-entropy sync of its agent. The answer is an [`Answer::NodeInfos`]. With `node:write`, rows that the
    /// token may not read are redacted instead of omitted.
    NodeInventory {
        /// Its name; case does not matter.
        node: String,
    },
    /// The instances that a prepared query finds with its own token, as [`Answer::ServiceHealth`]. A server translates this into
    /// other queries; the store does not answer it.
    PreparedSearch(Box<PreparedSearch>),
    /// A page of the keys with a prefix, or their changes.
    KvPage(Box<KvPageQuery>),
    /// Counts over the whole catalog.
    CatalogSummary(CatalogSummary),
    /// The row of [`Query::PreparedQueries`] with this ID, under the same ACL rules.
    ListedPreparedQuery {
        /// Its ID.
        id: Uuid,
    },
}

/// The search of a prepared query in one datacenter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedSearch {
    /// The name or ID by which the query is executed.
    pub name: String,
    /// `ModifyIndex` of the query, so that no cache or lagging server answers for an earlier definition.
    pub modify_index: u64,
    /// Whether to search for mesh endpoints.
    pub connect: bool,
    /// The failover datacenter to search; `None` for the query's own datacenter.
    pub failover: Option<String>,
    /// The node to measure distances from. If set, the answer is [`Answer::Keys`] with the names of the instances' nodes, nearest
    /// first. Nodes with an unknown distance are omitted.
    pub origin: Option<SearchOrigin>,
}

/// The node from which a prepared query measures distances. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SearchOrigin {
    /// The node with this name.
    Node(String),
    /// The node with this IP address.
    Address(String),
}

/// A group of services that the xDS server needs to list. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ServiceGroup {
    /// Services that are reachable through the mesh: through sidecars, native instances, terminating gateways, or routers,
    /// splitters and resolvers.
    Mesh,
    /// Mesh gateways.
    MeshGateways,
}

/// A query that can be merged with central configuration (`?merge-central-config`). Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mergeable {
    /// [`Query::ServiceNodes`].
    Instances {
        /// Its name; case does not matter.
        service: String,
        /// Only instances with all of these tags.
        tags: Vec<String>,
    },
    /// [`Query::NodeServices`].
    Node {
        /// Its name; case does not matter.
        node: String,
    },
    /// [`Query::ServiceHealth`].
    Health {
        /// Its name; case does not matter.
        service: String,
        /// Only instances with all of these tags.
        tags: Vec<String>,
        /// Only instances whose checks all pass.
        passing: bool,
    },
    /// [`Query::MeshHealth`].
    Mesh {
        /// The service's name; case does not matter.
        service: String,
        /// Only instances with all of these tags.
        tags: Vec<String>,
        /// Only instances whose checks all pass.
        passing: bool,
    },
    /// [`Query::IngressHealth`].
    Ingress {
        /// The service's name; case does not matter.
        service: String,
        /// Only instances with all of these tags.
        tags: Vec<String>,
        /// Only instances whose checks all pass.
        passing: bool,
    },
}

impl Mergeable {
    /// The underlying query, without merging central configuration.
    pub(super) fn plain(&self) -> Query {
        match self.clone() {
            Mergeable::Instances { service, tags } => Query::ServiceNodes { service, tags },
            Mergeable::Node { node } => Query::NodeServices { node },
            Mergeable::Health {
                service,
                tags,
                passing,
            } => Query::ServiceHealth {
                service,
                tags,
                passing,
            },
            Mergeable::Mesh {
                service,
                tags,
                passing,
            } => Query::MeshHealth {
                service,
                tags,
                passing,
            },
            Mergeable::Ingress {
                service,
                tags,
                passing,
            } => Query::IngressHealth {
                service,
                tags,
                passing,
            },
        }
    }
}

impl Query {
    /// The same query, merged with central configuration. Queries without services are unchanged.
    #[must_use]
    pub fn merged(self) -> Self {
        Query::Merged(match self {
            Query::ServiceNodes { service, tags } => Mergeable::Instances { service, tags },
            Query::NodeServices { node } => Mergeable::Node { node },
            Query::ServiceHealth {
                service,
                tags,
                passing,
            } => Mergeable::Health {
                service,
                tags,
                passing,
            },
            Query::MeshHealth {
                service,
                tags,
                passing,
            } => Mergeable::Mesh {
                service,
                tags,
                passing,
            },
            Query::IngressHealth {
                service,
                tags,
                passing,
            } => Mergeable::Ingress {
                service,
                tags,
                passing,
            },
            other => return other,
        })
    }

    /// The prefix, if this query lists keys by prefix.
    pub fn key_prefix(&self) -> Option<&str> {
        match self {
            Query::KvList { prefix } | Query::KvKeys { prefix, .. } => Some(prefix),
            Query::KvPage(query) => Some(&query.prefix),
            _ => None,
        }
    }

    /// Whether the answer contains only nodes, services and checks.
    pub fn is_of_catalog(&self) -> bool {
        matches!(
            self,
            Query::Nodes { .. }
                | Query::Services { .. }
                | Query::Instances { .. }
                | Query::ServiceNodes { .. }
                | Query::NodeServices { .. }
                | Query::NodeChecks { .. }
                | Query::ServiceChecks { .. }
                | Query::StateChecks { .. }
                | Query::ChecksWithMeta { .. }
                | Query::ServiceHealth { .. }
                | Query::MeshHealth { .. }
        )
    }

    /// Whether the size of the answer grows with the state.
    pub fn is_of_many(&self) -> bool {
        !matches!(
            self,
            Query::Noop
                | Query::KvGet { .. }
                | Query::Node { .. }
                | Query::Session { .. }
                | Query::ClusterId
                | Query::Autopilot
                | Query::Txn(_)
                | Query::AddressOwners { .. }
                | Query::PreparedQuery { .. }
                | Query::ListedPreparedQuery { .. }
                | Query::NodeCoordinate { .. }
                | Query::Entry { .. }
                | Query::Chain(_)
                | Query::VirtualIp { .. }
                | Query::CaRoots
                | Query::CaConfig
        )
    }
}

/// The result of a [`Query`]. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Answers [`Query::Noop`].
    Nothing,
    /// Answers [`Query::KvGet`].
    Kv(Option<KvEntry>),
    /// Answers [`Query::KvList`], sorted by key.
    KvList(Vec<KvEntry>),
    /// Answers [`Query::KvKeys`], in ascending order.
    Keys(Vec<Arc<str>>),
    /// Answers [`Query::Nodes`], sorted by name.
    Nodes(Vec<Arc<Node>>),
    /// Answers [`Query::Node`].
    Node(Option<Arc<Node>>),
    /// Answers [`Query::Services`].
    Services(BTreeMap<String, BTreeSet<String>>),
    /// Answers [`Query::ServiceNodes`] and [`Query::Instances`], sorted by node and service id.
    ServiceNodes(Vec<ServiceNode>),
    /// Answers [`Query::NodeServices`].
    NodeServices(Option<ServicesOfNode>),
    /// Answers the queries for checks, sorted by node and check id.
    Checks(Vec<Arc<Check>>),
    /// Answers [`Query::ServiceHealth`], [`Query::MeshHealth`] and [`Query::IngressHealth`], sorted by node and service id.
    ServiceHealth(Vec<ServiceHealth>),
    /// Answers [`Query::Session`].
    Session(Option<Arc<Session>>),
    /// Answers [`Query::Sessions`] and [`Query::NodeSessions`], sorted by id.
    Sessions(Vec<Arc<Session>>),
    /// Answers [`Query::ClusterId`].
    ClusterId(Option<Uuid>),
    /// Answers [`Query::Autopilot`].
    Autopilot(Option<Autopilot>),
    /// Answers [`Query::Txn`].
    Txn(Result<Vec<TxnResult>, Vec<TxnError>>),
    /// Answers [`Query::AddressOwners`].
    AddressOwners {
        /// Nodes with this address, sorted by name.
        nodes: Vec<Arc<Node>>,
        /// Services whose own address is this one, sorted by node and id.
        services: Vec<Arc<Service>>,
    },
    /// Answers [`Query::PreparedQueries`], sorted by id.
    PreparedQueries(Vec<Arc<PreparedQuery>>),
    /// Answers [`Query::PreparedQuery`]. Template variables are not expanded.
    PreparedQuery(Option<Arc<PreparedQuery>>),
    /// Answers [`Query::Coordinates`] and [`Query::NodeCoordinate`], sorted by node name.
    Coordinates(Vec<Arc<NodeCoordinate>>),
    /// Answers [`Query::Entries`] and [`Query::Entry`], sorted by kind and name.
    Entries(Vec<Arc<ConfigEntry>>),
    /// Answers [`Query::Chain`] with Consul's JSON, or with the reason why the config entries are inconsistent.
    Chain(Result<String, String>),
    /// Answers [`Query::GatewayServices`], sorted by service and port.
    GatewayServices(Vec<GatewayService>),
    /// Answers [`Query::ExportedServices`]: service names with their peers.
    ExportedServices(Vec<(String, Vec<String>)>),
    /// Answers [`Query::VirtualIp`].
    VirtualIp(Option<Arc<VirtualIp>>),
    /// Answers [`Query::CaRoots`].
    CaRoots(CaRoots),
    /// Answers [`Query::CaConfig`].
    CaConfig(Option<CaConfig>),
    /// Answers [`Query::Acl`].
    Acl(AclAnswer),
    /// Answers [`Query::NodeInfos`], sorted by name.
    NodeInfos(Vec<NodeInfo>),
    /// Answers [`Query::Graph`].
    Graph(GraphAnswer),
    /// Answers [`Query::History`], oldest first.
    History(Vec<Arc<HistoryEntry>>),
    /// Answers [`Query::Revisions`].
    Revisions(Box<RevisionAnswer>),
    /// Answers [`Query::KvPage`].
    KvPage(Box<KvPage>),
    /// Answers [`CatalogSummary::Usage`].
    CatalogUsage(Box<CatalogUsage>),
    /// Answers [`CatalogSummary::Overview`].
    CatalogOverview(Box<CatalogOverview>),
}

impl Tables {
    /// The indexes of a query's result.
    pub(super) fn indexes(&self, query: &Query) -> Indexes {
        let Tables {
            kv,
            catalog,
            sessions,
            ..
        } = self;
        match query {
            // Use the log index without the offset, because servers use this query to wait for a log index.
            Query::Noop => Indexes::same(self.last_index),
            // Use the index of the whole state. The KV history has no index of its own, because it does not record when it drops
            // a revision.
            Query::Txn(_) | Query::Revisions(_) | Query::PreparedSearch(_) => {
                Indexes::same(self.state_index())
            }
            Query::KvGet { key } => kv.key_indexes(key),
            Query::KvList { prefix } | Query::KvKeys { prefix, .. } => kv.prefix_indexes(prefix),
            Query::KvPage(query) => kv.prefix_indexes(&query.prefix),
            Query::Nodes { .. } => Indexes::same(catalog.index.nodes),
            Query::Services { meta } if meta.is_empty() => Indexes {
                shown: catalog.index.services,
                changed: catalog.lookups.names_changed(),
            },
            Query::Services { .. } | Query::Instances { .. } => {
                Indexes::same(catalog.index.services)
            }
            Query::PreparedQueries
            | Query::PreparedQuery { .. }
            | Query::ListedPreparedQuery { .. } => self.prepared.indexes(),
            Query::Coordinates | Query::NodeCoordinate { .. } => self.coordinates.indexes(),
            Query::Entries { kind } | Query::Entry { kind, .. } => {
                self.entries.indexes_of_kind(kind)
            }
            Query::Chain(_)
            | Query::GatewayServices { .. }
            | Query::IngressHealth { .. }
            | Query::ExportedServices
            | Query::ServiceGroup(_)
            | Query::Merged(_)
            | Query::VirtualIp { .. } => self.mesh_indexes(query),
            Query::Graph(query) => self.graph_indexes(query),
            Query::CaRoots => self.ca.roots_indexes(),
            Query::CaConfig => self.ca.config_indexes(),
            Query::Acl(query) => self.acl.indexes(query),
            Query::History => self.history.indexes(),
            Query::AddressOwners { .. } => {
                Indexes::same(catalog.index.nodes.max(catalog.index.services))
            }
            Query::ChecksWithMeta {
                service: Some(_), ..
            } => Indexes::same(catalog.index.any()),
            Query::ChecksWithMeta { .. } => {
                Indexes::same(catalog.index.checks.max(catalog.index.nodes))
            }
            Query::StateChecks { state } => Indexes {
                shown: catalog.index.checks,
                changed: match CheckStatus::parse(state) {
                    Some(status) => catalog.lookups.checks_changed(status),
                    None => catalog.index.checks,
                },
            },
            // Include the config entries' index, because the service summaries that are built from this answer also use gateway
            // entries.
            Query::NodeInfos { node: None } | Query::CatalogSummary(_) => {
                Indexes::same(catalog.index.any().max(self.entries.index))
            }
            Query::NodeServices { node }
                if Uuid::try_parse(node).is_ok() && catalog.node_row(node).is_none() =>
            {
                // Include the node table's index, because the ID can move to another node.
                let row = catalog.node_by_name_or_id(node);
                Indexes::same(row.map_or(0, |row| row.index).max(catalog.index.nodes))
            }
            Query::NodeInfos { node: Some(node) } | Query::NodeInventory { node } => Indexes {
                shown: catalog.index.any(),
                ..catalog.node_indexes(node)
            },
            Query::Node { node } | Query::NodeServices { node } | Query::NodeChecks { node } => {
                catalog.node_indexes(node)
            }
            Query::ServiceNodes { service, .. } | Query::ServiceHealth { service, .. } => {
                self.instance_indexes(service)
            }
            Query::ServiceChecks { service } => catalog.service_indexes(service),
            Query::MeshHealth { service, .. } => self.mesh_health_indexes(service),
            Query::Session { id } => sessions.indexes(id),
            Query::Sessions | Query::NodeSessions { .. } => Indexes::same(sessions.index),
            Query::ClusterId => Indexes::same(self.cluster_id.map_or(0, |(_, index)| index)),
            Query::Autopilot => super::autopilot::indexes(self.autopilot.as_ref()),
        }
    }
}
