//! Tests of the web UI's files, and of cross-origin requests.

use std::io::Read as _;
use std::path::Path;

use super::*;

/// A server with the built-in UI.
pub(super) async fn with_page() -> TestServer {
    TestServer::with(json!({"ui_config": {"enabled": true}})).await
}

/// A server that serves the UI from a directory.
async fn with_folder(folder: &Path) -> TestServer {
    TestServer::with(json!({"ui_config": {"dir": folder}})).await
}

/// Extracts the UI configuration that is embedded in a page.
fn config_in(page: &str) -> Value {
    let (_, rest) = page.split_once("data-consul-ui-config>").unwrap();
    let (config, _) = rest.split_once("</script>").unwrap();
    serde_json::from_str(config).unwrap()
}

#[tokio::test(start_paused = true)]
async fn every_client_side_route_serves_the_ui_page() {
    let bench = with_page().await;
    for path in ["/", "/ui", "/ui/index.html"] {
        let got = bench.get(path).await;
        got.is(301, "");
        assert_eq!(got.header("location"), "/ui/", "{path}");
    }
    let page = bench.get("/ui/").await;
    assert_eq!(page.status, 200);
    assert_eq!(page.header("content-type"), "text/html; charset=utf-8");
    let config = config_in(&page.body);
    assert_eq!(config["ContentPath"], "/ui/");
    assert_eq!(config["LocalDatacenter"], "dc1");
    assert_eq!(config["ACLsEnabled"], false);
    assert_eq!(config["NodeName"], "a");
    for path in ["/ui/dc1/services/web", "/ui/dc1/kv/a/", "/ui/dc1/kv/..%2Fa"] {
        bench.get(path).await.is(200, &page.body);
    }
    let text = "Invalid URL path: not a recognized HTTP API endpoint";
    for path in ["/v1/zz", "/uix"] {
        bench.get(path).await.is(404, text);
    }
}

#[tokio::test(start_paused = true)]
async fn assets_have_a_type_and_unknown_ones_are_not_found() {
    let bench = with_page().await;
    let got = bench.get("/ui/assets/main.js").await;
    assert_eq!(got.status, 200);
    assert_eq!(got.header("content-type"), "text/javascript; charset=utf-8");
    assert_eq!(got.header("cache-control"), "no-cache");
    assert_eq!(got.header("content-encoding"), "");
    let length = got.body.len().to_string();
    assert_eq!(got.header("content-length"), length);
    let head = bench.send("HEAD", "/ui/assets/main.js", "").await;
    head.is(200, "");
    assert_eq!(head.header("content-length"), length);
    assert_eq!(bench.get("/ui/assets/none.js").await.status, 404);
    let got = bench.put("/ui/assets/main.js", "x").await;
    got.is(405, "method PUT not allowed");
    let robots = bench.get("/robots.txt").await;
    robots.is(200, "User-agent: *\nDisallow: /\n");
}

#[tokio::test(start_paused = true)]
async fn unchanged_files_are_not_sent_again() {
    let bench = with_page().await;
    for path in ["/ui/", "/ui/assets/main.js"] {
        let first = bench.get(path).await;
        let ask = |tag: &str| {
            format!(
                "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nIf-None-Match: {tag}\r\n\r\n"
            )
        };
        let same = bench.raw(ask(first.header("etag")).as_bytes()).await;
        same.is(304, "");
        assert_eq!(same.header("etag"), first.header("etag"));
        let other = bench.raw(ask("W/\"1\"").as_bytes()).await;
        other.is(200, &first.body);
    }
}

#[tokio::test(start_paused = true)]
async fn files_are_sent_gzipped_to_clients_that_accept_it() {
    let bench = with_page().await;
    let plain = bench.get("/ui/assets/main.js").await;
    let mut stream = bench.connect();
    let request = "GET /ui/assets/main.js HTTP/1.1\r\nHost: x\r\nConnection: close\r\nAccept-Encoding: gzip\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    let end = answer.windows(4).position(|four| four == b"\r\n\r\n");
    let (head, body) = answer.split_at(end.unwrap() + 4);
    let head = TestResponse::parse(head);
    assert_eq!(head.header("content-encoding"), "gzip");
    assert_eq!(head.header("etag"), plain.header("etag"));
    let mut text = String::new();
    flate2::read::GzDecoder::new(body)
        .read_to_string(&mut text)
        .unwrap();
    assert_eq!(text, plain.body);
}

#[tokio::test(start_paused = true)]
async fn ui_has_security_headers_unless_overridden() {
    let bench = with_page().await;
    let got = bench.get("/ui/").await;
    let policy = got.header("content-security-policy");
    assert!(policy.contains("script-src 'self'"), "{policy}");
    assert_eq!(got.header("x-frame-options"), "DENY");
    let bench = TestServer::with(json!({"ui_config": {"enabled": true}, "http_config": {"response_headers": {"x-frame-options": "SAMEORIGIN"}}})).await;
    let got = bench.get("/ui/").await;
    assert_eq!(got.header("x-frame-options"), "SAMEORIGIN");
    assert_eq!(got.header("x-content-type-options"), "nosniff");
    // API responses do not get these headers.
    let got = bench.get("/v1/status/leader").await;
    assert_eq!(got.header("content-security-policy"), "");
}

#[tokio::test(start_paused = true)]
async fn ui_directory_replaces_the_built_in_files() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    write(
        "index.html",
        "{{if .ACLsEnabled}}acl{{end}}{{.ContentPath}}",
    );
    write("own.css", "p {}");
    let bench = with_folder(folder.path()).await;
    let page = bench.get("/ui/").await;
    page.is(200, "/ui/");
    assert_eq!(
        page.header("content-security-policy"),
        "frame-ancestors 'none'"
    );
    bench.get("/ui/dc1/nodes").await.is(200, "/ui/");
    let style = bench.get("/ui/own.css").await;
    style.is(200, "p {}");
    assert_eq!(style.header("content-type"), "text/css; charset=utf-8");
    assert_eq!(bench.get("/ui/assets/main.js").await.status, 404);
    // Changes need no restart.
    write("index.html", "{{.Nothing}}");
    let got = bench.get("/ui/").await;
    got.is(500, "index.html:1: there is no value .Nothing");
}

#[tokio::test(start_paused = true)]
async fn missing_index_html_error_names_ui_config_dir() {
    let folder = tempfile::tempdir().unwrap();
    for path in [folder.path().to_owned(), folder.path().join("missing")] {
        let got = with_folder(&path).await.get("/ui/").await;
        assert_eq!(got.status, 404);
        assert!(got.body.contains("ui_config.dir"), "{}", got.body);
    }
}

#[tokio::test(start_paused = true)]
async fn cross_origin_writes_need_a_preflight_header() {
    let bench = TestServer::new().await;
    let body = r#"{"Name":"q","Service":{"Service":"web"}}"#;
    let post = async |headers: &str| {
        let request = format!(
            "POST /v1/query HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        bench.raw(request.as_bytes()).await
    };
    let refused = post("Origin: http://y\r\nContent-Type: text/plain\r\n").await;
    assert_eq!(refused.status, 403);
    assert!(refused.body.contains("X-Requested-With"), "{refused:?}");
    bench.get("/v1/query").await.is(200, "[]");
    let asked = post("Origin: http://y\r\nX-Requested-With: consul-ui\r\n").await;
    assert_eq!(asked.status, 200, "{asked:?}");
}
