//! Tests that each query parameter and body field has an effect, is refused, or causes a warning.

use super::*;

#[tokio::test(start_paused = true)]
async fn kv_write_with_a_malformed_cas_parameter_is_not_applied() {
    let bench = TestServer::new().await;
    for query in ["cas=1%", "cas=1;flags=2"] {
        bench.put(&format!("/v1/kv/k?{query}"), "v").await;
        assert_eq!(bench.get("/v1/kv/k").await.status, 404, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn leader_parameter_overrides_discovery_max_stale() {
    let bench = TestServer::with(json!({"discovery_max_stale": "5s"})).await;
    for (query, wanted) in [("", "stale"), ("?leader", "leader")] {
        let found = bench.get(&format!("/v1/catalog/nodes{query}")).await;
        assert_eq!(found.header("x-consul-effective-consistency"), wanted);
    }
}

#[tokio::test(start_paused = true)]
async fn ignored_parameters_are_listed_in_a_warning() {
    let bench = TestServer::new().await;
    for (method, path, wanted) in [
        ("PUT", "kv/k?flags=1&stale&index=0", r#""index", "stale""#),
        ("PUT", "agent/check/fail/c?output=x", r#""output""#),
        ("GET", "kv/?keys&page-size=2&page-after=a", ""),
        ("GET", "kv/?recurse&stale&filter=a", r#""filter""#),
        ("GET", "catalog/service/web?passing&tag=a", r#""passing""#),
        ("GET", "agent/checks?index=1", r#""index""#),
        ("GET", "health/service/web?passing&tag=a&index=0&dc=dc1", ""),
        ("GET", "query/q/execute?limit=1", ""),
    ] {
        let found = bench.send(method, &format!("/v1/{path}"), "").await;
        let warning = found.header("x-consul-query-warning");
        assert_eq!(
            warning.trim_start_matches("Ignored parameters: "),
            wanted,
            "{path}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn write_with_a_parameter_that_it_does_not_use_changes_nothing() {
    let bench = TestServer::new().await;
    bench.put("/v1/kv/a/k", "v").await.is(200, "true");
    for (method, path, wanted) in [
        ("PUT", "kv/a/k?cass=1", r#"did you mean "cas"?"#),
        ("PUT", "kv/a/k?CAS=1", r#"did you mean "cas"?"#),
        ("PUT", "kv/a/k?cd=dc2", r#""cd""#),
        ("DELETE", "kv/a?recurse&page-size=2", r#""page-size""#),
        ("DELETE", "kv/a?recurse&filter=x", r#""filter""#),
        ("DELETE", "kv/a?recurse=1;dc=dc2", "recurse (malformed)"),
        ("DELETE", "kv/a?recurse=%", "recurse (malformed)"),
        ("PUT", "catalog/register?cas=1", r#""cas""#),
        ("PUT", "event/fire/e?nodes=a", r#"did you mean "node"?"#),
        ("DELETE", "config/service-defaults/a?cas=", "is empty"),
    ] {
        let refused = bench.send(method, &format!("/v1/{path}"), "").await;
        assert!(
            refused.status == 400 && refused.body.contains(wanted),
            "{path}: {refused:?}"
        );
        bench.get("/v1/kv/a/k?raw&wait=1s;").await.is(200, "v");
    }
}

#[tokio::test(start_paused = true)]
async fn delete_with_recurse_switched_off_deletes_one_key() {
    let bench = TestServer::new().await;
    bench.put("/v1/kv/a/k", "v").await.is(200, "true");
    for value in ["false", "False", "0"] {
        bench.put("/v1/kv/a", "v").await.is(200, "true");
        let path = format!("/v1/kv/a?recurse={value}");
        bench.delete(&path).await.is(200, "true");
        bench.get("/v1/kv/?keys").await.is(200, r#"["a/k"]"#);
    }
    bench.delete("/v1/kv/a?recurse=1").await.is(200, "true");
    assert_eq!(bench.get("/v1/kv/a/k").await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn read_is_refused_only_for_a_misspelt_selection() {
    let bench = TestServer::new().await;
    for (query, status) in [
        ("pasing", 400),
        ("tags=a", 400),
        ("DC=dc2", 400),
        ("passing&_=1&app=shop&sameness-group=", 200),
    ] {
        let found = bench.get(&format!("/v1/health/service/web?{query}")).await;
        assert_eq!(found.status, status, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn misspelt_nested_fields_are_refused() {
    let bench = TestServer::new().await;
    let proxy = json!({"DestinationServiceName": "a", "Upstreams": [{"Datacentre": "dc2"}]});
    let check = json!({"Node": "n", "Name": "c", "Definition": {"Intervall": "5s"}});
    for (request, body, wanted) in [
        (
            "PUT txn",
            json!([{"KV": {"Verb": "set", "Key": "k", "Val": "eA=="}}]),
            "Val",
        ),
        (
            "PUT txn",
            json!([{"KV": {"Verb": "set", "Key": "k", "Datacenter": "dc2"}}]),
            "Datacenter",
        ),
        (
            "PUT txn",
            json!([{"Check": {"Verb": "set", "Check": check}}]),
            "Intervall",
        ),
        (
            "PUT txn",
            json!([{"KV": {"Verb": "set", "Key": "k"}, "Session": {"Verb": "delete"}}]),
            "several",
        ),
        (
            "PUT catalog/register",
            json!({"Node": "n", "Address": "a", "Check": check}),
            "Intervall",
        ),
        (
            "PUT catalog/register",
            json!({"Node": "n", "Address": "a", "Service": {"Service": "p", "Proxy": proxy}}),
            "datacentre",
        ),
        (
            "PUT catalog/register",
            json!({"Node": "n", "Address": "a", "Service": {"Service": "p", "ServiceTags": ["a"]}}),
            "ServiceTags",
        ),
        (
            "PUT agent/check/register",
            json!({"Name": "c", "TTL": "1s", "ServiceName": "web"}),
            "ServiceName",
        ),
        (
            "PUT session/create",
            json!({"Datacenter": "dc2"}),
            "?dc=dc2",
        ),
        (
            "PUT agent/service/register",
            json!({"Name": "a", "Check": {"TTL": "1s", "Stauts": "passing"}}),
            "Stauts",
        ),
        (
            "PUT agent/service/register",
            json!({"Name": "a", "Connect": {"SidecarService": {"Proxy": proxy}}}),
            "Datacentre",
        ),
        (
            "PUT agent/check/register",
            json!({"Name": "c", "TTL": "1s", "Service": "a"}),
            "Service",
        ),
        ("PUT session/create", json!({"TLL": "10s"}), "TLL"),
        (
            "PUT operator/autopilot/configuration",
            json!({"CleanupDeadServer": false}),
            "CleanupDeadServer",
        ),
        (
            "POST query",
            json!({"Name": "q", "Service": {"Service": "a", "OnlyPasing": true}}),
            "OnlyPasing",
        ),
        (
            "POST discovery-chain/web",
            json!({"Protocol": "http"}),
            "Protocol",
        ),
    ] {
        let (method, path) = request.split_once(' ').unwrap();
        let refused = bench
            .send(method, &format!("/v1/{path}"), body.to_string())
            .await;
        assert!(
            refused.status == 400 && refused.body.contains(wanted),
            "{body}: {refused:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn objects_that_were_read_can_be_written_back() {
    let bench = TestServer::new().await;
    let service = json!({"Name": "web", "Port": 80, "Connect": {"SidecarService": {"Port": 81}}});
    let register = "/v1/agent/service/register";
    bench.put(register, service.to_string()).await.is(200, "");
    let mut proxy = bench
        .get("/v1/agent/service/web-sidecar-proxy")
        .await
        .json();

    let node = json!({"Node": "n", "Address": "10.0.0.1", "Service": proxy});
    bench
        .put("/v1/catalog/register", node.to_string())
        .await
        .is(200, "true");
    proxy["Name"] = proxy["Service"].clone();
    bench.put(register, proxy.to_string()).await.is(200, "");

    let node = bench.get("/v1/catalog/node/n").await.json()["Node"].take();
    let set = json!([{"Node": {"Verb": "cas", "Node": node}}]);
    assert_eq!(bench.put("/v1/txn", set.to_string()).await.status, 200);
    bench
        .put("/v1/catalog/deregister", node.to_string())
        .await
        .is(200, "true");
}

#[tokio::test(start_paused = true)]
async fn names_with_stray_spaces_are_refused() {
    let bench = TestServer::new().await;
    for (request, body) in [
        ("PUT agent/service/register", json!({"Name": "web "})),
        (
            "PUT catalog/register",
            json!({"Node": "n", "Address": "a", "Service": {"Service": " web"}}),
        ),
        (
            "POST query",
            json!({"Name": "q", "Service": {"Service": "web "}}),
        ),
        (
            "POST connect/intentions",
            json!({"SourceName": "a ", "DestinationName": "b", "Action": "deny"}),
        ),
        (
            "PUT connect/intentions/exact?source=a&destination=b+",
            json!({"Action": "deny"}),
        ),
    ] {
        let (method, path) = request.split_once(' ').unwrap();
        let refused = bench
            .send(method, &format!("/v1/{path}"), body.to_string())
            .await;
        assert!(
            refused.body.contains("remove the space"),
            "{request}: {refused:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn service_has_at_most_a_thousand_checks() {
    let bench = TestServer::new().await;
    let checks = vec![json!({"TTL": "1h"}); 1000];
    let service = json!({"Name": "web", "Checks": checks}).to_string();
    bench
        .put("/v1/agent/service/register", service)
        .await
        .is(200, "");
    for (id, status) in [("another", 400), ("service:web:1", 200)] {
        let check = json!({"Name": id, "ServiceID": "web", "TTL": "1h"}).to_string();
        assert_eq!(
            bench.put("/v1/agent/check/register", check).await.status,
            status,
            "{id}"
        );
    }

    let checks = (0..1001).map(|n| json!({"Name": n.to_string(), "ServiceID": "web"}));
    let node = json!({"Node": "n", "Address": "a", "Service": {"Service": "web"}, "Checks": Vec::from_iter(checks)});
    let refused = bench.put("/v1/catalog/register", node.to_string()).await;
    assert!(refused.body.contains("the limit is 1000"), "{refused:?}");
}
