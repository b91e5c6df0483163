//! The catalog: nodes, services and checks.

mod address_index;
mod addresses;
mod checks;
mod health_counts;
mod lookups;
mod mesh_links;
mod node_row;
mod prefetch;
mod proxies;
mod queries;
mod redaction;
mod session_checks;
mod small_map;
mod summary;
mod table;
mod types;

pub use mesh_links::{ProxyMode, ProxyOutline};
pub use prefetch::{PREFETCH_ROWS, Prefetch, prefetch};
pub use proxies::RegisteredProxy;
pub use redaction::SERVERS_SERVICE;
pub use small_map::SmallMap;
pub use summary::{CatalogOverview, CatalogSummary, CatalogUsage};
pub(super) use table::{Catalog, NodeDump, TableIndexes, Unhealthy};
pub use types::{
    Check, CheckStatus, Mesh, Node, NodeInfo, SERF_HEALTH, Service, ServiceAddress, ServiceHealth,
    ServiceNode, ServicesOfNode, Weights,
};
