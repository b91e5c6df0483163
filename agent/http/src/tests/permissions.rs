//! Permissions that the agent itself checks.

use super::*;
use agent_acl::{DefaultPolicy, ResolvedToken, TokenRules};

const WEB: &str = r#"{"ID":"web1","Name":"web","Check":{"TTL":"1h"}}"#;

impl TestServer {
    /// Gives these rules to the token of every request.
    pub(super) fn grant(&self, rules: &str) {
        let granted = TokenRules {
            accessor: Uuid::from_u128(0xab),
            rules: vec![rules.to_owned()],
            expires_ms: None,
        };
        let token = ResolvedToken::new(&granted, DefaultPolicy::Deny, false).unwrap();
        *self.fake.permissions.lock() = Ok(Permissions::Token(Arc::new(token)));
    }

    /// Deletes the token of every request.
    fn revoke(&self) {
        let deleted = NodeError::Denied("ACL not found".into());
        *self.fake.permissions.lock() = Err(deleted);
    }
}

#[tokio::test]
async fn a_registration_needs_write_access_to_the_services_that_it_names() {
    let bench = TestServer::with_acls();
    let db = "service \"db\" { policy = \"write\" }";
    let web = "service \"web\" { policy = \"write\" }";
    bench.grant(web);
    bench
        .put("/v1/agent/service/register", WEB)
        .await
        .is(200, "");
    for body in [
        r#"{"Name":"db","Kind":"connect-proxy","Port":1,"Proxy":{"DestinationServiceName":"web"}}"#,
        r#"{"Name":"db","Check":{"CheckID":"service:web1","TTL":"1h"}}"#,
        r#"{"ID":"web1","Name":"db"}"#,
    ] {
        bench.grant(db);
        let denied = bench.put("/v1/agent/service/register", body).await;
        assert_eq!(denied.status, 403, "{body}: {denied:?}");
        let missing = "lacks permission 'service:write' on \"web\"";
        assert!(denied.body.contains(missing), "{body}: {denied:?}");
        bench.grant(&format!("{db} {web}"));
        bench
            .put("/v1/agent/service/register", body)
            .await
            .is(200, "");
    }
}

#[tokio::test]
async fn registering_a_check_for_a_missing_service_returns_404_instead_of_403() {
    let bench = TestServer::with_acls();
    bench.grant("service \"web\" { policy = \"write\" }");
    let check = r#"{"Name":"c","ServiceID":"web1","TTL":"1h"}"#;
    let reply = bench.put("/v1/agent/check/register", check).await;
    reply.is(404, "ServiceID \"web1\" does not exist");
}

/// Uses a paused clock, which advances only while all requests are waiting.
#[tokio::test(start_paused = true)]
async fn blocking_queries_end_when_their_token_is_deleted() {
    let bench = TestServer::with_acls();
    bench.grant(
        r#"agent "a" { policy = "read" } event_prefix "" { policy = "read" } operator = "read" service "web" { policy = "write" }"#,
    );
    bench
        .put("/v1/agent/service/register", WEB)
        .await
        .is(200, "");
    let service = bench.get("/v1/agent/service/web1").await;
    let hash = service.header("x-consul-contenthash");
    let of_service = format!("/v1/agent/service/web1?hash={hash}&wait=1m");
    let revoke = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        bench.revoke();
    };
    let (counts, events, service, log, ()) = tokio::join!(
        bench.get("/v1/internal/ui/catalog-overview?index=99&wait=1m"),
        bench.get("/v1/event/list?index=1&wait=1m"),
        bench.get(&of_service),
        bench.get("/v1/agent/monitor"),
        revoke,
    );
    counts.is(403, "ACL not found");
    events.is(403, "ACL not found");
    service.is(403, "ACL not found");
    assert!(log.body.ends_with("0\r\n\r\n"), "{log:?}");
}

/// Uses a paused clock, which advances only while all requests are waiting.
#[tokio::test(start_paused = true)]
async fn an_event_is_not_shown_to_a_token_that_lost_the_permission_while_it_waited() {
    let bench = TestServer::with_acls();
    bench.grant("event_prefix \"\" { policy = \"read\" }");
    let fire = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        bench.grant("event \"other\" { policy = \"read\" }");
        let event = UserEvent {
            name: "deploy".into(),
            ..UserEvent::default()
        };
        bench.fake.events.push(Arc::new(event));
    };
    let waiting = bench.get("/v1/event/list?index=1&wait=1m");
    let (events, ()) = tokio::join!(waiting, fire);
    events.is(200, "[]");
}

#[tokio::test]
async fn explaining_a_prepared_query_needs_the_permission_to_read_it() {
    let bench = TestServer::with_acls();
    let query = r#"{"Name":"q","Service":{"Service":"web"}}"#;
    assert_eq!(bench.send("POST", "/v1/query", query).await.status, 200);
    bench.grant("service \"web\" { policy = \"read\" }");
    let denied = bench.get("/v1/query/q/explain").await;
    denied.is(403, "Permission denied");
    bench.grant("query \"q\" { policy = \"read\" }");
    let explained = bench.get("/v1/query/q/explain").await.json();
    assert_eq!(explained["Query"]["Name"], "q");
}

