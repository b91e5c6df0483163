//! Limits on the memory that a waiting request holds, because an agent may have tens of thousands.

use agent_test_cluster::start_node;

use super::test_server::TestProcess;
use super::*;
use crate::request::Request;
use crate::server::http1::Http1Stream;
use crate::{Context, endpoint_of};

async fn parts() -> Parts {
    let node = start_node(&Arc::default(), 1, json!({})).await;
    Parts {
        env: node.env().clone(),
        settings: settings(),
        metrics: node.metrics().clone(),
        process: Arc::new(TestProcess::default()),
        shutdown: Default::default(),
        node,
    }
}

/// The size in bytes of the future of an endpoint's handler.
async fn handler_bytes(context: &Context, path: &str) -> usize {
    let (mut client, stream) = tokio::io::duplex(1024);
    let http1 = Http1Stream::new(Box::new(stream), 4096, 0);
    let text = format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n");
    client.write_all(text.as_bytes()).await.unwrap();
    let head = http1.head().await.unwrap().unwrap().unwrap();
    let request = Request::new(head, http1, address("127.0.0.1:1")).unwrap();

    let handler = endpoint_of("GET", path).unwrap().handler;
    size_of_val(&*handler(context, &request))
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_on_a_key_or_a_service_needs_little_memory() {
    let context = Context::new(parts().await);
    for path in [
        "/v1/kv/a",
        "/v1/health/service/web",
        "/v1/health/checks/web",
        "/v1/health/node/web",
        "/v1/catalog/service/web",
        "/v1/catalog/node/web",
        "/v1/catalog/services",
        "/v1/catalog/nodes",
    ] {
        let size = handler_bytes(&context, path).await;
        assert!(size <= 704, "{path}: {size} bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_needs_little_memory() {
    let server = Server::new(parts().await);
    let (_client, stream) = tokio::io::duplex(1024);
    let from = address("127.0.0.1:1");
    let permit = server.connection_permit(from).unwrap();
    let serving = crate::server::connection::serve(server, Box::new(stream), from, permit);
    let size = size_of_val(&serving);
    // The future holds the last request's head, two shutdown futures and the idle timer.
    assert!(size <= 800, "{size} bytes");
}
