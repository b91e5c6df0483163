//! The `Status` of gateways and routes, with Consul's types and reasons.
//!
//! The status is computed for each read and never stored. So it needs no Raft command, is never stale, and does not change
//! `ModifyIndex`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::super::chain::{self, ChainRequest, EntryLookup, compile};
use super::super::gateways::API;
use super::super::validation::{list, text};
use super::super::{ConfigEntry, body};
use super::{Binding, HTTP_ROUTE, References, TCP_ROUTE, bind, gateway_of, routes};

/// Whether entries of this kind have a status.
pub(crate) fn has_status(kind: &str) -> bool {
    matches!(kind, API | HTTP_ROUTE | TCP_ROUTE)
}

/// Sets the status of gateways and routes. Entries of other kinds must not be passed.
pub(crate) fn add(entries: &mut [Arc<ConfigEntry>], found: &dyn EntryLookup) {
    if entries.is_empty() {
        return;
    }
    let references = Stored {
        found,
        protocols: RefCell::default(),
    };

    let bodies: Vec<Value> = entries.iter().map(|entry| body(entry)).collect();
    let mut gateways = BTreeMap::new();
    for entry in &bodies {
        let own = (text(entry, "Kind") == API).then(|| text(entry, "Name").to_lowercase());
        let parents = list(entry, "Parents").iter().filter_map(gateway_of);
        for name in parents.chain(own) {
            (gateways.entry(name)).or_insert_with_key(|name| found.find(API, name));
        }
    }

    let routes = [HTTP_ROUTE, TCP_ROUTE].map(|kind| found.of_kind(kind));
    let bindings: BTreeMap<&str, Binding<'_>> = (gateways.iter())
        .filter_map(|(name, gateway)| Some((&**name, gateway.as_ref()?)))
        .map(|(name, gateway)| (name, bind(gateway, routes.iter().flatten(), &references)))
        .collect();

    let mut bound: BTreeMap<(&str, &str), Vec<Value>> = BTreeMap::new();
    for attachment in bindings.values().flat_map(|binding| &binding.attachments) {
        let condition = match &attachment.result {
            Ok(()) => condition(
                BOUND,
                true,
                "Bound",
                "successfully bound route",
                attachment.parent,
            ),
            Err(why) => condition(
                BOUND,
                false,
                "FailedToBind",
                &why.to_string(),
                attachment.parent,
            ),
        };
        let route = (
            text(attachment.route, "Kind"),
            text(attachment.route, "Name"),
        );
        bound.entry(route).or_default().push(condition);
    }

    for (entry, mut fields) in entries.iter_mut().zip(bodies) {
        let conditions = match bindings.get(&*entry.name.to_lowercase()) {
            Some(binding) if entry.kind == API => of_gateway(&entry.name, binding),
            _ => {
                let mut conditions = vec![accepted(&fields, &references)];
                let key = (&*entry.kind, &*entry.name);
                conditions.extend(bound.get(&key).into_iter().flatten().cloned());
                for parent in list(&fields, "Parents") {
                    if gateway_of(parent).is_none_or(|name| !bindings.contains_key(&*name)) {
                        let why = "gateway was not found";
                        conditions.push(condition(BOUND, false, "GatewayNotFound", why, parent));
                    }
                }
                conditions
            }
        };
        fields["Status"] = json!({"Conditions": conditions});
        Arc::make_mut(entry).json = fields.to_string();
    }
}

const ACCEPTED: &str = "Accepted";
const BOUND: &str = "Bound";

/// Resolves references from the stored config entries.
struct Stored<'a> {
    found: &'a dyn EntryLookup,
    protocols: RefCell<BTreeMap<String, Result<String, chain::Error>>>,
}

impl References for Stored<'_> {
    fn has_certificate(&self, kind: &'static str, name: &str) -> bool {
        self.found.find(kind, name).is_some()
    }

    fn protocol(&self, service: &str) -> Result<Option<String>, chain::Error> {
        let mut protocols = self.protocols.borrow_mut();
        let protocol = protocols.entry(service.to_owned()).or_insert_with(|| {
            // The protocol depends on neither the datacenter nor the trust domain.
            let request = ChainRequest {
                service: service.to_owned(),
                datacenter: "dc1".to_owned(),
                ..ChainRequest::default()
            };
            compile(&request, "consul", self.found).map(|chain| chain.protocol)
        });
        protocol.clone().map(Some)
    }
}

fn accepted(route: &Value, references: &dyn References) -> Value {
    match routes::accept(route, references) {
        Ok(()) => condition(ACCEPTED, true, ACCEPTED, "route is valid", &Value::Null),
        Err(why) => condition(
            ACCEPTED,
            false,
            why.reason(),
            &why.to_string(),
            &Value::Null,
        ),
    }
}

fn of_gateway(name: &str, binding: &Binding<'_>) -> Vec<Value> {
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
    let mut conditions = vec![condition(ACCEPTED, is_valid, reason, message, &Value::Null)];

    for listener in &binding.listeners {
        let section = text(listener.settings, "Name");
        let of = json!({"Kind": API, "Name": name, "SectionName": section});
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

fn condition(kind: &str, is_true: bool, reason: &str, message: &str, resource: &Value) -> Value {
    let resource = ["Kind", "Name", "SectionName"].map(|field| (field, text(resource, field)));
    json!({
        "Type": kind,
        "Status": if is_true { "True" } else { "False" },
        "Reason": reason,
        "Message": message,
        "Resource": Value::from_iter(resource),
    })
}
