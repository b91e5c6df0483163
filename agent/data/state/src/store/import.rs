//! Builds a store from the rows of another system, such as a Consul cluster.

use std::sync::Arc;

use super::acl::{self, Acl};
use super::ca::Ca;
use super::catalog::{Catalog, NodeDump, TableIndexes};
use super::command::{Command, Stamped};
use super::coordinates::Coordinates;
use super::entries::Entries;
use super::kv::KvTable;
use super::prepared::Prepared;
use super::session::Sessions;
use super::virtual_ips::{VirtualIp, VirtualIpCommand, VirtualIps};
use super::watch::ChangedTopics;
use super::{
    AclBindingRule, AclMethod, AclPolicy, AclRole, AclToken, Autopilot, CaConfig, CaRoot, KvEntry,
    NodeCoordinate, NodeInfo, PreparedQuery, Session, Store, Tables,
};
use agent_entries::ConfigEntry;

/// The rows of another system, with its indexes.
///
/// The rows must be consistent: the node of each session and the session of each lock must exist.
#[derive(Debug, Clone, Default)]
pub struct ImportedRows {
    /// The index of the last change.
    pub last_index: u64,
    /// Entries of the KV store.
    pub keys: Vec<KvEntry>,
    /// Nodes with their services and checks.
    pub nodes: Vec<NodeInfo>,
    /// Sessions.
    pub sessions: Vec<Session>,
    /// The autopilot configuration.
    pub autopilot: Option<Autopilot>,
    /// Prepared queries.
    pub queries: Vec<PreparedQuery>,
    /// Network coordinates.
    pub coordinates: Vec<NodeCoordinate>,
    /// Config entries.
    pub entries: Vec<ConfigEntry>,
    /// Virtual IPs of services. Other services of the mesh get new ones.
    pub virtual_ips: Vec<VirtualIp>,
    /// The configuration of the certificate authority, and its roots, newest first.
    pub ca: Option<(CaConfig, Vec<CaRoot>)>,
    /// The ACL tables; `None` if the system has no ACLs.
    pub acl: Option<ImportedAcl>,
}

/// The ACL rows of another system.
#[derive(Debug, Clone, Default)]
pub struct ImportedAcl {
    /// Tokens.
    pub tokens: Vec<AclToken>,
    /// Policies, without the built-in ones.
    pub policies: Vec<AclPolicy>,
    /// Roles.
    pub roles: Vec<AclRole>,
    /// Auth methods.
    pub methods: Vec<AclMethod>,
    /// Binding rules.
    pub rules: Vec<AclBindingRule>,
}

impl Store {
    /// Builds a store from the rows of another system. It has no cluster id and no history.
    pub fn import(rows: ImportedRows) -> Self {
        let ImportedRows {
            last_index,
            keys,
            nodes,
            sessions,
            autopilot,
            queries,
            coordinates,
            entries,
            virtual_ips,
            ca,
            acl,
        } = rows;
        let index = last_index.max(1);
        let nodes = nodes.into_iter().map(|info| NodeDump {
            node: info.node,
            services: info.services,
            checks: info.checks,
            index,
        });
        let catalog_indexes = TableIndexes {
            nodes: index,
            services: index,
            checks: index,
            ..TableIndexes::default()
        };
        let tables = Tables {
            kv: KvTable::restore(keys, index, 0),
            catalog: Catalog::restore(nodes.collect(), Vec::new(), Vec::new(), catalog_indexes),
            sessions: Sessions::restore(shared(sessions), index, 0),
            autopilot,
            prepared: Prepared::restore(shared(queries), index),
            coordinates: Coordinates::restore(shared(coordinates), index),
            entries: Entries::restore(shared(entries), index, index),
            virtual_ips: VirtualIps::import(virtual_ips),
            ca: match ca {
                Some((config, roots)) => Ca::restore(Some(Arc::new(config)), shared(roots), index),
                None => Ca::default(),
            },
            acl: acl.map(|acl| import_acl(acl, index)).unwrap_or_default(),
            last_index: index,
            ..Tables::default()
        };
        let mut store = Store {
            tables,
            restored_from: None,
            last_restore: 0,
            leaderships: Arc::default(),
            changed_topics: ChangedTopics::everything(),
            checkpoint: None,
        };
        let begin = Stamped {
            unix_ms: 0,
            command: Command::Virtual(VirtualIpCommand::Begin),
        };
        store.apply(index, &begin);
        store
    }
}

fn import_acl(rows: ImportedAcl, index: u64) -> Acl {
    let parts = acl::Parts {
        tokens: shared(rows.tokens),
        policies: shared(rows.policies),
        roles: shared(rows.roles),
        methods: shared(rows.methods),
        rules: shared(rows.rules),
        ..acl::Parts::default()
    };
    Acl::import(parts, index)
}

fn shared<T>(rows: Vec<T>) -> Vec<Arc<T>> {
    rows.into_iter().map(Arc::new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Check, Mesh, Node, Service};

    fn node(name: &str, service: Service) -> NodeInfo {
        NodeInfo {
            node: Arc::new(Node {
                node: name.to_owned(),
                ..Node::default()
            }),
            services: vec![Arc::new(service)],
            checks: vec![Arc::new(Check {
                node: name.to_owned(),
                check_id: "c".to_owned(),
                ..Check::default()
            })],
        }
    }

    fn proxy_of(service: &str) -> Service {
        Service {
            id: format!("{service}-proxy"),
            service: format!("{service}-proxy"),
            mesh: Some(Box::new(Mesh {
                destination: service.to_owned(),
                ..Mesh::default()
            })),
            ..Service::default()
        }
    }

    #[test]
    fn an_imported_store_survives_a_snapshot() {
        let rows = ImportedRows {
            last_index: 9,
            nodes: vec![node("n", Service::default())],
            acl: Some(ImportedAcl {
                tokens: vec![AclToken::anonymous()],
                ..ImportedAcl::default()
            }),
            ..ImportedRows::default()
        };
        let store = Store::import(rows);
        assert_eq!(store.last_index(), 9);
        assert_eq!(store.counts().nodes, 1);
        assert_ne!(store.acl().bootstrapped(), 0);
        assert_eq!(Store::decode(&store.encode()).expect("decodable"), store);
    }

    #[test]
    fn imported_virtual_ips_are_kept_and_other_mesh_services_get_new_ones() {
        let rows = ImportedRows {
            last_index: 9,
            nodes: vec![node("n", proxy_of("old")), node("m", proxy_of("new"))],
            virtual_ips: VirtualIp::at("Old", 7, Vec::new()).into_iter().collect(),
            ..ImportedRows::default()
        };
        let store = Store::import(rows);
        let address = |service: &str| {
            let row = store.tables.virtual_ips.find(service);
            row.map(|row| row.address().to_string())
        };
        assert_eq!(address("old").as_deref(), Some("240.0.0.7"));
        assert_eq!(address("new").as_deref(), Some("240.0.0.8"));
        assert_eq!(VirtualIp::at("x", 0, Vec::new()), None);
    }

    #[test]
    fn acl_and_ca_tables_stay_empty_if_the_import_has_neither() {
        let store = Store::import(ImportedRows::default());
        assert!(store.acl().is_empty());
        assert!(store.ca_config().is_none());
    }
}
