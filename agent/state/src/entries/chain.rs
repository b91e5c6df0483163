//! Compiles discovery chains, which define how connections to a service are routed. Pure.
//!
//! A chain is a graph: at most one router, then splitters, then resolvers, each with a target. It is compiled from the
//! config entries of the service and of the services that it leads to. Compilation is deterministic, because it decides
//! whether servers refuse a config entry (`entries/consistency.rs`). Source: Consul's discovery chain compiler.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::validation::{list, text};
use agent_types::go_hash;

mod error;
mod resolve;
mod show;
mod splits;

#[cfg(test)]
pub(crate) mod tests;

pub use error::Error;

/// Maximum nesting depth of splitters. Consul has no limit, but the recursion needs one.
const DEPTH_MAX: usize = 64;
/// Maximum number of splits of a splitter after nested ones are merged into it.
const SPLITS_MAX: usize = 1024;
/// Default protocol.
const TCP: &str = "tcp";

/// Looks up config entries.
pub trait EntryLookup {
    /// Finds an entry by case-insensitive name, in Consul's JSON.
    fn find(&self, kind: &str, name: &str) -> Option<Value>;
    /// All entries of a kind, by name.
    fn of_kind(&self, kind: &str) -> Vec<Value>;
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

/// A compiled discovery chain.
#[derive(Debug, Clone, PartialEq)]
pub struct Chain {
    service: String,
    datacenter: String,
    /// The protocol of all services in the chain.
    pub protocol: String,
    is_default: bool,
    customization: String,
    meta: Option<Value>,
    extensions: Vec<Value>,
    start: String,
    nodes: BTreeMap<String, Node>,
    targets: BTreeMap<String, Target>,
}

impl Chain {
    /// Whether the chain has neither router nor splitter.
    pub fn starts_with_resolver(&self) -> bool {
        matches!(self.nodes.get(&self.start), Some(Node::Resolver(_)))
    }

    /// Whether a local service with this name is a target, in any datacenter. Services of peers do not count.
    pub fn leads_to(&self, service: &str) -> bool {
        let mut targets = self.targets.values().map(|target| &target.to);
        targets.any(|to| to.peer.is_empty() && to.service.to_lowercase() == service.to_lowercase())
    }
}

#[derive(Debug, Clone, PartialEq)]
enum Node {
    Router {
        name: String,
        routes: Vec<(Value, String)>,
    },
    Splitter {
        name: String,
        splits: Vec<Split>,
        balancer: Option<Value>,
    },
    Resolver(Box<Resolver>),
}

#[derive(Debug, Clone, PartialEq)]
struct Split {
    definition: Value,
    weight: f32,
    next: String,
}

#[derive(Debug, Clone, PartialEq)]
struct Resolver {
    is_default: bool,
    connect_timeout: Duration,
    /// The request timeout in nanoseconds; negative for no limit.
    request_timeout_nanos: i64,
    target: String,
    failover: Option<Failover>,
    balancer: Option<Value>,
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Target {
    to: TargetRef,
    subset: Option<Value>,
    mesh_gateway: String,
    dialed_directly: bool,
    connect_timeout: Duration,
    external: bool,
    sni: String,
    name: String,
}

/// Where traffic goes when a target has no healthy instances.
#[derive(Debug, Clone, PartialEq)]
struct Failover {
    targets: Vec<String>,
    policy: Option<Value>,
}

/// Identifies a target.
#[derive(Debug, Clone, Default, PartialEq)]
struct TargetRef {
    service: String,
    subset: String,
    datacenter: String,
    peer: String,
}

impl TargetRef {
    fn of(fields: &Value) -> Self {
        Self {
            service: text(fields, "Service").to_owned(),
            subset: text(fields, "ServiceSubset").to_owned(),
            datacenter: text(fields, "Datacenter").to_owned(),
            peer: text(fields, "Peer").to_owned(),
        }
    }

