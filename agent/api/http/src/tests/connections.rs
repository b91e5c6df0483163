use super::*;

#[tokio::test(start_paused = true)]
async fn wrong_method_returns_the_allow_header() {
    let bench = TestServer::new().await;
    let got = bench.send("POST", "/v1/kv/a", "").await;
    got.is(405, "method POST not allowed");
    assert_eq!(got.header("allow"), "OPTIONS,GET,PUT,DELETE");
    assert_eq!(got.header("x-consul-default-acl-policy"), "allow");
    let got = bench.send("GET", "/v1/agent/leave", "").await;
    got.is(405, "method GET not allowed");
    assert_eq!(got.header("allow"), "OPTIONS,PUT");
    assert_eq!(*bench.node.phase().borrow(), agent_node::Phase::Running);
    let got = bench.send("OPTIONS", "/v1/kv/a", "").await;
    got.is(200, "");
    assert_eq!(got.header("allow"), "OPTIONS,GET,PUT,DELETE");
}

#[tokio::test(start_paused = true)]
async fn unknown_paths_are_not_found() {
    let bench = TestServer::new().await;
    let text = "Invalid URL path: not a recognized HTTP API endpoint";
    for path in ["/v1/zz", "/v2/kv/a", "/v1", "/ui", "/v1/agent/self/"] {
        bench.get(path).await.is(404, text);
    }
    let got = bench.get("/").await;
    got.is(
        200,
        "Consul Agent: UI disabled. To enable, set ui_config.enabled=true in the agent configuration and restart.",
    );
    assert_eq!(got.header("x-consul-default-acl-policy"), "");
}

#[tokio::test(start_paused = true)]
async fn extra_leading_slashes_are_ignored_and_a_missing_slash_redirects() {
    let bench = TestServer::new().await;
    for path in ["/v1/kv/a/b", "//v1/kv/a/b", "///v1/kv/a/b"] {
        bench.put(path, "x").await.is(200, "true");
        bench.get(&format!("{path}?raw")).await.is(200, "x");
    }
    let got = bench.get("/v1/kv?keys&separator=%2F").await;
    got.is(301, "");
    assert_eq!(got.header("location"), "/v1/kv/?keys=&separator=%2F");
    bench.get(got.header("location")).await.is(200, r#"["a/"]"#);
}

#[tokio::test(start_paused = true)]
async fn enterprise_headers_are_refused() {
    let bench = TestServer::new().await;
    for (header, text) in [
        (
            "X-Consul-Namespace",
            "Invalid header: \"X-Consul-Namespace\" - Namespaces are a Consul Enterprise feature",
        ),
        (
            "X-Consul-Partition",
            "Invalid header: \"X-Consul-Partition\" - Partitions are a Consul Enterprise feature",
        ),
    ] {
        let request =
            format!("GET /v1/kv/a HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{header}: x\r\n\r\n");
        bench.raw(request.as_bytes()).await.is(400, text);
    }
}

#[tokio::test(start_paused = true)]
async fn malformed_requests_get_4xx_and_change_nothing() {
    let bench = TestServer::new().await;
    for (request, status) in [
        (b"\x16\x03\x01\x02\x00garbage\r\n\r\n".to_vec(), 400),
        (b"GET\r\n\r\n".to_vec(), 400),
        (
            b"PUT /v1/kv/a HTTP/1.1\r\nContent-Length: x\r\n\r\n".to_vec(),
            400,
        ),
        (
            [
                b"GET /v1/kv/a?".as_slice(),
                &vec![b'x'; 70_000],
                b" HTTP/1.1\r\n\r\n",
            ]
            .concat(),
            431,
        ),
        (
            [
                b"GET / HTTP/1.1\r\nX: ".as_slice(),
                &vec![b'x'; 70_000],
                b"\r\n\r\n",
            ]
            .concat(),
            431,
        ),
    ] {
        let got = bench.raw(&request).await;
        assert_eq!(got.status, status, "{got:?}");
    }
    // A truncated body is not written.
    let mut stream = bench.connect();
    stream
        .write_all(b"PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\nhalf")
        .await
        .unwrap();
    stream.shutdown().await.unwrap();
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest).await.unwrap();
    bench.get("/v1/kv/a").await.is(404, "");
}

