//! Binds routes to the listeners of an API gateway.
//!
//! The status of gateways and routes, and the configuration of Envoy, are both made from the result of [`bind`].

mod error;
mod hostnames;
mod route;
mod rules;
mod status;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::Kind;
use crate::chain::{self, is_http};
use crate::model::{ApiGateway, ApiListener, Reference};
use crate::name::fold;

pub use error::{BindError, ListenerError, Refusal, RuleError};
pub use route::{Route, RouteFields, RoutedService};
pub use status::add_status;

/// Looks up the certificates and services that gateways and routes refer to.
pub trait References {
    /// Whether a certificate config entry of this kind and name exists.
    fn has_certificate(&self, kind: Kind, name: &str) -> bool;

    /// The protocol of a service's discovery chain; `None` if the caller may not read it.
    ///
    /// # Errors
    /// If the chain does not compile.
    fn protocol(&self, service: &str) -> Result<Option<String>, chain::Error>;
}

/// The listeners of a gateway with their routes.
pub struct Binding<'a> {
    /// All listeners of the gateway.
    pub listeners: Vec<Listener<'a>>,
    /// Each reference of a route to the gateway.
    pub attachments: Vec<Attachment<'a>>,
}

/// A listener of a gateway. The gateway serves it only if it has routes.
pub struct Listener<'a> {
    /// The listener's block in the gateway's config entry.
    pub settings: &'a ApiListener,
    /// `Ok` with the kind and name of each certificate, or `Err` with the name of a certificate that does not exist.
    pub certificates: Result<Vec<(Kind, &'a str)>, &'a str>,
    /// The bound routes, oldest first.
    pub routes: Vec<BoundRoute<'a>>,
    /// The name of an earlier listener with the same port.
    port_owner: Option<&'a str>,
    /// Whether more than one TCP route refers to this listener.
    has_route_conflict: bool,
}

/// A route of a listener.
pub struct BoundRoute<'a> {
    /// The route.
    pub route: Route<'a>,
    /// The host names that both the listener and the route accept, in lower case. `*` matches all.
    pub hostnames: Vec<String>,
}

/// A reference from a route to a gateway, with the result of binding the route.
pub struct Attachment<'a> {
    /// The route.
    pub route: Route<'a>,
    /// The reference in the route's `Parents`.
    parent: &'a Reference,
    /// An error with the reason if the route is bound to no listener.
    pub result: Result<(), BindError>,
}

/// Binds the routes that refer to the gateway `name` to its listeners. Routes are ordered by `CreateIndex`, and then by name.
pub fn bind<'a>(
    name: &str,
    gateway: &'a ApiGateway,
    routes: impl IntoIterator<Item = Route<'a>>,
    references: &dyn References,
) -> Binding<'a> {
    let mut port_owners = BTreeMap::new();
    let listeners = gateway.listeners.iter().map(|settings| {
        let port_owner = port_owners.get(&settings.port).copied();
        port_owners
            .entry(settings.port)
            .or_insert(settings.name.as_str());
        Listener {
            settings,
            certificates: certificates(settings, references),
            routes: Vec::new(),
            port_owner,
            has_route_conflict: false,
        }
    });
    let mut binding = Binding {
        listeners: listeners.collect(),
        attachments: Vec::new(),
    };

    let name = Some(fold(name));
    let is_here = |parent: &&Reference| gateway_of(parent) == name;
    let mut routes: Vec<Route<'a>> = routes.into_iter().collect();
    routes.retain(|route| route.parents().iter().any(|parent| is_here(&parent)));
    routes.sort_by_key(|route| (route.entry.create_index, route.name()));

    for route in routes {
        let accepted = rules::accept(route, references);
        for parent in route.parents().iter().filter(is_here) {
            let result = match &accepted {
                Ok(()) => attach(&mut binding.listeners, route, &parent.section_name),
                Err(refusal) => Err(BindError::NotAccepted(refusal.clone())),
            };
            binding.attachments.push(Attachment {
                route,
                parent,
                result,
            });
        }
    }
    binding
}

/// The folded name of the gateway that a parent refers to.
fn gateway_of(parent: &Reference) -> Option<Cow<'_, str>> {
    let is_gateway =
        parent.kind == Kind::ApiGateway && is_local(&parent.namespace, &parent.partition);
    is_gateway.then(|| fold(&parent.name))
}

/// Whether a reference points to the default namespace and partition. Only those exist here, so a reference to any other must not
/// match a local object of the same name.
fn is_local(namespace: &str, partition: &str) -> bool {
    matches!((namespace, partition), ("" | "default", "" | "default"))
}

fn certificates<'a>(
    listener: &'a ApiListener,
    references: &dyn References,
) -> Result<Vec<(Kind, &'a str)>, &'a str> {
    let find = |reference: &'a Reference| {
        let name = reference.name.as_str();
        let kind = match reference.kind.parse() {
            Ok(kind @ (Kind::InlineCertificate | Kind::FileSystemCertificate)) => kind,
            _ if reference.kind.is_empty() => Kind::InlineCertificate,
            _ => return Err(name),
        };
        let exists = is_local(&reference.namespace, &reference.partition)
            && references.has_certificate(kind, name);
        exists.then_some((kind, name)).ok_or(name)
    };
    // Look up all certificates without short-circuiting, so that a caller that has to fetch them can fetch all at once.
    let all = listener.tls.certificates.iter();
    all.map(find).collect::<Vec<_>>().into_iter().collect()
}

/// Binds a route to the listener with this name. If the name is empty, binds it to all compatible listeners.
fn attach<'a>(
    listeners: &mut [Listener<'a>],
    route: Route<'a>,
    section: &str,
) -> Result<(), BindError> {
    let protocol = route.protocol();
    let mut result = Err(match section {
        "" => BindError::NoListener { protocol },
        name => BindError::NoListenerWithName {
            protocol,
            name: name.to_owned(),
        },
    });
    for listener in listeners {
        let name = listener.settings.name.as_str();
        let has_protocol = is_http(&listener.settings.protocol) == is_http(protocol);
        if has_protocol && ["", name].contains(&section) {
            let added = listener.add(route);
            result = result.or(added.map_err(|error| BindError::Listener {
                name: name.to_owned(),
                error,
            }));
        }
    }
    result
}

impl<'a> Listener<'a> {
    fn add(&mut self, route: Route<'a>) -> Result<(), ListenerError> {
        if let Some(owner) = self.port_owner {
            return Err(ListenerError::PortConflict {
                owner: owner.to_owned(),
            });
        }
        if let Err(name) = self.certificates {
            return Err(ListenerError::MissingCertificate {
                name: name.to_owned(),
            });
        }
        let is_tcp = route.is_tcp();
        match self.routes.last().map(|last| last.route.name()) {
            Some(last) if last == route.name() => return Ok(()),
            Some(last) if is_tcp => {
                self.has_route_conflict = true;
                return Err(ListenerError::RouteConflict {
                    route: last.to_owned(),
                });
            }
            _ => {}
        }
        let hostnames = hostnames::intersection(&self.settings.hostname, route.hostnames());
        if hostnames.is_empty() && !is_tcp {
            return Err(ListenerError::NoCommonHostname);
        }
        self.routes.push(BoundRoute { route, hostnames });
        Ok(())
    }
}
