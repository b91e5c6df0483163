//! Checks the stream's guarantees against a model of Envoy, while changes, messages and faults interleave at random.

mod envoy;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use proptest::prelude::*;
use proptest::{array, collection, option};

use super::Stream;
use crate::discovery::DeltaDiscoveryResponse;
use crate::encode::Kind::{self, Cluster, Endpoints, Listener, Route, Secret};
use crate::encode::Resource;
use envoy::{Body, Discovery, Envoy, Flaw, Instance};

/// More messages than any configuration of this test needs.
const MESSAGES_MAX: usize = 500;

/// A listener and the service that it forwards to.
#[derive(Debug, Clone)]
struct Upstream {
    service: usize,
    is_http: bool,
    revision: u8,
    certificate: Option<u8>,
    /// The flaws of the listener and of its route, in this order.
    flaws: [Option<Flaw>; 2],
}

/// The clusters of a service: one, or with failover an aggregate and its members.
#[derive(Debug, Clone)]
struct Service {
    targets: Vec<Discovery>,
    revision: u8,
    instances: u8,
    flaw: Option<Flaw>,
}

#[derive(Debug, Clone)]
struct Mesh {
    upstreams: [Option<Upstream>; 2],
    services: [Service; 2],
}

#[derive(Debug, Clone)]
enum Event {
    SetUpstream(usize, Option<Upstream>),
    SetService(usize, Service),
    /// The next response reaches Envoy.
    Response,
    /// The next request reaches the stream.
    Request,
    Resolve,
    EndDrains,
    /// All pending messages are delivered.
    Quiet,
    RetryRejected,
    Reconnect,
    Restart,
}

impl Mesh {
    fn resources(&self) -> BTreeMap<(Kind, String), Body> {
        let mut all = BTreeMap::new();
        let plain = |revision: u8| Body {
            revision,
            ..Body::default()
        };
        for (at, upstream) in self.upstreams.iter().enumerate() {
            let Some(upstream) = upstream else { continue };
            let name = format!("up{at}");
            let cluster = format!("s{}", upstream.service);
            let mut listener = Body {
                flaw: upstream.flaws[0],
                clusters: vec![cluster.clone()],
                secret: upstream.certificate.map(|number| format!("cert{number}")),
                ..plain(upstream.revision)
            };
            if upstream.is_http {
                let route = Body {
                    flaw: upstream.flaws[1],
                    clusters: std::mem::take(&mut listener.clusters),
                    ..plain(0)
                };
                all.insert((Route, name.clone()), route);
                listener.route = Some(name.clone());
            }
            let secrets = listener.secret.clone().into_iter().chain(["leaf".into()]);
            all.extend(secrets.map(|name| ((Secret, name), plain(0))));
            all.insert((Listener, name), listener);

            let service = &self.services[upstream.service];
            let mut members = vec![cluster.clone()];
            if service.targets.len() > 1 {
                members = (0..service.targets.len())
                    .map(|at| format!("{cluster}~{at}"))
                    .collect();
                let clusters = members.clone();
                all.insert(
                    (Cluster, cluster),
                    Body {
                        clusters,
                        ..plain(0)
                    },
                );
            }
            for (name, discovery) in members.into_iter().zip(&service.targets) {
                if *discovery == Discovery::Eds {
                    all.insert((Endpoints, name.clone()), plain(service.instances));
                }
                let member = Body {
                    flaw: service.flaw,
                    discovery: Some(*discovery),
                    secret: Some("leaf".into()),
                    ..plain(service.revision)
                };
                all.insert((Cluster, name), member);
            }
        }
        all
    }
}

/// A stream, an Envoy, and the messages between them.
struct Run {
    mesh: Mesh,
    stream: Stream,
    envoy: Envoy,
    responses: VecDeque<DeltaDiscoveryResponse>,
    /// Clusters that are exempt from the guarantees: Envoy has rejected them, or has asked a new stream for unknown endpoints.
    excused: BTreeSet<String>,
    has_reconnected: bool,
    /// Whether any route has had a flaw. If so, the model ends drains immediately, because Envoy would otherwise keep the
    /// draining chain's route in place of a rejected one.
    had_flawed_route: bool,
}

impl Run {
    fn new(mesh: Mesh) -> Self {
        let mut run = Self {
            mesh,
            stream: Stream::default(),
            envoy: Envoy::default(),
            responses: VecDeque::new(),
            excused: BTreeSet::new(),
            has_reconnected: false,
            had_flawed_route: false,
        };
        run.apply(Event::Restart);
        run
    }

    fn configure(&mut self) {
        let resources = self
            .mesh
            .resources()
            .into_iter()
            .map(|((kind, name), body)| {
                if kind == Cluster && body.flaw.is_some() {
                    self.excused.insert(name.clone());
                }
                self.had_flawed_route |= kind == Route && body.flaw.is_some();
                Arc::new(Resource {
                    is_aggregate: kind == Cluster && body.discovery.is_none(),
                    ..Resource::from_bytes(kind, &name, serde_json::to_vec(&body).unwrap())
                })
            });
        self.stream.configure(resources);
    }

