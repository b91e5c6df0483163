//! Tests of the merge with central configuration.

use super::*;
use crate::tests::written;

#[test]
fn merge_without_entries_changes_nothing() {
    let proxy = json!({"DestinationServiceName": "web", "Upstreams": [{"DestinationName": "db"}]});
    assert_eq!(merged("web", proxy.clone(), &written(&[])), proxy);
    assert_eq!(merged("web", Value::Null, &written(&[])), json!({}));
}

#[test]
fn registration_overrides_service_defaults_which_override_proxy_defaults() {
    let entries = written(&[
        json!({"Kind": "proxy-defaults", "Name": "global", "Mode": "direct", "MeshGateway": {"Mode": "local"},
               "Config": {"protocol": "http", "a": 1, "b": 1, "deep": {"x": 1, "y": 1}},
               "TransparentProxy": {"OutboundListenerPort": 1}, "AccessLogs": {"Enabled": true}}),
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "grpc", "MeshGateway": {"Mode": "remote"},
               "LocalConnectTimeoutMs": 7, "MaxInboundConnections": 9, "MaxRequestHeadersKB": 96, "Expose": {"Checks": true}}),
    ]);
    let proxy = json!({"DestinationServiceName": "web", "Config": {"b": 2, "deep": {"x": 2}}, "TransparentProxy": {"OutboundListenerPort": 5}});
    let found = merged("web", proxy.clone(), &entries);
    assert_eq!(
        found["Config"],
        json!({"b": 2, "deep": {"x": 2, "y": 1}, "protocol": "grpc", "a": 1,
               "max_inbound_connections": 9, "local_connect_timeout_ms": 7, "max_request_headers_kb": 96})
    );
    assert_eq!(found["MeshGateway"]["Mode"], "remote");
    assert_eq!(found["Mode"], "direct");
    assert_eq!(found["TransparentProxy"]["OutboundListenerPort"], 5);
    assert_eq!(found["Expose"], json!({"Checks": true}));
    assert_eq!(found["AccessLogs"]["Enabled"], true);
    // Another service gets only the `proxy-defaults`.
    let found = merged("other", Value::Null, &entries);
    assert_eq!(
        (&found["Config"]["protocol"], &found["MeshGateway"]["Mode"]),
        (&json!("http"), &json!("local"))
    );
}

#[test]
fn upstreams_get_central_defaults() {
    let entries = written(&[
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
        json!({"Kind": "service-defaults", "Name": "db", "Protocol": "tcp"}),
        json!({"Kind": "service-defaults", "Name": "web", "UpstreamConfig": {
            "Defaults": {"ConnectTimeoutMs": 5, "MeshGateway": {"Mode": "local"}},
            "Overrides": [{"Name": "cache", "Protocol": "grpc", "ConnectTimeoutMs": 9}]}}),
    ]);
    let proxy = json!({"Upstreams": [
        {"DestinationName": "db", "Config": {"connect_timeout_ms": 1}, "MeshGateway": {"Mode": "none"}},
        {"DestinationName": "cache"},
        {"DestinationType": "prepared_query", "DestinationName": "q"}]});
    let found = merged("web", proxy.clone(), &entries);
    assert_eq!(
        found["Upstreams"],
        json!([{"DestinationName": "db", "Config": {"connect_timeout_ms": 1, "protocol": "tcp"}, "MeshGateway": {"Mode": "none"}},
               {"DestinationName": "cache", "MeshGateway": {"Mode": "local"}, "Config": {"protocol": "grpc", "connect_timeout_ms": 9}},
               {"DestinationType": "prepared_query", "DestinationName": "q", "Config": {"connect_timeout_ms": 5}}])
    );
    // A transparent proxy may connect to services that its registration does not name.
    let found = merged("web", json!({"Mode": "transparent"}), &entries);
    let upstreams = &found["Upstreams"];
    assert_eq!(
        (
            &upstreams[0]["DestinationName"],
            &upstreams[0]["Config"]["connect_timeout_ms"],
            &upstreams[0]["CentrallyConfigured"]
        ),
        (&json!("cache"), &json!(9), &json!(true))
    );
    assert_eq!(
        (
            &upstreams[1]["DestinationName"],
            &upstreams[1]["Config"]["protocol"]
        ),
        (&json!("*"), &json!("http"))
    );
}

#[test]
fn proxy_config_keys_are_matched_case_insensitively() {
    let global = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"Protocol": "http", "Bind_Port": 1}});
    let shown = json!(crate::read(global.clone()).unwrap().response());
    assert_eq!(shown["Config"], global["Config"]);
    let entries = written(&[
        global,
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "grpc"}),
    ]);
    let request = crate::chain::ChainRequest {
        service: "db".to_owned(),
        ..Default::default()
    };
    assert_eq!(
        crate::chain::compile(&request, "consul", &entries)
            .unwrap()
            .protocol,
        "http"
    );
    let found = merged("web", json!({"Config": {"bind_port": 2}}), &entries);
    assert_eq!(found["Config"], json!({"bind_port": 2, "protocol": "grpc"}));
}

#[test]
fn empty_blocks_and_peer_overrides_do_not_mask_central_settings() {
    let entries = written(&[
        json!({"Kind": "proxy-defaults", "Name": "global", "AccessLogs": {"Enabled": true}}),
        json!({"Kind": "service-defaults", "Name": "web", "UpstreamConfig": {"Overrides": [
            {"Name": "db", "MeshGateway": {"Mode": "local"}},
            {"Name": "db", "Peer": "east", "MeshGateway": {"Mode": "remote"}}]}}),
    ]);
    let proxy = json!({"AccessLogs": {}, "Upstreams": [{"DestinationName": "db", "MeshGateway": {"Mode": ""}}]});
    let found = merged("web", proxy.clone(), &entries);
    assert_eq!(found["AccessLogs"]["Enabled"], true);
    assert_eq!(found["Upstreams"][0]["MeshGateway"]["Mode"], "local");
}
