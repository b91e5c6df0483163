use serde_json::{Value, json};

use super::{Served, World, decoded, gateway, sidecar};
use crate::fields::Fields as _;
use crate::{Kind, Need};

const MANAGER: &str = "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";

fn with_public_listener(protocol: &str, more: Value) -> Served {
    let lua = json!({"@type": "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua", "inlineCode": "x"});
    let mut manager = json!({"@type": MANAGER, "statPrefix": "own", "httpFilters": [{"name": "lua", "typedConfig": lua}]});
    crate::fields::extend(&mut manager, more);
    let chain = json!({"filters": [{"name": "envoy.filters.network.http_connection_manager", "typedConfig": manager}]});
    let listener = json!({"@type": Kind::Listener.type_url(), "name": "own", "filterChains": [chain], "defaultFilterChain": chain});
    let config = json!({"protocol": protocol, "envoy_public_listener_json": listener.to_string()});
    World::default().serve(&sidecar("web", json!({"Config": config})))
}

#[test]
fn each_chain_of_a_custom_public_listener_gets_tls_and_intentions() {
    let own_upgrade =
        json!({"upgradeConfigs": [{"upgradeType": "websocket", "filters": [{"name": "router"}]}]});
    for (protocol, more, guard) in [
        (
            "http",
            Value::Null,
            "/filters/0/typed_config/http_filters/0/name",
        ),
        ("http", own_upgrade, "/filters/0/name"),
        ("tcp", Value::Null, "/filters/0/name"),
    ] {
        let served = with_public_listener(protocol, more);
        let listener = served.get(Kind::Listener, "own");
        for chain in [
            &listener["filter_chains"][0],
            &listener["default_filter_chain"],
        ] {
            assert_eq!(
                chain["transport_socket"]["typed_config"]["require_client_certificate"],
                true
            );
            assert!(
                chain
                    .pointer(guard)
                    .unwrap()
                    .as_str()
                    .unwrap()
                    .ends_with(".rbac"),
                "{chain}"
            );
        }
    }
}

#[test]
fn the_inline_routes_of_a_custom_public_listener_carry_the_intentions() {
    let routes = json!({"virtualHosts": [{"name": "own", "domains": ["*"]}]});
    let served = with_public_listener("http", json!({"routeConfig": routes}));
    let manager =
        &served.get(Kind::Listener, "own")["default_filter_chain"]["filters"][0]["typed_config"];
    let config = served.get(Kind::Route, manager["rds"].text("route_config_name"));
    assert_eq!(config["virtual_hosts"][0]["name"], "own");
    let rules = &config["typed_per_filter_config"]["envoy.filters.http.rbac"]["rbac"]["rules"];
    assert!(rules["policies"].is_object(), "{config}");

    // If the user has an RBAC filter, the routes stay inline, because the intentions would override that filter's rules.
    let own = json!({"routeConfig": routes, "httpFilters": [{"name": "envoy.filters.http.rbac"}]});
    assert!(
        with_public_listener("http", own)
            .names(Kind::Route)
            .is_empty()
    );
}

#[test]
fn extensions_without_a_descriptor_are_passed_as_json() {
    let served = with_public_listener("http", Value::Null);
    let manager =
        &served.get(Kind::Listener, "own")["filter_chains"][0]["filters"][0]["typed_config"];
    let lua = &manager["http_filters"][1]["typed_config"];
    assert!(lua.text("type_url").ends_with(".Lua"));
    assert_eq!(lua["value"], json!({"inlineCode": "x"}));
}

#[test]
fn invalid_custom_public_listener_is_not_replaced_by_the_default_listener() {
    let served = with_public_listener("http", json!({"statPrefixx": "x"}));
    served.assert_warns("statPrefixx");
    assert!(served.names(Kind::Listener).is_empty());
}

