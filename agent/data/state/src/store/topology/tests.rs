//! Tests of upstreams and downstreams.

use serde_json::json;

use super::*;
use crate::store::tests::Fixture;
use crate::store::virtual_ips::VirtualIps;
use crate::{Command, ConfigEntryCommand, Deregister, Mesh, VirtualIp};
use agent_entries::read;

/// A test catalog with config entries.
#[derive(Default)]
struct Bench {
    services: Vec<Service>,
    addressed: Vec<String>,
    entries: Vec<Value>,
}

impl Bench {
    /// Adds services, each with a sidecar whose `Proxy` object is `proxy`.
    fn sidecars(mut self, of: &str, proxy: Value) -> Self {
        for service in of.split(' ') {
            let mesh = Mesh {
                destination: service.to_owned(),
                proxy: proxy.to_string(),
                ..Mesh::default()
            };
            self.services.push(Service {
                kind: CONNECT_PROXY.to_owned(),
                service: format!("{service}-proxy"),
                mesh: Some(Box::new(mesh)),
                ..Service::default()
            });
        }
        self.services("", of)
    }

    fn services(mut self, kind: &str, names: &str) -> Self {
        self.services.extend(names.split(' ').map(|name| Service {
            kind: kind.to_owned(),
            service: name.to_owned(),
            ..Service::default()
        }));
        self
    }

    fn native(mut self, name: &str) -> Self {
        let mesh = Mesh {
            native: true,
            ..Mesh::default()
        };
        self.services.push(Service {
            service: name.to_owned(),
            mesh: Some(Box::new(mesh)),
            ..Service::default()
        });
        self
    }

    fn entry(mut self, entry: Value) -> Self {
        self.entries.push(entry);
        self
    }

    fn http(self) -> Self {
        self.entry(
            json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
        )
    }

    /// Adds an intention with one source and an action.
    fn intention(self, to: &str, from: &str, action: &str) -> Self {
        let sources = json!([{"Name": from, "Action": action}]);
        self.entry(json!({"Kind": "service-intentions", "Name": to, "Sources": sources}))
    }

    fn store(&self) -> Fixture {
        let mut fixture = Fixture::new();
        for (number, service) in self.services.iter().enumerate() {
            let id = format!("{number:03}");
            fixture.register(
                "node",
                vec![Service {
                    id,
                    ..service.clone()
                }],
                Vec::new(),
            );
        }
        for entry in &self.entries {
            let entry = Box::new(read(entry.clone()).unwrap());
            fixture.apply(Command::Entry(ConfigEntryCommand::Set { entry, cas: None }));
        }
        let addressed = self.addressed.iter().zip(1..);
        let addresses =
            addressed.filter_map(|(name, offset)| VirtualIp::at(name, offset, Vec::new()));
        fixture.store.tables.virtual_ips = VirtualIps::import(addresses.collect());
        fixture
    }

    fn ask(&self, request: &TopologyRequest) -> Topology {
        topology(request, &self.store().store.tables)
    }

    fn of(&self, service: &str) -> Topology {
        self.ask(&TopologyRequest {
            service: service.to_owned(),
            ..TopologyRequest::default()
        })
    }

    fn allowing(&self, service: &str) -> Topology {
        self.ask(&TopologyRequest {
            service: service.to_owned(),
            default_allow: true,
            ..TopologyRequest::default()
        })
    }
}

fn to(names: &[&str]) -> Value {
    let upstreams = names.iter().map(|name| json!({"DestinationName": name}));
    json!({"Upstreams": upstreams.collect::<Vec<_>>()})
}

fn transparent() -> Value {
    json!({"Mode": "transparent"})
}

fn drawn(links: &[Link]) -> Vec<(&str, &str, bool)> {
    let links = links.iter();
    links
        .map(|link| (&*link.name, link.source.as_str(), link.decision.allowed))
        .collect()
}

#[test]
fn service_is_listed_as_a_downstream_of_each_upstream_of_its_sidecar() {
    let bench = Bench::default()
        .sidecars("web", to(&["db", "Cache", "absent"]))
        .sidecars("db cache other", json!({}));
    let web = bench.of("WEB");
    assert_eq!(
        drawn(&web.upstreams),
        [
            ("cache", "proxy-registration", false),
            ("db", "proxy-registration", false)
        ]
    );
    assert_eq!((&*web.protocol, web.transparent), ("tcp", false));
    assert!(web.downstreams.is_empty());
    let db = bench.allowing("db");
    assert_eq!(
        drawn(&db.downstreams),
        [("web", "proxy-registration", true)]
    );
    assert!(db.upstreams.is_empty() && bench.of("other").downstreams.is_empty());
}

