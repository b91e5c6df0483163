//! Simulates Envoy's behavior on a delta ADS stream, without any I/O.
//!
//! The proxy subscribes to all clusters, and then to their endpoints and secrets. Once it has those, it subscribes to all
//! listeners, and then to their routes and secrets. It acknowledges every response, and reports its resource versions on a new
//! stream.

use std::collections::{BTreeMap, BTreeSet};

use agent_xds::Kind;
use agent_xds::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};

use super::catalog::{COMMON, UPSTREAMS};
use super::wire;

/// The configuration of a proxy. The arrays are indexed by [`Kind`].
#[derive(Default)]
pub(super) struct Proxy {
    resources: [BTreeMap<String, Resource>; 5],
    subscribed: [BTreeSet<String>; 5],
    wants_listeners: bool,
    /// Healthy endpoints of the common upstream.
    pub(super) healthy: usize,
}

struct Resource {
    version: String,
    references: Vec<(Kind, String)>,
}

impl Proxy {
    /// The first requests of a stream.
    pub(super) fn open(&self) -> Vec<DeltaDiscoveryRequest> {
        let kinds = [
            Kind::Cluster,
            Kind::Endpoints,
            Kind::Secret,
            Kind::Listener,
            Kind::Route,
        ];
        let started = kinds.into_iter().filter(|kind| match kind {
            Kind::Cluster => true,
            Kind::Listener => self.wants_listeners,
            _ => !self.subscribed[*kind as usize].is_empty(),
        });
        let first = |kind: Kind| DeltaDiscoveryRequest {
            resource_names_subscribe: self.subscribed[kind as usize].iter().cloned().collect(),
            initial_resource_versions: (self.of(kind).iter())
                .map(|(name, resource)| (name.clone(), resource.version.clone()))
                .collect(),
            ..request(kind)
        };
        started.map(first).collect()
    }

    /// Applies a response, and returns the requests that follow from it.
    pub(super) fn receive(
        &mut self,
        kind: Kind,
        response: DeltaDiscoveryResponse,
    ) -> Vec<DeltaDiscoveryRequest> {
        let resources = &mut self.resources[kind as usize];
        for name in &response.removed_resources {
            resources.remove(name);
        }
        for update in response.resources {
            let bytes = update.resource.unwrap_or_default().value;
            if kind == Kind::Endpoints && update.name.split('.').next() == Some(COMMON) {
                self.healthy = wire::healthy_endpoints(&bytes);
            }
            let version = update.version;
            let references = wire::references(kind, &update.name, &bytes);
            resources.insert(
                update.name,
                Resource {
                    version,
                    references,
                },
            );
        }

        let mut requests = Vec::new();
        if matches!(kind, Kind::Cluster | Kind::Listener) {
            let referred = [Kind::Secret, Kind::Endpoints, Kind::Route];
            requests.extend(referred.into_iter().filter_map(|kind| self.subscribe(kind)));
        }
        requests.push(DeltaDiscoveryRequest {
            response_nonce: response.nonce,
            ..request(kind)
        });
        if !self.wants_listeners && self.is_warm() {
            self.wants_listeners = true;
            requests.push(request(Kind::Listener));
        }
        requests
    }

    /// Returns whether the proxy could forward requests to all upstreams and to its application.
    pub(super) fn is_configured(&self) -> bool {
        self.of(Kind::Listener).len() > UPSTREAMS
            && self.of(Kind::Endpoints).len() >= UPSTREAMS
            && self.is_warm()
    }

    /// Returns whether the proxy has every resource that another resource refers to.
    fn is_warm(&self) -> bool {
        let mut all = self.subscribed.iter().zip(&self.resources);
        all.all(|(names, resources)| names.iter().all(|name| resources.contains_key(name)))
    }

    fn of(&self, kind: Kind) -> &BTreeMap<String, Resource> {
        &self.resources[kind as usize]
    }

    /// Returns the request that updates the subscription of this kind, if the references have changed.
    fn subscribe(&mut self, kind: Kind) -> Option<DeltaDiscoveryRequest> {
        let users = self
            .of(Kind::Cluster)
            .values()
            .chain(self.of(Kind::Listener).values());
        let references = users
            .flat_map(|user| &user.references)
            .filter(|(to, _)| *to == kind);
        let wanted: BTreeSet<&String> = references.map(|(_, name)| name).collect();
        if wanted.iter().copied().eq(&self.subscribed[kind as usize]) {
            return None;
        }
        let wanted = wanted.into_iter().cloned().collect();
        let old = std::mem::replace(&mut self.subscribed[kind as usize], wanted);
        let new = &self.subscribed[kind as usize];
        self.resources[kind as usize].retain(|name, _| new.contains(name));
        Some(DeltaDiscoveryRequest {
            resource_names_subscribe: new.difference(&old).cloned().collect(),
            resource_names_unsubscribe: old.difference(new).cloned().collect(),
            ..request(kind)
        })
    }
}

fn request(kind: Kind) -> DeltaDiscoveryRequest {
    DeltaDiscoveryRequest {
        type_url: kind.type_url().to_owned(),
        ..DeltaDiscoveryRequest::default()
    }
}
