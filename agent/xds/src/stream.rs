//! The state machine of one delta ADS stream: which resources to send, and in which order.
//!
//! Nothing refers to what Envoy does not have yet: listeners and routes wait until it has acknowledged their clusters, which
//! it does once those have their endpoints. Clusters are removed last. One response of each type is unacknowledged at most,
//! so a slow proxy skips versions instead of queueing them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::discovery::{self, Any, DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use crate::encode::{Kind, Resource};

#[cfg(test)]
mod tests;

/// Most names of one type that a proxy may subscribe to or report, beyond those that it is configured with.
const OTHER_NAMES_MAX: usize = 100_000;
const OTHER_NAMES_BYTES_MAX: usize = 16 << 20;

/// The version of a resource that a proxy has, but that must be sent again.
const OUTDATED: u128 = 0;

/// What a proxy should have, and what it has.
#[derive(Default)]
pub struct Stream {
    /// By [`Kind`].
    types: [Subscription; 5],
    /// Whether the resources are known. Until then a proxy keeps those of an earlier stream.
    is_configured: bool,
    responses: u64,
}

/// Resources that a proxy has refused.
#[derive(Debug, PartialEq, Eq)]
pub struct Rejection {
    /// Their type.
    pub kind: Kind,
    /// The name of the resource; empty if a removal was refused.
    pub name: Arc<str>,
    /// Envoy's explanation.
    pub message: String,
    /// Whether a simpler version is sent instead. Otherwise the proxy keeps the version that it has.
    pub has_fallback: bool,
}

/// A proxy has named more resources than any configuration has.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the proxy asks for more than {OTHER_NAMES_MAX} unknown resources of one type, or 16 MiB of their names"
)]
pub struct TooManyNames;

#[derive(Default)]
struct Subscription {
    is_started: bool,
    is_wildcard: bool,
    /// Whether there was a response. A proxy does not start without one, even if it is empty.
    is_answered: bool,
    slots: BTreeMap<Arc<str>, Slot>,
    /// The nonce and the resources of the response that the proxy has not replied to.
    in_flight: Option<(u64, Vec<Arc<Resource>>)>,
}

#[derive(Default)]
struct Slot {
    wanted: Option<Arc<Resource>>,
    /// The version that was sent last, or that the proxy has from an earlier stream.
    sent: Option<u128>,
    is_subscribed: bool,
    trouble: Option<Trouble>,
}

/// What became of the wanted version of a resource.
#[derive(Clone, Copy, PartialEq)]
enum Trouble {
    /// It was in a response that was rejected as a whole. It is sent by itself, so that one bad resource holds up no other.
    Suspected,
    Rejected,
}

impl Slot {
    fn want(&mut self, resource: Arc<Resource>) {
        if (self.wanted.as_ref()).is_none_or(|old| old.version != resource.version) {
            self.trouble = None;
        }
        self.wanted = Some(resource);
    }

    /// The version that the proxy should get, unless it has it.
    fn unsent(&self) -> Option<&Arc<Resource>> {
        let wanted = self.wanted.as_ref()?;
        let wanted = match self.trouble {
            Some(Trouble::Rejected) => wanted.fallback.as_ref()?,
            _ => wanted,
        };
        let has_it = |sent: u128| sent == wanted.version || wanted.is_placeholder;
        (!self.sent.is_some_and(has_it)).then_some(wanted)
    }

    fn outdate(&mut self) {
        self.sent = self.sent.and(Some(OUTDATED));
    }

    fn is_in_use(&self) -> bool {
        self.wanted.is_some() || self.sent.is_some() || self.is_subscribed
    }
}

impl Subscription {
    fn unsent(&self) -> impl Iterator<Item = (&Slot, &Arc<Resource>)> {
        let slots = self.slots.values();
        let slots = slots.filter(|slot| self.is_wildcard || slot.is_subscribed);
        slots.filter_map(|slot| Some((slot, slot.unsent()?)))
    }

    /// Whether the proxy has replied to everything that it has subscribed to.
    fn is_settled(&self) -> bool {
        self.is_started && self.in_flight.is_none() && self.unsent().next().is_none()
    }

    /// Whether the proxy runs the wanted version of each resource, or its fallback.
    fn is_applied(&self) -> bool {
        let is_applied = |slot: &Slot| match (&slot.wanted, slot.trouble) {
            (Some(wanted), Some(Trouble::Rejected)) if wanted.fallback.is_none() => false,
            _ => slot.unsent().is_none(),
        };
        self.in_flight.is_none() && self.slots.values().all(is_applied)
    }

