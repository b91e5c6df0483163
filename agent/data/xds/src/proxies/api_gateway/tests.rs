use serde_json::{Value, json};

use crate::fields::Fields as _;
use crate::tests::{Served, World, gateway};
use crate::{Kind, Need};

const PEM: &str = "-----BEGIN X-----\n-----END X-----";

/// A gateway with the HTTP listener `l` on port 80, which has these further fields, and a route with these rules.
fn world(mut listener: Value, rules: Value) -> World {
    crate::fields::extend(
        &mut listener,
        json!({"Name": "l", "Port": 80, "Protocol": "http"}),
    );
    let mut world = World::default();
    world
        .http()
        .entry(json!({"Kind": "api-gateway", "Name": "edge", "Listeners": [listener], "Defaults": {"MaxConnections": 7}}))
        .entry(json!({"Kind": "http-route", "Name": "r", "Parents": [{"Name": "edge"}], "Rules": rules}));
    world
}

fn to_web() -> Value {
    json!([{"Services": [{"Name": "web"}]}])
}

fn serve(world: &World) -> Served {
    world.serve(&gateway("api-gateway", "edge", json!({})))
}

fn routes(served: &Served) -> &[Value] {
    served.get(Kind::Route, "80")["virtual_hosts"][0].list("routes")
}

fn tls(served: &Served) -> &Value {
    let chain = &served.get(Kind::Listener, "api-gateway:10.0.0.1:80")["filter_chains"][0];
    &chain["transport_socket"]["typed_config"]["common_tls_context"]
}

#[test]
fn routes_are_ordered_by_the_match_precedence_of_the_gateway_api() {
    let path = |how: &str, value: &str| json!({"Path": {"Match": how, "Value": value}});
    let present = json!([{"Match": "present", "Name": "x"}]);
    let ranked = [
        path("exact", "/"),
        path("regex", "/a"),
        path("prefix", "/long"),
        path("prefix", "/a"),
        json!({"Method": "get"}),
        json!({"Headers": present}),
        json!({"Query": present}),
        json!({}),
    ];
    let rules = ranked.iter().enumerate().rev();
    let rules =
        rules.map(|(at, condition)| json!({"Matches": [condition], "Services": [{"Name": at}]}));
    let served = serve(&world(json!({}), rules.collect()));
    let clusters = routes(&served)
        .iter()
        .map(|route| &route["route"]["weighted_clusters"]["clusters"][0]);
    let order: String = clusters.map(|cluster| &cluster.text("name")[..1]).collect();
    assert_eq!(order, "01234567");
}

#[test]
fn rule_weights_multiply_with_splitter_weights_and_the_lowest_limit_applies() {
    let limited = |most: u32| json!({"Name": "api", "Limits": {"MaxConnections": most}});
    let rules = json!([{"Services": [{"Name": "web", "Weight": 3}, limited(20)]}, {"Services": [limited(10)]}]);
    let mut world = world(json!({}), rules);
    world
        .entry(json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 50}, {"Weight": 50, "Service": "next"}]}))
        .entry(json!({"Kind": "service-router", "Name": "web", "Routes": [{"Destination": {"Service": "routed"}}]}));
    let served = serve(&world);
    let clusters = routes(&served)[0]["route"]["weighted_clusters"]
        .list("clusters")
        .iter();
    let weights: Vec<_> = clusters
        .map(|cluster| {
            (
                &cluster.text("name")[..3],
                cluster["weight"].as_u64().unwrap(),
            )
        })
        .collect();
    assert_eq!(
        weights,
        [("web", 375_000), ("nex", 375_000), ("api", 250_000)]
    );
    for (service, most) in [("api", 10), ("web", 7)] {
        let limits = &served.get(Kind::Cluster, service)["circuit_breakers"]["thresholds"][0];
        assert_eq!(limits["max_connections"], most);
    }
}

#[test]
fn a_listener_with_tls_settings_is_never_served_in_plaintext() {
    let listener = json!({"TLS": {"Certificates": [{"Name": "c"}], "MinVersion": "TLSv1_3"}});
    let mut with_certificate = world(listener, to_web());
    assert!(serve(&with_certificate).names(Kind::Listener).is_empty());
    serve(&with_certificate).assert_warns("lacks the certificate \"c\"");
    with_certificate.entry(
        json!({"Kind": "inline-certificate", "Name": "c", "Certificate": PEM, "PrivateKey": PEM}),
    );
    let served = serve(&with_certificate);
    assert_eq!(
        tls(&served)["tls_params"]["tls_minimum_protocol_version"],
        "TLSv1_3"
    );
    assert_eq!(
        tls(&served)["tls_certificate_sds_secret_configs"][0]["name"],
        "inline-certificate~c"
    );
    let mut secrets = served.encoded.iter();
    let secret = secrets.find(|resource| &*resource.name == "inline-certificate~c");
    assert!(secret.unwrap().fallback.is_some());
    let kind = agent_entries::Kind::InlineCertificate;
    let name = "c".to_owned();
    with_certificate
        .unavailable
        .push(Need::Entry { kind, name });
    assert!(serve(&with_certificate).names(Kind::Listener).is_empty());

    for (settings, secret) in [
        (json!({"MinVersion": "TLSv1_2"}), "connect_leaf"),
        (
            json!({"SDS": {"ClusterName": "vault", "CertResource": "outside"}}),
            "outside",
        ),
    ] {
        let served = serve(&world(json!({"TLS": settings}), to_web()));
        assert_eq!(
            tls(&served)["tls_certificate_sds_secret_configs"][0]["name"],
            secret
        );
    }
}

