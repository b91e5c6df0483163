//! Limits on the memory that a waiting request uses.

use super::super::request::Request;
use super::*;
use crate::endpoints::kv;
use crate::server::http1::Http1Stream;
use crate::server::route::{Catalog, Health, Route};

/// A blocking query.
async fn query(path: &str) -> Request {
    let (mut client, stream) = tokio::io::duplex(1024);
    let http1 = Http1Stream::new(Box::new(stream), 4096, 0);
    let text = format!("GET {path}?passing&index=7&wait=10m HTTP/1.1\r\nHost: a\r\n\r\n");
    client.write_all(text.as_bytes()).await.unwrap();
    let head = http1.head().await.unwrap().unwrap().unwrap();
    Request::new(head, http1).unwrap()
}

/// The size in bytes of an endpoint's future while a blocking query waits in it.
async fn waiting(route: Route, path: &str, rest: &str) -> usize {
    let server = server();
    let answer = server.dispatch(route, query(path).await, rest.to_owned());
    size_of_val(&*answer)
}

/// Measures the authorization future that wraps the endpoint's future when a token is used.
#[tokio::test]
async fn authorization_adds_at_most_512_bytes_to_a_blocking_query() {
    let server = server();
    let request = query("/v1/kv/a").await;
    let answer = server.dispatch_authorized(Route::Kv, None, "GET", request, "a".to_owned());
    let size = size_of_val(&*answer);
    // The limit must also hold for a real node, whose handle is larger than the fake's.
    assert!(size <= 512, "{size} bytes");
}

/// The C library's allocator caches blocks of up to 1032 bytes for reuse. Larger allocations are slower.
#[tokio::test]
async fn future_of_a_pending_kv_write_takes_at_most_1032_bytes() {
    let server = server();
    let (mut client, stream) = tokio::io::duplex(1024);
    let http1 = Http1Stream::new(Box::new(stream), 4096, 0);
    let text = "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx";
    client.write_all(text.as_bytes()).await.unwrap();
    let head = http1.head().await.unwrap().unwrap().unwrap();
    let request = Request::new(head, http1).unwrap();
    let size = size_of_val(&kv::put(&server, request, "a".to_owned()));
    // The limit is meant for a real node; the fake's future is smaller.
    assert!(size <= 1032, "{size} bytes");
}

fn server() -> Arc<Server<Arc<FakeNode>>> {
    let env = Env::real();
    Server::new(Parts {
        api: Arc::new(FakeNode::new()),
        metrics: Arc::new(Metrics::new(
            env.clock.clone(),
            metrics::Settings::default(),
        )),
        env,
        settings: settings(),
        process: Arc::new(FakeProcess),
        shutdown: CancellationToken::new(),
    })
}

#[tokio::test]
async fn a_blocking_query_on_a_service_needs_little_more_memory_than_on_a_key() {
    let of_key = waiting(Route::Kv, "/v1/kv/a", "a").await;
    for (route, path) in [
        (Route::Health(Health::Service), "/v1/health/service/web"),
        (Route::Health(Health::Checks), "/v1/health/checks/web"),
        (Route::Health(Health::Node), "/v1/health/node/web"),
        (Route::Catalog(Catalog::Service), "/v1/catalog/service/web"),
        (Route::Catalog(Catalog::Node), "/v1/catalog/node/web"),
        (Route::Catalog(Catalog::Services), "/v1/catalog/services"),
        (Route::Catalog(Catalog::Nodes), "/v1/catalog/nodes"),
    ] {
        let size = waiting(route, path, "web").await;
        // Extra room for a filter, a shared body and the render function.
        let more = 4 * size_of::<usize>();
        assert!(
            size <= of_key + more,
            "{path}: {size} bytes, a key's {of_key}"
        );
    }
}

#[tokio::test]
async fn an_idle_connection_needs_little_memory() {
    let server = server();
    let (_client, stream) = tokio::io::duplex(1024);
    let permit = server.connection_permit(address("127.0.0.1:1")).unwrap();
    let serving =
        server::connection::serve(server, Box::new(stream), address("127.0.0.1:1"), permit);
    let size = size_of_val(&serving);
    // The future holds the last request's head, two shutdown futures and the idle timer.
    assert!(size <= 800, "{size} bytes");
}
