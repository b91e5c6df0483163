//! All resources of one proxy of each kind, in `golden/`. `UPDATE_GOLDEN=1` writes the files.

use serde_json::json;

use super::{Served, World, gateway, sidecar};
use agent_state::CheckStatus::{Critical, Passing};

pub(crate) fn assert_golden(name: &str, served: &Served) {
    assert!(served.warnings.is_empty(), "{:?}", served.warnings);
    let document = |((kind, _), resource): (&(crate::Kind, String), _)| {
        format!(
            "--- # {kind:?}\n{}",
            serde_yaml::to_string(resource).unwrap()
        )
    };
    let text: String = served.resources.iter().map(document).collect();
    let path = format!("{}/golden/{name}.yaml", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &text).unwrap();
    }
    let is_same = std::fs::read_to_string(&path).is_ok_and(|old| old == text);
    assert!(
        is_same,
        "{path} differs: run with UPDATE_GOLDEN=1, and read the diff"
    );
}

fn world() -> World {
    let mut world = World::default();
    world.instance("dc1", "10.0.1.1", sidecar("api", json!({})), Passing);
    world.instance("dc1", "10.0.1.2", sidecar("api", json!({})), Critical);
    world
}

#[test]
fn tcp_sidecar_matches_the_golden_file() {
    let mut world = world();
    world.entry(json!({"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "a.b", "Action": "deny"}]}));
    let limits = json!({"limits": [{"max_connections": 5}], "passive_health_check": {"interval": "3s", "max_failures": 2}});
    let proxy = json!({
        "Config": {"max_inbound_connections": "100", "local_idle_timeout_ms": 0},
        "Upstreams": [
            {"DestinationName": "api", "LocalBindPort": 9001, "Config": limits},
            {"DestinationName": "api", "DestinationType": "prepared_query", "LocalBindSocketPath": "/run/api", "LocalBindSocketMode": "0600"},
        ],
    });
    assert_golden("tcp-sidecar", &world.serve(&sidecar("web", proxy)));
}

#[test]
fn http_sidecar_with_a_discovery_chain_matches_the_golden_file() {
    let mut world = world();
    let logs =
        json!({"Enabled": true, "Type": "file", "Path": "/log", "TextFormat": "%RESPONSE_CODE%"});
    world.entry(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "grpc"}, "AccessLogs": logs}));
    world.entry(json!({"Kind": "mesh", "TLS": {"Incoming": {"TLSMinVersion": "TLSv1_3"}}}));
    world.entry(json!({
        "Kind": "service-resolver", "Name": "api", "RequestTimeout": "4s",
        "Subsets": {"v2": {"Filter": "Service.Meta.version == 2", "OnlyPassing": true}},
        "Failover": {"v2": {"Datacenters": ["dc2"]}},
        "LoadBalancer": {"Policy": "maglev", "HashPolicies": [{"Field": "cookie", "FieldValue": "id", "CookieConfig": {"Session": true}}]},
    }));
    world.entry(json!({"Kind": "service-splitter", "Name": "api", "Splits": [
        {"Weight": 66.67}, {"Weight": 33.33, "ServiceSubset": "v2", "ResponseHeaders": {"Set": {"x-canary": "1"}}},
    ]}));
    world.entry(json!({"Kind": "service-router", "Name": "api", "Routes": [{
        "Match": {"HTTP": {"PathPrefix": "/v2/", "Methods": ["GET", "PUT"], "QueryParam": [{"Name": "debug", "Present": true}]}},
        "Destination": {"ServiceSubset": "v2", "PrefixRewrite": "/", "NumRetries": 2, "RetryOnStatusCodes": [503], "RequestTimeout": "1.5s"},
    }]}));
    let proxy = json!({
        "Upstreams": [{"DestinationName": "api", "LocalBindPort": 9001}],
        "Expose": {"Paths": [{"Path": "/metrics", "ListenerPort": 21500, "LocalPathPort": 9090}]},
    });
    assert_golden("http-sidecar", &world.serve(&sidecar("web", proxy)));
}