    fn slot(&mut self, name: &str) -> &mut Slot {
        self.slots.entry(name.into()).or_default()
    }

    fn reject(&mut self, kind: Kind, sent: &[Arc<Resource>], message: String) -> Option<Rejection> {
        let mut has_fallback = false;
        for resource in sent {
            let slot = self.slots.get_mut(&resource.name);
            let is_wanted = |slot: &&mut Slot| {
                (slot.wanted.as_ref()).is_some_and(|wanted| wanted.version == resource.version)
            };
            let Some(slot) = slot.filter(is_wanted) else {
                continue;
            };
            slot.outdate();
            has_fallback = resource.fallback.is_some();
            slot.trouble = Some(match sent {
                [_] => Trouble::Rejected,
                _ => Trouble::Suspected,
            });
        }
        (sent.len() < 2).then(|| Rejection {
            kind,
            name: sent.first().map(|one| one.name.clone()).unwrap_or_default(),
            message,
            has_fallback,
        })
    }
}

impl Stream {
    /// Replaces all resources that the proxy should have.
    pub fn configure(&mut self, resources: impl IntoIterator<Item = Arc<Resource>>) {
        let mut resources: BTreeMap<_, _> = (resources.into_iter())
            .map(|resource| ((resource.kind, resource.name.clone()), resource))
            .collect();
        for (kind, subscription) in Kind::ALL.into_iter().zip(&mut self.types) {
            subscription.slots.retain(|name, slot| {
                match resources.remove(&(kind, name.clone())) {
                    Some(resource) => slot.want(resource),
                    None => slot.wanted = None,
                }
                slot.is_in_use()
            });
        }
        resources.into_values().for_each(|new| self.update(new));
        self.is_configured = true;
    }

    /// Replaces one resource.
    pub fn update(&mut self, resource: Arc<Resource>) {
        let slots = &mut self.types[resource.kind as usize].slots;
        let slot = slots.entry(resource.name.clone()).or_default();
        slot.want(resource);
    }

    /// Sends rejected listeners again, unless a fallback has replaced them.
    pub fn retry_listeners(&mut self) {
        for slot in self.types[Kind::Listener as usize].slots.values_mut() {
            if slot.trouble == Some(Trouble::Rejected) && slot.sent == Some(OUTDATED) {
                slot.trouble = Some(Trouble::Suspected);
            }
        }
    }

    /// Handles a request of the proxy. Types that this control plane does not have get no response.
    ///
    /// # Errors
    /// See [`TooManyNames`]. The stream must end.
    pub fn receive(
        &mut self,
        request: DeltaDiscoveryRequest,
    ) -> Result<Option<Rejection>, TooManyNames> {
        let Some(kind) = Kind::of(&request.type_url) else {
            return Ok(None);
        };
        let subscription = &mut self.types[kind as usize];
        let nonce = request.response_nonce.parse().ok();
        let replied = (subscription.in_flight).take_if(|(sent, _)| Some(*sent) == nonce);
        let rejection = (replied.zip(request.error_detail))
            .and_then(|((_, sent), error)| subscription.reject(kind, &sent, error.message));

        for name in &request.resource_names_unsubscribe {
            let slot = subscription.slot(name);
            (slot.is_subscribed, slot.sent) = (false, None);
            if !slot.is_in_use() {
                subscription.slots.remove(name.as_str());
            }
        }
        for name in &request.resource_names_subscribe {
            let slot = subscription.slot(name);
            (slot.is_subscribed, slot.sent) = (true, None);
        }
        let names = &request.resource_names_subscribe;
        let is_first = !std::mem::replace(&mut subscription.is_started, true);
        if matches!(kind, Kind::Cluster | Kind::Listener) {
            subscription.is_wildcard |= is_first && names.is_empty();
            subscription.is_wildcard |= names.iter().any(|name| name == "*");
        }
        if is_first {
            for (name, version) in &request.initial_resource_versions {
                subscription.slot(name).sent = Some(match kind {
                    // The proxy may have a cluster that waits for them.
                    Kind::Endpoints => OUTDATED,
                    _ => u128::from_str_radix(version, 16).unwrap_or(OUTDATED),
                });
            }
        }
        if names.is_empty() && request.initial_resource_versions.is_empty() {
            return Ok(rejection);
        }
        let others = subscription.slots.iter();
        let others = others.filter(|(_, slot)| slot.wanted.is_none());
        let bytes: usize = others.clone().map(|(name, _)| name.len()).sum();
        match bytes > OTHER_NAMES_BYTES_MAX || others.count() > OTHER_NAMES_MAX {
            true => Err(TooManyNames),
            false => Ok(rejection),
        }
    }

