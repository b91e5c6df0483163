use super::*;

impl TestServer {
    /// Registers an instance of `web` with one check of the given status.
    async fn web(&self, node: &str, tags: &[&str], status: &str) {
        let service = json!({"Service": "web", "Tags": tags});
        let check = json!({"CheckID": "c", "ServiceID": "web", "Status": status});
        let body = json!({"Node": node, "Address": "10.0.0.1", "Service": service, "Check": check});
        self.put("/v1/catalog/register", body.to_string())
            .await
            .is(200, "true");
    }

    async fn prepare(&self, query: Value) -> String {
        let got = self.send("POST", "/v1/query", query.to_string()).await;
        assert_eq!(got.status, 200, "{got:?}");
        got.json()["ID"].as_str().unwrap().to_owned()
    }

    async fn nodes(&self, path: &str) -> Vec<String> {
        let got = self.get(path).await;
        assert_eq!(got.status, 200, "{got:?}");
        let mut nodes: Vec<_> = got.json()["Nodes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|n| n["Node"]["Node"].as_str().unwrap().to_owned())
            .collect();
        nodes.sort();
        nodes
    }
}

#[tokio::test(start_paused = true)]
async fn unset_prepared_query_fields_are_null() {
    let bench = TestServer::new().await;
    let query = json!({"Name": "q", "Service": {"Service": "web", "Tags": ["v1"]}});
    let id = bench.prepare(query).await;
    let index = bench.last_index();
    let wanted = json!({
        "ID": id, "Name": "q", "Session": "", "Token": "",
        "Template": {"Type": "", "Regexp": "", "RemoveEmptyTags": false},
        "Service": {
            "Service": "web",
            "Failover": {"NearestN": 0, "Datacenters": null},
            "OnlyPassing": false,
            "IgnoreCheckIDs": null,
            "Near": "",
            "Tags": ["v1"],
            "NodeMeta": null,
            "ServiceMeta": null,
            "Connect": false,
        },
        "DNS": {"TTL": ""},
        "CreateIndex": index, "ModifyIndex": index,
    });
    let stored = bench.get(&format!("/v1/query/{id}")).await.json();
    assert_eq!(stored, json!([wanted]));
    assert_eq!(bench.get("/v1/query").await.json(), stored);
}

#[tokio::test(start_paused = true)]
async fn a_prepared_query_is_created_executed_updated_and_deleted() {
    let bench = TestServer::new().await;
    bench.web("n1", &["v1"], "passing").await;
    bench.web("n2", &["v2"], "warning").await;
    bench.web("n3", &["v1"], "critical").await;
    let body = |service: Value| json!({"Name": "q", "Service": service, "DNS": {"TTL": "5s"}});
    let id = bench.prepare(body(json!({"Service": "web"}))).await;
    let shown = bench.get(&format!("/v1/query/{id}")).await;
    assert_eq!(shown.json()[0]["Service"]["Service"], "web");
    assert!(shown.index() > 1);
    assert_eq!(
        bench
            .get("/v1/query")
            .await
            .json()
            .as_array()
            .unwrap()
            .len(),
        1
    );
    for path in [
        format!("/v1/query/{id}/execute"),
        "/v1/query/Q/execute".into(),
    ] {
        assert_eq!(bench.nodes(&path).await, ["n1", "n2"]);
    }
    assert_eq!(bench.nodes("/v1/query/q/execute?limit=1").await.len(), 1);
    let got = bench.get("/v1/query/q/execute").await.json();
    assert_eq!(
        (&got["Service"], &got["DNS"]["TTL"]),
        (&json!("web"), &json!("5s"))
    );
    assert_eq!(got["Datacenter"], "dc1");
    assert_eq!(
        (&got["KnownLeader"], &got["ConsistencyLevel"]),
        (&json!(true), &json!("leader"))
    );
    for (service, wanted) in [
        (json!({"Service": "web", "OnlyPassing": true}), &["n1"][..]),
        (
            json!({"Service": "web", "Tags": ["V1"], "IgnoreCheckIDs": ["c"]}),
            &["n1", "n3"],
        ),
        (json!({"Service": "web", "Tags": ["!v1"]}), &["n2"]),
        (json!({"Service": "web", "NodeMeta": {"a": "b"}}), &[]),
    ] {
        let path = format!("/v1/query/{id}");
        bench
            .put(&path, body(service).to_string())
            .await
            .is(200, "");
        assert_eq!(bench.nodes("/v1/query/q/execute").await, wanted);
    }
    bench.delete(&format!("/v1/query/{id}")).await.is(200, "");
    bench
        .get("/v1/query/q/execute")
        .await
        .is(404, "Query not found");
    bench
        .get(&format!("/v1/query/{id}"))
        .await
        .is(404, "Query not found");
}

#[tokio::test(start_paused = true)]
async fn the_template_with_the_longest_prefix_applies_and_can_be_explained() {
    let bench = TestServer::new().await;
    let template = |name: &str, service: &str| json!({"Name": name, "Template": {"Type": "name_prefix_match"}, "Service": {"Service": service}});
    bench.prepare(template("", "all")).await;
    bench.prepare(template("geo-", "${name.suffix}")).await;
    let explained = bench.get("/v1/query/geo-db/explain").await;
    assert_eq!(explained.header("x-consul-knownleader"), "true");
    let explained = explained.json();
    assert_eq!(explained["Query"]["Service"]["Service"], "db");
    let explained = bench.get("/v1/query/other/explain").await.json();
    assert_eq!(explained["Query"]["Service"]["Service"], "all");
}

#[tokio::test(start_paused = true)]
async fn invalid_queries_are_refused() {
    let bench = TestServer::new().await;
    let refused = |body: Value| {
        let bench = &bench;
        async move {
            let got = bench.send("POST", "/v1/query", body.to_string()).await;
            assert_eq!(got.status, 500, "{got:?}");
            got.body
        }
    };
    assert_eq!(
        refused(json!({"Service": {"Service": "web"}})).await,
        "Invalid prepared query: Must be bound to a session"
    );
    assert_eq!(
        refused(json!({"Name": "q", "Session": "zz", "Service": {"Service": "web"}})).await,
        "raft apply failed: invalid session \"zz\""
    );
    bench
        .prepare(json!({"Name": "q", "Service": {"Service": "web"}}))
        .await;
    assert_eq!(
        refused(json!({"Name": "Q", "Service": {"Service": "web"}})).await,
        "raft apply failed: name 'Q' aliases an existing query name"
    );
    let hidden = json!({"Name": "r", "Token": "<hidden>", "Service": {"Service": "web"}});
    let reason = "Invalid prepared query: Bad Token '<hidden>'";
    assert!(refused(hidden).await.starts_with(reason));
    let path = format!("/v1/query/{}", Uuid::nil());
    let body = json!({"Name": "x", "Service": {"Service": "web"}}).to_string();
    bench.put(&path, body).await.is(404, "Query not found");
    assert_eq!(bench.get("/v1/query/zz").await.status, 500);
    assert_eq!(bench.put("/v1/query/q/execute", "").await.status, 405);
}

#[tokio::test(start_paused = true)]
async fn query_is_deleted_with_its_session() {
    let bench = TestServer::new().await;
    let session = bench.put("/v1/session/create", "").await.json()["ID"].clone();
    bench
        .prepare(json!({"Session": session.as_str().unwrap().to_uppercase(), "Service": {"Service": "web"}}))
        .await;
    let path = format!("/v1/session/destroy/{}", session.as_str().unwrap());
    bench.put(&path, "").await.is(200, "true");
    bench.get("/v1/query").await.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn node_named_in_near_comes_first_even_if_it_has_no_coordinate() {
    let bench = TestServer::new().await;
    let nodes: Vec<_> = (0..8).map(|number| format!("n{number}")).collect();
    for node in &nodes {
        bench.web(node, &[], "passing").await;
    }
    bench
        .prepare(json!({"Name": "q", "Service": {"Service": "web"}}))
        .await;
    for node in nodes {
        let path = format!("/v1/query/q/execute?limit=1&near={node}");
        assert_eq!(bench.nodes(&path).await, [node]);
    }
}

#[tokio::test(start_paused = true)]
async fn query_with_a_deleted_token_does_not_fall_back_to_the_callers_token() {
    let server = TestServer::with_acls().await;
    let client = server.start_other(2, json!({"server": false})).await;
    server.put("/v1/agent/join/127.0.0.2", "").await.is(200, "");
    server.web("n", &[], "passing").await;
    let rules = r#"service "web" { policy = "read" } node "n" { policy = "read" }"#;
    let owner = server.user(rules).await;
    let caller = server.user(rules).await;
    let query = json!({"Name": "q", "Token": owner.token, "Service": {"Service": "web"}});
    server.prepare(query).await;
    settle().await;

    // A client does not see the query's token, and has a server run the search.
    let callers = [client.with_token(&caller.token), caller];
    for caller in &callers {
        assert_eq!(caller.nodes("/v1/query/q/execute").await, ["n"]);
    }
    server.revoke(&owner).await;
    for caller in &callers {
        let refused = caller.get("/v1/query/q/execute").await;
        refused.is(403, "ACL not found");
    }
}
