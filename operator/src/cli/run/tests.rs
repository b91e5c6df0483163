//! Tests of Lease handling at shutdown and with a slow API server.

use std::convert::Infallible;
use std::sync::Mutex;

use http::{Method, Request, Response};
use kube::client::Body;
use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::lease;

/// Latency of a read, and also of every response.
const TRIP: Duration = Duration::from_millis(100);
/// Latency of a write. A later read can overtake a write.
const WRITE: Duration = Duration::from_millis(300);
const MINUTE: Duration = Duration::from_secs(60);

/// A fake API server with one Lease. It completes a request even if the client has cancelled it.
#[derive(Clone, Default)]
struct LeaseServer(Arc<Mutex<Option<Value>>>);

impl LeaseServer {
    fn elector(&self) -> Elector {
        self.delayed_elector([])
    }

    /// An elector whose n-th request is delayed by the n-th element of `delays`.
    fn delayed_elector(
        &self,
        delays: impl IntoIterator<Item = Duration, IntoIter: Send + 'static>,
    ) -> Elector {
        let server = self.clone();
        let mut delays = delays.into_iter();
        let service = tower::service_fn(move |request: Request<Body>| {
            let delay = delays.next().unwrap_or_default();
            let response = tokio::spawn(server.clone().respond(request, delay));
            async { Ok::<_, Infallible>(response.await.unwrap()) }
        });
        Elector::new(Client::new(service, "default"), "prod", "lease", "a")
    }

    async fn respond(self, request: Request<Body>, delay: Duration) -> Response<Body> {
        sleep(delay).await;
        let result = if request.method() == Method::GET {
            sleep(TRIP).await;
            self.0.lock().unwrap().clone().ok_or((404, "NotFound"))
        } else {
            let body = request.into_body().collect_bytes().await.unwrap();
            sleep(WRITE).await;
            self.write(serde_json::from_slice(&body).unwrap())
        };
        sleep(TRIP).await;
        let (code, body) = match result {
            Ok(lease) => (200, lease),
            Err((code, reason)) => (code, json!({"code": code, "reason": reason})),
        };
        let body = Body::from(body.to_string().into_bytes());
        Response::builder().status(code).body(body).unwrap()
    }

    fn write(&self, mut lease: Value) -> Result<Value, (u16, &'static str)> {
        let version = |lease: &Value| {
            let version = lease["metadata"]["resourceVersion"].as_str()?;
            version.parse::<u64>().ok()
        };
        let mut stored = self.0.lock().unwrap();
        let current = stored.as_ref().and_then(version);
        if version(&lease) != current {
            return Err((409, "Conflict"));
        }
        lease["metadata"]["resourceVersion"] = json!((current.unwrap_or(0) + 1).to_string());
        Ok(stored.insert(lease).clone())
    }

    /// Changes the Lease as another client would.
    fn edit(&self, change: impl FnOnce(&mut Value)) {
        let mut lease = self.0.lock().unwrap().clone().unwrap();
        change(&mut lease);
        self.write(lease).unwrap();
    }

    /// The holder, once all requests have been carried out. Empty if there is none.
    async fn holder(&self) -> String {
        sleep(2 * WRITE).await;
        let lease = self.0.lock().unwrap().clone().unwrap_or_default();
        let holder = lease["spec"]["holderIdentity"].as_str();
        holder.unwrap_or_default().to_owned()
    }
}

fn stop_after(time: Duration) -> watch::Receiver<bool> {
    let (sender, receiver) = watch::channel(false);
    tokio::spawn(async move {
        sleep(time).await;
        sender.send_replace(true);
    });
    receiver
}

/// The signal times cover the election and the first two renewals.
#[tokio::test(start_paused = true)]
async fn lease_is_released_on_shutdown_regardless_of_signal_timing() {
    let mut left_held = Vec::new();
    for time in (0..6000).step_by(30).map(Duration::from_millis) {
        let server = LeaseServer::default();
        let stop = stop_after(time);
        let work = stopped(stop.clone());
        lead(work, Some(server.elector()), stop).await.unwrap();
        if !server.holder().await.is_empty() {
            left_held.push(time);
        }
    }
    assert!(left_held.is_empty(), "held after a signal at {left_held:?}");
}