    fn connect(&mut self) {
        self.responses.clear();
        self.stream = Stream::default();
        self.envoy.connect();
        self.configure();
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::SetUpstream(at, upstream) => {
                self.mesh.upstreams[at] = upstream;
                self.configure();
            }
            Event::SetService(at, service) => {
                self.mesh.services[at] = service;
                self.configure();
            }
            Event::Response => {
                if let Some(response) = self.responses.pop_front() {
                    if self.has_reconnected && response.type_url == Endpoints.type_url() {
                        let listeners = [&self.envoy.active, &self.envoy.warming];
                        let in_use = listeners
                            .map(|all| self.clusters_behind(all))
                            .concat()
                            .into_iter();
                        let unknown =
                            in_use.filter(|name| response.removed_resources.contains(name));
                        self.excused.extend(unknown);
                    }
                    if self.had_flawed_route {
                        self.envoy.end_drains();
                    }
                    self.envoy.receive(response);
                }
            }
            Event::Request => {
                if let Some(request) = self.envoy.requests.pop_front() {
                    self.stream.receive(&request).unwrap();
                }
            }
            Event::Resolve => self.envoy.resolve(),
            Event::EndDrains => self.envoy.end_drains(),
            Event::Quiet => self.deliver_all(),
            Event::RetryRejected => self.stream.retry_rejected(),
            Event::Reconnect if self.envoy.has_unreported => {}
            Event::Reconnect => {
                self.has_reconnected = true;
                self.connect();
            }
            Event::Restart => {
                self.envoy = Envoy::default();
                self.connect();
            }
        }
        let due = std::iter::from_fn(|| self.stream.next_response());
        self.responses.extend(due);
        self.assert_listeners_lead_to_endpoints();
    }

    fn deliver_all(&mut self) {
        for _ in 0..MESSAGES_MAX {
            self.apply(Event::Resolve);
            if self.responses.is_empty() && self.envoy.requests.is_empty() {
                return;
            }
            self.apply(Event::Request);
            self.apply(Event::Response);
        }
        panic!("the stream does not converge");
    }

    /// The clusters that the listeners in `instances` forward to.
    fn clusters_behind(&self, instances: &BTreeMap<(Kind, String), Instance>) -> Vec<String> {
        let mut all = Vec::new();
        let listeners = instances.iter();
        for (_, listener) in listeners.filter(|((kind, _), _)| *kind == Listener) {
            let route = listener.body.route.clone();
            let route = route.and_then(|name| self.envoy.received.get(&(Route, name))?.as_ref());
            for name in &route.unwrap_or(&listener.body).clusters {
                let cluster = self.envoy.active.get(&(Cluster, name.clone()));
                // If Envoy has rejected the new version of an aggregate cluster, it keeps the old one. After a reconnect, the
                // stream does not know the old version's member clusters.
                let has_unknown_members = self.has_reconnected && self.excused.contains(name);
                if !has_unknown_members {
                    all.extend(
                        cluster
                            .iter()
                            .flat_map(|cluster| cluster.body.clusters.clone()),
                    );
                }
                all.push(name.clone());
            }
        }
        all
    }

    /// Asserts that every cluster that an active listener uses exists in Envoy and has endpoints.
    fn assert_listeners_lead_to_endpoints(&self) {
        let names = self.clusters_behind(&self.envoy.active).into_iter();
        for name in names.filter(|name| !self.excused.contains(name)) {
            let cluster = self.envoy.active.get(&(Cluster, name.clone()));
            let cluster = cluster.unwrap_or_else(|| panic!("the cluster {name} is missing"));
            let is_aggregate = cluster.body.discovery.is_none();
            assert!(
                is_aggregate || cluster.endpoints.is_some(),
                "{name} has no endpoints"
            );
        }
    }

    /// Asserts that every subscribed name gets a response, and that Envoy ends up with the desired configuration.
    fn assert_converges(&mut self) {
        self.deliver_all();
        if self.has_reconnected {
            self.envoy.time_out();
            self.deliver_all();
        }
        self.apply(Event::EndDrains);
        self.deliver_all();
        let envoy = &self.envoy;
        let wanted = self.mesh.resources();
        assert!(envoy.is_running, "Envoy has not started");
        assert_eq!(envoy.unanswered, BTreeSet::new());
        assert!(self.stream.is_acknowledged());
        let is_flawed = wanted.values().any(|body| body.flaw.is_some());
        assert!(is_flawed || !self.stream.has_rejection());

        let mut has = BTreeMap::new();
        for (key, instance) in envoy.active.iter().chain(&envoy.warming) {
            has.insert(key.clone(), instance.body.clone());
        }
        for (key, body) in &wanted {
            if matches!(key.0, Cluster | Listener) && body.flaw.is_none() {
                assert_eq!(has.get(key), Some(body), "{key:?}");
            }
        }
        let is_removed = |key: &(Kind, String)| key.0 == Listener && !wanted.contains_key(key);
        assert_eq!(has.keys().find(|key| is_removed(key)), None);
        if !is_flawed {
            let received = envoy.received.clone().into_iter();
            has.extend(received.filter_map(|(key, body)| Some((key, body?))));
            assert_eq!(has, wanted);
            assert!(envoy.warming.is_empty(), "{:?}", envoy.warming);
        }
    }
}