#[test]
fn prepared_query_upstreams_are_ignored() {
    let upstream = json!({"DestinationType": "prepared_query", "DestinationName": "db"});
    let bench = Bench::default()
        .sidecars("web", json!({"Upstreams": [upstream]}))
        .sidecars("db", json!({}));
    assert!(bench.of("web").upstreams.is_empty());
    assert!(bench.of("db").downstreams.is_empty());
}

#[test]
fn topology_shows_whether_intentions_allow_each_connection() {
    let entry = json!({
        "Kind": "service-intentions",
        "Name": "db",
        "Meta": {"external-source": "kubernetes"},
        "Sources": [
            {"Name": "web", "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]},
            {"Name": "*", "Action": "deny"},
        ],
    });
    let bench = Bench::default()
        .sidecars("web api", to(&["db"]))
        .sidecars("db", json!({}))
        .entry(entry);
    let decision = |name: &str| bench.allowing(name).upstreams[0].decision.clone();
    let by_path = Decision {
        default_allow: true,
        allowed: false,
        has_permissions: true,
        external_source: "kubernetes".to_owned(),
        has_exact: true,
    };
    assert_eq!(decision("web"), by_path);
    let denied = Decision {
        has_permissions: false,
        has_exact: false,
        ..by_path.clone()
    };
    assert_eq!(decision("api"), denied);
    let db = bench.allowing("db");
    let decisions: Vec<_> = db.downstreams.iter().map(|link| &link.decision).collect();
    assert_eq!(decisions, [&denied, &by_path], "api, web");
}

#[test]
fn transparent_proxies_have_the_upstreams_that_intentions_allow() {
    let bench = Bench::default()
        .sidecars("web", transparent())
        .sidecars("db cache", json!({}))
        .services("", "consul plain")
        .services("ingress-gateway", "door")
        .intention("db", "web", "allow")
        .intention("cache", "*", "allow")
        .intention("plain", "web", "deny");
    let web = bench.of("web");
    assert!(web.transparent);
    assert_eq!(
        drawn(&web.upstreams),
        [
            ("cache", "wildcard-intention", true),
            ("db", "specific-intention", true)
        ]
    );
    // A proxy that is not transparent has only its explicit upstreams.
    assert!(bench.of("db").upstreams.is_empty());
    assert_eq!(
        drawn(&bench.of("db").downstreams),
        [("web", "specific-intention", true)]
    );
    assert_eq!(
        drawn(&bench.of("cache").downstreams),
        [("web", "wildcard-intention", true)]
    );
    // With a default of allow, every service that is not denied is an upstream, and a wildcard intention counts as the default.
    let web = bench.allowing("web");
    assert_eq!(
        drawn(&web.upstreams),
        [
            ("cache", "default-allow", true),
            ("db", "specific-intention", true)
        ]
    );
    assert!(web.downstreams.is_empty(), "no other proxy is transparent");
}

#[test]
fn topology_includes_a_connection_whose_intention_has_l7_permissions() {
    let permissions = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]);
    let entry = json!({
        "Kind": "service-intentions",
        "Name": "db",
        "Sources": [{"Name": "web", "Permissions": permissions}],
    });
    let bench = Bench::default()
        .sidecars("web", transparent())
        .sidecars("db", json!({}))
        .http()
        .entry(entry);
    let web = bench.of("web");
    assert_eq!(drawn(&web.upstreams), [("db", "specific-intention", false)]);
    assert!(web.upstreams[0].decision.has_permissions);
}

#[test]
fn service_is_transparent_only_if_all_its_proxies_are() {
    let bench = Bench::default()
        .sidecars("web", transparent())
        .sidecars("web", to(&["db"]))
        .sidecars("db cache", json!({}));
    let web = bench.allowing("web");
    assert!(!web.transparent);
    // The transparent proxy still reaches all services, and an explicit upstream is reported as a registration.
    assert_eq!(
        drawn(&web.upstreams),
        [
            ("cache", "default-allow", true),
            ("db", "proxy-registration", true)
        ]
    );
}

#[test]
fn connect_native_services_are_included_without_a_proxy() {
    let bench = Bench::default().native("web").sidecars("db", json!({}));
    let web = bench.allowing("web");
    assert_eq!(drawn(&web.upstreams), [("db", "default-allow", true)]);
    assert!(!web.transparent);
    assert_eq!(
        drawn(&bench.allowing("db").downstreams),
        [("web", "default-allow", true)]
    );
}