#[test]
fn a_route_with_an_sds_certificate_is_never_served_without_that_certificate() {
    let with = |sds: Value| {
        let mut world = world(json!({}), to_web());
        let rules = json!([{"Services": [{"Name": "bank", "TLS": {"SDS": sds}}]}]);
        world.entry(json!({"Kind": "http-route", "Name": "s", "Parents": [{"Name": "edge"}], "Hostnames": ["a.b"], "Rules": rules}));
        serve(&world)
    };
    let served = with(json!({"ClusterName": "vault", "CertResource": "bank"}));
    assert_eq!(
        tls(&served)["tls_certificate_sds_secret_configs"][0]["name"],
        "bank"
    );
    let unnamed = with(json!({"CertResource": "bank"}));
    unnamed.assert_warns("set TLS.SDS.ClusterName");
    for served in [served, unnamed] {
        let plain = &served.resources[&(Kind::Route, "80".to_owned())];
        assert!(!plain.to_string().contains("bank"), "{plain}");
    }
}

#[test]
fn policies_that_cannot_be_enforced_deny_requests() {
    let statuses = |world: &World| -> Vec<Option<u64>> {
        let served = serve(world);
        routes(&served)
            .iter()
            .map(|route| route["direct_response"]["status"].as_u64())
            .collect()
    };
    let jwt = json!({"JWT": {"Providers": [{"Name": "p"}]}});
    for policy in ["Default", "Override"] {
        assert_eq!(
            statuses(&world(json!({policy: jwt}), to_web())),
            [Some(403)]
        );
    }
    let rules = json!([
        {"Filters": jwt, "Services": [{"Name": "web"}]},
        {"Services": [{"Name": "web"}, {"Name": "api", "Filters": jwt}]},
        {"Services": [{"Name": "web"}]},
        {},
    ]);
    let mut world = world(json!({}), rules);
    assert_eq!(statuses(&world), [Some(403), Some(403), None, Some(500)]);
    world.entry(json!({"Kind": "service-defaults", "Name": "edge", "EnvoyExtensions": [{"Name": "x", "Required": true}]}));
    assert_eq!(statuses(&world), [Some(403)]);
}

#[test]
fn gateway_certificate_omits_host_names_that_would_match_consul_servers() {
    let mut world = world(json!({"TLS": {"MinVersion": "TLSv1_2"}}), to_web());
    let hostnames = ["a.b", "server.dc1.consul", "*.dc1.consul"];
    world.entry(json!({"Kind": "http-route", "Name": "s", "Parents": [{"Name": "edge"}], "Hostnames": hostnames, "Rules": to_web()}));
    let served = serve(&world);
    let leaf = &served.get(Kind::Secret, "connect_leaf")["tls_certificate"]["certificate_chain"];
    let names = r#"["*.api-gateway.consul", "*.api-gateway.dc1.consul", "a.b"]"#;
    assert!(leaf.text("inline_string").ends_with(names), "{leaf}");
}

#[test]
fn the_certificate_from_the_ca_has_a_limited_number_of_names() {
    let mut world = world(json!({"TLS": {"MinVersion": "TLSv1_2"}}), to_web());
    let names: Vec<String> = (0..1100).map(|n| format!("h{n}.example")).collect();
    world.entry(json!({"Kind": "http-route", "Name": "r", "Parents": [{"Name": "edge"}], "Hostnames": names, "Rules": to_web()}));
    let served = serve(&world);
    let leaf = &served.get(Kind::Secret, "connect_leaf")["tls_certificate"]["certificate_chain"];
    assert_eq!(leaf.text("inline_string").matches(", ").count() + 1, 1024);
    served.assert_warns("use wildcards");
}

#[test]
fn a_listener_is_drained_for_a_new_deny_rule_but_not_for_other_route_changes() {
    let listener = |rules: Value| {
        serve(&world(json!({}), rules))
            .get(Kind::Listener, "")
            .clone()
    };
    assert_eq!(
        listener(to_web()),
        listener(json!([{"Services": [{"Name": "api"}]}]))
    );
    let jwt = json!({"JWT": {"Providers": [{"Name": "p"}]}});
    assert_ne!(
        listener(to_web()),
        listener(json!([{"Filters": jwt, "Services": [{"Name": "web"}]}]))
    );
}