#[test]
fn upstreams_that_cannot_be_reached_get_no_listener() {
    for field in [
        "DestinationPeer",
        "DestinationNamespace",
        "DestinationPartition",
        "DestinationPort",
    ] {
        let upstream = json!({"DestinationName": "api", "LocalBindPort": 1, field: "other"});
        let served = World::default().serve(&sidecar("web", json!({"Upstreams": [upstream]})));
        served.assert_warns(field);
        assert_eq!(
            served.names(Kind::Listener),
            ["public_listener:10.0.0.1:21000"]
        );
    }
}

#[test]
fn a_protocol_override_renames_clusters_only_if_it_differs_from_the_config_entries() {
    let mut world = World::default();
    world.http();
    let is_renamed = ["http", "tcp"].map(|protocol| {
        let upstream =
            json!({"DestinationName": "api", "LocalBindPort": 1, "Config": {"protocol": protocol}});
        world
            .serve(&sidecar("web", json!({"Upstreams": [upstream]})))
            .names(Kind::Endpoints)[0]
            .contains('~')
    });
    assert_eq!(is_renamed, [false, true]);
}

#[test]
fn the_fallback_of_a_public_listener_is_the_same_listener_without_access_logs() {
    let logs = json!({"AccessLogs": {"Enabled": true, "TextFormat": "%NO_SUCH_OPERATOR%"}});
    let served = World::default().serve(&sidecar("web", logs));
    let listener = served
        .encoded
        .iter()
        .find(|resource| resource.kind == Kind::Listener)
        .unwrap();
    let plain = World::default().serve(&sidecar("web", json!({})));
    assert_eq!(
        decoded(listener.fallback.as_ref().unwrap()),
        *plain.get(Kind::Listener, "public")
    );
}

#[test]
fn missing_certificate_blocks_a_whole_sidecar_but_only_one_service_of_a_gateway() {
    let unavailable = vec![Need::Leaf {
        service: "web".to_owned(),
        hosts: Vec::new(),
    }];
    let mut world = World {
        unavailable,
        ..World::default()
    };
    assert!(world.try_serve(&sidecar("web", json!({}))).is_none());
    world.entry(json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "web"}, {"Name": "db"}]}));
    let served = world.serve(&gateway("terminating-gateway", "out", json!({})));
    assert_eq!(
        served.names(Kind::Cluster),
        ["db.default.dc1.internal.td.consul"]
    );
}

#[test]
fn a_gateway_listens_once_on_each_of_its_addresses() {
    let addresses = json!([{"same": [{"address": "10.0.0.1", "port": 21000}], "wan": [{"address": "0.0.0.0", "port": 443}]}]);
    let proxy = json!({"Config": {"envoy_mesh_gateway_bind_addresses": addresses}});
    let served = World::default().serve(&gateway("mesh-gateway", "border", proxy));
    assert_eq!(
        served.names(Kind::Listener),
        ["default:10.0.0.1:21000", "wan:0.0.0.0:443"]
    );
}

#[test]
fn an_ingress_listener_with_incomplete_sds_is_not_served_without_tls() {
    let listener = json!({"Port": 443, "Protocol": "tcp", "TLS": {"SDS": {"ClusterName": "sds"}}, "Services": [{"Name": "db"}]});
    let mut world = World::default();
    world.entry(json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]}));
    let served = world.serve(&gateway("ingress-gateway", "edge", json!({})));
    served.assert_warns("port 443 is left out");
    assert!(served.names(Kind::Listener).is_empty());
}

#[test]
fn misspelt_tls_version_falls_back_to_the_strictest_version() {
    let mut world = World::default();
    world.entry(json!({"Kind": "mesh", "TLS": {"Incoming": {"TLSMinVersion": "TLSv1.2"}}}));
    let served = world.serve(&sidecar("web", json!({})));
    served.assert_warns("only TLS 1.3");
    let tls = &served.get(Kind::Listener, "public")["filter_chains"][0]["transport_socket"]["typed_config"];
    assert_eq!(
        tls["common_tls_context"]["tls_params"]["tls_minimum_protocol_version"],
        "TLSv1_3"
    );
}