#[tokio::test(start_paused = true)]
async fn one_connection_carries_many_requests() {
    let bench = TestServer::new().await;
    let mut stream = bench.connect();
    for i in 0..3 {
        let body = i.to_string();
        let request = format!(
            "PUT /v1/kv/k{i} HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut text = String::new();
        while !text.ends_with("true") {
            let mut buffer = [0; 1024];
            let len = stream.read(&mut buffer).await.unwrap();
            assert!(len > 0);
            text.push_str(std::str::from_utf8(&buffer[..len]).unwrap());
        }
    }
    bench
        .get("/v1/kv/?keys")
        .await
        .is(200, r#"["k0","k1","k2"]"#);
}

#[tokio::test(start_paused = true)]
async fn connections_are_limited_per_client() {
    let bench = TestServer::with(json!({"limits": {"http_max_conns_per_client": 2}})).await;
    let held: Vec<_> = (0..2).map(|_| bench.connect()).collect();
    let mut refused = bench.connect();
    let mut response = Vec::new();
    // The server responds and closes the connection before a request is sent.
    refused.read_to_end(&mut response).await.unwrap();
    TestResponse::parse(&response).is(
        429,
        "Your IP is issuing too many concurrent connections, please rate limit your calls",
    );
    drop(refused);
    let answered = async |mut stream: DuplexStream| {
        stream
            .write_all(b"GET /v1/status/leader HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            .await
            .unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await.unwrap();
        TestResponse::parse(&response).status
    };
    assert_eq!(answered(bench.connect_from("127.0.0.2:1")).await, 200);
    assert_eq!(answered(bench.connect_from("[::]:0")).await, 200);
    drop(held);
    // The connection slots are released once the server has noticed the disconnects.
    while answered(bench.connect()).await != 200 {}
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_answers_blocking_queries_and_then_ends_the_server() {
    let bench = TestServer::new().await;
    let blocked = async { bench.get("/v1/catalog/services?index=99").await };
    let shutdown = async {
        bench.until_a_query_waits().await;
        bench.shutdown.cancel();
    };
    let (got, ()) = tokio::join!(blocked, shutdown);
    assert_eq!(got.status, 200);
    bench.served.clone().await;
    assert_eq!(bench.waiting(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_answers_a_request_that_closely_follows_a_response() {
    let bench = TestServer::new().await;
    let request = b"GET /v1/status/leader HTTP/1.1\r\nHost: x\r\n\r\n";
    let mut stream = bench.connect();
    stream.write_all(request).await.unwrap();
    assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);

    bench.shutdown.cancel();
    sleep(Duration::from_millis(100)).await;
    stream.write_all(request).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert!(response.contains("Connection: close"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn a_disconnected_client_ends_its_blocking_query() {
    let bench = TestServer::new().await;
    let mut stream = bench.connect();
    stream
        .write_all(b"GET /v1/kv/a?index=99 HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    bench.until_a_query_waits().await;
    drop(stream);
    until("the query has ended", async || bench.waiting() == 0).await;
}

/// netcat closes its sending side after the request.
#[tokio::test(start_paused = true)]
async fn half_close_cancels_only_blocking_queries() {
    let (mut client, stream) = tokio::io::duplex(1024);
    let http1 = crate::server::http1::Http1Stream::new(Box::new(stream), 4096, 0);
    let requests = [
        ("/v1/kv/a", false),
        ("/v1/kv/a?index=0&wait=1s", false),
        ("/v1/kv/index=7?raw", false),
        ("/v1/kv/a?raw&index=7", true),
        ("/v1/agent/service/a?hash=1f", true),
    ];
    for (target, _) in requests {
        let request = format!("GET {target} HTTP/1.1\r\nHost: x\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
    }
    client.shutdown().await.unwrap();
    for (target, is_cancelled) in requests {
        let head = http1.head().await.unwrap().unwrap().unwrap();
        assert_eq!(head.target, target);
        assert_eq!(
            http1.abandoned().now_or_never().is_some(),
            is_cancelled,
            "{target}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn connection_is_closed_after_the_next_response_once_tls_changes() {
    let bench = TestServer::new().await;
    let mut client = bench.connect();

    let request = b"GET /v1/status/leader HTTP/1.1\r\nHost: a\r\n\r\n";
    client.write_all(request).await.unwrap();
    let mut first = vec![0; 4096];
    let length = client.read(&mut first).await.unwrap();
    let first = String::from_utf8_lossy(&first[..length]);
    assert!(first.starts_with("HTTP/1.1 200 OK") && !first.contains("Connection: close"));

    bench.process.tls_changes.fetch_add(1, Ordering::Relaxed);
    client.write_all(request).await.unwrap();
    let mut last = String::new();
    client.read_to_string(&mut last).await.unwrap();
    assert!(last.starts_with("HTTP/1.1 200 OK") && last.contains("Connection: close"));
}
