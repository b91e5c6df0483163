//! Permissions that the agent itself checks.

use super::*;

const WEB: &str = r#"{"ID":"web1","Name":"web","Check":{"TTL":"1h"}}"#;

#[tokio::test(start_paused = true)]
async fn a_registration_needs_write_access_to_the_services_that_it_names() {
    let bench = TestServer::with_acls().await;
    let db = "service \"db\" { policy = \"write\" }";
    let web = "service \"web\" { policy = \"write\" }";
    let user = bench.user(web).await;
    user.put("/v1/agent/service/register", WEB)
        .await
        .is(200, "");
    for body in [
        r#"{"Name":"db","Kind":"connect-proxy","Port":1,"Proxy":{"DestinationServiceName":"web"}}"#,
        r#"{"Name":"db","Check":{"CheckID":"service:web1","TTL":"1h"}}"#,
        r#"{"ID":"web1","Name":"db"}"#,
    ] {
        bench.grant(&user, db).await;
        let denied = user.put("/v1/agent/service/register", body).await;
        assert_eq!(denied.status, 403, "{body}: {denied:?}");
        let missing = "lacks permission 'service:write' on \"web\"";
        assert!(denied.body.contains(missing), "{body}: {denied:?}");
        bench.grant(&user, &format!("{db} {web}")).await;
        user.put("/v1/agent/service/register", body)
            .await
            .is(200, "");
    }
}

#[tokio::test(start_paused = true)]
async fn registering_a_check_for_a_missing_service_returns_404_instead_of_403() {
    let bench = TestServer::with_acls().await;
    let user = bench.user("service \"web\" { policy = \"write\" }").await;
    let check = r#"{"Name":"c","ServiceID":"web1","TTL":"1h"}"#;
    let reply = user.put("/v1/agent/check/register", check).await;
    reply.is(404, "ServiceID \"web1\" does not exist");
}

