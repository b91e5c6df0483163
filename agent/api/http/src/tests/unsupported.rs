//! Tests that disabled and unsupported features respond as they do in Consul.

use super::pages::with_page;
use super::*;
use crate::{Endpoint, endpoints};

#[tokio::test(start_paused = true)]
async fn acl_routes_report_that_acls_are_disabled() {
    let bench = TestServer::new().await;
    let mut asked = 0;
    let others = ["/v1/agent/token/", "/v1/internal/ui/oidc-auth-methods"];
    for &Endpoint { method, path, .. } in endpoints() {
        if path.contains("/acl/") || others.contains(&path) {
            let rest = if path.ends_with('/') { "x" } else { "" };
            let got = bench.send(method, &format!("{path}{rest}"), "{}").await;
            got.is(401, "ACL support disabled");
            asked += 1;
        }
    }
    // The number of route and method pairs in Consul's table.
    assert_eq!(asked, 40);
}

#[tokio::test(start_paused = true)]
async fn without_encryption_the_keyring_reports_an_error_per_node() {
    let bench = TestServer::new().await;
    let list = "4 errors occurred:\n\t* WAN error: 1/1 nodes reported failure\n\t* a.dc1: Keyring is empty (encryption not enabled)\n\t* dc1 (LAN) error: 1/1 nodes reported failure\n\t* a: Keyring is empty (encryption not enabled)\n\n";
    bench.get("/v1/operator/keyring").await.is(500, list);
    let key = r#"{"Key":"pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="}"#;
    let changed = list.replace("Keyring is empty", "No keyring to modify");
    // Before a key is made primary or removed, the keys of all members are listed.
    for (method, text) in [("POST", &changed[..]), ("PUT", list), ("DELETE", list)] {
        let got = bench.send(method, "/v1/operator/keyring", key).await;
        got.is(500, text);
        let got = bench.send(method, "/v1/operator/keyring", "{").await;
        got.is(400, "Request decode failed: unexpected EOF");
    }
    bench
        .get("/v1/operator/keyring?relay-factor=6")
        .await
        .is(400, "Relay factor must be in range: [0, 5]");
    bench
        .get("/v1/operator/keyring?local-only=x")
        .await
        .is(400, "Invalid value for ?local-only");
}

#[tokio::test(start_paused = true)]
async fn peerings_are_empty_and_cannot_be_created() {
    let bench = TestServer::new().await;
    bench.get("/v1/peerings").await.is(200, "[]");
    let got = bench.get("/v1/peering/b").await;
    got.is(404, "Peering not found for \"b\"");
    bench.delete("/v1/peering/b").await.is(200, "");
    for path in ["/v1/peering/token", "/v1/peering/establish"] {
        let got = bench.send("POST", path, "{}").await;
        assert_eq!(got.status, 500);
        let why = "peering must be enabled to use this endpoint";
        assert!(got.body.contains(why), "{}", got.body);
    }
}

#[tokio::test(start_paused = true)]
async fn metrics_proxy_returns_404() {
    let path = "/v1/internal/ui/metrics-proxy/api/v1/query?query=up";
    let off = TestServer::new().await;
    off.get(path).await.is(404, "UI is not enabled");
    let on = with_page().await;
    on.get(path).await.is(404, "Metrics proxy is not enabled");
}

#[tokio::test(start_paused = true)]
async fn health_query_for_a_peer_returns_an_empty_list() {
    let bench = TestServer::new().await;
    let body = r#"{"Node":"n","Address":"10.0.0.1","Service":{"Service":"web"}}"#;
    let put = bench.put("/v1/catalog/register", body).await;
    put.is(200, "true");
    let own = bench.get("/v1/health/service/web?peer=").await;
    assert_eq!(own.json().as_array().unwrap().len(), 1);
    bench
        .get("/v1/health/service/web?peer=b")
        .await
        .is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn pprof_profiles_return_404_by_default_and_501_with_enable_debug() {
    let bench = TestServer::new().await;
    let text = "Invalid URL path: not a recognized HTTP API endpoint";
    bench.get("/debug/pprof/heap").await.is(404, text);
    let bench = TestServer::with(json!({"enable_debug": true})).await;
    let got = bench.get("/debug/pprof/heap").await;
    assert_eq!(got.status, 501);
    assert!(got.body.starts_with("this agent has no Go runtime"));
    assert_eq!(bench.get("/debug/pprof/zz").await.status, 404);
    assert_eq!(bench.get("/debug/pprof/cmdline").await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn usage_counts_nodes_and_services_by_kind() {
    let bench = TestServer::with_empty_catalog().await;
    for (node, service) in [
        ("m", r#"{"ID":"web1","Service":"web"}"#),
        (
            "m",
            r#"{"ID":"web2","Service":"web","Connect":{"Native":true}}"#,
        ),
        ("b", r#"{"Service":"consul"}"#),
        (
            "b",
            r#"{"Service":"p","Kind":"connect-proxy","Port":1,"Proxy":{"DestinationServiceName":"web"}}"#,
        ),
    ] {
        let body = format!(r#"{{"Node":"{node}","Address":"10.0.0.1","Service":{service}}}"#);
        bench
            .put("/v1/catalog/register", body)
            .await
            .is(200, "true");
    }
    let usage = bench.get("/v1/operator/usage").await.json();
    assert_eq!(
        usage["Usage"]["dc1"],
        json!({
            "Nodes": 2, "Services": 3, "ServiceInstances": 4,
            "ConnectServiceInstances": {
                "api-gateway": 0, "connect-native": 1, "connect-proxy": 1, "ingress-gateway": 0,
                "mesh-gateway": 0, "terminating-gateway": 0,
            },
            "BillableServiceInstances": 2,
        })
    );
    bench.get("/v1/exported-services").await.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn metrics_are_streamed_until_the_shutdown() {
    let bench = TestServer::with(json!({"telemetry": {"disable_hostname": true}})).await;
    let mut stream = bench.connect();
    stream
        .write_all(b"GET /v1/agent/metrics/stream HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    let mut text = String::new();
    while text.matches("\"Timestamp\"").count() < 2 {
        let mut buffer = [0; 4096];
        let len = stream.read(&mut buffer).await.unwrap();
        assert!(len > 0, "ended after {text}");
        text.push_str(std::str::from_utf8(&buffer[..len]).unwrap());
    }
    assert!(text.contains("consul.state.kv_entries"), "{text}");
    bench.shutdown.cancel();
    let mut rest = String::new();
    stream.read_to_string(&mut rest).await.unwrap();
    assert!(rest.ends_with("0\r\n\r\n"), "{rest}");
}
