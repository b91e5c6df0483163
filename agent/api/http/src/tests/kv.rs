use super::*;
use agent_state::{KvCommand, KvOp, KvWrite};

#[tokio::test(start_paused = true)]
async fn a_value_is_returned_with_consuls_headers() {
    let bench = TestServer::new().await;
    let put = bench.put("/v1/kv/a?flags=42", "hello").await;
    put.is(200, "true");
    assert_eq!(put.header("content-type"), "application/json");
    assert_eq!(put.header("x-consul-default-acl-policy"), "allow");
    let index = bench.last_index();
    let got = bench.get("/v1/kv/a").await;
    got.is(
        200,
        &format!(r#"[{{"LockIndex":0,"Key":"a","Flags":42,"Value":"aGVsbG8=","CreateIndex":{index},"ModifyIndex":{index}}}]"#),
    );
    assert_eq!(got.index(), index);
    assert_eq!(got.header("x-consul-knownleader"), "true");
    assert_eq!(got.header("x-consul-lastcontact"), "0");
    assert_eq!(got.header("x-consul-query-backend"), "blocking-query");
    assert_eq!(got.header("x-consul-effective-consistency"), "");
    assert_eq!(got.header("x-consul-default-acl-policy"), "allow");
}

#[tokio::test(start_paused = true)]
async fn stale_reads_of_a_follower_report_the_time_since_its_last_contact() {
    let bench = TestServer::new().await;
    let follower = bench.add_voter(2).await;
    bench.set_delay(HANG);
    let contact = |got: &TestResponse| got.header("x-consul-lastcontact").parse::<u64>().unwrap();
    let before = contact(&follower.get("/v1/kv/a?stale").await);
    sleep(Duration::from_millis(7)).await;

    let read = r#"[{"KV": {"Verb": "get-or-empty", "Key": "a"}}]"#;
    let txn = follower.put("/v1/txn?stale", read).await;
    assert_eq!(
        txn.json()["LastContact"].as_u64().unwrap() / 1_000_000,
        before + 7
    );
    let snapshot = follower.exchange("GET", "/v1/snapshot?stale", b"").await;
    let snapshot = TestResponse::parse(String::from_utf8_lossy(&snapshot).as_bytes());
    for got in [follower.get("/v1/kv/a?stale").await, txn, snapshot] {
        assert_eq!(contact(&got), before + 7, "{got:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_absent_key_is_an_empty_404_with_an_index() {
    let bench = TestServer::new().await;
    for path in [
        "/v1/kv/a",
        "/v1/kv/a?recurse",
        "/v1/kv/a?keys",
        "/v1/kv/a?raw",
        "/v1/kv/?recurse",
    ] {
        let got = bench.get(path).await;
        got.is(404, "");
        assert_eq!(got.index(), 1, "{path}");
    }
    // `?keys` at the root returns an empty list, not 404.
    bench.get("/v1/kv/?keys").await.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn raw_returns_only_the_value() {
    let bench = TestServer::new().await;
    bench.put("/v1/kv/a", "<b>x</b>").await.is(200, "true");
    let got = bench.get("/v1/kv/a?raw").await;
    got.is(200, "<b>x</b>");
    assert_eq!(got.header("content-type"), "text/plain");
    assert_eq!(got.header("x-content-type-options"), "nosniff");
    assert_eq!(got.header("content-security-policy"), "sandbox");
    assert_eq!(got.header("content-length"), "8");
    assert_eq!(got.index(), bench.last_index());
}

#[tokio::test(start_paused = true)]
async fn prefixes_are_listed_and_deleted() {
    let bench = TestServer::new().await;
    for key in ["a/1", "a/2/x", "a/2/y", "b"] {
        bench
            .put(&format!("/v1/kv/{key}"), key)
            .await
            .is(200, "true");
    }
    let keys = |got: TestResponse| {
        let entries = got.json();
        let keys = entries.as_array().unwrap().iter();
        keys.map(|e| e["Key"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        keys(bench.get("/v1/kv/a/?recurse").await),
        ["a/1", "a/2/x", "a/2/y"]
    );
    bench
        .get("/v1/kv/a/?keys")
        .await
        .is(200, r#"["a/1","a/2/x","a/2/y"]"#);
    bench
        .get("/v1/kv/a/?keys&separator=/")
        .await
        .is(200, r#"["a/1","a/2/"]"#);
    bench
        .get("/v1/kv/?keys&seperator=%2F")
        .await
        .is(200, r#"["a/","b"]"#);
    bench.delete("/v1/kv/a/2?recurse").await.is(200, "true");
    assert_eq!(keys(bench.get("/v1/kv/?recurse").await), ["a/1", "b"]);
    bench.delete("/v1/kv/?recurse").await.is(200, "true");
    bench.get("/v1/kv/?recurse").await.is(404, "");
}

#[tokio::test(start_paused = true)]
async fn keys_are_percent_decoded_only_once() {
    let bench = TestServer::new().await;
    bench
        .put("/v1/kv/a%2Fb%20c+d%25/%C3%A4", "x")
        .await
        .is(200, "true");
    bench.get("/v1/kv/?keys").await.is(200, r#"["a/b c+d%/ä"]"#);
    bench.get("/v1/kv/a/b%20c%2Bd%25/ä?raw").await.is(200, "x");
    bench
        .put("/v1/kv//double//slash", "x")
        .await
        .is(200, "true");
    bench.get("/v1/kv//double//slash?raw").await.is(200, "x");
    bench.put("/v1/kv/../x", "x").await.is(200, "true");
    bench.get("/v1/kv/../x?raw").await.is(200, "x");
    let text = "Invalid URL path: not percent-encoded UTF-8";
    bench.get("/v1/kv/%zz").await.is(400, text);
    bench.get("/v1/kv/%ff").await.is(400, text);
    let text = "Invalid URL path: a character is not printable";
    bench.get("/v1/kv/a%0Ab").await.is(400, text);
    bench.get("/v1/kv/a%00").await.is(400, text);
}

#[tokio::test(start_paused = true)]
async fn conditional_writes_return_true_or_false() {
    let bench = TestServer::new().await;
    let current = async || format!("/v1/kv/a?cas={}", bench.get("/v1/kv/a").await.index());
    bench.put("/v1/kv/a?cas=0", "1").await.is(200, "true");
    bench.put("/v1/kv/a?cas=0", "2").await.is(200, "false");
    let first = current().await;
    bench.put(&first, "3").await.is(200, "true");
    bench.delete("/v1/kv/a?cas=0").await.is(200, "false");
    bench.delete(&first).await.is(200, "false");
    bench.delete(&current().await).await.is(200, "true");
    bench.delete("/v1/kv/a").await.is(200, "true");
}

#[tokio::test(start_paused = true)]
async fn bad_parameters_are_refused_with_consuls_messages() {
    let bench = TestServer::new().await;
    for (method, path, status, text) in [
        ("GET", "/v1/kv/", 400, "Missing key name"),
        ("PUT", "/v1/kv/", 400, "Missing key name"),
        ("DELETE", "/v1/kv/", 400, "Missing key name"),
        (
            "PUT",
            "/v1/kv/a?cas=x",
            500,
            "strconv.ParseUint: parsing \"x\": invalid syntax",
        ),
        (
            "PUT",
            "/v1/kv/a?flags=-1",
            500,
            "strconv.ParseUint: parsing \"-1\": invalid syntax",
        ),
        (
            "DELETE",
            "/v1/kv/a?cas=",
            500,
            "strconv.ParseUint: parsing \"\": invalid syntax",
        ),
        (
            "PUT",
            "/v1/kv/a?cas=1&acquire=x",
            400,
            "Conflicting flags: acquire=x&cas=1\n",
        ),
        (
            "DELETE",
            "/v1/kv/a?cas=0&recurse",
            400,
            "Conflicting flags: cas=0&recurse=\n",
        ),
        (
            "PUT",
            "/v1/kv/a?acquire=bad",
            500,
            "raft apply failed: invalid session \"bad\"",
        ),
        (
            "PUT",
            "/v1/kv/a?acquire=",
            500,
            "raft apply failed: missing session",
        ),
        (
            "PUT",
            "/v1/kv/a?release",
            500,
            "raft apply failed: missing session",
        ),
        ("PUT", "/v1/kv/a?release=bad", 200, "false"),
        (
            "PUT",
            "/v1/kv/a?acquire=00000000-0000-0000-0000-000000000001",
            500,
            "raft apply failed: invalid session \"00000000-0000-0000-0000-000000000001\"",
        ),
        ("GET", "/v1/kv/a?index=x", 400, "Invalid index"),
        ("GET", "/v1/kv/a?index=1&wait=5", 400, "Invalid wait time"),
        ("GET", "/v1/kv/a?dc=dc2", 500, "No path to datacenter"),
        ("PUT", "/v1/kv/a?dc=dc2", 500, "No path to datacenter"),
        ("DELETE", "/v1/kv/a?dc=dc2", 500, "No path to datacenter"),
    ] {
        let got = bench.send(method, path, "").await;
        assert_eq!(
            (got.status, got.body.as_str()),
            (status, text),
            "{method} {path}"
        );
        if status != 200 {
            assert_eq!(got.header("content-type"), "text/plain; charset=utf-8");
        }
    }
    bench.get("/v1/kv/?keys").await.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn value_size_limit_is_512_kib() {
    let bench = TestServer::new().await;
    let largest = vec![b'x'; 524_288];
    bench.put("/v1/kv/a", &largest).await.is(200, "true");
    let got = bench.get("/v1/kv/a?raw").await;
    assert_eq!(got.body.len(), largest.len());
    let text = |len: u32| {
        format!(
            "Request body({len} bytes) too large, max size: 524288 bytes. See https://developer.hashicorp.com/docs/agent/config/config-files#kv_max_value_size."
        )
    };
    // With `Content-Length`, the body is refused before it is sent.
    let head = "PUT /v1/kv/b HTTP/1.1\r\nHost: x\r\nContent-Length: 600000\r\n\r\n";
    let got = bench.first_answer(head.as_bytes()).await;
    got.is(413, &text(600_000));
    // A chunked body is refused as soon as it exceeds the limit.
    let mut chunked =
        b"PUT /v1/kv/b HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec();
    for _ in 0..5 {
        chunked.extend(b"20000\r\n");
        chunked.extend(vec![b'x'; 0x20000]);
        chunked.extend(b"\r\n");
    }
    let got = bench.first_answer(&chunked).await;
    assert_eq!(got.status, 413);
    assert!(got.body.starts_with("Request body("), "{}", got.body);
    bench.get("/v1/kv/b").await.is(404, "");
}

#[tokio::test(start_paused = true)]
async fn keys_that_newer_consul_rejects_are_written_with_a_warning() {
    let bench = TestServer::new().await;
    let put = bench.put("/v1/kv/a/../b%20", "x").await;
    put.is(200, "true");
    assert_eq!(
        put.header("x-consul-kv-warning"),
        "Consul 1.22 and later reject this key: it starts or ends with a space"
    );
    let put = bench.put("/v1/kv/a%20b", "x").await;
    assert_eq!(put.header("x-consul-kv-warning"), "");
}

#[tokio::test(start_paused = true)]
async fn key_validation_does_not_prevent_reading_or_deleting_existing_keys() {
    let bench = TestServer::with(json!({"disable_kv_key_validation": false})).await;
    bench.put("/v1/kv/../a", "x").await.is(
        400,
        "invalid key name \"../a\": it contains the path segment \"..\", and this agent has disable_kv_key_validation = false",
    );
    let op = |verb: &str| json!([{"KV": {"Verb": verb, "Key": "../a"}}]).to_string();
    assert_eq!(bench.put("/v1/txn", op("set")).await.status, 409);
    bench.get("/v1/kv/../a").await.is(404, "");
    let value = KvWrite {
        value: Bytes::from_static(b"x"),
        flags: 0,
    };
    bench
        .apply(Command::Kv(KvCommand {
            key: "../a".into(),
            op: KvOp::Set(value),
        }))
        .await;
    bench.get("/v1/kv/../a?raw").await.is(200, "x");
    assert_eq!(bench.put("/v1/txn", op("get")).await.status, 200);
    bench.delete("/v1/kv/../a").await.is(200, "true");
    bench.get("/v1/kv/../a").await.is(404, "");
}

#[tokio::test(start_paused = true)]
async fn non_kv_bodies_have_a_separate_size_limit() {
    let bench = TestServer::with(json!({"limits": {"http_max_request_body_size": 20}})).await;
    let large = vec![b'x'; 21];
    bench.put("/v1/kv/a", &large).await.is(200, "true");
    for path in ["/v1/catalog/register", "/v1/config", "/v1/session/create"] {
        bench.put(path, &large).await.is(
            413,
            "Request body(21 bytes) too large, max size: 20 bytes. See https://developer.hashicorp.com/docs/agent/config/config-files#http_max_request_body_size.",
        );
    }
}

#[tokio::test(start_paused = true)]
async fn request_content_type_is_ignored() {
    let bench = TestServer::new().await;
    for (number, kind) in [
        "application/json; charset=utf-8",
        "application/octet-stream",
        "text/plain; charset=utf-8",
        "application/x-www-form-urlencoded",
    ]
    .into_iter()
    .enumerate()
    {
        for (method, path, body) in [
            ("PUT", format!("/v1/kv/a{number}"), "x".to_owned()),
            ("PUT", "/v1/event/fire/x".to_owned(), "x".to_owned()),
            (
                "PUT",
                "/v1/session/create".to_owned(),
                r#"{"Node":"a"}"#.to_owned(),
            ),
            (
                "POST",
                "/v1/query".to_owned(),
                json!({"Name": format!("q{number}"), "Service": {"Service": "web"}}).to_string(),
            ),
        ] {
            let head = format!(
                "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\r\n",
                body.len()
            );
            let got = bench
                .raw(&[head.as_bytes(), body.as_bytes()].concat())
                .await;
            assert_eq!(got.status, 200, "{kind} {path}: {got:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_chunked_value_is_decoded() {
    let bench = TestServer::new().await;
    let request = "PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n";
    bench.raw(request.as_bytes()).await.is(200, "true");
    bench.get("/v1/kv/a?raw").await.is(200, "abcde");
}

#[tokio::test(start_paused = true)]
async fn pretty_is_indented_by_four_spaces() {
    let bench = TestServer::new().await;
    bench.put("/v1/kv/a", "x").await.is(200, "true");
    bench
        .get("/v1/kv/?keys&pretty")
        .await
        .is(200, "[\n    \"a\"\n]\n");
    let always = TestServer::with_settings(|settings| settings.pretty = true).await;
    always.get("/v1/kv/?keys").await.is(200, "[]\n");
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_returns_at_the_next_change() {
    let bench = TestServer::new().await;
    bench.put("/v1/kv/a", "1").await.is(200, "true");
    let index = bench.get("/v1/kv/a").await.index();
    let path = format!("/v1/kv/a?index={index}");
    let mut waiting = Box::pin(bench.get(&path));
    // A write to another key does not end the query, so the writer must finish first.
    tokio::select! {
        biased;
        got = &mut waiting => panic!("answered too early: {got:?}"),
        () = async {
            bench.until_a_query_waits().await;
            bench.put("/v1/kv/other", "1").await.is(200, "true");
        } => {}
    }
    bench.put("/v1/kv/a", "2").await.is(200, "true");
    let got = waiting.await;
    assert_eq!(got.json()[0]["Value"], "Mg==");
    assert_eq!(got.index(), bench.last_index());
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_times_out_with_the_same_result() {
    let bench = TestServer::new().await;
    bench.put("/v1/kv/a", "1").await.is(200, "true");
    let before = bench.get("/v1/kv/a").await;
    let path = format!("/v1/kv/a?index={}&wait=1ms", before.index());
    let after = bench.get(&path).await;
    assert_eq!(
        (after.status, &after.body, after.index()),
        (200, &before.body, before.index())
    );
    // An outdated index returns immediately.
    bench
        .get("/v1/kv/a?index=1&wait=10m")
        .await
        .is(200, &before.body);
    let absent = bench.get("/v1/kv/none?index=99&wait=1ms").await;
    absent.is(404, "");
    assert_eq!(absent.index(), before.index());
}

#[tokio::test(start_paused = true)]
async fn requests_fail_with_no_cluster_leader_when_leaderless() {
    let bench =
        TestServer::with(json!({"bootstrap": false, "performance": {"rpc_hold_timeout": "50ms"}}))
            .await;
    for (method, path) in [
        ("GET", "/v1/kv/a"),
        ("PUT", "/v1/kv/a"),
        ("DELETE", "/v1/kv/a"),
        ("GET", "/v1/catalog/nodes"),
        ("PUT", "/v1/session/create"),
        ("GET", "/v1/operator/raft/configuration"),
    ] {
        bench
            .send(method, path, "")
            .await
            .is(500, "No cluster leader");
    }
    bench.get("/v1/status/leader").await.is(200, "\"\"");
    bench.get("/v1/status/peers").await.is(200, "[]");
}

#[tokio::test(start_paused = true)]
async fn history_purge_with_deleted_parameter_is_refused() {
    let bench = TestServer::new().await;
    assert_eq!(bench.delete("/v1/history/kv/?deleted").await.status, 400);
}
