//! Tests that each query parameter and body field either has an effect or causes a warning.

use super::*;

#[tokio::test]
async fn kv_write_with_a_malformed_cas_parameter_is_not_applied() {
    let bench = TestServer::new();
    for query in ["cas=1%", "cas=1;flags=2"] {
        bench.put(&format!("/v1/kv/k?{query}"), "v").await;
        assert_eq!(bench.get("/v1/kv/k").await.status, 404, "{query}");
    }
}

#[tokio::test]
async fn leader_parameter_overrides_discovery_max_stale() {
    let bench = TestServer::with(Settings {
        discovery_max_stale: Duration::from_secs(5),
        ..settings()
    });
    for (query, wanted) in [("", "stale"), ("?leader", "leader")] {
        let found = bench.get(&format!("/v1/catalog/nodes{query}")).await;
        assert_eq!(found.header("x-consul-effective-consistency"), wanted);
    }
}

#[tokio::test]
async fn ignored_parameters_are_listed_in_a_warning() {
    let bench = TestServer::new();
    for (method, path, wanted) in [
        ("PUT", "kv/k?CAS=1&flags=1&stale", r#""CAS", "stale""#),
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

#[tokio::test]
async fn unknown_session_and_chain_fields_are_listed_in_a_warning() {
    let bench = TestServer::new();
    bench.register("a");
    for (method, path) in [
        ("PUT", "/v1/session/create"),
        ("POST", "/v1/discovery-chain/web"),
    ] {
        let found = bench
            .send(method, path, r#"{"Checks":[],"TLL":"10s"}"#)
            .await;
        assert!(
            found.header("x-consul-body-warning").ends_with(": \"TLL\""),
            "{found:?}"
        );
    }
}

#[tokio::test]
async fn malformed_recurse_and_wait_parameters_are_ignored() {
    let bench = TestServer::new();
    bench.put("/v1/kv/a/k", "v").await.is(200, "true");
    for query in ["recurse=1;dc=dc2", "recurse=%"] {
        let deleted = bench.delete(&format!("/v1/kv/a?{query}")).await;
        let warning = deleted.header("x-consul-query-warning");
        assert!(warning.contains("recurse (malformed)"), "{warning}");
        bench.get("/v1/kv/a/k?raw&wait=1s;").await.is(200, "v");
    }
}
