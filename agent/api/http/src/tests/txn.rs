use super::*;

/// Base64 of "hello".
const HELLO: &str = "aGVsbG8=";

fn ops(ops: Value) -> String {
    ops.to_string()
}

#[tokio::test(start_paused = true)]
async fn transaction_applies_all_operations_and_returns_values_only_for_reads() {
    let bench = TestServer::new().await;
    let body = ops(json!([
        {"KV": {"Verb": "set", "Key": "a", "Value": HELLO, "Flags": 42}},
        {"KV": {"Verb": "check-not-exists", "Key": "b"}},
        {"KV": {"Verb": "get", "Key": "a"}},
        {"KV": {"Verb": "delete", "Key": "none"}},
    ]));
    let got = bench.put("/v1/txn", body).await;
    let index = bench.last_index();
    got.is(
        200,
        &format!(r#"{{"Results":[{{"KV":{{"LockIndex":0,"Key":"a","Flags":42,"Value":null,"CreateIndex":{index},"ModifyIndex":{index}}}}},{{"KV":{{"LockIndex":0,"Key":"a","Flags":42,"Value":"aGVsbG8=","CreateIndex":{index},"ModifyIndex":{index}}}}}],"Errors":null}}"#),
    );
    assert_eq!(bench.get("/v1/kv/a").await.index(), index);
}

#[tokio::test(start_paused = true)]
async fn a_failed_operation_is_named_and_the_transaction_rolled_back() {
    let bench = TestServer::new().await;
    let body = ops(json!([
        {"KV": {"Verb": "set", "Key": "a", "Value": HELLO}},
        {"KV": {"Verb": "get", "Key": "none"}},
        {"KV": {"Verb": "cas", "Key": "b", "Index": 9}},
    ]));
    bench.put("/v1/txn", body).await.is(
        409,
        r#"{"Results":null,"Errors":[{"OpIndex":1,"What":"key \"none\" doesn't exist"},{"OpIndex":2,"What":"failed to set key \"b\", index is stale"}]}"#,
    );
    bench.get("/v1/kv/a").await.is(404, "");
}

#[tokio::test(start_paused = true)]
async fn validation_and_state_errors_are_reported_together() {
    let bench = TestServer::new().await;
    let body = ops(json!([
        {"KV": {"Verb": "get", "Key": "none"}},
        {"KV": {"Verb": "lock", "Key": "a", "Value": HELLO}},
        {"KV": {"Verb": "set", "Key": "b", "Value": HELLO}},
        {"KV": {"Verb": "get", "Key": "b"}},
        {"KV": {"Verb": "get", "Key": "a"}},
    ]));
    bench.put("/v1/txn", body).await.is(
        409,
        r#"{"Results":null,"Errors":[{"OpIndex":0,"What":"key \"none\" doesn't exist"},{"OpIndex":1,"What":"missing session"},{"OpIndex":4,"What":"key \"a\" doesn't exist"}]}"#,
    );
    bench.get("/v1/kv/b").await.is(404, "");
}

#[tokio::test(start_paused = true)]
async fn invalid_operations_never_reach_the_log() {
    let bench = TestServer::new().await;
    let index = bench.last_index();
    let body = ops(json!([
        {"KV": {"Verb": "set", "Key": "a"}},
        {"KV": {"Verb": "bogus", "Key": "a"}},
        {"KV": {"Verb": "set"}},
        {"KV": {"Verb": "lock", "Key": "a"}},
        {"KV": {"Verb": "lock", "Key": "a", "Session": "zz"}},
        {"Node": {"Verb": "zap", "Node": {"Node": "n"}}},
        {"Node": {"Verb": "get"}},
        {"Session": {"Verb": "create"}},
        {},
    ]));
    let got = bench.put("/v1/txn", body).await;
    assert_eq!(got.status, 409);
    let errors = got.json()["Errors"].clone();
    let errors: Vec<_> = errors
        .as_array()
        .unwrap()
        .iter()
        .map(|e| {
            (
                e["OpIndex"].as_u64().unwrap(),
                e["What"].as_str().unwrap().to_owned(),
            )
        })
        .collect();
    let wanted = [
        (1, "unknown KV verb \"bogus\""),
        (2, "Must provide key"),
        (3, "missing session"),
        (4, "invalid session \"zz\""),
        (5, "unknown Node verb \"zap\""),
        (6, "Must provide node"),
        (7, "unknown Session verb \"create\""),
        (
            8,
            "the operation must have one of KV, Node, Service, Check, Session",
        ),
    ];
    assert_eq!(errors, wanted.map(|(at, text)| (at, text.to_owned())));
    assert_eq!(bench.last_index(), index);
}

#[tokio::test(start_paused = true)]
async fn read_only_transactions_are_not_logged() {
    let bench = TestServer::new().await;
    bench.put("/v1/kv/a", "hello").await.is(200, "true");
    let index = bench.last_index();
    let body = ops(
        json!([{"KV": {"Verb": "get-tree", "Key": "a"}}, {"KV": {"Verb": "get-or-empty", "Key": "b"}}]),
    );
    let got = bench.put("/v1/txn?stale", body).await;
    got.is(
        200,
        &format!(r#"{{"Results":[{{"KV":{{"LockIndex":0,"Key":"a","Flags":0,"Value":"aGVsbG8=","CreateIndex":{index},"ModifyIndex":{index}}}}},{{"KV":{{"LockIndex":0,"Key":"b","Flags":0,"Value":null,"CreateIndex":0,"ModifyIndex":0}}}}],"Errors":null,"Index":{index},"LastContact":0,"KnownLeader":true,"ConsistencyLevel":"","NotModified":false,"Backend":0,"ResultsFilteredByACLs":false}}"#),
    );
    assert_eq!(got.header("x-consul-lastcontact"), "0");
    assert_eq!(got.header("x-consul-index"), "");
    assert_eq!(bench.last_index(), index);
    let body = ops(json!([{"KV": {"Verb": "get", "Key": "none"}}]));
    let got = bench.put("/v1/txn", body).await;
    assert_eq!(got.status, 409);
    assert_eq!(
        got.json()["Errors"][0]["What"],
        "key \"none\" doesn't exist"
    );
}

#[tokio::test(start_paused = true)]
async fn transaction_writes_and_reads_nodes_services_and_checks() {
    let bench = TestServer::new().await;
    let body = ops(json!([
        {"Node": {"Verb": "set", "Node": {"Node": "n", "Address": "10.0.0.1", "Meta": {"Rack": "A"}}}},
        {"Service": {"Verb": "set", "Node": "n", "Service": {"ID": "w1", "Service": "web", "Port": 80}}},
        {"Check": {"Verb": "set", "Check": {"Node": "n", "CheckID": "c", "Name": "C", "Status": "passing", "ServiceID": "w1"}}},
    ]));
    let got = bench.put("/v1/txn", body).await;
    assert_eq!(got.status, 200, "{got:?}");
    let results = got.json()["Results"].clone();
    assert_eq!(results[0]["Node"]["Meta"]["Rack"], "A");
    assert_eq!(results[1]["Service"]["Service"], "web");
    assert_eq!(results[2]["Check"]["ServiceName"], "web");
    assert_eq!(results[0]["Node"]["TaggedAddresses"], Value::Null);
    let index = results[1]["Service"]["ModifyIndex"].as_u64().unwrap();
    let cas = |index: u64| {
        ops(
            json!([{"Service": {"Verb": "cas", "Node": "n", "Service": {"ID": "w1", "Service": "web", "Port": 81, "ModifyIndex": index}}}]),
        )
    };
    let got = bench.put("/v1/txn", cas(index + 1)).await;
    assert_eq!(
        got.json()["Errors"][0]["What"],
        "failed to set service \"w1\" on node \"n\", index is stale"
    );
    assert_eq!(bench.put("/v1/txn", cas(index)).await.status, 200);
    let body = ops(json!([{"Service": {"Verb": "delete", "Node": "n", "Service": {"ID": "w1"}}}]));
    bench
        .put("/v1/txn", body)
        .await
        .is(200, r#"{"Results":[],"Errors":null}"#);
}

#[tokio::test(start_paused = true)]
async fn unprintable_names_are_refused_in_writes() {
    let bench = TestServer::new().await;
    let node = |verb: &str| json!({"Node": {"Verb": verb, "Node": {"Node": "n\n", "Address": "10.0.0.1"}}});
    let service =
        json!({"Service": {"Verb": "set", "Node": "n", "Service": {"Service": "web\u{2028}"}}});
    for (op, start) in [
        (node("set"), r#"Invalid node name "n\n": "#),
        (service, r#"Invalid service name "web\u{2028}": "#),
    ] {
        let got = bench.put("/v1/txn", ops(json!([op]))).await;
        let what = got.json()["Errors"][0]["What"].clone();
        assert!(what.as_str().unwrap().starts_with(start), "{got:?}");
    }
    let got = bench.put("/v1/txn", ops(json!([node("delete")]))).await;
    assert_eq!(got.status, 200, "{got:?}");
}

#[tokio::test(start_paused = true)]
async fn transactions_above_the_limits_are_refused() {
    let bench = TestServer::new().await;
    let many: Vec<_> = (0..129)
        .map(|n| json!({"KV": {"Verb": "set", "Key": format!("k{n}")}}))
        .collect();
    bench
        .put("/v1/txn", ops(json!(many)))
        .await
        .is(413, "Transaction contains too many operations (129 > 128)");
    assert_eq!(
        bench.put("/v1/txn", ops(json!(many[..128]))).await.status,
        200
    );
    let got = bench.put("/v1/txn", vec![b'['; 600_000]).await;
    assert_eq!(got.status, 413);
    assert!(got.body.ends_with("#txn_max_req_len."), "{}", got.body);
    let bench = TestServer::with(json!({"limits": {"kv_max_value_size": 8}})).await;
    let body =
        ops(json!([{"KV": {"Verb": "set", "Key": "a", "Value": "YWFhYWFhYWFhYWFhYWFhYWFhYWE="}}]));
    assert_eq!(bench.put("/v1/txn", body).await.status, 413);
}

#[tokio::test(start_paused = true)]
async fn body_that_is_not_a_list_of_operations_is_refused() {
    let bench = TestServer::new().await;
    bench
        .put("/v1/txn", "")
        .await
        .is(400, "Failed to parse body: EOF");
    for body in [
        "{}",
        "[1]",
        "[{\"KV\":5}]",
        "[{\"KV\":{\"Verb\":\"set\",\"Flags\":-1}}]",
    ] {
        let got = bench.put("/v1/txn", body).await;
        assert_eq!(got.status, 400, "{body}");
        assert!(got.body.starts_with("Failed to parse body: "), "{got:?}");
    }
    assert_eq!(bench.get("/v1/txn").await.status, 405);
}

#[tokio::test(start_paused = true)]
async fn registration_may_change_the_id_of_an_external_node_but_not_of_an_agent_node() {
    let bench = TestServer::new().await;
    for (number, check, status) in [(1, "c", 200), (2, SERF_HEALTH, 200), (3, "c", 500)] {
        let id = Uuid::from_u128(100 + number);
        let check = json!({"CheckID": check, "Name": "c", "Status": "passing"});
        let body = json!({"Node": "db", "ID": id, "Address": "10.0.0.1", "Check": check});
        assert_eq!(
            bench
                .put("/v1/catalog/register", body.to_string())
                .await
                .status,
            status
        );
        let get = json!([{"Node": {"Verb": "get", "Node": {"ID": id}}}]);
        for found in [
            bench.get(&format!("/v1/catalog/node/{id}")).await,
            bench.get(&format!("/v1/catalog/node-services/{id}")).await,
            bench.put("/v1/txn", get.to_string()).await,
        ] {
            assert_eq!(found.body.contains("10.0.0.1"), status == 200, "{found:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_can_change_the_node_id_only_of_an_external_node() {
    let bench = TestServer::new().await;
    let node = |verb: &str, id: u128, index: &Value| json!({"Node": {"Verb": verb, "Node": {"Node": "db", "ID": Uuid::from_u128(100 + id), "ModifyIndex": index}}});
    let mut index = json!(0);
    let key = json!({"KV": {"Verb": "get", "Key": "none"}});
    for (verb, id) in [("set", 1), ("set", 2), ("cas", 3)] {
        let failed = bench
            .put("/v1/txn", ops(json!([node(verb, id, &index), key])))
            .await
            .json();
        assert_eq!(failed["Errors"][0]["OpIndex"], 1, "{failed}");
        let done = bench
            .put("/v1/txn", ops(json!([node(verb, id, &index)])))
            .await
            .json();
        assert_eq!(
            done["Results"][0]["Node"]["ID"],
            json!(Uuid::from_u128(100 + id)),
            "{done}"
        );
        assert_eq!(done["Results"][1], Value::Null);
        index = done["Results"][0]["Node"]["ModifyIndex"].clone();
    }
    let agent = json!({"Check": {"Verb": "set", "Check": {"Node": "db", "CheckID": SERF_HEALTH, "Status": "passing"}}});
    for (op, status) in [
        (node("cas", 4, &json!(1)), 409),
        (agent, 200),
        (node("set", 4, &index), 409),
    ] {
        assert_eq!(
            bench.put("/v1/txn", ops(json!([op]))).await.status,
            status,
            "{op}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn null_is_an_empty_transaction() {
    assert_eq!(
        TestServer::new()
            .await
            .put("/v1/txn", "null\n")
            .await
            .status,
        200
    );
}
