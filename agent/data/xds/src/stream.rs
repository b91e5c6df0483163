//! The state machine of one delta ADS stream: which resources to send, and in which order.
//!
//! docs/internals/mesh.md lists the stream's guarantees to Envoy, and `stream/model.rs` checks them. At most one response of each
//! type is unacknowledged, so a slow proxy skips versions instead of queueing them.
//!
//! Known limits:
//! - If Envoy rejects a route while a draining filter chain keeps an old version, the listener runs the old version.
//! - If a stream ends while a changed cluster warms, and the next stream does not know the endpoints, Envoy uses its cached
//!   endpoints after 15 s. A cluster that had host names then has no endpoints.
//! - Envoy reports no version for the resources that it applied from a rejected response. If the stream ends at that moment,
//!   the next stream cannot remove them.

mod subscription;

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::discovery::{self, Any, DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use crate::encode::{Kind, Resource};
use subscription::{Backlog, Batch, Slot, Subscription};

/// Maximum number of names per type that a proxy may subscribe to or report, beyond those in its configuration.
const OTHER_NAMES_MAX: usize = 100_000;
const OTHER_NAMES_BYTES_MAX: usize = 16 << 20;

/// The desired and the delivered resources of one proxy.
#[derive(Default)]
pub struct Stream {
    /// One subscription per resource type, indexed by [`Kind`].
    types: [Subscription; 5],
    /// Whether the proxy's resources have been built yet. Until then, the proxy keeps the resources from an earlier stream.
    is_configured: bool,
    /// Whether the proxy has initialised its first clusters.
    is_running: bool,
    /// Whether the proxy has replied to any response.
    has_replied: bool,
    responses: u64,
    /// Counts the changes of the wanted resources.
    generation: u64,
}

/// A resource that a proxy has rejected.
#[derive(Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The type of the resource.
    pub kind: Kind,
    /// The name of the resource; empty if a removal was refused.
    pub name: Arc<str>,
    /// Envoy's explanation.
    pub message: String,
    /// Whether a simpler version is sent instead. Otherwise the proxy keeps the version that it has.
    pub has_fallback: bool,
}

/// A proxy has requested more unknown resources than any valid configuration could have.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the proxy asks for more than {OTHER_NAMES_MAX} unknown resources of one type, or 16 MiB of their names"
)]
pub struct TooManyNames;

impl Stream {
    /// Replaces all resources that the proxy should have.
    pub fn configure(&mut self, resources: impl IntoIterator<Item = Arc<Resource>>) {
        let mut resources: BTreeMap<_, _> = (resources.into_iter())
            .map(|resource| ((resource.kind, resource.name.clone()), resource))
            .collect();
        self.generation += 1;
        let generation = self.generation;
        let may_subscribe = self.of(Kind::Cluster).is_answered && !self.is_running
            || self.of(Kind::Cluster).is_in_flight()
            || self.of(Kind::Listener).is_in_flight();

        for (kind, subscription) in Kind::ALL.into_iter().zip(&mut self.types) {
            let is_awaited = matches!(kind, Kind::Endpoints | Kind::Secret);
            subscription.slots_mut().retain(|name, slot| {
                match resources.remove(&(kind, name.clone())) {
                    Some(resource) => slot.want(resource, generation),
                    // A cluster or listener of the previous configuration may still need this resource to finish warming.
                    None if is_awaited && (slot.is_subscribed || may_subscribe) => {}
                    None => slot.unwant(generation),
                }
                slot.is_in_use()
            });
        }
        resources.into_values().for_each(|new| self.want(new));
        self.is_configured = true;
    }

    /// Replaces one resource.
    pub fn update(&mut self, resource: Arc<Resource>) {
        self.generation += 1;
        self.want(resource);
    }

    /// Resends rejected clusters and listeners that no fallback has replaced. The cause of the rejection, such as a busy port or
    /// a missing file, may be gone. For secrets the rule is reversed: they are only resent if a fallback has replaced them.
    pub fn retry_rejected(&mut self) {
        self.types[Kind::Secret as usize].retry_replaced();
        self.types[Kind::Cluster as usize].retry();
        self.types[Kind::Listener as usize].retry();
    }

    /// Whether the proxy has replied to the current version of everything.
    pub fn is_acknowledged(&self) -> bool {
        self.is_configured && self.is_running && self.types.iter().all(Subscription::is_idle)
    }

    /// Whether the proxy has rejected the current version of a resource.
    pub fn has_rejection(&self) -> bool {
        self.types.iter().any(Subscription::has_rejection)
    }