#[test]
fn a_bracketed_ipv6_bind_address_does_not_fall_back_to_all_addresses() {
    let served = World::default().serve(&sidecar(
        "web",
        json!({"Config": {"bind_address": "[::1]"}}),
    ));
    assert_eq!(served.names(Kind::Listener), ["public_listener:::1:21000"]);
}

#[test]
fn ingress_certificate_omits_host_names_that_the_ca_would_refuse() {
    let service = json!({"Name": "api", "Hosts": ["*.dc1.consul", "shop.example"]});
    let listener = json!({"Port": 443, "Protocol": "http", "Services": [service]});
    let mut world = World::default();
    world.http().entry(json!({"Kind": "ingress-gateway", "Name": "edge", "TLS": {"Enabled": true}, "Listeners": [listener]}));
    let served = world.serve(&gateway("ingress-gateway", "edge", json!({})));
    let leaf = served.get(Kind::Secret, "connect_leaf").to_string();
    assert!(
        leaf.contains("shop.example") && !leaf.contains("*.dc1.consul"),
        "{leaf}"
    );
}

#[test]
fn a_terminating_gateway_does_not_serve_a_service_with_sni_but_no_ca_file() {
    let services = json!([{"Name": "bank", "SNI": "bank.example"}, {"Name": "plain"}]);
    let mut world = World::default();
    world.entry(json!({"Kind": "terminating-gateway", "Name": "exit", "Services": services}));
    let served = world.serve(&gateway("terminating-gateway", "exit", json!({})));
    let clusters = served
        .resources
        .keys()
        .filter(|(kind, _)| *kind == Kind::Cluster);
    let services: Vec<_> = clusters
        .filter_map(|(_, name)| name.split('.').next())
        .collect();
    assert_eq!(services, ["plain"]);
    served.assert_warns("set CAFile");
}

#[test]
fn a_terminating_gateway_verifies_the_host_name_of_a_service_without_sni() {
    let services = json!([{"Name": "bank", "CAFile": "/ca"}, {"Name": "shop", "CAFile": "/ca", "SNI": "shop.example"}]);
    let mut world = World::default();
    world.entry(json!({"Kind": "terminating-gateway", "Name": "exit", "Services": services}));
    let served = world.serve(&gateway("terminating-gateway", "exit", json!({})));
    for (service, uses_host) in [("bank", true), ("shop", false)] {
        let tls = &served.get(Kind::Cluster, service)["transport_socket"]["typed_config"];
        assert_eq!(tls["auto_host_sni"] == true, uses_host);
        assert_eq!(tls["auto_sni_san_validation"] == true, uses_host);
    }
}

#[test]
fn a_registration_can_make_mutual_tls_strict_but_not_permissive() {
    for (own, central, is_permissive) in [
        ("permissive", "", false),
        ("permissive", "strict", false),
        ("strict", "permissive", false),
        ("permissive", "permissive", true),
    ] {
        let mut world = World::default();
        world.entry(json!({"Kind": "service-defaults", "Name": "web", "MutualTLSMode": central}));
        let served = world.serve(&sidecar(
            "web",
            json!({"Mode": "transparent", "MutualTLSMode": own}),
        ));
        let chains = served.get(Kind::Listener, "public").list("filter_chains");
        assert_eq!(chains.len() > 1, is_permissive, "{own} {central}");
        assert_eq!(served.warnings.is_empty(), own == "strict" || is_permissive);
    }
}

#[test]
fn a_negative_timeout_disables_the_timeout() {
    let route =
        json!({"Destination": {"Service": "db", "RequestTimeout": "-1s", "IdleTimeout": -1}});
    let splits = json!([{"Weight": 50}, {"Weight": 50, "Service": "db"}]);
    let mut world = World::default();
    world
        .http()
        .entry(json!({"Kind": "service-resolver", "Name": "api", "RequestTimeout": "-1s"}))
        .entry(json!({"Kind": "service-resolver", "Name": "db", "RequestTimeout": "1s"}))
        .entry(json!({"Kind": "service-splitter", "Name": "api", "Splits": splits}))
        .entry(json!({"Kind": "service-router", "Name": "api", "Routes": [route]}));
    let upstream = json!({"DestinationName": "api", "LocalBindPort": 1});
    let served = world.serve(&sidecar("web", json!({"Upstreams": [upstream]})));
    let routes = served.get(Kind::Route, "api")["virtual_hosts"][0].list("routes");
    let limits = [(0, "timeout"), (0, "idle_timeout"), (1, "timeout")];
    assert_eq!(
        limits.map(|(at, name)| routes[at]["route"].text(name)),
        ["0s"; 3]
    );
}