#[test]
fn downstreams_are_found_through_a_router() {
    let route = json!({
        "Match": {"HTTP": {"PathPrefix": "/admin"}},
        "Destination": {"Service": "admin"},
    });
    let bench = Bench::default()
        .sidecars("web", to(&["front"]))
        .sidecars("admin", json!({}))
        .http()
        .entry(json!({"Kind": "service-router", "Name": "front", "Routes": [route]}));
    let web = bench.of("web");
    assert_eq!(web.protocol, "http");
    assert_eq!(drawn(&web.upstreams), [("front", "routing-config", false)]);
    // A service behind the router lists the router's downstreams as its own.
    assert_eq!(
        drawn(&bench.of("admin").downstreams),
        [("web", "proxy-registration", false)]
    );
    // Once the routed name has an instance, it is reported as an ordinary service.
    let bench = bench.services("", "front");
    assert_eq!(
        drawn(&bench.of("web").upstreams),
        [("front", "proxy-registration", false)]
    );
}

#[test]
fn topology_includes_a_service_without_instances_if_a_resolver_redirects_it() {
    let mut bench = Bench::default()
        .sidecars("web", transparent())
        .sidecars("db", json!({}))
        .entry(json!({"Kind": "service-resolver", "Name": "store", "Redirect": {"Service": "db"}}));
    bench.addressed = vec!["store".to_owned(), "gone".to_owned()];
    assert_eq!(
        drawn(&bench.allowing("web").upstreams),
        [
            ("db", "default-allow", true),
            ("store", "routing-config", true)
        ]
    );
}

#[test]
fn redirected_service_has_no_downstreams() {
    let bench = Bench::default()
        .sidecars("web", to(&["old"]))
        .sidecars("old new", json!({}))
        .entry(json!({"Kind": "service-resolver", "Name": "old", "Redirect": {"Service": "new"}}));
    assert!(bench.of("old").downstreams.is_empty());
    let new = bench.of("new");
    assert_eq!(
        drawn(&new.downstreams),
        [("web", "proxy-registration", false)]
    );
}

#[test]
fn ingress_gateway_is_a_downstream_of_its_services() {
    let listener = |port: u16, protocol: &str, service: &str| json!({"Port": port, "Protocol": protocol, "Services": [{"Name": service}]});
    let door = |listeners: Value| json!({"Kind": "ingress-gateway", "Name": "door", "Listeners": listeners});
    let bench = || {
        Bench::default()
            .services("ingress-gateway", "door")
            .sidecars("web db", json!({}))
    };
    let request = TopologyRequest {
        service: "door".to_owned(),
        ingress: true,
        default_allow: true,
    };
    let single = bench().entry(door(json!([listener(80, "tcp", "web")])));
    let gateway = single.ask(&request);
    assert_eq!(
        drawn(&gateway.upstreams),
        [("web", "proxy-registration", true)]
    );
    assert_eq!((&*gateway.protocol, gateway.transparent), ("tcp", false));
    assert_eq!(
        drawn(&single.of("web").downstreams),
        [("door", "proxy-registration", false)]
    );
    assert!(single.of("db").downstreams.is_empty());
    let all = bench()
        .http()
        .entry(door(json!([listener(80, "http", "*")])));
    let gateway = all.ask(&request);
    assert_eq!(gateway.protocol, "http");
    assert_eq!(gateway.upstreams.len(), 2);
    assert_eq!(
        bench().ask(&request),
        Topology::default(),
        "the gateway has no config entry"
    );
}

#[test]
fn transparent_mode_may_come_from_proxy_defaults_or_service_defaults() {
    let bench = Bench::default()
        .sidecars("web db", json!({}))
        .sidecars("api", json!({"Mode": "direct"}))
        .entry(json!({"Kind": "proxy-defaults", "Name": "global", "Mode": "transparent"}))
        .entry(json!({"Kind": "service-defaults", "Name": "db", "Mode": "direct"}));
    let modes = ["web", "db", "api"].map(|name| bench.of(name).transparent);
    assert_eq!(modes, [true, false, false]);
    assert_eq!(bench.allowing("web").upstreams.len(), 2);
}

#[test]
fn downstream_is_listed_until_its_last_sidecar_with_that_upstream_is_gone() {
    let bench = Bench::default()
        .sidecars("web", to(&["db"]))
        .sidecars("web", to(&["DB"]))
        .services("", "db");
    let mut fixture = bench.store();
    let request = TopologyRequest {
        service: "db".to_owned(),
        ..TopologyRequest::default()
    };
    let count = |fixture: &Fixture| topology(&request, &fixture.store.tables).downstreams.len();

    let changed = Bench::default().sidecars("web", to(&["cache"])).store();
    let sidecar = changed
        .store
        .tables
        .catalog
        .mesh_endpoints("web")
        .cloned()
        .collect();
    fixture.register("node", sidecar, Vec::new());
    assert_eq!(count(&fixture), 1);

    fixture.apply(Command::Deregister(Deregister::Service {
        node: "node".to_owned(),
        id: "002".to_owned(),
    }));
    assert_eq!(count(&fixture), 0);
}
