//! Settings of proxies: central configuration, telemetry, exposed paths, limits and escape hatches.

use std::net::SocketAddr;

use serde_json::{Value, json};
use tests::{Backend, Client, Mesh, eventually};

use crate::common::{client_as, hanging_request, unless_consul, upstreams, wait_until};

#[test]
fn central_configuration_sets_limits_access_logs_and_metrics() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let log = mesh.cluster.path("access.log");
    let metrics = SocketAddr::from((mesh.new_ip(), 9102));
    let defaults = |logs: Value| {
        agent.entry(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}, "AccessLogs": logs}));
    };
    defaults(json!({"Enabled": true, "Type": "file", "Path": log}));
    let api = mesh.instance(&agent, "api", "api-1", json!({}));
    let mut sidecar = upstreams(&["api"]);
    sidecar["Proxy"]["Config"] = json!({"envoy_prometheus_bind_addr": metrics});
    let web = mesh.instance(&agent, "web", "web-1", sidecar);
    let client = web.port(9000);

    client.wait_for("/logged", "api-1");
    eventually("both sidecars log the request", || {
        let text = std::fs::read_to_string(&log).map_err(|e| e.to_string())?;
        let lines = text.lines().flat_map(serde_json::from_str::<Value>);
        let found = lines.filter(|line| line["path"] == "/logged" && line["response_code"] == 200);
        (found.count() == 2).then_some(()).ok_or(text)
    });
    defaults(json!({"Enabled": true, "TextFormat": "seen %REQ(:PATH)% %RESPONSE_CODE%"}));
    wait_until("the new format is used", || {
        client.outcome("/text");
        api.envoy.count("seen /text 200") > 0
    });

    let scrape = Client::to(metrics);
    let text = scrape.get("/metrics").expect("a response").text();
    let mut lines = text
        .lines()
        .filter(|line| line.starts_with("envoy_cluster_upstream_rq_total{"));
    let labels = [
        r#"consul_source_service="web""#,
        r#"consul_destination_service="api""#,
    ];
    assert!(
        lines.any(|line| labels.iter().all(|label| line.contains(label))),
        "{text}"
    );
    assert_eq!(scrape.outcome("/config_dump"), "404");

    let limited = json!([{"Name": "api", "Limits": {"MaxConcurrentRequests": 1}}]);
    agent.entry(json!({"Kind": "service-defaults", "Name": "web", "UpstreamConfig": {"Overrides": limited}}));
    wait_until("the limit is applied", || {
        web.envoy
            .admin_text("/clusters")
            .contains("max_requests::1\n")
    });
    client.wait_for("/", "api-1");
    let request = hanging_request((web.ip, 9000).into(), &api.backend);
    assert_eq!(client.outcome("/"), "503");
    drop(request);
    client.wait_for("/", "api-1");
}

#[test]
fn exposed_paths_and_checks_need_no_certificate_and_connections_are_limited() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let paths = json!([
        {"Path": "/metrics", "LocalPathPort": 8080, "ListenerPort": 22000},
        {"Path": "/h2", "LocalPathPort": 8081, "ListenerPort": 22001, "Protocol": "http2"},
    ]);
    let proxy = json!({"Expose": {"Checks": true, "Paths": paths}, "Config": {"max_inbound_connections": 2}});
    let api = mesh.instance(&agent, "api", "api-1", json!({"Proxy": proxy}));
    let _second = Backend::start("second", (api.ip, 8081).into());

    api.port(22000).wait_for("/metrics", "api-1");
    assert_eq!(api.port(22000).outcome("/metrics/more"), "404");
    let reply = api.port(22001).http2().wait_for("/h2", "second");
    assert_eq!(reply.expect("a response").json()["version"], "HTTP/2.0");

    if unless_consul("closes all connections if max_inbound_connections is set") {
        let client = client_as(&agent, "web", &api);
        let open = || {
            let mut session = client.connect()?;
            session.request("GET", "/", "").map(|_| session)
        };
        let both = [(); 2].map(|()| eventually("a connection is accepted", open));
        assert_eq!(client.outcome("/"), "closed");
        drop(both);
        client.wait_for("/", "api-1");
    }

    let url = format!("http://{}:8080/health", api.ip);
    let check =
        json!({"ID": "http", "Name": "HTTP", "ServiceID": "api-1", "HTTP": url, "Interval": "1s"});
    agent.call("PUT", "agent/check/register", &check);
    wait_until("the check passes through the sidecar", || {
        api.envoy
            .stat(r"^http\.exposed_path_filter_health.*downstream_rq_2xx")
            > 0
            && agent.get("agent/checks")["http"]["Status"] == "passing"
    });
}

#[test]
fn escape_hatches_replace_resources_and_keep_tls_and_intentions() {
    let mut mesh = Mesh::new();
    let agent = mesh.start_server();
    let domain = agent.get("connect/ca/roots")["TrustDomain"].clone();
    let upstream = format!(
        "api.default.dc1.internal.{}",
        domain.as_str().expect("a name")
    );
    let other = Backend::start("other", (mesh.new_ip(), 8080).into());
    let [public, outbound] = [(); 2].map(|()| SocketAddr::from((mesh.new_ip(), 7000)));
    let config = json!({
        "envoy_public_listener_json": listener("public_listener", public, "local_app"),
        "envoy_local_cluster_json": cluster("local_app", other.address),
    });
    let api = mesh.instance(&agent, "api", "api-1", json!({"Proxy": {"Config": config}}));
    let mut sidecar = upstreams(&["api"]);
    sidecar["Proxy"]["Upstreams"][0]["Config"] = json!({
        "envoy_listener_json": listener("own", outbound, &upstream),
        "envoy_cluster_json": cluster(&upstream, public),
    });
    let web = mesh.instance(&agent, "web", "web-1", sidecar);

    Client::to(outbound).wait_for("/", "other");
    assert_eq!(web.port(9000).outcome("/"), "closed");
    assert_eq!(client_as(&agent, "web", &api).outcome("/"), "closed");
    assert_eq!(Client::to(public).outcome("/"), "closed");
    agent.intentions("api", json!([{"Name": "web", "Action": "deny"}]));
    Client::to(outbound).wait_for_all("/", &["closed"]);
}

fn socket(address: SocketAddr) -> Value {
    json!({"socket_address": {"address": address.ip(), "port_value": address.port()}})
}

fn listener(name: &str, address: SocketAddr, cluster: &str) -> String {
    let proxy = json!({
        "@type": "type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy",
        "stat_prefix": name, "cluster": cluster,
    });
    let listener = json!({
        "@type": "type.googleapis.com/envoy.config.listener.v3.Listener",
        "name": name, "address": socket(address),
        "filter_chains": [{"filters": [{"name": "envoy.filters.network.tcp_proxy", "typed_config": proxy}]}],
    });
    listener.to_string()
}

fn cluster(name: &str, address: SocketAddr) -> String {
    let endpoints = json!([{"lb_endpoints": [{"endpoint": {"address": socket(address)}}]}]);
    let cluster = json!({
        "@type": "type.googleapis.com/envoy.config.cluster.v3.Cluster",
        "name": name, "connect_timeout": "5s", "load_assignment": {"cluster_name": name, "endpoints": endpoints},
    });
    cluster.to_string()
}
