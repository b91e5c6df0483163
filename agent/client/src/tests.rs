//! Tests of the client against a scripted server.

use agent_testing::ScriptedServer;
use tokio::net::TcpListener;

use super::*;

#[tokio::test]
async fn connection_is_reused_until_the_server_closes_it() {
    let server = ScriptedServer::start(&[
        (200, "a"),
        (500, " No cluster leader\n"),
        (0, ""),
        (200, "d"),
    ])
    .await;
    let client = Client::new(&server.address).expect("an address");
    let first = client.get("/v1/a?x").await.expect("an answer");
    assert_eq!(
        (first.status.as_u16(), &first.body[..], first.index()),
        (200, &b"a"[..], Some(7))
    );
    let second = client
        .put("/v1/b", "body")
        .await
        .expect("an error status is still a response");
    let error = second.success().expect_err("a 500");
    assert_eq!(
        error.to_string(),
        "Unexpected response code: 500 (No cluster leader)"
    );
    // The connection closed after the request was sent. The outcome is unknown, so the client must not retry.
    let error = client.put("/v1/c", "").await.expect_err("no answer");
    assert!(
        matches!(error, Error::Transport { .. }) && !error.is_before_sending(),
        "{error}"
    );
    client.get("/v1/d").await.expect("over a new connection");
    let requests = server.requests();
    let connections: Vec<_> = requests.iter().map(|s| s.connection).collect();
    assert_eq!(connections, [0, 0, 0, 1]);
    assert_eq!(requests[1].body, b"body");
    assert_eq!(
        server.lines(),
        ["GET /v1/a?x", "PUT /v1/b", "PUT /v1/c", "GET /v1/d"]
    );
}

#[tokio::test]
async fn connection_refused_error_has_the_same_text_as_in_go() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    drop(listener);
    let error = Client::new(&address)
        .expect("an address")
        .get("/v1/x")
        .await
        .expect_err("nothing listens");
    let wanted =
        format!("Get \"http://{address}/v1/x\": dial tcp {address}: connect: connection refused");
    assert_eq!(error.to_string(), wanted);
    assert!(error.is_before_sending());
    let error = Client::new("unix:///no/such/socket")
        .expect("an address")
        .get("/v1/x")
        .await;
    let text = error.expect_err("nothing listens").to_string();
    assert!(
        text.ends_with("dial unix /no/such/socket: connect: no such file or directory"),
        "{text}"
    );
}

#[tokio::test]
async fn path_prefix_of_the_address_is_added_to_every_request() {
    let server = ScriptedServer::start(&[(200, "\"\""), (200, "no json")]).await;
    let url = format!("http://{}/consul/", server.address);
    let client = Client::new(&url).expect("an address");
    client.leader().await.expect("an answer");
    let error = client.leader().await.expect_err("no JSON");
    assert!(
        error.to_string().contains("/consul/v1/status/leader"),
        "{error}"
    );
    assert_eq!(server.lines(), ["GET /consul/v1/status/leader"; 2]);
}

#[tokio::test]
async fn request_times_out_if_the_server_does_not_respond() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let client = Client::new(&address)
        .expect("an address")
        .with_timeout(Duration::from_millis(20));
    let error = client.get("/v1/x").await.expect_err("no answer");
    assert!(matches!(error, Error::Timeout { .. }));
    assert!(
        error.to_string().ends_with("no response within 20ms"),
        "{error}"
    );
    drop(listener);
}

#[tokio::test]
async fn token_is_sent_with_every_request() {
    let server = ScriptedServer::start(&[(200, ""), (200, "")]).await;
    let client = Client::new(&server.address).expect("an address");
    let client = client.with_token("secret").expect("sendable");
    let client = client.with_basic_auth("user:pass").expect("sendable");
    client.get("/").await.expect("an answer");
    let headers = &server.requests()[0].headers;
    assert!(headers.contains("x-consul-token: secret\r\n"), "{headers}");
    assert!(
        headers.contains("authorization: basic dxnlcjpwyxnz\r\n"),
        "{headers}"
    );
    assert!(client.with_token("a\nb").is_err());
}