#[tokio::test]
async fn intentions_apply_even_if_the_token_cannot_read_them() {
    let bench = TestServer::with(Settings {
        acl: true,
        default_policy: "deny",
        intentions_allow_by_default: false,
        ..settings()
    });
    let put = async |source: &str, destination: &str, action: &str| {
        let path =
            format!("/v1/connect/intentions/exact?source={source}&destination={destination}");
        let body = json!({"Action": action}).to_string();
        bench.put(&path, body).await.is(200, "true");
    };
    put("*", "*", "allow").await;
    put("api", "db", "deny").await;
    bench.grant("service \"db\" { policy = \"write\" intentions = \"deny\" }");
    bench.get("/v1/connect/intentions").await.is(200, "[]");
    for (source, allowed) in [("web", true), ("api", false)] {
        let path = format!("/v1/connect/intentions/check?source={source}&destination=db");
        let checked = bench.get(&path).await.json();
        assert_eq!(checked, json!({"Allowed": allowed}), "{source}");
        let uri = format!("spiffe://x.consul/ns/default/dc/dc1/svc/{source}");
        let body = json!({"Target": "db", "ClientCertURI": uri}).to_string();
        let authorized = bench
            .send("POST", "/v1/agent/connect/authorize", body)
            .await;
        assert_eq!(authorized.json()["Authorized"], allowed, "{source}");
    }
}

#[tokio::test]
async fn intention_match_needs_read_access_only_to_the_named_service() {
    let bench = TestServer::with_acls();
    for (source, destination) in [("web", "db"), ("api", "db"), ("*", "*"), ("api", "web")] {
        let path =
            format!("/v1/connect/intentions/exact?source={source}&destination={destination}");
        let put = bench.put(&path, r#"{"Action":"allow"}"#).await;
        put.is(200, "true");
    }
    bench.grant("service \"web\" { policy = \"read\" }");
    for (by, other, wanted) in [
        ("source", "DestinationName", json!(["db", "*"])),
        ("destination", "SourceName", json!(["api", "*"])),
    ] {
        let path = format!("/v1/connect/intentions/match?by={by}&name=web");
        let found = bench.get(&path).await.json();
        let found = found["web"].as_array().unwrap().iter();
        let names: Value = found.map(|intention| intention[other].clone()).collect();
        assert_eq!(names, wanted, "{by}");
    }
}

#[tokio::test]
async fn acl_filtered_responses_have_the_filtered_header() {
    let bench = TestServer::with_acls();
    bench.put("/v1/agent/service/register", WEB).await;
    let instance = r#"{"Node":"n","Address":"10.0.0.1","Service":{"Service":"web"}}"#;
    bench.put("/v1/catalog/register", instance).await;
    bench.put("/v1/kv/a", "1").await;
    let query = r#"{"Name":"q","Service":{"Service":"web"}}"#;
    bench.send("POST", "/v1/query", query).await;
    bench.fake.events.push(Arc::default());
    for wanted in ["", "true"] {
        for (method, path, body) in [
            ("GET", "/v1/agent/services", ""),
            ("GET", "/v1/agent/checks", ""),
            ("GET", "/v1/agent/members", ""),
            ("GET", "/v1/event/list", ""),
            ("GET", "/v1/query/q/execute", ""),
            ("PUT", "/v1/txn", r#"[{"KV":{"Verb":"get","Key":"a"}}]"#),
        ] {
            let response = bench.send(method, path, body).await;
            let header = response.header("x-consul-results-filtered-by-acls");
            assert_eq!(header, wanted, "{path}");
        }
        bench.grant(r#"operator = "read""#);
    }
    let usage = bench.get("/v1/operator/usage").await;
    assert_eq!(usage.json()["ResultsFilteredByACLs"], true);
    assert!(usage.header("x-consul-usage-warning").contains("may read"));
}

#[tokio::test]
async fn cluster_status_needs_a_token_except_on_a_leaderless_client_without_acls() {
    let path = "/v1/internal/ui/cluster?token=any";
    for (bench, in_outage) in [(TestServer::new(), 200), (TestServer::with_acls(), 500)] {
        bench.grant("");
        assert_eq!(bench.get(path).await.status, 403);
        bench.revoke();
        assert_eq!(bench.get(path).await.status, 403);

        // Any caller can provoke a rate limit.
        *bench.fake.permissions.lock() = Err(NodeError::RateExceeded);
        assert_eq!(bench.get(path).await.status, 429);

        *bench.fake.permissions.lock() = Err(NodeError::NoLeader);
        assert_eq!(bench.get(path).await.status, in_outage);
    }
}