fn flaw(percent: u32) -> impl Strategy<Value = Option<Flaw>> {
    (0..100u32, any::<bool>()).prop_map(move |(draw, is_invalid)| {
        let flaw = if is_invalid {
            Flaw::Invalid
        } else {
            Flaw::Unusable
        };
        (draw >= 100 - percent).then_some(flaw)
    })
}

fn upstream(flawed_percent: u32) -> impl Strategy<Value = Option<Upstream>> {
    let flaws = [flaw(flawed_percent), flaw(flawed_percent)];
    let parts = (0..2usize, any::<bool>(), 0..2u8, option::of(0..2u8), flaws);
    let upstream = parts.prop_map(
        |(service, is_http, revision, certificate, flaws)| Upstream {
            service,
            is_http,
            revision,
            certificate,
            flaws,
        },
    );
    option::weighted(0.8, upstream)
}

fn service(flawed_percent: u32) -> impl Strategy<Value = Service> {
    let discovery = prop_oneof![3 => Just(Discovery::Eds), 1 => Just(Discovery::Dns)];
    let targets = collection::vec(discovery, 1..=2);
    let parts = (targets, 0..2u8, 0..2u8, flaw(flawed_percent));
    parts.prop_map(|(targets, revision, instances, flaw)| Service {
        targets,
        revision,
        instances,
        flaw,
    })
}

/// Generates an initial configuration and a sequence of events. `reconnects` is the weight of reconnects; the other weights sum
/// to about 50.
fn story(flawed_percent: u32, reconnects: u32) -> impl Strategy<Value = (Mesh, Vec<Event>)> {
    let upstreams = upstream(flawed_percent).boxed();
    let services = service(flawed_percent).boxed();
    let event = prop_oneof![
        5 => (0..2usize, upstreams.clone()).prop_map(|(at, new)| Event::SetUpstream(at, new)),
        5 => (0..2usize, services.clone()).prop_map(|(at, new)| Event::SetService(at, new)),
        15 => Just(Event::Response),
        15 => Just(Event::Request),
        3 => Just(Event::Resolve),
        1 => Just(Event::EndDrains),
        3 => Just(Event::Quiet),
        1 => Just(Event::RetryRejected),
        1 => Just(Event::Restart),
        reconnects => Just(Event::Reconnect),
    ];
    let mesh = (array::uniform2(upstreams), array::uniform2(services));
    let mesh = mesh.prop_map(|(upstreams, services)| Mesh {
        upstreams,
        services,
    });
    (mesh, collection::vec(event, 0..80))
}

fn check((mesh, events): (Mesh, Vec<Event>)) {
    let mut run = Run::new(mesh);
    events.into_iter().for_each(|event| run.apply(event));
    run.assert_converges();

    // Remove all flaws, and check that Envoy converges again.
    let upstreams = run.mesh.upstreams.iter_mut().flatten();
    upstreams.for_each(|upstream| upstream.flaws = [None; 2]);
    (run.mesh.services.iter_mut()).for_each(|service| service.flaw = None);
    run.configure();
    run.assert_converges();
}

#[test]
fn recreated_listener_does_not_use_the_route_of_its_draining_predecessor() {
    let upstream = |service, is_http| {
        Some(Upstream {
            service,
            is_http,
            revision: 0,
            certificate: None,
            flaws: [None; 2],
        })
    };
    for discovery in [Discovery::Eds, Discovery::Dns] {
        for between in [Event::Quiet, Event::Reconnect] {
            let service = || Service {
                targets: vec![discovery],
                revision: 0,
                instances: 0,
                flaw: None,
            };
            let mesh = Mesh {
                upstreams: [upstream(0, true), None],
                services: [service(), service()],
            };
            let events = vec![
                Event::Quiet,
                Event::SetUpstream(0, upstream(1, false)),
                Event::Quiet,
                between,
                Event::SetUpstream(0, upstream(1, true)),
            ];
            check((mesh, events));
        }
    }
}

proptest! {
    #[test]
    fn xds_stream_invariants_hold_during_random_configuration_changes(story in story(0, 0)) {
        check(story);
    }

    #[test]
    #[ignore = "make test-e2e"]
    fn xds_stream_invariants_hold_when_envoy_rejects_updates(story in story(20, 0)) {
        check(story);
    }

    #[test]
    #[ignore = "make test-e2e"]
    fn xds_stream_invariants_hold_when_envoy_reconnects(story in story(0, 3)) {
        check(story);
    }

    #[test]
    #[ignore = "make test-e2e"]
    fn xds_stream_invariants_hold_when_envoy_rejects_updates_and_reconnects(story in story(10, 3)) {
        check(story);
    }
}
