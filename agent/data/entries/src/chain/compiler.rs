//! Assembles the routers and splitters of a chain.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::overrides::Overrides;
use super::resolve::TargetRef;
use super::{
    Chain, ChainRequest, DEPTH_MAX, Error, Node, NodeType, RouteEdge, SplitEdge, Target, is_http,
    splits,
};
use crate::model::{
    Block, BlockFields as _, HttpMatch, ProxyDefaults, Route, RouteDestination, RouteMatch,
    ServiceDefaults, ServiceRouter, ServiceSplitter,
};
use crate::name::fold;
use crate::{EntryLookup, OfKind};

/// Default protocol.
const TCP: &str = "tcp";

pub(super) struct Compiler<'a> {
    pub(super) request: &'a ChainRequest,
    pub(super) trust_domain: &'a str,
    pub(super) found: &'a dyn EntryLookup,
    pub(super) global: &'a ProxyDefaults,
    pub(super) customized: Overrides,
    pub(super) nodes: BTreeMap<String, Node>,
    pub(super) targets: BTreeMap<String, Target>,
    /// The first spelling of each target ID that has been met.
    pub(super) spellings: BTreeMap<String, TargetRef<'a>>,
    /// How many more failover targets the chain may have.
    pub(super) failovers_left: usize,
    /// Whether there are routers or splitters.
    has_routing: bool,
    protocol: String,
}

/// `given`, unless it is empty.
pub(super) fn or<'a>(given: &'a str, otherwise: &'a str) -> &'a str {
    if given.is_empty() { otherwise } else { given }
}

/// The protocol that the config entries set for one service; empty if they set none.
pub fn configured_protocol<'a>(service: &str, found: &'a dyn EntryLookup) -> &'a str {
    // With `service-defaults`, the global protocol does not apply even if they set none.
    match found.get::<ServiceDefaults>(service) {
        Some(defaults) => &defaults.protocol,
        None => found.only().map_or("", ProxyDefaults::protocol),
    }
}

/// The protocol of one service, in lower case.
pub(super) fn protocol_of<'a>(service: &str, found: &'a dyn EntryLookup) -> Cow<'a, str> {
    fold(or(configured_protocol(service, found), TCP))
}

impl<'a> Compiler<'a> {
    pub(super) fn new(
        request: &'a ChainRequest,
        trust_domain: &'a str,
        found: &'a dyn EntryLookup,
    ) -> Self {
        Self {
            request,
            trust_domain,
            found,
            global: found.only().unwrap_or(ProxyDefaults::unset()),
            customized: Overrides::default(),
            nodes: BTreeMap::new(),
            targets: BTreeMap::new(),
            spellings: BTreeMap::new(),
            failovers_left: usize::MAX,
            has_routing: false,
            protocol: String::new(),
        }
    }

    pub(super) fn compile(mut self) -> Result<Chain, Error> {
        let request = self.request;
        let start_node = self.router()?;
        splits::check_circles(&start_node, &self.nodes)?;
        splits::flatten(&mut self.nodes, &request.service)?;
        splits::prune(&start_node, &mut self.nodes);

        if self.has_routing && !is_http(&self.protocol) {
            return Err(Error::RoutingWithoutHttp {
                chain: request.service.clone(),
                protocol: self.protocol,
            });
        }
        if !request.protocol.is_empty() && request.protocol != self.protocol {
            self.protocol.clone_from(&request.protocol);
            self.customized.protocol = true;
        }

        let defaults = self.defaults(&request.service);
        let is_own = |target: &Target| target.service == request.service && target.peer.is_empty();
        let is_default = self.nodes.get(&start_node).is_some_and(|node| {
            node.resolver.default && self.targets.get(&node.resolver.target).is_some_and(is_own)
        });
        Ok(Chain {
            service_name: request.service.clone(),
            datacenter: request.datacenter.clone(),
            customization_hash: self.customized.hash(request),
            default: is_default,
            protocol: self.protocol,
            service_meta: defaults.meta.clone(),
            envoy_extensions: [&*self.global.envoy_extensions, &defaults.envoy_extensions].concat(),
            start_node,
            nodes: self.nodes,
            targets: self.targets,
            ..Chain::default()
        })
    }

