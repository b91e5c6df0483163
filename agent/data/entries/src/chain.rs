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

use crate::{EntryLookup, EntrySet};
use compiler::{Compiler, protocol_of};

pub use compiler::configured_protocol;
pub use error::Error;
pub use graph::{
    Chain, DefaultScope, FailoverTargets, Node, NodeType, Resolver, RouteEdge, SplitEdge, Target,
};

/// Maximum nesting depth of splitters. Consul has no limit, but the recursion needs one.
const DEPTH_MAX: usize = 64;
/// Maximum number of splits of a splitter after nested ones are merged into it.
const SPLITS_MAX: usize = 1024;
/// Maximum number of failover targets of a new chain. Each subset has its own, so small entries could define millions.
pub(crate) const FAILOVERS_MAX: usize = 10_000;
/// A failover target counts once more for each so many bytes of its ID and its filter, which the chain repeats.
const FAILOVER_BYTES: usize = 256;

/// The trust domain of a chain whose server names are not used.
const ANY_TRUST_DOMAIN: &str = "consul";

/// What gateways and intentions need to know of a chain.
pub(crate) struct Outline {
    pub(crate) protocol: String,
    /// Whether the chain has neither router nor splitter.
    pub(crate) starts_with_resolver: bool,
}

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
    compile(&any_request(service), ANY_TRUST_DOMAIN, found)
}

/// Compiles a chain, and keeps only its outline.
pub(crate) fn outline(service: &str, entries: &EntrySet) -> Result<Outline, Error> {
    // Most services of a large gateway have no routing, and each write for one of them checks all.
    if !entries.has_chain(service) {
        return Ok(Outline {
            protocol: protocol_of(service, entries).into_owned(),
            starts_with_resolver: true,
        });
    }
    let chain = of_service(service, entries)?;
    Ok(Outline {
        starts_with_resolver: chain.starts_with_resolver(),
        protocol: chain.protocol,
    })
}

/// Counts the failover targets of a chain, and fails only if they exceed `limit`. Other chains are compiled without a limit,
/// because stored chains may exceed it, and all servers must apply the log alike.
pub(crate) fn count_failovers(
    service: &str,
    entries: &EntrySet,
    limit: usize,
) -> Result<usize, Error> {
    let request = any_request(service);
    let mut compiler = Compiler::new(&request, ANY_TRUST_DOMAIN, entries);
    compiler.failovers_left = limit;
    match compiler.router() {
        Err(error @ Error::TooManyFailovers { .. }) => Err(error),
        _ => Ok(limit - compiler.failovers_left),
    }
}

fn any_request(service: &str) -> ChainRequest {
    ChainRequest {
        service: service.to_owned(),
        datacenter: "dc1".to_owned(),
        ..ChainRequest::default()
    }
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
