//! Checks that values that Envoy would reject produce a warning and affect nothing else.

use serde_json::{Value, json};

use super::{Served, World, decoded, gateway, sidecar};
use crate::fields::Fields as _;
use crate::{Kind, entry_warnings};
use agent_entries as entries;

fn warnings(entry: &Value) -> Vec<String> {
    entry_warnings(&entries::read(entry.clone()).unwrap())
}

fn router(name: &str, route: Value) -> Value {
    json!({"Kind": "service-router", "Name": name, "Routes": [route]})
}

fn setting(headers: Value) -> Value {
    json!({"Destination": {"RequestHeaders": {"Set": headers}}})
}

/// An ingress gateway with `api` and `files` on one listener.
fn ingress(entries: &[Value]) -> Served {
    let mut world = World::default();
    let listener =
        json!({"Port": 80, "Protocol": "http", "Services": [{"Name": "api"}, {"Name": "files"}]});
    world
        .http()
        .entry(json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]}));
    for entry in entries {
        world.entry(entry.clone());
    }
    world.serve(&gateway("ingress-gateway", "edge", json!({})))
}

#[test]
fn chain_values_that_envoy_would_reject_are_omitted_with_a_warning() {
    let matching = |http: Value| router("files", json!({"Match": {"HTTP": http}}));
    let rewriting =
        json!({"Match": {"HTTP": {"PathPrefix": "/"}}, "Destination": {"PrefixRewrite": "/bad\n"}});
    let splits = json!([{"Weight": 100, "ResponseHeaders": {"Remove": [":bad"]}}]);
    let hashed = json!({"Policy": "maglev", "HashPolicies": [{"Field": "header"}]});
    for (entry, place, trace) in [
        (matching(json!({"PathRegex": "*.bad"})), "Routes[0]", "bad"),
        (
            matching(json!({"Header": [{"Name": "a", "Regex": "(?!bad)"}]})),
            "Routes[0]",
            "bad",
        ),
        (
            matching(json!({"QueryParam": [{"Name": "bad".repeat(400), "Present": true}]})),
            "Routes[0]",
            "bad",
        ),
        (router("files", rewriting), "Routes[0]", "bad"),
        (
            router("files", setting(json!({"x": "50%"}))),
            "Routes[0].Destination.RequestHeaders",
            "50%",
        ),
        (
            router("files", setting(json!({"Host": "a"}))),
            "Routes[0].Destination.RequestHeaders",
            "Host",
        ),
        (
            json!({"Kind": "service-splitter", "Name": "files", "Splits": splits}),
            "Splits[0].ResponseHeaders",
            "bad",
        ),
        (
            json!({"Kind": "service-resolver", "Name": "files", "LoadBalancer": hashed}),
            "LoadBalancer.HashPolicies[0]",
            "\"header\"",
        ),
    ] {
        let found = warnings(&entry);
        assert!(
            found.len() == 1 && found[0].starts_with(place),
            "{entry}: {found:?}"
        );
        let served = ingress(&[entry]);
        served.assert_warns(place);
        let routes = served.get(Kind::Route, "80");
        assert!(!routes.to_string().contains(trace), "{routes}");
        assert_eq!(routes.list("virtual_hosts").len(), 2);
    }
}

#[test]
fn header_that_cannot_be_set_is_removed_from_the_request() {
    let served = ingress(&[router("api", setting(json!({"x-user": "50%"})))]);
    let route = &served.get(Kind::Route, "80")["virtual_hosts"][0]["routes"][0];
    assert_eq!(route["request_headers_to_remove"], json!(["x-user"]));
}

#[test]
fn fallback_routes_of_a_gateway_omit_values_that_envoy_might_reject() {
    let served = ingress(&[
        router(
            "api",
            setting(json!({"a": "%DOWNSTREAM_REMOTE_ADDRESS% %REQ(:PATH)% 5%%"})),
        ),
        json!({"Kind": "service-router", "Name": "files", "Routes": [
            setting(json!({"b": "%TYPO%"})), {"Match": {"HTTP": {"PathRegex": r"/\p{Typo}"}}},
        ]}),
    ]);
    let routes = served
        .encoded
        .iter()
        .find(|resource| resource.kind == Kind::Route)
        .unwrap();
    let fallback = decoded(routes.fallback.as_ref().unwrap());
    let routes = decoded(routes);
    assert_eq!(routes["virtual_hosts"][0], fallback["virtual_hosts"][0]);
    let typos = |config: &Value| config.to_string().to_lowercase().matches("typo").count();
    assert_eq!([typos(&routes), typos(&fallback)], [2, 0]);
}