#[test]
fn service_with_weight_0_gets_requests_only_if_all_weights_are_0() {
    for (other, wanted) in [(5, 1), (0, 2)] {
        let services = json!([{"Name": "web", "Weight": other}, {"Name": "old", "Weight": 0}]);
        let served = serve(&world(json!({}), json!([{"Services": services}])));
        let clusters = routes(&served)[0]["route"]["weighted_clusters"].list("clusters");
        assert_eq!(clusters.len(), wanted);
    }
}

#[test]
fn service_router_applies_within_a_rule_that_has_a_single_service() {
    let matches = json!([{"Path": {"Match": "prefix", "Value": "/a"}}]);
    let mut world = world(
        json!({}),
        json!([{"Matches": matches, "Services": [{"Name": "web"}]}]),
    );
    let route =
        json!({"Match": {"HTTP": {"PathPrefix": "/a/b"}}, "Destination": {"Service": "next"}});
    let served =
        serve(world.entry(json!({"Kind": "service-router", "Name": "web", "Routes": [route]})));
    let seen = routes(&served).iter().map(|route| {
        let matcher = &route["match"];
        let cluster = &route["route"]["weighted_clusters"]["clusters"][0];
        [
            matcher.text("prefix"),
            matcher["headers"][0]["string_match"].text("prefix"),
            &cluster.text("name")[..3],
        ]
    });
    assert_eq!(
        seen.collect::<Vec<_>>(),
        [["/a", "/a/b", "nex"], ["/a", "", "web"]]
    );
}

#[test]
fn a_rewrite_leaves_one_slash_between_the_new_prefix_and_the_rest() {
    for (prefix, to, request, wanted) in [
        ("/", "/v1", "/items", "/v1/items"),
        ("/", "/v1", "/", "/v1"),
        ("/old/", "/v1", "/old/items", "/v1/items"),
        ("/old", "/v1/", "/old/items", "/v1/items"),
        ("/old", "/", "/old/items", "/items"),
        ("/old", "/", "/old", "/"),
    ] {
        let mut rules = to_web();
        rules[0]["Matches"] = json!([{"Path": {"Match": "prefix", "Value": prefix}}]);
        rules[0]["Filters"] = json!({"URLRewrite": {"Path": to}});
        let served = serve(&world(json!({}), rules));
        let rewrite = &routes(&served)[0]["route"]["regex_rewrite"];
        let pattern = regex_lite::Regex::new(rewrite["pattern"].text("regex")).unwrap();
        let substitution = rewrite.text("substitution").replace('\\', "$");
        assert_eq!(pattern.replace(request, substitution), wanted);
    }
}

#[test]
fn invert_applies_only_to_the_header_match_that_sets_it() {
    let headers = json!([{"Match": "exact", "Name": "a", "Value": "1", "Invert": true}, {"Match": "present", "Name": "b"}]);
    let rules = json!([{"Matches": [{"Headers": headers}], "Services": [{"Name": "web"}]}]);
    let served = serve(&world(json!({}), rules));

    let matchers = routes(&served)[0]["match"].list("headers");
    assert_eq!(matchers[0]["invert_match"], true);
    assert_ne!(matchers[1]["invert_match"], true);
}

#[test]
fn grpc_and_http2_listeners_serve_http_routes() {
    for protocol in ["grpc", "http2"] {
        let listener = json!({"Name": "l", "Port": 80, "Protocol": protocol});
        let mut world = World::default();
        world
            .http()
            .entry(json!({"Kind": "api-gateway", "Name": "edge", "Listeners": [listener]}))
            .entry(json!({"Kind": "http-route", "Name": "r", "Parents": [{"Name": "edge"}], "Rules": to_web()}));
        serve(&world).assert_warns("reaches the service \"web\" with HTTP/1.1");

        world.entry(json!({"Kind": "service-defaults", "Name": "web", "Protocol": protocol}));
        let served = serve(&world);
        assert_eq!(routes(&served).len(), 1);
        assert!(served.warnings.is_empty(), "{:?}", served.warnings);
    }
}

#[test]
fn first_passive_health_check_wins_if_rules_disagree_about_a_service() {
    let rule = |limits: Value| json!({"Services": [{"Name": "web", "Limits": limits}]});
    let checked = |failures: u32| rule(json!({"PassiveHealthCheck": {"MaxFailures": failures}}));
    let rules = json!([rule(json!({})), checked(3), checked(2)]);
    let served = serve(&world(json!({}), rules));

    let detection = &served.get(Kind::Cluster, "web")["outlier_detection"];
    assert_eq!(detection["consecutive_5xx"], 3);
    served.assert_warns("different values of PassiveHealthCheck");
}