#[tokio::test(start_paused = true)]
async fn blocking_queries_end_when_their_token_is_deleted() {
    let bench = TestServer::with_acls().await;
    let user = bench.user(
        r#"agent "a" { policy = "read" } event_prefix "" { policy = "read" } operator = "read" service "web" { policy = "write" }"#).await;
    user.put("/v1/agent/service/register", WEB)
        .await
        .is(200, "");
    let service = user.get("/v1/agent/service/web1").await;
    let hash = service.header("x-consul-contenthash");
    let of_service = format!("/v1/agent/service/web1?hash={hash}&wait=2s");
    let revoke = async {
        sleep(SECOND).await;
        bench.revoke(&user).await;
    };
    let (counts, events, service, log, ()) = tokio::join!(
        user.get("/v1/internal/ui/catalog-overview?index=999&wait=2s"),
        user.get("/v1/event/list?index=1&wait=2s"),
        user.get(&of_service),
        user.get("/v1/agent/monitor"),
        revoke,
    );
    counts.is(403, "ACL not found");
    events.is(403, "ACL not found");
    service.is(403, "ACL not found");
    assert!(log.body.ends_with("0\r\n\r\n"), "{log:?}");
}

#[tokio::test(start_paused = true)]
async fn an_event_is_not_shown_to_a_token_that_lost_the_permission_while_it_waited() {
    let bench = TestServer::with_acls().await;
    let user = bench.user("event_prefix \"\" { policy = \"read\" }").await;
    let fire = async {
        sleep(SECOND).await;
        bench
            .grant(&user, "event \"other\" { policy = \"read\" }")
            .await;
        bench.put("/v1/event/fire/deploy", "").await.json();
    };
    let waiting = user.get("/v1/event/list?index=1&wait=2s");
    let (events, ()) = tokio::join!(waiting, fire);
    events.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn explaining_a_prepared_query_needs_the_permission_to_read_it() {
    let bench = TestServer::with_acls().await;
    let query = r#"{"Name":"q","Service":{"Service":"web"}}"#;
    assert_eq!(bench.send("POST", "/v1/query", query).await.status, 200);
    let user = bench.user("service \"web\" { policy = \"read\" }").await;
    let denied = user.get("/v1/query/q/explain").await;
    denied.is(403, "Permission denied");
    let user = bench.user("query \"q\" { policy = \"read\" }").await;
    let explained = user.get("/v1/query/q/explain").await.json();
    assert_eq!(explained["Query"]["Name"], "q");
}

#[tokio::test(start_paused = true)]
async fn intentions_apply_even_if_the_token_cannot_read_them() {
    let bench = TestServer::with_acls().await;
    let put = async |source: &str, destination: &str, action: &str| {
        let path =
            format!("/v1/connect/intentions/exact?source={source}&destination={destination}");
        let body = json!({"Action": action}).to_string();
        bench.put(&path, body).await.is(200, "true");
    };
    put("*", "*", "allow").await;
    put("api", "db", "deny").await;
    let user = bench
        .user("service \"db\" { policy = \"write\" intentions = \"deny\" }")
        .await;
    user.get("/v1/connect/intentions").await.is(200, "[]");
    for (source, allowed) in [("web", true), ("api", false)] {
        let path = format!("/v1/connect/intentions/check?source={source}&destination=db");
        let checked = user.get(&path).await.json();
        assert_eq!(checked, json!({"Allowed": allowed}), "{source}");
        let uri = format!("spiffe://x.consul/ns/default/dc/dc1/svc/{source}");
        let body = json!({"Target": "db", "ClientCertURI": uri}).to_string();
        let authorized = user.send("POST", "/v1/agent/connect/authorize", body).await;
        assert_eq!(authorized.json()["Authorized"], allowed, "{source}");
    }
}

#[tokio::test(start_paused = true)]
async fn intention_match_needs_read_access_only_to_the_named_service() {
    let bench = TestServer::with_acls().await;
    for (source, destination) in [("web", "db"), ("api", "db"), ("*", "*"), ("api", "web")] {
        let path =
            format!("/v1/connect/intentions/exact?source={source}&destination={destination}");
        let put = bench.put(&path, r#"{"Action":"allow"}"#).await;
        put.is(200, "true");
    }
    let user = bench.user("service \"web\" { policy = \"read\" }").await;
    for (by, other, wanted) in [
        ("source", "DestinationName", json!(["db", "*"])),
        ("destination", "SourceName", json!(["api", "*"])),
    ] {
        let path = format!("/v1/connect/intentions/match?by={by}&name=web");
        let found = user.get(&path).await.json();
        let found = found["web"].as_array().unwrap().iter();
        let names: Value = found.map(|intention| intention[other].clone()).collect();
        assert_eq!(names, wanted, "{by}");
    }
}

#[tokio::test(start_paused = true)]
async fn acl_filtered_responses_have_the_filtered_header() {
    let bench = TestServer::with_acls().await;
    bench.put("/v1/agent/service/register", WEB).await;
    let instance = r#"{"Node":"n","Address":"10.0.0.1","Service":{"Service":"web"}}"#;
    bench.put("/v1/catalog/register", instance).await;
    bench.put("/v1/kv/a", "1").await;
    let query = r#"{"Name":"q","Service":{"Service":"web"}}"#;
    bench.send("POST", "/v1/query", query).await;
    bench.put("/v1/event/fire/deploy", "").await;
    let user = bench.user(r#"operator = "read""#).await;
    settle().await;
    for (caller, wanted) in [(&bench, ""), (&user, "true")] {
        for (method, path, body) in [
            ("GET", "/v1/agent/services", ""),
            ("GET", "/v1/agent/checks", ""),
            ("GET", "/v1/agent/members", ""),
            ("GET", "/v1/event/list", ""),
            ("GET", "/v1/query/q/execute", ""),
            ("PUT", "/v1/txn", r#"[{"KV":{"Verb":"get","Key":"a"}}]"#),
        ] {
            let response = caller.send(method, path, body).await;
            let header = response.header("x-consul-results-filtered-by-acls");
            assert_eq!(header, wanted, "{path}");
        }
    }
    let usage = user.get("/v1/operator/usage").await;
    assert_eq!(usage.json()["ResultsFilteredByACLs"], true);
    assert!(usage.header("x-consul-usage-warning").contains("may read"));
}

#[tokio::test(start_paused = true)]
async fn cluster_status_needs_a_token_except_on_a_leaderless_client_without_acls() {
    let path = "/v1/internal/ui/cluster";
    let acls = |policy: &str| json!({"acl": {"enabled": true, "default_policy": policy}});
    // A client that only inherits the servers' policy reports the outage, and one that has it denies.
    for (mut config, in_outage) in [(json!({}), 200), (acls("allow"), 500), (acls("deny"), 403)] {
        let server = TestServer::with_acls().await;
        // A client with ACLs authorizes no join before it knows a server.
        config["server"] = json!(false);
        let client = server.start_other(2, config).await;
        server.put("/v1/agent/join/127.0.0.2", "").await.is(200, "");
        settle().await;
        let user = server.user("").await;
        assert_eq!(client.with_token(&user.token).get(path).await.status, 403);
        let deleted = server.user(r#"operator = "read""#).await;
        server.revoke(&deleted).await;
        client
            .with_token(&deleted.token)
            .get(path)
            .await
            .is(403, "ACL not found");

        // Any caller can provoke a rate limit, so it must not count as an outage.
        let limit = json!({"Kind": "rate-limit", "Name": "global", "Config": {"Priority": true, "ReadRate": 0}});
        server
            .put("/v1/config", limit.to_string())
            .await
            .is(200, "true");
        settle().await;
        assert_eq!(
            client.with_token(&user.token).get("/v1/kv/a").await.status,
            429
        );
        assert_eq!(client.with_token("unknown").get(path).await.status, 403);

        server.node.shutdown().await;
        assert_eq!(
            client.with_token("uncached").get(path).await.status,
            in_outage
        );
    }
}