#[tokio::test(start_paused = true)]
async fn a_standby_replica_exits_without_changing_the_lease() {
    let server = LeaseServer::default();
    let stop = stop_after(Duration::from_secs(3));
    let lease = json!({"spec": {"holderIdentity": "b"}});
    server.write(lease).unwrap();
    let work = async { panic!("only the leader works") };
    lead(work, Some(server.elector()), stop).await.unwrap();
    assert_eq!(server.holder().await, "b");
}

/// A request of the aborted work may still be in flight, and must arrive before the next leader starts.
#[tokio::test(start_paused = true)]
async fn lease_is_not_released_if_shutdown_aborts_running_work() {
    let server = LeaseServer::default();
    let stop = stop_after(Duration::from_secs(1));
    let work = std::future::pending();
    lead(work, Some(server.elector()), stop).await.unwrap();
    assert_eq!(server.holder().await, "a");
}

async fn leads_for_a_minute(mut elector: Elector) -> bool {
    elector.win(sleep(MINUTE)).await && timeout(MINUTE, elector.keep()).await.is_err()
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_kept_with_a_slow_api_server() {
    let delays = std::iter::repeat(Duration::from_millis(2500));
    assert!(leads_for_a_minute(LeaseServer::default().delayed_elector(delays)).await);
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_kept_after_two_unanswered_requests() {
    for answered in 2..8 {
        let delays = std::iter::repeat_n(Duration::ZERO, answered).chain([MINUTE * 2; 2]);
        let elector = LeaseServer::default().delayed_elector(delays);
        assert!(leads_for_a_minute(elector).await, "after {answered}");
    }
}

/// Some of the edits happen between the read and the write of a renewal.
#[tokio::test(start_paused = true)]
async fn leadership_survives_a_lease_edit_unless_the_holder_changes() {
    for time in (1000..4000).step_by(150).map(Duration::from_millis) {
        for holder in ["a", "b"] {
            let server = LeaseServer::default();
            let change = async {
                sleep(time).await;
                server.edit(|lease| lease["spec"]["holderIdentity"] = json!(holder));
            };
            let (leads, ()) = tokio::join!(leads_for_a_minute(server.elector()), change);
            assert_eq!(leads, holder == "a", "{holder} at {time:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn replica_waits_the_full_lease_duration_even_if_its_read_of_the_lease_was_slow() {
    let server = LeaseServer::default();
    let delay = Duration::from_millis(2500);
    let mut elector = server.delayed_elector([delay]);
    let renewal = async {
        sleep(delay).await;
        let lease = json!({"spec": {"holderIdentity": "b"}});
        server.write(lease).unwrap();
        Instant::now()
    };
    let (has_won, renewed) = tokio::join!(elector.win(sleep(MINUTE)), renewal);
    assert!(has_won);
    let waited = renewed.elapsed();
    assert!(waited >= lease::DURATION, "taken after {waited:?}");
}

/// `install.yaml` is generated from the chart.
#[test]
fn pod_grace_period_covers_the_longest_shutdown() {
    for file in ["install.yaml", "operator.yaml"] {
        let path = format!("{}/../deploy/{file}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).unwrap();
        let deployment = serde_yaml::Deserializer::from_str(&text)
            .map(|document| Value::deserialize(document).unwrap())
            .find(|object| object["kind"] == "Deployment")
            .unwrap();
        let grace = &deployment["spec"]["template"]["spec"]["terminationGracePeriodSeconds"];
        let grace = Duration::from_secs(grace.as_u64().unwrap());
        assert!(grace > SHUTDOWN_TIME_MAX + lease::CALL_TIME_MAX, "{file}");
    }
}