#[test]
fn a_transparent_proxy_with_an_ipv6_address_listens_on_both_loopback_addresses() {
    let mut web = sidecar("web", json!({"Mode": "transparent"}));
    let outbound = |web: &agent_state::Service| {
        let served = World::default().serve(web);
        let names = served.names(Kind::Listener).into_iter();
        names
            .filter_map(|name| Some(name.strip_prefix("outbound_listener:")?.to_owned()))
            .collect::<Vec<_>>()
    };
    assert_eq!(outbound(&web), ["127.0.0.1:15001"]);
    web.address = "fd00::1".to_owned();
    assert_eq!(outbound(&web), ["127.0.0.1:15001", "::1:15001"]);
}

#[test]
fn a_directly_dialed_address_is_routed_to_the_newest_instance_with_that_address() {
    for (indexes, newest) in [([1, 2], "passthrough~b."), ([2, 1], "passthrough~a.")] {
        let mut world = World::default();
        for (name, modify_index) in ["a", "b"].into_iter().zip(indexes) {
            let mut instance = sidecar(name, json!({"TransparentProxy": {"DialedDirectly": true}}));
            instance.modify_index = modify_index;
            world.instance(
                "dc1",
                "10.0.1.1",
                instance,
                agent_state::CheckStatus::Passing,
            );
        }
        let served = world.serve(&sidecar("web", json!({"Mode": "transparent"})));
        assert!(
            served
                .get(Kind::Cluster, "passthrough")
                .text("name")
                .starts_with(newest)
        );
    }
}

#[test]
fn exposed_path_on_the_service_port_uses_the_services_protocol_and_socket() {
    let path =
        |port: u16, local: u16| json!({"Path": "/", "ListenerPort": port, "LocalPathPort": local});
    let proxy = json!({"Config": {"protocol": "grpc"}, "Expose": {"Paths": [path(1, 8080), path(2, 9090)]}});
    let served = World::default().serve(&sidecar("web", proxy));
    let is_http2 = |port: &str| {
        served
            .get(Kind::Cluster, &format!("exposed_cluster_{port}"))
            .to_string()
            .contains("http2_protocol")
    };
    assert_eq!(["8080", "9090"].map(is_http2), [true, false]);

    let proxy = json!({"LocalServiceSocketPath": "/run/web", "Expose": {"Paths": [path(1, 0), path(2, 9090)]}});
    let served = World::default().serve(&sidecar("web", proxy));
    let has_socket = |port: &str| {
        served
            .get(Kind::Cluster, &format!("exposed_cluster_{port}"))
            .to_string()
            .contains("/run/web")
    };
    assert_eq!(["0", "9090"].map(has_socket), [true, false]);
}

#[test]
fn exposed_paths_with_one_port_share_a_listener() {
    let paths = [("/health", 8080), ("/metrics", 9090)]
        .map(|(path, local)| json!({"Path": path, "ListenerPort": 22000, "LocalPathPort": local}));
    let served = World::default().serve(&sidecar("web", json!({"Expose": {"Paths": paths}})));
    served.get(Kind::Listener, "exposed_path_");
    let routes = &served.get(Kind::Route, "exposed_path_")["virtual_hosts"][0]["routes"];
    let wanted = json!([
        {"match": {"path": "/health"}, "route": {"cluster": "exposed_cluster_8080"}},
        {"match": {"path": "/metrics"}, "route": {"cluster": "exposed_cluster_9090"}},
    ]);
    assert_eq!(*routes, wanted);
}
