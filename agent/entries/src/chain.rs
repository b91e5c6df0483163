//! Compiles discovery chains, which define how connections to a service are routed.
//!
//! A chain is a graph: at most one router, then splitters, then resolvers, each with a target. It is compiled from the
//! config entries of the service and of the services that it leads to. Compilation is deterministic, because it decides
//! whether servers refuse a config entry ([`crate::consistency`]). Source: Consul's discovery chain compiler.

mod compiler;
mod error;
mod graph;
mod overrides;
mod resolve;
mod splits;

#[cfg(test)]
mod tests;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::EntryLookup;
use compiler::Compiler;

pub use error::Error;
pub use graph::{
    Chain, DefaultScope, FailoverTargets, Node, NodeType, Resolver, RouteEdge, SplitEdge, Target,
};

/// Maximum nesting depth of splitters. Consul has no limit, but the recursion needs one.
const DEPTH_MAX: usize = 64;
/// Maximum number of splits of a splitter after nested ones are merged into it.
const SPLITS_MAX: usize = 1024;

/// A request to compile a discovery chain. Servers forward it to each other over RPC.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChainRequest {
    /// The service.
    pub service: String,
    /// Default datacenter of targets.
    pub datacenter: String,
    /// Overrides the protocol; empty to use the service's own. If the protocol is not HTTP-based, routers and splitters are
    /// ignored.
    pub protocol: String,
    /// Override of the mesh gateway mode; empty for each target's own.
    pub mesh_gateway: String,
    /// Override of the connect timeout; zero for each resolver's own.
    pub connect_timeout: Duration,
}

/// Compiles the discovery chain of a service.
///
/// # Errors
/// If the entries are inconsistent, with Consul's error message.
pub fn compile(
    request: &ChainRequest,
    trust_domain: &str,
    found: &dyn EntryLookup,
) -> Result<Chain, Error> {
    Compiler::new(request, trust_domain, found).compile()
}

/// Compiles a chain for what depends on neither the datacenter nor the trust domain, such as its protocol.
///
/// # Errors
/// As [`compile`].
pub fn of_service(service: &str, found: &dyn EntryLookup) -> Result<Chain, Error> {
    let request = ChainRequest {
        service: service.to_owned(),
        datacenter: "dc1".to_owned(),
        ..ChainRequest::default()
    };
    compile(&request, "consul", found)
}

/// Whether the protocol has HTTP requests, which can be routed.
pub fn is_http(protocol: &str) -> bool {
    matches!(protocol, "http" | "http2" | "grpc")
}

/// The server name of a service, or of one of its subsets.
pub fn sni(service: &str, subset: &str, datacenter: &str, trust_domain: &str) -> String {
    match subset {
        "" => format!("{service}.default.{datacenter}.internal.{trust_domain}"),
        subset => format!("{subset}.{service}.default.{datacenter}.internal.{trust_domain}"),
    }
}