    fn id(&self) -> String {
        let Self {
            service,
            subset,
            datacenter,
            peer,
        } = self;
        match (peer.as_str(), subset.as_str()) {
            ("", "") => format!("{service}.default.default.{datacenter}"),
            ("", subset) => format!("{subset}.{service}.default.default.{datacenter}"),
            (peer, _) => format!("{service}.default.default.external.{peer}"),
        }
    }
}

/// The server name of a service, or of one of its subsets.
pub fn sni(service: &str, subset: &str, datacenter: &str, trust_domain: &str) -> String {
    match subset {
        "" => format!("{service}.default.{datacenter}.internal.{trust_domain}"),
        subset => format!("{subset}.{service}.default.{datacenter}.internal.{trust_domain}"),
    }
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
    let mut compiler = Compiler {
        request,
        trust_domain,
        found,
        global: found.find("proxy-defaults", "global").unwrap_or_default(),
        services: BTreeMap::new(),
        plain: !request.protocol.is_empty() && !is_http(&request.protocol),
        advanced: false,
        customized: Overrides::default(),
        protocol: String::new(),
        nodes: BTreeMap::new(),
        targets: BTreeMap::new(),
        retained: BTreeSet::new(),
    };
    let start = compiler.assemble()?;
    compiler.finish(start)
}

/// Whether the protocol has HTTP requests, which can be routed.
pub(crate) fn is_http(protocol: &str) -> bool {
    matches!(protocol, "http" | "http2" | "grpc")
}

/// The overrides of the request that had an effect.
#[derive(Default)]
struct Overrides {
    mesh_gateway: bool,
    protocol: bool,
    connect_timeout: bool,
}

struct Compiler<'a> {
    request: &'a ChainRequest,
    trust_domain: &'a str,
    found: &'a dyn EntryLookup,
    /// The `proxy-defaults` entry, or null.
    global: Value,
    /// Cached `service-defaults`.
    services: BTreeMap<String, Option<Value>>,
    /// Whether the requested protocol excludes routers and splitters.
    plain: bool,
    /// Whether there are routers or splitters.
    advanced: bool,
    customized: Overrides,
    protocol: String,
    nodes: BTreeMap<String, Node>,
    targets: BTreeMap<String, Target>,
    retained: BTreeSet<String>,
}

fn resolver_key(target: &str) -> String {
    format!("resolver:{target}")
}

fn splitter_key(service: &str) -> String {
    format!("splitter:{service}.default.default")
}

fn or<'a>(given: &'a str, otherwise: &'a str) -> &'a str {
    match given {
        "" => otherwise,
        given => given,
    }
}

impl Compiler<'_> {
    fn defaults(&mut self, service: &str) -> Option<&Value> {
        let found = self.found;
        let slot = self
            .services
            .entry(service.to_owned())
            .or_insert_with(|| found.find("service-defaults", service));
        slot.as_ref()
    }

    fn record_protocol(&mut self, service: &str) -> Result<(), Error> {
        let protocol = match self.defaults(service) {
            Some(defaults) => text(defaults, "Protocol").to_lowercase(),
            None => {
                let global = self.global.pointer("/Config/protocol");
                let global = global.and_then(Value::as_str).unwrap_or_default();
                global.to_lowercase()
            }
        };
        let protocol = or(&protocol, TCP);
        if self.protocol.is_empty() {
            protocol.clone_into(&mut self.protocol);
        } else if self.protocol != protocol {
            return Err(Error::InconsistentProtocols {
                chain: self.request.service.clone(),
                service: service.to_owned(),
                protocol: protocol.to_owned(),
                expected: self.protocol.clone(),
            });
        }
        Ok(())
    }