#[test]
fn transparent_sidecar_matches_the_golden_file() {
    let mut world = world();
    world.denies_by_default = true;
    world.instance(
        "dc1",
        "10.0.2.1",
        sidecar("db", json!({"TransparentProxy": {"DialedDirectly": true}})),
        Passing,
    );
    world.instance("dc1", "10.0.3.1", sidecar("vault", json!({})), Passing);
    world.entry(json!({"Kind": "service-defaults", "Name": "bank", "Destination": {"Addresses": ["bank.example"], "Port": 443}}));
    for (name, action) in [("*", "allow"), ("vault", "deny"), ("api", "deny")] {
        world.entry(json!({"Kind": "service-intentions", "Name": name, "Sources": [{"Name": "web", "Action": action}]}));
    }
    world.entry(json!({"Kind": "service-defaults", "Name": "web", "MutualTLSMode": "permissive"}));
    let proxy = json!({"Mode": "transparent"});
    assert_golden("transparent-sidecar", &world.serve(&sidecar("web", proxy)));
}

#[test]
fn ingress_gateway_matches_the_golden_file() {
    let mut world = world();
    world.entry(json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
    let shop = json!({
        "Name": "api", "Hosts": ["shop.example"], "RequestHeaders": {"Remove": ["x-internal"]},
        "TLS": {"SDS": {"ClusterName": "sds", "CertResource": "shop"}},
    });
    world.entry(json!({"Kind": "ingress-gateway", "Name": "edge", "Defaults": {"MaxConnections": 9}, "Listeners": [
        {"Port": 80, "Protocol": "http", "Services": [{"Name": "*"}]},
        {"Port": 443, "Protocol": "http", "Services": [shop]},
        {"Port": 5432, "Protocol": "tcp", "TLS": {"Enabled": true}, "Services": [{"Name": "db"}]},
    ]}));
    assert_golden(
        "ingress-gateway",
        &world.serve(&gateway("ingress-gateway", "edge", json!({}))),
    );
}

#[test]
fn api_gateway_matches_the_golden_file() {
    let mut world = world();
    world.entry(json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
    world.entry(json!({"Kind": "file-system-certificate", "Name": "shop", "Certificate": "/shop.pem", "PrivateKey": "/shop.key"}));
    world.entry(json!({"Kind": "api-gateway", "Name": "edge", "Defaults": {"MaxConnections": 9}, "Listeners": [
        {"Name": "https", "Port": 443, "Protocol": "http", "TLS": {"Certificates": [{"Kind": "file-system-certificate", "Name": "shop"}]}},
        {"Name": "sql", "Port": 5432, "Protocol": "tcp"},
    ]}));
    let parents = json!([{"Name": "edge"}]);
    world.entry(json!({"Kind": "http-route", "Name": "shop", "Parents": parents, "Hostnames": ["shop.example"], "Rules": [{
        "Matches": [{"Path": {"Match": "prefix", "Value": "/api"}, "Method": "GET"}],
        "Filters": {"URLRewrite": {"Path": "/"}, "Headers": [{"Set": {"x-edge": "1"}}], "TimeoutFilter": {"RequestTimeout": "3s"}},
        "Services": [{"Name": "api"}],
    }]}));
    world.entry(json!({"Kind": "tcp-route", "Name": "db", "Parents": parents, "Services": [{"Name": "db"}]}));
    assert_golden(
        "api-gateway",
        &world.serve(&gateway("api-gateway", "edge", json!({}))),
    );
}

#[test]
fn terminating_gateway_matches_the_golden_file() {
    let mut world = World::default();
    world.instance(
        "dc1",
        "billing.example",
        gateway("", "billing", json!({})),
        Passing,
    );
    world.entry(json!({"Kind": "service-defaults", "Name": "billing", "Protocol": "http"}));
    world.entry(json!({"Kind": "service-defaults", "Name": "bank", "Destination": {"Addresses": ["192.0.2.1"], "Port": 443}}));
    world.entry(
        json!({"Kind": "terminating-gateway", "Name": "out", "Services": [
            {"Name": "billing", "CAFile": "/ca.pem", "SNI": "billing.example"}, {"Name": "bank"},
        ]}),
    );
    assert_golden(
        "terminating-gateway",
        &world.serve(&gateway("terminating-gateway", "out", json!({}))),
    );
}

#[test]
fn mesh_gateway_matches_the_golden_file() {
    let mut world = world();
    world.instance(
        "dc2",
        "198.51.100.1",
        gateway("mesh-gateway", "border", json!({})),
        Passing,
    );
    let proxy = json!({"Config": {"envoy_gateway_remote_tcp_enable_keepalive": true, "envoy_gateway_remote_tcp_keepalive_time": 30}});
    assert_golden(
        "mesh-gateway",
        &world.serve(&gateway("mesh-gateway", "border", proxy)),
    );
}
