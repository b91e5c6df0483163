//! Graceful shutdown of the controllers.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use kube::Client;
use kube::client::Body;
use operator::controller::{Options, SHUTDOWN_TIME_MAX, run};
use operator::driver::kube::agents::Reach;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

const SIGNAL: Duration = Duration::from_secs(1);

/// Runs all controllers, and returns the time from the signal until they have stopped. The API server responds to the requests
/// for which `answer` returns a list, and all other requests hang.
async fn shutdown_time(answer: fn(&http::Uri) -> Option<serde_json::Value>) -> Duration {
    let service = tower::service_fn(move |request: Request<Body>| async move {
        let Some(items) = answer(request.uri()) else {
            return std::future::pending::<Result<_, Infallible>>().await;
        };
        let list = json!({"metadata": {"resourceVersion": "1"}, "items": items});
        Ok(Response::new(Body::from(list.to_string().into_bytes())))
    });
    let options = Options {
        namespace: None,
        image: None,
        reach: Reach::Direct,
        identity: "a".to_owned(),
        leads: Arc::new(|| true),
    };
    let client = Client::new(service, "default");
    let began = Instant::now();
    let all = run(
        client,
        options,
        Default::default(),
        Arc::default(),
        sleep(SIGNAL),
    );
    let _ = timeout(SIGNAL + SHUTDOWN_TIME_MAX, all).await;
    began.elapsed() - SIGNAL
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_does_not_wait_for_the_initial_lists_of_the_watches() {
    let time = shutdown_time(|_| None).await;
    assert_eq!(time, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_a_running_reconcile() {
    let time = shutdown_time(|uri| {
        let is_list = uri.path().ends_with('s') && !uri.to_string().contains("watch=true");
        let cluster = json!({"metadata": {"namespace": "prod", "name": "c"}});
        is_list.then(|| {
            if uri.path().ends_with("/consulclusters") {
                json!([cluster])
            } else {
                json!([])
            }
        })
    });
    assert_eq!(time.await, SHUTDOWN_TIME_MAX);
}