    pub(super) fn defaults(&self, service: &str) -> &'a ServiceDefaults {
        self.found.get(service).unwrap_or(ServiceDefaults::unset())
    }

    pub(super) fn record_protocol(&mut self, service: &str) -> Result<(), Error> {
        let protocol = protocol_of(service, self.found);
        if self.protocol.is_empty() {
            self.protocol = protocol.into_owned();
        } else if self.protocol != protocol {
            return Err(Error::InconsistentProtocols {
                chain: self.request.service.clone(),
                service: service.to_owned(),
                protocol: protocol.into_owned(),
                expected: self.protocol.clone(),
            });
        }
        Ok(())
    }

    /// Creates all nodes, and returns the key of the first.
    pub(super) fn router(&mut self) -> Result<String, Error> {
        let service = self.request.service.as_str();
        let Some(router) = self.routing_entry::<ServiceRouter>(service) else {
            return self.splitter_or_resolver(service);
        };

        self.has_routing = true;
        self.record_protocol(service)?;
        let mut routes = Vec::with_capacity(router.routes.len() + 1);
        for route in &router.routes {
            let to = &*route.destination;
            let next_node = match to.service_subset.as_str() {
                "" => self.splitter_or_resolver(or(&to.service, service))?,
                subset => self.resolver(or(&to.service, service), subset)?,
            };
            let definition = route.clone();
            routes.push(RouteEdge {
                definition,
                next_node,
            });
        }
        routes.push(RouteEdge {
            definition: default_route(service),
            next_node: self.splitter_or_resolver(service)?,
        });

        let name = format!("{service}.default.default");
        let key = format!("router:{name}");
        let node = Node {
            r#type: NodeType::Router,
            name,
            routes,
            ..Node::default()
        };
        self.nodes.insert(key.clone(), node);
        Ok(key)
    }

    /// Finds a router or splitter, unless the requested protocol excludes them.
    fn routing_entry<T: OfKind>(&mut self, service: &str) -> Option<&'a T> {
        let entry = self.found.get(service)?;
        let protocol = &self.request.protocol;
        if !protocol.is_empty() && !is_http(protocol) {
            self.customized.protocol = true;
            return None;
        }
        Some(entry)
    }

    fn splitter_or_resolver(&mut self, service: &'a str) -> Result<String, Error> {
        let (_, target) = self.identify(TargetRef::local(service, ""));
        match self.splitter(target.service, 0)? {
            Some(key) => Ok(key),
            None => self.resolver(service, ""),
        }
    }

    /// The key of a service's splitter, if it has one.
    fn splitter(&mut self, service: &'a str, depth: usize) -> Result<Option<String>, Error> {
        let Some(splitter) = self.routing_entry::<ServiceSplitter>(service) else {
            return Ok(None);
        };
        let name = format!("{service}.default.default");
        let key = format!("splitter:{name}");
        if self.nodes.contains_key(&key) {
            return Ok(Some(key));
        }
        if depth >= DEPTH_MAX {
            return Err(Error::SplittersTooDeep {
                chain: self.request.service.clone(),
            });
        }

        let mut node = Node {
            r#type: NodeType::Splitter,
            name,
            ..Node::default()
        };
        // Insert a placeholder before compiling the splits, so that the recursion stops if the splitters form a cycle.
        self.nodes.insert(key.clone(), node.clone());
        for split in &splitter.splits {
            let other = or(&split.service, service);
            let nested = if split.service_subset.is_empty() && other != service {
                self.splitter(other, depth + 1)?
            } else {
                None
            };
            let next_node = match nested {
                Some(key) => key,
                None => {
                    let key = self.resolver(other, &split.service_subset)?;
                    // A splitter uses the first hash policy among its resolvers.
                    if !node.load_balancer.is_set()
                        && let Some(resolver) = self.nodes.get(&key)
                        && resolver.load_balancer.is_hashing()
                    {
                        node.load_balancer = resolver.load_balancer.clone();
                    }
                    key
                }
            };
            node.splits.push(SplitEdge {
                definition: split.clone(),
                weight: split.weight.get() as f32,
                next_node,
            });
        }

        self.nodes.insert(key.clone(), node);
        self.has_routing = true;
        Ok(Some(key))
    }
}

/// The last route of every router, which leads to the service itself.
fn default_route(service: &str) -> Route {
    let http = Block::from(HttpMatch {
        path_prefix: "/".to_owned(),
        ..HttpMatch::default()
    });
    let destination = RouteDestination {
        service: service.to_owned(),
        namespace: "default".to_owned(),
        partition: "default".to_owned(),
        ..RouteDestination::default()
    };
    Route {
        r#match: RouteMatch { http }.into(),
        destination: destination.into(),
    }
}
