//! A model of Envoy: its subscriptions, how clusters and listeners warm, and when it acknowledges.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, ErrorDetail};
use crate::encode::Kind::{self, Cluster, Endpoints, Listener, Route, Secret};

/// The parts of a resource's content that the model needs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Body {
    pub(super) revision: u8,
    pub(super) flaw: Option<Flaw>,
    /// How a cluster finds its endpoints; `None` for aggregate clusters and other resources.
    pub(super) discovery: Option<Discovery>,
    /// The clusters that a listener, a route or an aggregate cluster forwards to.
    pub(super) clusters: Vec<String>,
    pub(super) route: Option<String>,
    pub(super) secret: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Flaw {
    /// The resource fails validation, so Envoy applies nothing from its response.
    Invalid,
    /// The resource cannot be used, like a listener whose port is taken. Envoy applies the rest of its response.
    Unusable,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Discovery {
    Eds,
    Dns,
}

/// A cluster or listener.
#[derive(Debug, Clone)]
pub(super) struct Instance {
    pub(super) body: Body,
    /// Whether the cluster is waiting for EDS or DNS.
    is_resolving: bool,
    pub(super) endpoints: Option<Body>,
}

#[derive(Debug, Default)]
pub(super) struct Envoy {
    pub(super) active: BTreeMap<(Kind, String), Instance>,
    pub(super) warming: BTreeMap<(Kind, String), Instance>,
    /// The endpoints, routes and secrets that Envoy has received. `None` if Envoy stopped waiting without getting content.
    pub(super) received: BTreeMap<(Kind, String), Option<Body>>,
    /// The subscribed names that have had no response yet.
    pub(super) unanswered: BTreeSet<(Kind, String)>,
    pub(super) requests: VecDeque<DeltaDiscoveryRequest>,
    /// Whether the initial clusters are initialised.
    pub(super) is_running: bool,
    /// Whether Envoy has applied part of a rejected response. It cannot report those resources to the next stream.
    pub(super) has_unreported: bool,
    /// The routes of draining filter chains. They stay subscribed, so a new listener becomes warm with their old content.
    draining: BTreeSet<String>,
    has_clusters: bool,
    subscribed: BTreeSet<(Kind, String)>,
    /// The resource versions from accepted responses.
    versions: BTreeMap<(Kind, String), String>,
    /// The types that Envoy has sent a request for on this stream.
    started: BTreeSet<Kind>,
    replies: Vec<(Kind, DeltaDiscoveryRequest)>,
}

impl Envoy {
    /// Starts a new stream.
    pub(super) fn connect(&mut self) {
        self.requests.clear();
        self.replies.clear();
        self.started.clear();
        self.settle();
    }

    pub(super) fn receive(&mut self, response: DeltaDiscoveryResponse) {
        let kind = Kind::of(&response.type_url).unwrap();
        let resources = response.resources.into_iter().map(|resource| {
            let body: Body = serde_json::from_slice(&resource.resource.unwrap().value).unwrap();
            ((kind, resource.name), resource.version, body)
        });
        let is_wildcard = matches!(kind, Cluster | Listener);
        let resources = resources.filter(|(key, ..)| is_wildcard || self.subscribed.contains(key));
        let resources: Vec<_> = resources.collect();
        let flaws: Vec<Flaw> = resources
            .iter()
            .filter_map(|(_, _, body)| body.flaw)
            .collect();

        let is_applied = !flaws.contains(&Flaw::Invalid);
        if is_applied {
            for name in response.removed_resources {
                self.remove((kind, name), flaws.is_empty());
            }
        }
        for (key, version, body) in resources {
            self.unanswered.remove(&key);
            if flaws.is_empty() {
                self.versions.insert(key.clone(), version);
            }
            if is_applied && body.flaw.is_none() {
                self.has_unreported |= !flaws.is_empty();
                self.apply(key, body);
            }
        }

        self.has_clusters |= kind == Cluster;
        let reply = DeltaDiscoveryRequest {
            type_url: response.type_url,
            response_nonce: response.nonce,
            error_detail: flaws.first().map(|_| ErrorDetail::default()),
            ..DeltaDiscoveryRequest::default()
        };
        self.replies.push((kind, reply));
        self.settle();
    }

    /// Completes all pending DNS lookups.
    pub(super) fn resolve(&mut self) {
        for cluster in self.warming.values_mut() {
            if cluster.is_resolving && cluster.body.discovery == Some(Discovery::Dns) {
                cluster.is_resolving = false;
                cluster.endpoints = Some(Body::default());
            }
        }
        self.settle();
    }

    /// Removes the filter chains that drain.
    pub(super) fn end_drains(&mut self) {
        self.draining.clear();
        self.settle();
    }

    /// Simulates the fetch timeout: a replaced cluster that got no response continues with its predecessor's endpoints.
    pub(super) fn time_out(&mut self) {
        for ((_, name), cluster) in &mut self.warming {
            if let Some(Some(cached)) = self.received.get(&(Endpoints, name.clone()))
                && cluster.is_resolving
            {
                cluster.is_resolving = false;
                cluster.endpoints = Some(cached.clone());
            }
        }
        self.settle();
    }

    fn apply(&mut self, key: (Kind, String), body: Body) {
        if !matches!(key.0, Cluster | Listener) {
            self.give_endpoints(&key, Some(&body));
            self.received.insert(key, Some(body));
            return;
        }
        let newest = self.warming.get(&key).or(self.active.get(&key));
        if newest.is_some_and(|old| old.body == body) {
            return;
        }
        let is_initialising = !self.is_running && self.warming.contains_key(&key);
        assert!(!is_initialising, "{key:?} was replaced during the start");
        let instance = Instance {
            is_resolving: body.discovery.is_some(),
            endpoints: None,
            body,
        };
        self.warming.insert(key, instance);
    }

    fn remove(&mut self, key: (Kind, String), is_accepted: bool) {
        let old = self.active.remove(&key);
        self.draining.extend(old.and_then(|old| old.body.route));
        self.warming.remove(&key);
        self.unanswered.remove(&key);
        if is_accepted {
            self.versions.remove(&key);
        }
        // Removing endpoints or a secret ends Envoy's wait for them, and Envoy keeps the content that it already has. Removing a
        // route does not end the wait.
        if matches!(key.0, Endpoints | Secret) {
            self.give_endpoints(&key, None);
            self.received.entry(key).or_default();
        }
    }

    fn give_endpoints(&mut self, (kind, name): &(Kind, String), endpoints: Option<&Body>) {
        let key = (Cluster, name.clone());
        let clusters = [self.active.get_mut(&key), self.warming.get_mut(&key)];
        for cluster in clusters.into_iter().flatten() {
            if *kind == Endpoints && cluster.body.discovery == Some(Discovery::Eds) {
                cluster.is_resolving = false;
                cluster.endpoints = endpoints.cloned().or(cluster.endpoints.take());
            }
        }
    }

    /// Activates the warm clusters and listeners, and sends the resulting requests.
    fn settle(&mut self) {
        let has = |kind: Kind, name: &Option<String>| {
            let mut names = name.iter();
            names.all(|name| self.received.contains_key(&(kind, name.clone())))
        };
        let warm = self.warming.extract_if(.., |_, instance| {
            !instance.is_resolving
                && has(Route, &instance.body.route)
                && has(Secret, &instance.body.secret)
        });
        for (key, instance) in warm {
            let old = self.active.insert(key, instance);
            self.draining.extend(old.and_then(|old| old.body.route));
        }
        let is_warming = self.warming.keys().any(|(kind, _)| *kind == Cluster);
        // Envoy pauses its cluster requests while a cluster warms, except during startup.
        let is_paused = is_warming && self.is_running;
        self.is_running |= self.has_clusters && !is_warming;

        let needed = self.needed();
        for kind in [Cluster, Endpoints, Secret, Listener, Route] {
            if !(kind == Cluster && is_paused || kind == Listener && !self.is_running) {
                self.subscribe(kind, &needed);
            }
        }

        let is_kept =
            |key: &(Kind, String)| matches!(key.0, Cluster | Listener) || needed.contains(key);
        self.received.retain(|key, _| is_kept(key));
        self.versions.retain(|key, _| is_kept(key));
        self.unanswered.retain(is_kept);
        self.unanswered
            .extend(needed.difference(&self.subscribed).cloned());
        self.subscribed = needed;
        let due = (self.replies).extract_if(.., |(kind, _)| !(*kind == Cluster && is_paused));
        self.requests.extend(due.map(|(_, reply)| reply));
    }

    /// The endpoints, routes and secrets that Envoy's clusters and listeners refer to.
    fn needed(&self) -> BTreeSet<(Kind, String)> {
        // During startup, EDS clusters wait until all other clusters are initialised.
        let is_first = |instance: &Instance| instance.body.discovery == Some(Discovery::Dns);
        let asks_for_endpoints = self.is_running || !self.warming.values().any(is_first);
        let mut needed =
            BTreeSet::from_iter(self.draining.iter().map(|name| (Route, name.clone())));
        for ((_, name), instance) in self.active.iter().chain(&self.warming) {
            if instance.body.discovery == Some(Discovery::Eds) && asks_for_endpoints {
                needed.insert((Endpoints, name.clone()));
            }
            if !instance.is_resolving {
                needed.extend(instance.body.route.clone().map(|name| (Route, name)));
                needed.extend(instance.body.secret.clone().map(|name| (Secret, name)));
            }
        }
        needed
    }

    fn subscribe(&mut self, kind: Kind, needed: &BTreeSet<(Kind, String)>) {
        let names = |keys: &mut dyn Iterator<Item = &(Kind, String)>| -> Vec<String> {
            (keys.filter(|key| key.0 == kind).map(|key| key.1.clone())).collect()
        };
        let mut request = DeltaDiscoveryRequest {
            type_url: kind.type_url().to_owned(),
            ..DeltaDiscoveryRequest::default()
        };
        let is_first = !self.started.contains(&kind);
        if is_first {
            request.resource_names_subscribe = names(&mut needed.iter());
            let versions = self.versions.iter().filter(|(key, _)| key.0 == kind);
            let versions = versions.map(|(key, version)| (key.1.clone(), version.clone()));
            request.initial_resource_versions = versions.collect();
        } else {
            request.resource_names_subscribe = names(&mut needed.difference(&self.subscribed));
            request.resource_names_unsubscribe = names(&mut self.subscribed.difference(needed));
        }
        if is_first && matches!(kind, Cluster | Listener)
            || !request.resource_names_subscribe.is_empty()
            || !request.resource_names_unsubscribe.is_empty()
        {
            self.started.insert(kind);
            self.requests.push_back(request);
        }
    }
}
