//! The `Status` of gateways and routes, with Consul's types and reasons.
//!
//! The status is computed for each read and never stored. So it needs no Raft command, is never stale, and does not change
//! `ModifyIndex`.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Attachment, Binding, References, Route, bind, gateway_of, rules};
use crate::model::{ApiGateway, Condition, Reference};
use crate::{ConfigEntry, EntryLookup, EntrySet, Kind, Relation, chain, normalize};

const ACCEPTED: &str = "Accepted";
const BOUND: &str = "Bound";

/// Returns copies of gateways or routes, which are all of one kind, with their status.
pub fn add_status(entries: &[Arc<ConfigEntry>], all: &EntrySet) -> Vec<Arc<ConfigEntry>> {
    let references = Stored {
        entries: all,
        protocols: RefCell::default(),
    };
    let routes: Vec<Route<'_>> = entries
        .iter()
        .filter_map(|entry| Route::of(entry))
        .collect();
    let mut of_parents = conditions_of_parents(&routes, &references);

    let with_status = entries.iter().filter_map(|entry| {
        let conditions = match Route::of(entry) {
            Some(route) => {
                let bound = of_parents.remove(route.name()).unwrap_or_default();
                of_route(route, bound, &references)
            }
            None => of_gateway(&entry.name, &references.bind(&entry.name, Vec::new())?),
        };
        let mut fields = entry.fields()?.clone();
        normalize::status_of(&mut fields)?.conditions = conditions.into();
        Some(Arc::new(entry.with_fields(fields)))
    });
    with_status.collect()
}

/// Resolves references from the stored config entries.
struct Stored<'a> {
    entries: &'a EntrySet,
    protocols: RefCell<BTreeMap<String, Result<String, chain::Error>>>,
}

impl<'a> Stored<'a> {
    /// Binds some HTTP routes and all TCP routes to a gateway, if it exists. Only TCP routes compete for a listener, so other HTTP
    /// routes change no result.
    fn bind(&self, gateway: &str, http: Vec<Route<'a>>) -> Option<Binding<'a>> {
        let fields: &ApiGateway = self.entries.get(gateway)?;
        let tcp = self
            .entries
            .referring(Kind::TcpRoute, Relation::Gateway, gateway);
        let routes = tcp.filter_map(|entry| Route::of(entry)).chain(http);
        Some(bind(gateway, fields, routes, self))
    }
}

impl References for Stored<'_> {
    fn has_certificate(&self, kind: Kind, name: &str) -> bool {
        self.entries.find(kind, name).is_some()
    }

    fn protocol(&self, service: &str) -> Result<Option<String>, chain::Error> {
        let mut protocols = self.protocols.borrow_mut();
        let protocol = protocols
            .entry(service.to_owned())
            .or_insert_with(|| chain::outline(service, self.entries).map(|chain| chain.protocol));
        protocol.clone().map(Some)
    }
}

/// By the name of a route, the conditions for those of its parents that exist.
fn conditions_of_parents<'a>(
    routes: &[Route<'a>],
    references: &Stored<'a>,
) -> BTreeMap<&'a str, Vec<Condition>> {
    let mut by_gateway: BTreeMap<Cow<'_, str>, Vec<Route<'a>>> = BTreeMap::new();
    for route in routes {
        for gateway in route
            .parents()
            .iter()
            .filter_map(gateway_of)
            .collect::<BTreeSet<_>>()
        {
            by_gateway.entry(gateway).or_default().push(*route);
        }
    }

    let mut conditions: BTreeMap<&str, Vec<Condition>> = BTreeMap::new();
    for (gateway, mut routes) in by_gateway {
        let is_tcp = routes.iter().any(|route| route.is_tcp());
        routes.retain(|route| !route.is_tcp());
        let attachments = references
            .bind(&gateway, routes)
            .into_iter()
            .flat_map(|binding| binding.attachments);
        for attachment in attachments.filter(|attachment| attachment.route.is_tcp() == is_tcp) {
            conditions
                .entry(attachment.route.name())
                .or_default()
                .push(of_attachment(&attachment));
        }
    }
    conditions
}

fn of_attachment(Attachment { parent, result, .. }: &Attachment<'_>) -> Condition {
    match result {
        Ok(()) => condition(BOUND, true, BOUND, "successfully bound route", parent),
        Err(why) => condition(BOUND, false, "FailedToBind", &why.to_string(), parent),
    }
}

fn of_route(route: Route<'_>, bound: Vec<Condition>, references: &Stored<'_>) -> Vec<Condition> {
    let none = Reference::default();
    let mut conditions = vec![match rules::accept(route, references) {
        Ok(()) => condition(ACCEPTED, true, ACCEPTED, "route is valid", &none),
        Err(why) => condition(ACCEPTED, false, why.reason(), &why.to_string(), &none),
    }];
    conditions.extend(bound);
    for parent in route.parents() {
        let gateway =
            gateway_of(parent).and_then(|name| references.entries.find(Kind::ApiGateway, &name));
        if gateway.is_none() {
            conditions.push(condition(
                BOUND,
                false,
                "GatewayNotFound",
                "gateway was not found",
                parent,
            ));
        }
    }
    conditions
}

fn of_gateway(name: &str, binding: &Binding<'_>) -> Vec<Condition> {
    let is_valid = binding
        .listeners
        .iter()
        .all(|listener| listener.certificates.is_ok());
    let (reason, message) = if is_valid {
        (ACCEPTED, "gateway is valid")
    } else {
        (
            "InvalidCertificates",
            "gateway references invalid certificates",
        )
    };
    let mut conditions = vec![condition(
        ACCEPTED,
        is_valid,
        reason,
        message,
        &Reference::default(),
    )];

    for listener in &binding.listeners {
        let of = Reference {
            kind: Kind::ApiGateway.into(),
            name: name.to_owned(),
            section_name: listener.settings.name.clone(),
            ..Reference::default()
        };
        let is_resolved = listener.certificates.is_ok();
        let (reason, message) = match listener.certificates {
            Ok(_) => ("ResolvedRefs", "resolved refs".to_owned()),
            Err(name) => (
                "InvalidCertificateRef",
                format!("certificate {name:?} not found"),
            ),
        };
        conditions.push(condition(
            "ResolvedRefs",
            is_resolved,
            reason,
            &message,
            &of,
        ));
        let (reason, message) = match (listener.port_owner, listener.has_route_conflict) {
            (Some(owner), _) => (
                "PortConflict",
                format!("listener {owner:?} has the same port"),
            ),
            (None, true) => (
                "RouteConflict",
                "a tcp listener can have only one route".to_owned(),
            ),
            (None, false) => ("NoConflict", "listener has no route conflicts".to_owned()),
        };
        let has_conflict = listener.port_owner.is_some() || listener.has_route_conflict;
        conditions.push(condition("Conflicted", has_conflict, reason, &message, &of));
    }
    conditions
}

fn condition(
    kind: &str,
    is_true: bool,
    reason: &str,
    message: &str,
    resource: &Reference,
) -> Condition {
    Condition {
        r#type: kind.to_owned(),
        status: if is_true { "True" } else { "False" }.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        resource: Reference {
            namespace: String::new(),
            partition: String::new(),
            ..resource.clone()
        },
        ..Condition::default()
    }
}