    /// The next response to send, if the proxy is ready for one.
    pub fn next_response(&mut self) -> Option<DeltaDiscoveryResponse> {
        if !self.is_configured {
            return None;
        }
        Kind::ALL.into_iter().find_map(|kind| self.respond(kind))
    }

    fn of(&self, kind: Kind) -> &Subscription {
        &self.types[kind as usize]
    }

    fn respond(&mut self, kind: Kind) -> Option<DeltaDiscoveryResponse> {
        let subscription = self.of(kind);
        if !subscription.is_started || subscription.in_flight.is_some() {
            return None;
        }
        let mut unsent: Vec<_> = subscription.unsent().collect();
        let mut removed = self.removals(kind);
        let mut is_due = subscription.is_wildcard && !subscription.is_answered;
        if !is_due && unsent.is_empty() && removed.is_empty() {
            return None;
        }
        if matches!(kind, Kind::Listener | Kind::Route) && !self.of(Kind::Cluster).is_settled() {
            unsent.retain(|(slot, resource)| resource.has_intentions && slot.sent.is_some());
            removed.clear();
            is_due = false;
        }
        if let Some(alone) = unsent.iter().find(|(slot, _)| slot.trouble.is_some()) {
            unsent = vec![*alone];
            removed.clear();
        }
        let resources: Vec<_> = unsent.into_iter().map(|(_, one)| one.clone()).collect();
        (is_due || !resources.is_empty() || !removed.is_empty())
            .then(|| self.send(kind, resources, &removed))
    }

    /// The resources to remove now. Of the other types, Envoy unsubscribes from what it no longer uses.
    fn removals(&self, kind: Kind) -> Vec<Arc<str>> {
        if !matches!(kind, Kind::Cluster | Kind::Listener) {
            return Vec::new();
        }
        let mut unwanted = self.unwanted(kind);
        let is_unused = || {
            let users = [Kind::Listener, Kind::Route];
            self.of(Kind::Cluster).is_settled()
                && self.of(Kind::Listener).is_started
                && self.unwanted(Kind::Listener).is_empty()
                && users.iter().all(|kind| self.of(*kind).is_applied())
        };
        if kind == Kind::Cluster && !unwanted.is_empty() && !is_unused() {
            unwanted.clear();
        }
        unwanted
    }

    fn unwanted(&self, kind: Kind) -> Vec<Arc<str>> {
        let slots = self.of(kind).slots.iter();
        let unwanted = slots.filter(|(_, slot)| slot.wanted.is_none() && slot.sent.is_some());
        unwanted.map(|(name, _)| name.clone()).collect()
    }

    fn send(
        &mut self,
        kind: Kind,
        resources: Vec<Arc<Resource>>,
        removed: &[Arc<str>],
    ) -> DeltaDiscoveryResponse {
        self.responses += 1;
        let response = DeltaDiscoveryResponse {
            resources: resources.iter().map(|one| on_the_wire(one)).collect(),
            type_url: kind.type_url().to_owned(),
            nonce: self.responses.to_string(),
            removed_resources: removed.iter().map(|name| name.to_string()).collect(),
        };
        // Envoy builds a changed cluster or listener anew, and lets it wait for its endpoints or routes.
        let [_, _, endpoints, _, routes] = &mut self.types;
        match kind {
            Kind::Cluster => resources.iter().for_each(|cluster| {
                endpoints.slots.get_mut(&cluster.name).map(Slot::outdate);
            }),
            Kind::Listener if !resources.is_empty() => {
                routes.slots.values_mut().for_each(Slot::outdate);
            }
            _ => {}
        }
        let subscription = &mut self.types[kind as usize];
        for resource in &resources {
            subscription.slot(&resource.name).sent = Some(resource.version);
        }
        for name in removed {
            subscription.slot(name).sent = None;
        }
        if !removed.is_empty() {
            subscription.slots.retain(|_, slot| slot.is_in_use());
        }
        subscription.is_answered = true;
        subscription.in_flight = Some((self.responses, resources));
        response
    }
}

fn on_the_wire(resource: &Resource) -> discovery::Resource {
    discovery::Resource {
        version: format!("{:032x}", resource.version),
        resource: Some(Any {
            type_url: resource.kind.type_url().to_owned(),
            value: resource.bytes.clone(),
        }),
        name: resource.name.to_string(),
    }
}