    /// Creates all nodes and returns the key of the first.
    fn assemble(&mut self) -> Result<String, Error> {
        let service = self.request.service.clone();
        let Some(router) = self.advanced_entry("service-router", &service) else {
            let target = self.target(&service, "");
            return self.splitter_or_resolver(&target);
        };

        self.advanced = true;
        self.record_protocol(&service)?;
        let mut routes = Vec::new();
        for route in list(&router, "Routes") {
            let to = route
                .get("Destination")
                .map(TargetRef::of)
                .unwrap_or_default();
            let target = self.target(or(&to.service, &service), &to.subset);
            let next = if to.subset.is_empty() {
                self.splitter_or_resolver(&target)?
            } else {
                resolver_key(&self.resolve(target, false)?)
            };
            routes.push((route.clone(), next));
        }

        // The default route leads to the service itself.
        let target = self.target(&service, "");
        let next = self.splitter_or_resolver(&target)?;
        let otherwise = serde_json::json!({
            "Match": {"HTTP": {"PathPrefix": "/"}},
            "Destination": {"Service": service, "Namespace": "default", "Partition": "default"},
        });
        routes.push((otherwise, next));
        let name = format!("{service}.default.default");
        let start = format!("router:{name}");
        self.nodes
            .insert(start.clone(), Node::Router { name, routes });
        Ok(start)
    }

    /// Finds a router or splitter, unless the requested protocol excludes them.
    fn advanced_entry(&mut self, kind: &str, service: &str) -> Option<Value> {
        let entry = self.found.find(kind, service)?;
        if self.plain {
            self.customized.protocol = true;
            return None;
        }
        Some(entry)
    }

    /// The id of a local service's target.
    fn target(&mut self, service: &str, subset: &str) -> String {
        self.target_to(TargetRef {
            service: service.to_owned(),
            subset: subset.to_owned(),
            ..TargetRef::default()
        })
    }

    fn target_to(&mut self, mut to: TargetRef) -> String {
        if !to.peer.is_empty() {
            to.datacenter.clear();
        } else if to.datacenter.is_empty() {
            self.request.datacenter.clone_into(&mut to.datacenter);
        }
        let id = to.id();
        let trust_domain = self.trust_domain;
        self.targets.entry(id.clone()).or_insert_with(|| {
            // Only the peer knows the SNI of its services.
            let sni = if to.peer.is_empty() {
                sni(&to.service, &to.subset, &to.datacenter, trust_domain)
            } else {
                String::new()
            };
            Target {
                to,
                name: sni.clone(),
                sni,
                ..Target::default()
            }
        });
        id
    }

    /// Returns the ID of the target that results from overriding `from` with the fields that are set in `to`.
    fn rewrite(&mut self, from: &TargetRef, to: TargetRef) -> String {
        let mut merged = from.clone();
        if !to.service.is_empty() && to.service != merged.service {
            merged.service = to.service;
            // Clear the subset when the service changes, because a subset belongs to one service.
            merged.subset.clear();
        }
        if !to.subset.is_empty() {
            merged.subset = to.subset;
        }
        if !to.datacenter.is_empty() {
            merged.datacenter = to.datacenter;
        }
        merged.peer = to.peer;
        self.target_to(merged)
    }

    fn splitter_or_resolver(&mut self, target: &str) -> Result<String, Error> {
        let service = self.targets[target].to.service.clone();
        match self.splitter(&service, 0)? {
            Some(key) => Ok(key),
            None => Ok(resolver_key(&self.resolve(target.to_owned(), false)?)),
        }
    }

    /// The key of a service's splitter, if it has one.
    fn splitter(&mut self, service: &str, depth: usize) -> Result<Option<String>, Error> {
        let key = splitter_key(service);
        if self.nodes.contains_key(&key) {
            return Ok(Some(key));
        }
        let Some(entry) = self.advanced_entry("service-splitter", service) else {
            return Ok(None);
        };
        if depth >= DEPTH_MAX {
            return Err(Error::SplittersTooDeep {
                chain: self.request.service.clone(),
            });
        }

        let name = format!("{service}.default.default");
        // Insert a placeholder node before compiling the splits, so that the recursion stops if the splitters form a cycle.
        let empty = Node::Splitter {
            name: name.clone(),
            splits: Vec::new(),
            balancer: None,
        };
        self.nodes.insert(key.clone(), empty);

        let mut splits = Vec::new();
        let mut balancer = None;
        for split in list(&entry, "Splits") {
            let to = TargetRef::of(split);
            let other = or(&to.service, service).to_owned();
            let next = if to.subset.is_empty() && other != service {
                self.splitter(&other, depth + 1)?
            } else {
                None
            };
            let next = match next {
                Some(next) => next,
                None => {
                    let target = self.target(&other, &to.subset);
                    let key = resolver_key(&self.resolve(target, false)?);
                    // A splitter uses the first hash policy among its resolvers.
                    if let (None, Some(Node::Resolver(node))) = (&balancer, self.nodes.get(&key)) {
                        balancer = node.balancer.clone().filter(is_hashing);
                    }
                    key
                }
            };
            splits.push(Split {
                definition: split.clone(),
                weight: split.get("Weight").and_then(Value::as_f64).unwrap_or(0.0) as f32,
                next,
            });
        }

        let whole = Node::Splitter {
            name,
            splits,
            balancer,
        };
        self.nodes.insert(key.clone(), whole);
        self.advanced = true;
        Ok(Some(key))
    }