    /// Whether the proxy has rejected the current version of this resource.
    pub fn is_rejected(&self, kind: Kind, name: &str) -> bool {
        self.of(kind).is_rejected(name)
    }

    /// Handles a request of the proxy. Types that this control plane does not have get no response.
    ///
    /// # Errors
    /// See [`TooManyNames`]. The stream must end.
    pub fn receive(
        &mut self,
        request: &DeltaDiscoveryRequest,
    ) -> Result<Option<Rejection>, TooManyNames> {
        let Some(kind) = Kind::of(&request.type_url) else {
            return Ok(None);
        };
        let rejection = self.types[kind as usize].receive(kind, request);
        let is_reply = !request.response_nonce.is_empty();
        self.has_replied |= is_reply;
        // The proxy is running once its clusters are initialised, which it shows by requesting listeners. If its bootstrap has no
        // LDS, infer this from its other replies.
        self.is_running = self.is_running
            || kind == Kind::Listener
            || is_reply && kind != Kind::Cluster && self.has_endpoints_and_secrets();

        if request.resource_names_subscribe.is_empty()
            && request.initial_resource_versions.is_empty()
        {
            return Ok(rejection);
        }
        let others = self.of(kind).slots().iter();
        let others = others.filter(|(_, slot)| slot.wanted.is_none());
        let bytes: usize = others.clone().map(|(name, _)| name.len()).sum();
        if bytes > OTHER_NAMES_BYTES_MAX || others.count() > OTHER_NAMES_MAX {
            return Err(TooManyNames);
        }
        Ok(rejection)
    }

    /// The next response to send, if the proxy is ready for one.
    pub fn next_response(&mut self) -> Option<DeltaDiscoveryResponse> {
        if !self.is_configured {
            return None;
        }
        self.types.iter_mut().for_each(Subscription::settle);
        Kind::ALL.into_iter().find_map(|kind| self.respond(kind))
    }

    fn want(&mut self, resource: Arc<Resource>) {
        let slots = self.types[resource.kind as usize].slots_mut();
        let slot = slots.entry(resource.name.clone()).or_default();
        slot.want(resource, self.generation);
    }

    fn of(&self, kind: Kind) -> &Subscription {
        &self.types[kind as usize]
    }

    fn has_endpoints_and_secrets(&self) -> bool {
        let endpoints = self.of(Kind::Endpoints);
        let secrets = self.of(Kind::Secret);
        let is_done = |of: &Subscription| of.is_idle() && of.unwanted().next().is_none();
        endpoints.is_started && is_done(endpoints) && is_done(secrets)
    }

    /// The unacknowledged changes to the relevant clusters. Envoy acknowledges a cluster when it is warm.
    fn cluster_backlog(&self, is_relevant: impl Fn(&Resource) -> bool) -> Backlog {
        let clusters = self.of(Kind::Cluster);
        if !clusters.is_started || self.lacks_endpoints() {
            return Backlog::EVERYTHING;
        }
        clusters.backlog(is_relevant)
    }

    /// Whether the endpoints of any cluster have become known but have never been sent. Such a cluster has finished
    /// warming without them, so its acknowledgement does not show that it is usable.
    fn lacks_endpoints(&self) -> bool {
        let mut unsent = self.of(Kind::Endpoints).unsent();
        unsent.any(|(slot, _)| !slot.is_sent())
    }

    /// Whether it is safe to remove clusters, because nothing in the proxy can still refer to them. That is the case if the proxy
    /// runs the current listeners and routes, and has rejected no cluster.
    fn are_references_current(&self) -> bool {
        let listeners = self.of(Kind::Listener);
        let parts = [Kind::Listener, Kind::Route, Kind::Secret];
        let mut parts = parts.into_iter().map(|kind| self.of(kind));
        listeners.is_started
            && listeners.unwanted().next().is_none()
            && !self.of(Kind::Cluster).keeps_old_version()
            && parts.all(|part| self.is_known(part) && part.is_applied())
    }

    /// Whether the proxy's subscriptions of a type are known. On a new stream, the first request of a type may still be in
    /// flight. Once the proxy has replied to any response, all first requests have arrived.
    fn is_known(&self, subscription: &Subscription) -> bool {
        subscription.is_started || subscription.slots().is_empty() || self.has_replied
    }