#[test]
fn a_permission_with_an_invalid_regex_denies_only_its_own_source() {
    let source = |name: &str, pattern: &str| json!({"Name": name, "Permissions": [{"Action": "allow", "HTTP": {"PathRegex": pattern}}]});
    let entry = json!({"Kind": "service-intentions", "Name": "api", "Sources": [source("a", "/good"), source("b", "(bad")]});
    assert!(warnings(&entry)[0].starts_with("Sources[1].Permissions[0] denies"));
    let served = World::default()
        .http()
        .entry(entry)
        .serve(&sidecar("api", json!({})));
    let routes = served.get(Kind::Route, "public").to_string();
    assert!(
        routes.contains("/good") && !routes.contains("(bad"),
        "{routes}"
    );
}

#[test]
fn wildcard_destination_address_is_omitted_from_the_shared_listener() {
    let destination = json!({"Addresses": ["*.bank.example", "bank.example"], "Port": 443});
    let entry = json!({"Kind": "service-defaults", "Name": "bank", "Destination": destination});
    assert!(warnings(&entry)[0].starts_with("Destination.Addresses[0] is left out"));
    let mut world = World::default();
    world.entry(entry).entry(
        json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "bank"}]}),
    );
    let served = world.serve(&gateway("terminating-gateway", "exit", json!({})));
    assert_eq!(
        served.get(Kind::Listener, "").list("filter_chains").len(),
        1
    );
}

#[test]
fn load_balancer_log_and_host_settings_that_envoy_would_reject_produce_warnings() {
    let resolver = |balancer: Value| json!({"Kind": "service-resolver", "Name": "a", "LoadBalancer": balancer});
    let logs =
        |logs: Value| json!({"Kind": "proxy-defaults", "Name": "global", "AccessLogs": logs});
    let service = |service: Value| json!({"Kind": "ingress-gateway", "Name": "a", "Listeners": [{"Port": 1, "Protocol": "http", "Services": [service]}]});
    for entry in [
        resolver(json!({"Policy": "least_request", "LeastRequestConfig": {"ChoiceCount": 1}})),
        resolver(json!({"Policy": "ring_hash", "RingHashConfig": {"MaximumRingSize": 8}})),
        resolver(json!({"Policy": "ring_hash", "RingHashConfig": {"MaximumRingSize": 1 << 24}})),
        logs(json!({"Enabled": true, "TextFormat": "100%"})),
        logs(json!({"Enabled": true, "JSONFormat": "[]"})),
        logs(json!({"Enabled": true, "JSONFormat": r#"{"a": "%RESPONSE_COD%"}"#})),
        logs(json!({"Enabled": true, "Type": "file"})),
        service(json!({"Name": "a", "RequestHeaders": {"Add": {"host": "a"}}})),
        service(json!({"Name": "a", "Hosts": ["a\nb"]})),
    ] {
        assert_eq!(warnings(&entry).len(), 1, "{entry}");
    }
}

#[test]
fn every_listener_has_a_fallback_without_access_logs() {
    let logs = json!({"Enabled": true, "TextFormat": "%TYPO%"});
    let served = ingress(&[
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}, "AccessLogs": logs}),
    ]);
    let listener = served
        .encoded
        .iter()
        .find(|resource| resource.kind == Kind::Listener)
        .unwrap();
    let has_typo = |resource| decoded(resource).to_string().contains("TYPO");
    assert!(has_typo(listener) && !has_typo(listener.fallback.as_deref().unwrap()));
}

#[test]
fn an_upstream_on_the_address_of_the_public_listener_is_warned_about() {
    let serve = |host: &str| {
        let upstreams = json!([{"DestinationName": "api", "LocalBindPort": 21000}]);
        World::default().serve(&sidecar(
            "web",
            json!({"Upstreams": upstreams, "Config": {"bind_address": host}}),
        ))
    };
    serve("0.0.0.0").assert_warns("the sidecar's own port 21000");
    assert!(serve("10.0.0.1").warnings.is_empty());
}

#[test]
fn server_names_that_differ_in_case_share_a_filter_chain() {
    let mut world = World::default();
    let destination = json!({"Addresses": ["same.test", "SAME.test"], "Port": 443});
    world.entry(json!({"Kind": "service-defaults", "Name": "bank", "Destination": destination}));
    world.entry(
        json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "bank"}]}),
    );
    let served = world.serve(&gateway("terminating-gateway", "exit", json!({})));
    let chains = served.get(Kind::Listener, "")["filter_chains"].as_array();
    assert_eq!(chains.unwrap().len(), 1);
}

#[test]
fn host_shared_by_two_services_produces_a_warning() {
    let services = json!([{"Name": "a", "Hosts": ["p.test"]}, {"Name": "b", "Hosts": ["P.test"]}]);
    let listener = json!({"Port": 80, "Protocol": "http", "Services": services});
    let found =
        warnings(&json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]}));
    assert_eq!(found.len(), 1);
    assert!(found[0].starts_with("Listeners[0].Services[1].Hosts"));
}

