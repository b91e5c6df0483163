//! Tests of the `http_config` settings.

use std::io::Read as _;

use super::*;

#[tokio::test(start_paused = true)]
async fn blocked_endpoints_return_403() {
    let bench = TestServer::with(
        json!({"http_config": {"block_endpoints": ["/v1/kv", "/v1/agent/force"]}}),
    )
    .await;
    let text = "Endpoint is blocked by agent configuration";
    for path in [
        "/v1/kv",
        "/v1/kv/a",
        "/v1/agent/force-leave/b",
        "/v1/%6bv/a",
        "/v1//kv/a",
    ] {
        bench.get(path).await.is(403, text);
    }
    bench
        .get("/v1/status/peers")
        .await
        .is(200, r#"["127.0.0.1:8300"]"#);
}

#[tokio::test(start_paused = true)]
async fn writes_are_accepted_only_from_allowed_networks() {
    let bench =
        TestServer::with(json!({"http_config": {"allow_write_http_from": ["10.0.0.0/8"]}})).await;
    bench
        .put("/v1/kv/a", "x")
        .await
        .is(403, "Access is restricted");
    bench.get("/v1/kv/a").await.is(404, "");
    for (from, status) in [("10.1.2.3:1", "200"), ("11.1.2.3:1", "403")] {
        let mut stream = bench.connect_from(from);
        let request =
            "PUT /v1/kv/b HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 1\r\n\r\ny";
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer.split(' ').nth(1), Some(status), "{from}: {answer}");
    }
}

#[tokio::test(start_paused = true)]
async fn configured_headers_are_on_every_response() {
    let bench = TestServer::with(
        json!({"http_config": {"response_headers": {"Access-Control-Allow-Origin": "*"}}}),
    )
    .await;
    for path in ["/v1/kv/a", "/nothing", "/v1/status/leader"] {
        let got = bench.get(path).await;
        assert_eq!(got.header("access-control-allow-origin"), "*", "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn oversized_request_headers_are_refused() {
    let bench = TestServer::with(json!({"http_config": {"max_header_bytes": 5000}})).await;
    let long = |bytes: usize| {
        let fill = "x".repeat(bytes);
        format!(
            "GET /v1/status/leader HTTP/1.1\r\nHost: x\r\nConnection: close\r\nX: {fill}\r\n\r\n"
        )
    };
    assert_eq!(bench.raw(long(4000).as_bytes()).await.status, 200);
    // Use a head larger than one read, because a head that arrives whole is parsed before the limit is checked.
    let mut stream = bench.connect();
    let request = long(200_000);
    let _ = stream.write_all(request.as_bytes()).await;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 431 "), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn large_responses_are_compressed_on_request() {
    let bench = TestServer::new().await;
    let value = "v".repeat(5000);
    bench.put("/v1/kv/a", &value).await.is(200, "true");
    let request = "GET /v1/kv/a?raw HTTP/1.1\r\nHost: x\r\nConnection: close\r\nAccept-Encoding: gzip\r\n\r\n";
    let mut stream = bench.connect();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    let end = answer
        .windows(4)
        .position(|four| four == b"\r\n\r\n")
        .unwrap();
    let head = String::from_utf8_lossy(&answer[..end]).to_lowercase();
    assert!(head.contains("content-encoding: gzip"), "{head}");
    assert!(head.contains("vary: accept-encoding"), "{head}");
    let mut text = String::new();
    flate2::read::GzDecoder::new(&answer[end + 4..])
        .read_to_string(&mut text)
        .unwrap();
    assert_eq!(text, value);
    // Small responses, and responses to clients that do not accept gzip, are not compressed.
    for request in [
        request.replace("?raw", "?keys"),
        request.replace("gzip", "br"),
    ] {
        let got = bench.raw(request.as_bytes()).await;
        assert_eq!(got.headers.get("content-encoding"), None);
    }
}

#[tokio::test(start_paused = true)]
async fn cached_responses_have_cache_headers() {
    let bench = TestServer::new().await;
    let got = bench.get("/v1/health/service/web?cached").await;
    assert_eq!((got.header("x-cache"), got.header("age")), ("HIT", "0"));
    assert_eq!(got.header("x-consul-effective-consistency"), "stale");
    let got = bench.get("/v1/health/service/web").await;
    assert_eq!(got.headers.get("x-cache"), None);
    let client = bench.add_client(2, json!({})).await;
    let got = client.get("/v1/health/service/web?cached").await;
    assert_eq!(got.header("x-cache"), "MISS");
    assert_eq!(got.headers.get("age"), None);
    let off = TestServer::with(json!({"http_config": {"use_cache": false}})).await;
    let got = off.get("/v1/health/service/web?cached").await;
    assert_eq!(got.headers.get("x-cache"), None);
}

#[tokio::test(start_paused = true)]
async fn discovery_max_stale_allows_stale_catalog_reads() {
    let bench = TestServer::with(json!({"discovery_max_stale": "5s"})).await;
    for (path, wanted) in [
        ("/v1/catalog/nodes", "stale"),
        ("/v1/health/state/any", "stale"),
        ("/v1/catalog/nodes?consistent", "consistent"),
    ] {
        let got = bench.get(path).await;
        assert_eq!(
            got.header("x-consul-effective-consistency"),
            wanted,
            "{path}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn block_endpoints_cannot_be_bypassed_with_extra_slashes() {
    let bench =
        TestServer::with(json!({"http_config": {"block_endpoints": ["/v1/kv/secret"]}})).await;
    let set = r#"[{"KV": {"Verb": "set", "Key": "secret", "Value": "eA=="}}]"#;
    assert_eq!(bench.put("/v1/txn", set).await.status, 200);
    let blocked = "Endpoint is blocked by agent configuration";
    bench.get("/v1/kv//secret?raw").await.is(403, blocked);
    bench.put("/v1/kv//secret", "y").await.is(403, blocked);
    bench.delete("/v1/kv//secret").await.is(403, blocked);
}