    fn finish(mut self, start: String) -> Result<Chain, Error> {
        splits::check_circles(&start, &self.nodes)?;
        splits::flatten(&mut self.nodes, &self.request.service)?;
        splits::prune(&start, &mut self.nodes);
        let retained = std::mem::take(&mut self.retained);
        self.targets.retain(|id, _| retained.contains(id));

        let request = self.request;
        if self.advanced && !is_http(&self.protocol) {
            return Err(Error::RoutingWithoutHttp {
                chain: request.service.clone(),
                protocol: self.protocol,
            });
        }
        if !request.protocol.is_empty() && request.protocol != self.protocol {
            self.protocol.clone_from(&request.protocol);
            self.customized.protocol = true;
        }

        let defaults = self.defaults(&request.service).cloned().unwrap_or_default();
        let extensions = [&self.global, &defaults];
        let extensions = extensions.map(|entry| list(entry, "EnvoyExtensions"));
        let is_default = match self.nodes.get(&start) {
            Some(Node::Resolver(node)) => {
                let own = |target: &Target| {
                    target.to.service == request.service && target.to.peer.is_empty()
                };
                node.is_default && self.targets.get(&node.target).is_some_and(own)
            }
            _ => false,
        };
        Ok(Chain {
            service: request.service.clone(),
            datacenter: request.datacenter.clone(),
            is_default,
            customization: self.customization(),
            meta: defaults.get("Meta").cloned(),
            extensions: extensions.concat(),
            protocol: self.protocol,
            start,
            nodes: self.nodes,
            targets: self.targets,
        })
    }

    /// Consul's hash of the overrides that had an effect; empty if none had.
    fn customization(&self) -> String {
        let Overrides {
            mesh_gateway,
            protocol,
            connect_timeout,
        } = self.customized;
        if !(mesh_gateway || protocol || connect_timeout) {
            return String::new();
        }
        let request = self.request;
        let of = |has: bool, value: &str| go_hash::text(if has { value } else { "" });
        let gateway = [("Mode", of(mesh_gateway, &request.mesh_gateway))];
        let timeout = if connect_timeout {
            u64::try_from(request.connect_timeout.as_nanos()).unwrap_or(u64::MAX)
        } else {
            0
        };
        let hash = go_hash::structure(
            "",
            [
                (
                    "OverrideMeshGateway",
                    go_hash::structure("MeshGatewayConfig", gateway),
                ),
                ("OverrideProtocol", of(protocol, &request.protocol)),
                ("OverrideConnectTimeout", go_hash::number(timeout)),
            ],
        );
        let mut shown = format!("{hash:x}");
        shown.truncate(8);
        shown
    }
}

/// Whether a load balancer policy uses a hash of the request.
fn is_hashing(balancer: &Value) -> bool {
    matches!(text(balancer, "Policy"), "ring_hash" | "maglev")
}

/// Builds an object without empty fields.
fn shown<const N: usize>(fields: [(&str, Value); N]) -> Value {
    let fields = fields.into_iter().filter(|(_, value)| match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        _ => true,
    });
    let fields = fields.map(|(name, value)| (name.to_owned(), value));
    Value::Object(fields.collect::<Map<_, _>>())
}