#[test]
fn gateway_has_separate_clusters_for_a_destination_and_a_service_with_the_same_name() {
    let mut world = World::default();
    world.instance(
        "dc1",
        "10.0.0.2",
        sidecar("bank", json!({})),
        agent_state::CheckStatus::Passing,
    );
    let destination = json!({"Addresses": ["bank.test"], "Port": 443});
    world.entry(json!({"Kind": "service-defaults", "Name": "bank", "Destination": destination}));
    world.entry(
        json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "bank"}]}),
    );
    let served = world.serve(&gateway("terminating-gateway", "exit", json!({})));
    assert_eq!(served.names(Kind::Cluster).len(), 2);
}

#[test]
fn an_ingress_gateway_omits_host_names_that_the_ca_would_refuse_to_sign() {
    let certificate = |hosts: Value| {
        let listener =
            json!({"Port": 1, "Protocol": "http", "Services": [{"Name": "a", "Hosts": hosts}]});
        let entry = json!({"Kind": "ingress-gateway", "Name": "edge", "TLS": {"Enabled": true}, "Listeners": [listener]});
        let served = ingress(&[entry]);
        served.get(Kind::Secret, "connect_leaf").to_string()
    };
    let refused = json!([
        "a.test/api",
        "bücher.test",
        "server.dc1.consul.",
        "a.*.consul"
    ]);
    assert_eq!(certificate(refused), certificate(json!([])));
    let many: Value = (0..1100).map(|n| format!("{n}.test")).collect();
    assert_eq!(certificate(many).matches(".test").count(), 1022);
}

#[test]
fn the_clusters_of_a_mesh_gateway_are_named_in_lower_case() {
    let destination = json!({"Addresses": ["bank.test"], "Port": 443});
    let served = World::default()
        .entry(json!({"Kind": "service-defaults", "Name": "Bank", "Destination": destination}))
        .serve(&gateway("mesh-gateway", "border", json!({})));
    assert_eq!(served.get(Kind::Cluster, "bank.")["type"], "EDS");
}

#[test]
fn a_terminating_gateway_omits_services_and_subsets_with_a_star_in_their_name() {
    let resolver = json!({"Kind": "service-resolver", "Name": "db", "Subsets": {"v*": {}}});
    assert_eq!(warnings(&resolver).len(), 1);
    let services = json!([{"Name": "db"}, {"Name": "a*b"}, {"Name": "xdstp:a"}]);
    let served = World::default()
        .entry(resolver)
        .entry(json!({"Kind": "terminating-gateway", "Name": "out", "Services": services}))
        .serve(&gateway("terminating-gateway", "out", json!({})));
    assert_eq!(
        served
            .get(Kind::Listener, "default")
            .list("filter_chains")
            .len(),
        1
    );
    served.assert_warns("remove the `*`");
    served.assert_warns("Envoy reserves");
}

#[test]
fn a_service_named_star_gets_no_route_configuration() {
    let served = World::default()
        .http()
        .instance(
            "dc1",
            "10.0.0.2",
            sidecar("*", json!({})),
            agent_state::CheckStatus::Passing,
        )
        .serve(&sidecar("web", json!({"Mode": "transparent"})));
    assert_eq!(served.names(Kind::Route), ["public_listener"]);
}

#[test]
fn equivalent_spellings_of_a_destination_address_produce_a_single_match() {
    let serve = |protocol: &str| {
        let destination = json!({"Addresses": ["fd00::1", "fd00:0::1", "a:80"], "Port": 80});
        World::default()
            .entry(json!({"Kind": "service-defaults", "Name": "db", "Protocol": protocol, "Destination": destination}))
            .serve(&sidecar("web", json!({"Mode": "transparent"})))
    };
    let tcp = serve("tcp");
    let http = serve("http");
    assert_eq!(
        tcp.get(Kind::Listener, "outbound")
            .list("filter_chains")
            .len(),
        1
    );
    let host = &http.get(Kind::Route, "destination")["virtual_hosts"][0];
    assert_eq!(host["domains"], json!(["[fd00::1]", "[fd00::1]:80"]));
}

#[test]
fn nameless_upstream_and_conflicting_service_limits_produce_warnings() {
    let web = sidecar("web", json!({"Upstreams": [{"LocalBindPort": 1}]}));
    World::default().serve(&web).assert_warns("DestinationName");
    let listeners =
        [1, 2].map(|n| json!({"Port": n, "Services": [{"Name": "db", "MaxConnections": n}]}));
    let entry = json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": listeners});
    assert_eq!(warnings(&entry).len(), 1);
}

#[test]
fn a_server_name_that_is_too_long_for_tls_is_left_out() {
    let name = "x".repeat(300);
    let upstreams = json!([{"DestinationName": name, "LocalBindPort": 9000}]);
    let served = World::default().serve(&sidecar("web", json!({"Upstreams": upstreams})));
    let context = &served.get(Kind::Cluster, &name)["transport_socket"]["typed_config"];
    assert!(
        context["common_tls_context"].is_object() && context["sni"].is_null(),
        "{context}"
    );
    served.assert_warns("shorten the name");
}
