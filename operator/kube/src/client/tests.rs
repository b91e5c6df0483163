use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, ResourceExt as _};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::*;

/// Listens on a local port, and returns the listener with a controller client for it.
async fn listen() -> (TcpListener, Client) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let mut config = Config::new(url.parse().unwrap());
    // Without TLS there is nothing to verify, so the certificates of this machine do not matter.
    config.root_cert = Some(Vec::new());
    (listener, for_controller(config).unwrap())
}

/// An API server on this machine that sends `answer` to each request, and then nothing more.
/// Connections stay open. Returns the controller's client, and a message for each request.
async fn api_server(answer: String) -> (Client, mpsc::UnboundedReceiver<()>) {
    let (listener, client) = listen().await;
    let (sender, requests) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut open = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(answer.as_bytes()).await.unwrap();
            open.push(stream);
            let _ = sender.send(());
        }
    });
    (client, requests)
}

#[tokio::test]
async fn client_does_not_retry_after_status_429_503_or_504() {
    for (code, headers, reason) in [
        (503, "", "restart"),
        (503, "Retry-After: 1\r\n", "busy"),
        (429, "Retry-After: 1\r\n", "many"),
        (504, "", "late"),
    ] {
        let head = format!("HTTP/1.1 {code} X\r\nConnection: close\r\n{headers}");
        let answer = format!("{head}Content-Length: {}\r\n\r\n{reason}", reason.len());
        let (client, mut requests) = api_server(answer.to_owned()).await;
        let error = client.apiserver_version().await.unwrap_err();
        let Error::Api(status) = error else {
            panic!("{answer}: {error}");
        };
        assert_eq!((status.code, status.message.as_str()), (code, reason));
        assert_eq!(requests.recv().await, Some(()));
        assert!(requests.try_recv().is_err(), "{answer}: a second request");
    }
}

#[tokio::test]
async fn call_with_an_incomplete_response_times_out() {
    let half = "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{\"major\":";
    for answer in ["", "HTTP/1.1 200", half] {
        let (client, mut requests) = api_server(answer.to_owned()).await;
        let began = Instant::now();
        let call = tokio::spawn(async move { client.apiserver_version().await });
        assert_eq!(requests.recv().await, Some(()));
        // No more I/O happens from here on, so the clock can be paused.
        tokio::time::pause();
        let error = call.await.unwrap().unwrap_err().to_string();
        assert!(
            error.contains("GET /version: no result within 12 s"),
            "{error}"
        );
        assert!(began.elapsed() >= CALL_TIME_MAX);
        tokio::time::resume();
        assert!(requests.try_recv().is_err(), "{answer}: a second request");
    }
}

#[tokio::test]
async fn a_broken_connection_is_reported_with_its_cause() {
    let (listener, client) = listen().await;
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        let half = b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{\"major\":";
        stream.write_all(half).await.unwrap();
    });
    let error = client.apiserver_version().await.unwrap_err().to_string();
    assert!(error.contains("GET /version: "), "{error}");
    server.await.unwrap();
    // The listener is closed now.
    let error = client.apiserver_version().await.unwrap_err().to_string();
    assert!(error.to_lowercase().contains("refused"), "{error}");
}

type TestBody = UnsyncBoxBody<Bytes, Infallible>;

fn whole(text: String) -> TestBody {
    Full::new(Bytes::from(text)).boxed_unsync()
}

/// A body that sends `text` and then never ends.
fn endless(text: String) -> TestBody {
    let first = stream::iter([Ok::<_, Infallible>(Frame::data(Bytes::from(text)))]);
    StreamBody::new(first.chain(stream::pending())).boxed_unsync()
}

#[tokio::test(start_paused = true)]
async fn watch_outlives_the_call_timeout_and_is_reopened_when_its_connection_dies() {
    let watches = Arc::new(AtomicUsize::new(0));
    let service = tower::service_fn(move |request: Request<Body>| {
        let body = if is_stream(request.uri()) {
            let name = format!("seen-by-{}", watches.fetch_add(1, Ordering::Relaxed));
            let object = json!({
                "apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"name": name, "resourceVersion": "2"},
            });
            endless(format!("{}\n", json!({"type": "ADDED", "object": object})))
        } else {
            whole(
                json!({
                    "apiVersion": "v1", "kind": "ConfigMapList",
                    "metadata": {"resourceVersion": "1"}, "items": [],
                })
                .to_string(),
            )
        };
        std::future::ready(Ok::<_, Infallible>(Response::new(body)))
    });
    let client = limited(Client::new(service, "default"), CALL_TIME_MAX);
    let api: Api<ConfigMap> = Api::default_namespaced(client);
    let mut events = pin!(watcher(api, watch_settings()));
    let began = Instant::now();
    let mut names = Vec::new();
    while names.len() < 2 {
        if let watcher::Event::Apply(object) = events.next().await.unwrap().unwrap() {
            names.push(object.name_any());
        }
    }
    assert_eq!(names, ["seen-by-0", "seen-by-1"]);
    let silence = began.elapsed().as_secs();
    assert!((120..=130).contains(&silence), "{silence} s");
}

/// A client whose calls below `/silent` get no response.
fn partly_silent() -> Client {
    let service = tower::service_fn(|request: Request<Body>| async move {
        if request.uri().path().starts_with("/silent") {
            std::future::pending::<()>().await;
        }
        Ok::<_, Infallible>(Response::new(whole("{}".to_owned())))
    });
    limited(Client::new(service, "default"), CALL_TIME_MAX)
}

fn get(path: &str) -> Request<Vec<u8>> {
    Request::get(path).body(Vec::new()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_call_does_not_delay_others() {
    let client = partly_silent();
    let began = Instant::now();
    let silent = tokio::spawn({
        let client = client.clone();
        async move { client.request_text(get("/silent")).await }
    });
    tokio::task::yield_now().await;
    assert_eq!(client.request_text(get("/other")).await.unwrap(), "{}");
    assert_eq!(began.elapsed(), Duration::ZERO);
    silent.await.unwrap().unwrap_err();
    assert!(began.elapsed() >= CALL_TIME_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_watch_without_response_headers_times_out() {
    let client = partly_silent();
    let began = Instant::now();
    let watch = client.request_text(get("/silent?watch=true")).await;
    let error = watch.unwrap_err().to_string();
    assert!(error.contains("no result within 12 s"), "{error}");
    let mut own = get("/silent");
    own.extensions_mut()
        .insert(TimeLimit(Duration::from_secs(30)));
    let error = client.request_text(own).await.unwrap_err().to_string();
    assert!(error.contains("no result within 30 s"), "{error}");
    assert_eq!(began.elapsed().as_secs(), 42);
}

#[test]
fn only_watch_and_log_requests_count_as_streams() {
    for (path, expected) in [
        (
            "/api/v1/pods?&watch=true&timeoutSeconds=120&resourceVersion=0",
            true,
        ),
        ("/api/v1/namespaces/prod/pods/c-server-0/log?", true),
        ("/api/v1/namespaces/prod/pods?labelSelector=a%3Db", false),
        ("/api/v1/namespaces/prod/pods/log", false),
        (
            "/apis/consulcluster.dev/v1alpha1/namespaces/prod/consulclusters/log",
            false,
        ),
        ("/version", false),
    ] {
        assert_eq!(is_stream(&path.parse().unwrap()), expected, "{path}");
    }
}
