use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::{Served, World, gateway, sidecar};
use crate::fields::Fields as _;
use crate::instances::Network;
use crate::{Assignment, Fact, Kind, Need, Selection, Source};
use agent_state::CheckStatus::{Critical, Passing, Warning};
use agent_state::{ServiceAddress, Weights};

/// Address, health and weight of the endpoints of `api`.
fn endpoints(served: &Served) -> Vec<String> {
    let (_, assignment) = served
        .resources
        .iter()
        .find(|(key, _)| key.0 == Kind::Endpoints)
        .unwrap();
    let line = |endpoint: &Value| {
        let address = endpoint["endpoint"]["address"]["socket_address"].text("address");
        format!(
            "{address} {} {}",
            endpoint.text("health_status"),
            endpoint["load_balancing_weight"]
        )
    };
    assignment["endpoints"][0]
        .list("lb_endpoints")
        .iter()
        .map(line)
        .collect()
}

fn web(world: &World, datacenter: &str, mode: &str) -> Served {
    let upstream = json!({"DestinationName": "api", "LocalBindPort": 1, "Datacenter": datacenter, "MeshGateway": {"Mode": mode}});
    world.serve(&sidecar("web", json!({"Upstreams": [upstream]})))
}

#[test]
fn endpoint_health_and_weight_depend_on_the_check_status() {
    let mut world = World::default();
    for (address, status, passing, warning) in [
        ("10.0.0.1", Passing, 500, 1),
        ("10.0.0.2", Warning, 9, 3),
        ("10.0.0.3", Warning, 9, 0),
        ("10.0.0.4", Critical, 9, 3),
    ] {
        let mut api = sidecar("api", json!({}));
        api.weights = Weights { passing, warning };
        world.instance("dc1", address, api, status);
    }
    let expected = [
        "10.0.0.1 HEALTHY 128",
        "10.0.0.2 HEALTHY 3",
        "10.0.0.3 UNHEALTHY 1",
        "10.0.0.4 UNHEALTHY 9",
    ];
    assert_eq!(endpoints(&web(&world, "", "")), expected);
    world.entry(json!({"Kind": "service-resolver", "Name": "api", "DefaultSubset": "ok", "Subsets": {"ok": {"OnlyPassing": true}}}));
    assert_eq!(endpoints(&web(&world, "", ""))[1], "10.0.0.2 UNHEALTHY 3");
}

#[test]
fn another_datacenter_is_reached_directly_or_through_gateways() {
    for (status, health) in [(Passing, "HEALTHY"), (Critical, "UNHEALTHY")] {
        let mut world = World::default();
        let border = || gateway("mesh-gateway", "border", json!({}));
        for (datacenter, last, mut service, status) in [
            ("dc2", 1, sidecar("api", json!({})), status),
            ("dc1", 2, border(), Passing),
            ("dc2", 3, border(), Passing),
        ] {
            let wan = ServiceAddress {
                address: format!("198.51.100.{last}"),
                port: 443,
            };
            service.tagged_addresses.extend([("wan".to_owned(), wan)]);
            world.instance(datacenter, &format!("10.0.0.{last}"), service, status);
        }
        for (mode, address) in [
            ("none", "198.51.100.1"),
            ("local", "10.0.0.2"),
            ("remote", "198.51.100.3"),
        ] {
            assert_eq!(
                endpoints(&web(&world, "dc2", mode)),
                [format!("{address} {health} 1")]
            );
        }
    }
}

#[test]
fn upstream_in_an_unreachable_datacenter_gets_a_listener_and_placeholder_endpoints() {
    let unavailable = vec![Need::Instances(Selection::new(Source::Mesh, "api", "dc2"))];
    let served = web(
        &World {
            unavailable,
            ..World::default()
        },
        "dc2",
        "",
    );
    let placeholders = served
        .encoded
        .iter()
        .filter(|resource| resource.is_placeholder);
    assert_eq!(
        placeholders
            .map(|resource| resource.kind)
            .collect::<Vec<_>>(),
        [Kind::Cluster, Kind::Endpoints]
    );
    assert_eq!(served.names(Kind::Listener).len(), 2);
}

#[test]
fn host_names_are_resolved_by_envoy() {
    let mut world = World::default();
    world.instance(
        "dc2",
        "lb.example",
        gateway("mesh-gateway", "border", json!({})),
        Passing,
    );
    world.instance("dc2", "10.0.0.1", sidecar("api", json!({})), Passing);
    let served = web(&world, "dc2", "remote");
    let (_, cluster) = served
        .resources
        .iter()
        .find(|(key, _)| key.0 == Kind::Cluster && key.1.contains("api"))
        .unwrap();
    assert_eq!(cluster["cluster_type"]["name"], "envoy.cluster.dns");
    assert!(
        cluster["load_assignment"]
            .to_string()
            .contains("lb.example")
    );
    let endpoints = served
        .encoded
        .iter()
        .filter(|resource| resource.kind == Kind::Endpoints);
    assert_eq!(
        Vec::from_iter(endpoints.map(|resource| resource.is_placeholder)),
        [true]
    );
}

#[test]
fn a_mesh_gateway_with_a_host_name_gets_no_traffic_while_the_service_behind_it_is_down() {
    let need = Need::Instances(Selection {
        is_behind_gateways: true,
        ..Selection::new(Source::Mesh, "api", "dc2")
    });
    let [up, down] = [Passing, Critical].map(|status| {
        let mut world = World::default();
        let border = gateway("mesh-gateway", "border", json!({}));
        world.instance("dc2", "lb.example", border, Passing);
        world.instance("dc2", "10.0.0.1", sidecar("api", json!({})), status);

        let served = web(&world, "dc2", "remote");
        let mut resources = served.resources.values();
        let is_used = resources.any(|resource| resource.to_string().contains("lb.example"));
        assert_eq!(is_used, status == Passing);
        world.answer(&need)
    });
    assert!(up.changes_config(&down));
}

#[test]
fn a_failing_instance_updates_the_shared_endpoints_without_rebuilding_the_config() {
    let selection = Selection::new(Source::Mesh, "api", "dc1");
    let need = Need::Instances(selection.clone());
    let [before, after] = [Passing, Critical].map(|status| {
        World::default()
            .instance("dc1", "10.0.0.1", sidecar("api", json!({})), status)
            .answer(&need)
    });
    assert!(before != after && !before.changes_config(&after));
    let facts: BTreeMap<Need, Fact> = BTreeMap::from([(need, after)]);
    let [first, second] =
        [(); 2].map(|()| Assignment::of(selection.clone(), Network::Lan).resource("api", &facts));
    assert!(Arc::ptr_eq(&first, &second));
}

#[test]
fn a_service_whose_name_differs_only_in_case_is_not_an_endpoint() {
    let mut world = World::default();
    world.instance("dc1", "10.0.0.1", sidecar("api", json!({})), Passing);
    let alone = web(&world, "", "");
    world.instance("dc1", "10.0.0.2", sidecar("API", json!({})), Passing);
    assert_eq!(endpoints(&web(&world, "", "")), endpoints(&alone));
}

#[test]
fn a_dead_instance_does_not_hide_a_live_instance_with_the_same_address() {
    let mut world = World::default();
    for status in [Critical, Passing] {
        world.instance("dc1", "10.0.0.1", sidecar("api", json!({})), status);
    }
    assert_eq!(endpoints(&web(&world, "", ""))[0], "10.0.0.1 HEALTHY 1");
}