#[tokio::test]
async fn typed_requests_use_consul_api_paths() {
    let pair = r#"[{"LockIndex":0,"Key":"a b/ü","Flags":3,"Value":"aGk=","CreateIndex":5,"ModifyIndex":6}]"#;
    let server = ScriptedServer::start(&[
        (200, pair),
        (404, ""),
        (404, "404 page not found"),
        (200, "true"),
        (200, "false"),
        (200, ""),
        (200, r#"["a/","b"]"#),
        (200, "not json"),
        (200, "\"\""),
    ])
    .await;
    let client = Client::new(&server.address).expect("an address");
    let found = client
        .kv_get("a b/ü", &[("stale", None)])
        .await
        .expect("an answer")
        .expect("there");
    assert_eq!(
        (&found.value[..], found.session, found.modify_index),
        (&b"hi"[..], None, 6)
    );
    assert_eq!(client.kv_get("none", &[]).await.expect("an answer"), None);
    assert!(matches!(
        client.kv_get("x", &[]).await,
        Err(Error::Status { .. })
    ));
    let put = KvPut {
        cas: Some(0),
        flags: Some(1),
        ..KvPut::default()
    };
    assert!(client.kv_put("k", "v", &put).await.expect("an answer"));
    assert!(!client.kv_delete("k", Some(4)).await.expect("an answer"));
    client.join("[::1]:8301").await.expect("an answer");
    assert_eq!(
        client.kv_keys("", "/", &[]).await.expect("an answer"),
        ["a/", "b"]
    );
    assert!(matches!(client.members().await, Err(Error::Decode { .. })));
    assert_eq!(client.leader().await.expect("an answer"), None);
    assert_eq!(
        server.lines(),
        [
            "GET /v1/kv/a%20b/%C3%BC?stale",
            "GET /v1/kv/none",
            "GET /v1/kv/x",
            "PUT /v1/kv/k?flags=1&cas=0",
            "DELETE /v1/kv/k?cas=4",
            "PUT /v1/agent/join/[::1]:8301",
            "GET /v1/kv/?keys&separator=%2F",
            "GET /v1/agent/members",
            "GET /v1/status/leader",
        ]
    );
}

#[test]
fn errors_for_unsupported_certificate_and_key_formats_suggest_a_fix() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("a");
    let der = [0x30, 0x82, 1, 2, 0xff];
    std::fs::write(&path, der).expect("written");
    let error = tls::files::certificates(&path).expect_err("no PEM");
    assert!(error.to_string().ends_with("'openssl x509 -inform der'"));
    let error = tls::files::key(&path).expect_err("no PEM");
    assert!(error.to_string().ends_with("'openssl pkey -inform der'"));
    let encrypted =
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    std::fs::write(&path, encrypted).expect("written");
    let error = tls::files::key(&path).expect_err("encrypted");
    assert!(error.to_string().contains("decrypt it with 'openssl pkey'"));
    let torn = "-----BEGIN PRIVATE KEY-----\nAAAA";
    let other = "-----BEGIN PKCS7-----\nAAAA\n-----END PKCS7-----";
    for (text, wanted) in [
        (torn, "a line -----END ...----- is missing"),
        (other, "there is none, only PKCS7"),
    ] {
        std::fs::write(&path, text).expect("written");
        let error = tls::files::key(&path).expect_err("no key").to_string();
        assert!(
            error.contains(wanted) && !error.contains("65, 65"),
            "{error}"
        );
        let error = tls::files::certificates(&path).expect_err("no certificate");
        assert!(error.to_string().contains(wanted), "{error}");
    }
}

#[tokio::test]
async fn streamed_responses_are_read_in_chunks() {
    let server = ScriptedServer::start(&[(200, "line\n"), (400, "Unknown log level: zz")]).await;
    let client = Client::new(&server.address).expect("an address");
    let mut stream = client.stream("/v1/agent/monitor").await.expect("a stream");
    assert_eq!(
        stream.chunk().await.expect("no error").as_deref(),
        Some(&b"line\n"[..])
    );
    assert_eq!(stream.chunk().await.expect("no error"), None);
    let Err(error) = client.stream("/v1/agent/monitor").await else {
        panic!("should be refused");
    };
    assert_eq!(
        error.to_string(),
        "Unexpected response code: 400 (Unknown log level: zz)"
    );
}

#[tokio::test]
async fn proxy_gets_absolute_urls_and_opens_tunnels_for_https() {
    let proxy = ScriptedServer::start(&[(200, "a"), (403, "")]).await;
    let env = |name: &str| match name {
        "HTTP_PROXY" | "HTTPS_PROXY" => Some(format!("http://u:p@{}", proxy.address)),
        _ => None,
    };
    let client = |address: &str| Client::new(address).expect("valid").with_proxy(&env);
    let answer = client("consul.test:8500").get("/v1/a?x").await;
    assert_eq!(&answer.expect("an answer").body[..], b"a");
    let error = client("https://consul.test").get("/v1/b").await;
    let error = error.expect_err("no tunnel").to_string();
    assert!(error.contains("refused the connection"), "{error}");
    let requests = proxy.requests();
    let lines = [
        "GET http://consul.test:8500/v1/a?x",
        "CONNECT consul.test:443",
    ];
    assert_eq!(proxy.lines(), lines);
    for request in requests {
        let authorization = "proxy-authorization: basic dtpw";
        let headers = request.headers.to_lowercase();
        assert!(headers.contains(authorization), "{headers}");
    }
}

#[tokio::test]
async fn expired_certificate_is_distinguished_from_one_that_is_not_yet_valid() {
    use tokio_rustls::rustls::ServerConfig;
    use tokio_rustls::rustls::pki_types::PrivateKeyDer;

    for (year, has_expired) in [(2000, true), (3000, false)] {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["agent".to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(year, 1, 1);
        params.not_after = rcgen::date_time_ymd(year, 2, 1);
        let certificate = params.self_signed(&key).unwrap();
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let config = ServerConfig::builder_with_provider(crate::tls::crypto_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key)
            .unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(&listener.local_addr().unwrap().to_string()).unwrap();
        let client = client
            .with_authorities(&certificate.pem(), "agent")
            .unwrap();
        let serve = async { acceptor.accept(listener.accept().await?.0).await };
        let (found, _) = tokio::join!(client.has_expired_certificate(), serve);
        assert_eq!(found, has_expired, "{year}");
    }
}
