//! Binds routes to the listeners of an API gateway. Pure.
//!
//! The status of gateways and routes, and the configuration of Envoy, are both made from the result of [`bind`].

mod error;
mod hostnames;
mod routes;
pub(crate) mod status;

#[cfg(test)]
mod tests;

use serde_json::Value;

use super::chain::{self, is_http};
use super::gateways::API;
use super::validation::{list, text};

pub use error::{BindError, ListenerError, Refusal, RuleError};
pub use routes::services;

/// The config entry kind of routes for `http`, `http2` and `grpc` listeners.
pub const HTTP_ROUTE: &str = "http-route";
/// The config entry kind of routes for `tcp` listeners.
pub const TCP_ROUTE: &str = "tcp-route";
/// The config entry kind of certificates that are stored in the entry itself.
pub const INLINE_CERTIFICATE: &str = "inline-certificate";
/// The config entry kind of certificates that are files on the gateway's machine.
pub const FILE_CERTIFICATE: &str = "file-system-certificate";

/// Looks up the certificates and services that gateways and routes refer to.
pub trait References {
    /// Whether a certificate config entry of this kind and name exists.
    fn has_certificate(&self, kind: &'static str, name: &str) -> bool;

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
    pub settings: &'a Value,
    /// `Ok` with the kind and name of each certificate, or `Err` with the name of a certificate that does not exist.
    pub certificates: Result<Vec<(&'static str, &'a str)>, &'a str>,
    /// The bound routes, oldest first.
    pub routes: Vec<BoundRoute<'a>>,
    /// The name of an earlier listener with the same port.
    port_owner: Option<&'a str>,
    /// Whether more than one TCP route refers to this listener.
    has_route_conflict: bool,
}

/// A route of a listener.
pub struct BoundRoute<'a> {
    /// The route's config entry.
    pub entry: &'a Value,
    /// The host names that both the listener and the route accept, in lower case. `*` matches all.
    pub hostnames: Vec<String>,
}

/// A reference from a route to a gateway, with the result of binding the route.
pub struct Attachment<'a> {
    /// The route's entry.
    pub route: &'a Value,
    /// The reference in the route's `Parents`.
    parent: &'a Value,
    /// An error with the reason if the route is bound to no listener.
    pub result: Result<(), BindError>,
}

/// Binds the routes that refer to `gateway` to its listeners. Routes are ordered by `CreateIndex`, and then by name.
pub fn bind<'a>(
    gateway: &'a Value,
    routes: impl IntoIterator<Item = &'a Value>,
    references: &dyn References,
) -> Binding<'a> {
    let all = list(gateway, "Listeners");
    let listeners = all.iter().enumerate().map(|(at, settings)| {
        let owner = all[..at]
            .iter()
            .find(|earlier| earlier["Port"] == settings["Port"]);
        Listener {
            settings,
            certificates: certificates(settings, references),
            routes: Vec::new(),
            port_owner: owner.map(|owner| text(owner, "Name")),
            has_route_conflict: false,
        }
    });
    let mut binding = Binding {
        listeners: listeners.collect(),
        attachments: Vec::new(),
    };

    let name = text(gateway, "Name").to_lowercase();
    let is_here = |parent: &&Value| gateway_of(parent).as_ref() == Some(&name);
    let mut routes: Vec<&Value> = routes.into_iter().collect();
    routes.retain(|route| list(route, "Parents").iter().any(|parent| is_here(&parent)));
    routes.sort_by_key(|route| (route["CreateIndex"].as_u64(), text(route, "Name")));

    for route in routes {
        let accepted = routes::accept(route, references);
        for parent in list(route, "Parents").iter().filter(is_here) {
            let result = match &accepted {
                Ok(()) => attach(&mut binding.listeners, route, text(parent, "SectionName")),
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

/// The name of the gateway that a parent refers to, in lower case.
fn gateway_of(parent: &Value) -> Option<String> {
    let is_gateway = matches!(text(parent, "Kind"), "" | API) && is_local(parent);
    is_gateway.then(|| text(parent, "Name").to_lowercase())
}

/// Whether a reference points to the default namespace and partition. Only those exist here, so a reference to any other must not
/// match a local object of the same name.
fn is_local(reference: &Value) -> bool {
    let is_default = |scope: &str| matches!(text(reference, scope), "" | "default");
    is_default("Namespace") && is_default("Partition")
}

fn certificates<'a>(
    listener: &'a Value,
    references: &dyn References,
) -> Result<Vec<(&'static str, &'a str)>, &'a str> {
    let find = |reference: &'a Value| {
        let name = text(reference, "Name");
        let kind = match text(reference, "Kind") {
            "" | INLINE_CERTIFICATE => INLINE_CERTIFICATE,
            FILE_CERTIFICATE => FILE_CERTIFICATE,
            _ => return Err(name),
        };
        let exists = is_local(reference) && references.has_certificate(kind, name);
        exists.then_some((kind, name)).ok_or(name)
    };
    // Look up all certificates without short-circuiting, so that a caller that has to fetch them can fetch all at once.
    let all = list(&listener["TLS"], "Certificates").iter();
    all.map(find).collect::<Vec<_>>().into_iter().collect()
}

/// Binds a route to the listener with this name. If the name is empty, binds it to all compatible listeners.
fn attach<'a>(
    listeners: &mut [Listener<'a>],
    route: &'a Value,
    section: &str,
) -> Result<(), BindError> {
    let protocol = match text(route, "Kind") {
        TCP_ROUTE => "tcp",
        _ => "http",
    };
    let mut result = Err(match section {
        "" => BindError::NoListener { protocol },
        name => BindError::NoListenerWithName {
            protocol,
            name: name.to_owned(),
        },
    });
    for listener in listeners {
        let name = text(listener.settings, "Name");
        let has_protocol = is_http(text(listener.settings, "Protocol")) == is_http(protocol);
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
    fn add(&mut self, route: &'a Value) -> Result<(), ListenerError> {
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
        let is_tcp = text(route, "Kind") == TCP_ROUTE;
        match self.routes.last().map(|last| text(last.entry, "Name")) {
            Some(last) if last == text(route, "Name") => return Ok(()),
            Some(last) if is_tcp => {
                self.has_route_conflict = true;
                return Err(ListenerError::RouteConflict {
                    route: last.to_owned(),
                });
            }
            _ => {}
        }
        let hostnames = hostnames::intersection(text(self.settings, "Hostname"), route);
        if hostnames.is_empty() && !is_tcp {
            return Err(ListenerError::NoCommonHostname);
        }
        self.routes.push(BoundRoute {
            entry: route,
            hostnames,
        });
        Ok(())
    }
}