    /// Whether a new listener could start with a stale route. A draining filter chain stays subscribed to its route, so a new
    /// listener with the same route name uses the old content instead of waiting for new content.
    fn may_have_stale_route(&self) -> bool {
        let routes = self.of(Kind::Route);
        !self.is_known(routes) || routes.unsent().any(|(slot, _)| slot.is_stale)
    }

    fn respond(&mut self, kind: Kind) -> Option<DeltaDiscoveryResponse> {
        let subscription = self.of(kind);
        if !subscription.is_started || subscription.is_in_flight() {
            return None;
        }
        let mut unsent: Vec<_> = subscription.unsent().collect();
        let mut removed: Vec<_> = subscription.unwanted().cloned().collect();
        let mut is_due = subscription.awaits_first_response();
        if !is_due && unsent.is_empty() && removed.is_empty() {
            return None;
        }

        match kind {
            // Envoy never finishes starting if a cluster that it is initialising is replaced by a cluster of another type.
            Kind::Cluster if !self.is_running && subscription.is_answered => return None,
            Kind::Cluster => {
                let backlog = self.cluster_backlog(|_| true);
                let is_unused = self.are_references_current();
                removed.retain(|name| is_unused && backlog.follows(&subscription.slots()[name]));
                // An aggregate cluster does not warm, so hold it back until its members have endpoints.
                let members = self.cluster_backlog(|cluster| !cluster.is_aggregate);
                if self.is_running {
                    unsent.retain(|(slot, cluster)| !cluster.is_aggregate || members.admits(slot));
                }
            }
            Kind::Listener | Kind::Route => {
                let backlog = self.cluster_backlog(|_| true);
                let is_needed = |slot: &Slot| slot.is_sent() || kind == Kind::Route;
                unsent.retain(|(slot, resource)| {
                    backlog.admits(slot) || resource.has_intentions && is_needed(slot)
                });
                removed.retain(|name| backlog.follows(&subscription.slots()[name]));
                is_due &= backlog.is_empty() && !self.of(Kind::Cluster).awaits_first_response();
                if kind == Kind::Listener && !unsent.is_empty() && self.may_have_stale_route() {
                    unsent.retain(|(slot, listener)| listener.has_intentions && is_needed(slot));
                    // If nothing has been sent yet, send an empty response. The proxy's reply shows that its route subscriptions
                    // are known.
                    is_due = self.responses == 0 && !self.is_known(self.of(Kind::Route));
                }
            }
            Kind::Endpoints | Kind::Secret => {}
        }

        // While Envoy holds a bad secret, it rejects the listener's other secrets too. So replace the bad secret before sending
        // any other.
        let is_doubtful = |resource: &Resource| kind == Kind::Secret && resource.fallback.is_some();
        let alone = (unsent.iter().find(|(slot, _)| slot.is_replaced())).or_else(|| {
            unsent
                .iter()
                .find(|(slot, resource)| slot.is_troubled() || is_doubtful(resource))
        });
        if let Some(alone) = alone {
            // Send removals before the retried resource, because a listener may have been rejected only because an old listener
            // still holds its address.
            unsent = removed.is_empty().then_some(*alone).into_iter().collect();
        }
        let resources: Vec<_> = unsent
            .into_iter()
            .map(|(_, resource)| resource.clone())
            .collect();
        (is_due || !resources.is_empty() || !removed.is_empty())
            .then(|| self.send(kind, resources, removed))
    }

    fn send(
        &mut self,
        kind: Kind,
        resources: Vec<Arc<Resource>>,
        removed: Vec<Arc<str>>,
    ) -> DeltaDiscoveryResponse {
        self.responses += 1;
        let response = DeltaDiscoveryResponse {
            resources: resources
                .iter()
                .map(|resource| on_the_wire(resource))
                .collect(),
            type_url: kind.type_url().to_owned(),
            nonce: self.responses.to_string(),
            removed_resources: removed.iter().map(|name| name.to_string()).collect(),
        };

        // Envoy rebuilds a changed cluster or listener, which then waits for its endpoints or routes, so these must be resent.
        let [_, _, endpoints, _, routes] = &mut self.types;
        match kind {
            Kind::Cluster => resources.iter().for_each(|cluster| {
                endpoints
                    .slots_mut()
                    .get_mut(&cluster.name)
                    .map(Slot::outdate);
            }),
            Kind::Listener if !resources.is_empty() => {
                routes.slots_mut().values_mut().for_each(Slot::outdate);
            }
            _ => {}
        }
        self.types[kind as usize].send(Batch {
            nonce: self.responses,
            resources,
            removed,
        });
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
