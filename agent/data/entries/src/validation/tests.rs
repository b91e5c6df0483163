//! Tests of defaults and validation of single entries.

use serde_json::{Value, json};

use crate::read;

fn stored(raw: Value) -> Value {
    read(raw).unwrap().body()
}

/// Asserts that each entry is refused with an error that contains the given text.
fn assert_refused(cases: impl IntoIterator<Item = (Value, &'static str)>) {
    for (raw, wanted) in cases {
        match read(raw.clone()) {
            Err(error) => {
                let text = error.to_string();
                assert!(text.contains(wanted), "{raw}: {text}");
            }
            Ok(_) => panic!("accepted: {raw}"),
        }
    }
}

fn upstream_defaults(fields: &Value) -> Value {
    json!({"Kind": "service-defaults", "Name": "web", "UpstreamConfig": {"Defaults": fields}})
}

/// 0 disables ejection, while a missing value stands for Envoy's default.
#[test]
fn explicit_zero_in_upstream_limits_and_health_checks_is_stored() {
    let snake = json!({"passive_health_check": {"enforcing_consecutive_5xx": 0,
        "enforcing_consecutive_gateway_failure": 100, "consecutive_5xx": 7,
        "consecutive_gateway_failure": 0, "max_ejection_percent": null}, "limits": {"max_connections": 0}});
    let camel = json!({"PassiveHealthCheck": {"EnforcingConsecutive5xx": 0,
        "EnforcingConsecutiveGatewayFailure": 100, "Consecutive5xx": 7, "ConsecutiveGatewayFailure": 0},
        "Limits": {"MaxConnections": 0, "MaxPendingRequests": null}});
    let found = stored(upstream_defaults(&snake));
    assert_eq!(found, stored(upstream_defaults(&camel)));
    assert_eq!(
        found["UpstreamConfig"]["Defaults"],
        json!({"Limits": {"MaxConnections": 0}, "PassiveHealthCheck": {"EnforcingConsecutive5xx": 0,
            "EnforcingConsecutiveGatewayFailure": 100, "Consecutive5xx": 7, "ConsecutiveGatewayFailure": 0},
            "MeshGateway": {}})
    );
}

#[test]
fn validation_refuses_settings_that_envoy_would_reject() {
    let check =
        |name: &str, value: i64| upstream_defaults(&json!({"PassiveHealthCheck": {name: value}}));
    let normalization = |name: &str| json!({"Kind": "mesh", "HTTP": {"Incoming": {"RequestNormalization": {name: "none"}}}});
    assert_refused([
        (
            check("EnforcingConsecutiveGatewayFailure", 101),
            "enforcing_consecutive_gateway_failure must be a percentage between 0 and 100",
        ),
        (
            check("Consecutive5xx", -1),
            "consecutive_5xx must be between 0 and 4294967295",
        ),
        (
            upstream_defaults(&json!({"Limits": {"MaxConnections": -1}})),
            "UpstreamConfig.Defaults.Limits.MaxConnections cannot be negative",
        ),
        (
            json!({"Kind": "service-defaults", "Name": "web", "MaxRequestHeadersKB": 0}),
            "MaxRequestHeadersKB must be between 1 and 8192, not 0",
        ),
        (
            normalization("PathWithEscapedSlashesAction"),
            "HTTP.Incoming.RequestNormalization.PathWithEscapedSlashesAction must be one of",
        ),
        (
            normalization("HeadersWithUnderscoresAction"),
            "must be one of [\"ALLOW\", \"REJECT_REQUEST\", \"DROP_HEADER\"], not \"none\"",
        ),
        (
            normalization("Other"),
            "invalid config key \"HTTP.Incoming.RequestNormalization.Other\"",
        ),
    ]);
}

#[test]
fn mesh_request_normalization_and_jwt_provider_use_sni_are_stored() {
    let mesh = stored(
        json!({"kind": "mesh", "validate_clusters": true, "http": {"incoming": {"request_normalization": {
            "insecure_disable_path_normalization": true, "merge_slashes": true,
            "path_with_escaped_slashes_action": "UNESCAPE_AND_FORWARD",
            "headers_with_underscores_action": "DROP_HEADER"}}}}),
    );
    assert_eq!(mesh["ValidateClusters"], true);
    assert_eq!(
        mesh["HTTP"]["Incoming"]["RequestNormalization"],
        json!({"InsecureDisablePathNormalization": true, "MergeSlashes": true,
            "PathWithEscapedSlashesAction": "UNESCAPE_AND_FORWARD", "HeadersWithUnderscoresAction": "DROP_HEADER"})
    );
    let provider = stored(json!({"Kind": "jwt-provider", "Name": "j",
        "JSONWebKeySet": {"Remote": {"URI": "https://example.com", "use_sni": true}}}));
    assert_eq!(provider["JSONWebKeySet"]["Remote"]["UseSNI"], true);
}

fn api_gateway(tls: &Value, listener_tls: &Value) -> Value {
    json!({"Kind": "api-gateway", "Name": "api", "TLS": tls, "Defaults": {"max_connections": 5},
        "Listeners": [{"Name": "a", "Port": 80, "Protocol": "http", "TLS": listener_tls, "MaxRequestHeadersKB": 96}]})
}

#[test]
fn api_gateway_accepts_defaults_and_complete_sds_settings() {
    let sds = json!({"SDS": {"ClusterName": "sds", "CertResource": "cert"}});
    let found = stored(api_gateway(&sds, &sds));
    assert_eq!(found["TLS"]["SDS"], sds["SDS"]);
    assert_eq!(found["Defaults"], json!({"MaxConnections": 5}));
    let listener = &found["Listeners"][0];
    assert_eq!(
        (&listener["TLS"]["SDS"], &listener["MaxRequestHeadersKB"]),
        (&sds["SDS"], &json!(96))
    );
    // An API client sends this when its user has not set the field.
    let unset = json!({"Enabled": false, "SDS": null, "CipherSuites": null});
    assert_eq!(stored(api_gateway(&unset, &json!({}))).get("TLS"), None);

    let half = json!({"SDS": {"ClusterName": "sds"}});
    let mut both = sds.clone();
    both["Certificates"] = json!([{"Kind": "inline-certificate", "Name": "c"}]);
    assert_refused([
        (
            api_gateway(&half, &sds),
            "TLS.SDS must have both ClusterName and CertResource",
        ),
        (api_gateway(&sds, &half), "listener \"a\": TLS.SDS must"),
        (api_gateway(&sds, &both), "cannot both be set"),
        (
            api_gateway(&json!({"TLSMinVersion": "1.2"}), &sds),
            "TLS.TLSMinVersion must be one of",
        ),
    ]);
}

fn http_route(hosts: &Value, services: &Value) -> Value {
    json!({"Kind": "http-route", "Name": "r", "Hostnames": hosts, "Rules": [{"Services": services}]})
}

#[test]
fn routes_accept_limits_and_certificates_for_their_services() {
    let service = |certificate: &str| json!({"Name": "web", "Limits": {"MaxPendingRequests": 0}, "TLS": {"SDS": {"CertResource": certificate}}});
    let hosts = json!(["a.example.com"]);
    let found = stored(http_route(&hosts, &json!([service("c")])));
    let found = &found["Rules"][0]["Services"][0];
    assert_eq!(
        (&found["Limits"], &found["TLS"]),
        (&service("c")["Limits"], &service("c")["TLS"])
    );
    let tcp = |service: Value| json!({"Kind": "tcp-route", "Name": "r", "Services": [service]});
    assert_eq!(
        stored(tcp(service("c")))["Services"][0]["Limits"],
        json!({"MaxPendingRequests": 0})
    );
    assert_refused([
        (tcp(service("")), "Service.TLS.SDS.CertResource is required"),
        (
            http_route(&json!([]), &json!([service("c")])),
            "Hostnames are required",
        ),
        (
            http_route(&hosts, &json!([service("c"), service("d")])),
            "must have the same TLS.SDS.CertResource",
        ),
        (
            http_route(
                &hosts,
                &json!([{"Name": "web", "Limits": {"MaxConnections": -1}}]),
            ),
            "Rule[0], Service.Limits.MaxConnections cannot be negative",
        ),
    ]);
}

#[test]
fn route_weight_defaults_to_one_but_an_explicit_zero_is_kept_beside_other_weights() {
    let services = json!([{"Name": "a"}, {"Name": "b", "Weight": 0}, {"Name": "c", "Weight": -1}, {"Name": "d", "Weight": 9}]);
    let found = stored(http_route(&Value::Null, &services));
    let services = found["Rules"][0]["Services"].as_array().unwrap();
    let weights: Vec<_> = services
        .iter()
        .map(|service| service["Weight"].as_i64())
        .collect();
    assert_eq!(weights, [1, 0, 1, 9].map(Some));

    // Older versions stored 0.
    let mut old = read(http_route(&Value::Null, &json!([{"Name": "a"}]))).unwrap();
    old.json = old.json.replace("\"Weight\":1", "\"Weight\":0").into();
    assert!(old.json.contains("\"Weight\":0"));
    let shown = json!(old.response());
    assert_eq!(shown["Rules"][0]["Services"][0]["Weight"], 1);
}

#[test]
fn http_route_match_is_stored_with_a_default_path_and_an_uppercase_method() {
    let found = stored(json!({"Kind": "http-route", "Name": "r",
        "Rules": [{"Matches": [{"Method": "get"}, {"Path": {"Match": "exact", "Value": "/a"}}], "Services": [{"Name": "web"}]}]}));
    let conditions = &found["Rules"][0]["Matches"];
    assert_eq!(
        (&conditions[0]["Method"], &conditions[0]["Path"]),
        (&json!("GET"), &json!({"Match": "prefix", "Value": "/"}))
    );
    assert_eq!(conditions[1]["Path"]["Match"], "exact");
}

#[test]
fn ignore_case_requires_a_string_comparison() {
    let entry = |header: Value| {
        json!({"Kind": "service-intentions", "Name": "web", "Sources": [
            {"Name": "api", "Permissions": [{"Action": "allow", "HTTP": {"Header": [header]}}]}]})
    };
    for way in ["Exact", "Prefix", "Suffix", "Contains"] {
        let header = json!({"name": "x", way: "y", "ignore_case": true});
        let found = stored(entry(header));
        let found = &found["Sources"][0]["Permissions"][0]["HTTP"]["Header"][0];
        assert_eq!(
            *found,
            json!({"Name": "x", way: "y", "IgnoreCase": true}),
            "{way}"
        );
    }
    let needs = "IgnoreCase needs one of Exact, Prefix, Suffix or Contains";
    assert_refused([
        (
            entry(json!({"Name": "x", "Regex": "y", "IgnoreCase": true})),
            needs,
        ),
        (
            entry(json!({"Name": "x", "Present": true, "IgnoreCase": true})),
            needs,
        ),
        (
            entry(json!({"Name": "x", "Exact": "y", "Contains": "z"})),
            "should contain exactly one of",
        ),
    ]);
}

#[test]
fn unknown_field_is_refused_unless_it_is_null() {
    let route = |filters: Value| json!({"Kind": "http-route", "Name": "r", "Newer": null, "Rules": [{"Filters": filters}]});
    assert_eq!(
        stored(route(json!({"Newest": null}))),
        stored(route(json!({})))
    );
    assert_refused([(
        route(json!({"Newest": false})),
        "1 error occurred:\n\t* invalid config key \"Rules[0].Filters.Newest\"",
    )]);
}
