//! Leader election with a Lease of `coordination.k8s.io`, as in Kubernetes' own components.
//!
//! The clocks of other machines are not trusted: a Lease has expired when this process has seen it
//! unchanged for its whole duration. A leader stops writing well before another replica may take
//! over, and cancels its in-flight requests at that point: see [`Elector::keep`].

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client, ResourceExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior};

use operator_api::k8s::{annotate, set_label};
use operator_api::names;

/// How long a Lease stays valid after its last renewal.
pub(crate) const DURATION: Duration = names::OPERATOR_LEASE_DURATION;
/// Time after the last renewal at which the leader stops writing.
const WRITE_TIME: Duration = Duration::from_secs(10);
/// Interval for renewing a Lease and for checking that of another replica.
const INTERVAL: Duration = Duration::from_secs(2);
/// Time limit for one request. After two failures, the third attempt still renews in time.
pub(crate) const CALL_TIME_MAX: Duration = Duration::from_secs(3);

/// Shared handle that tells every writer whether this process is the leader.
#[derive(Debug, Clone, Default)]
pub(crate) struct Held(Arc<Mutex<Option<Instant>>>);

impl Held {
    /// Whether this process may still write.
    pub(crate) fn holds(&self) -> bool {
        self.write_time_left().is_some()
    }

    /// How long this process may still write. None if it may not.
    fn write_time_left(&self) -> Option<Duration> {
        let left = WRITE_TIME.checked_sub(self.0.lock().as_ref()?.elapsed())?;
        (!left.is_zero()).then_some(left)
    }

    fn set(&self, at: Option<Instant>) {
        *self.0.lock() = at;
    }
}

/// What to do with a Lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Create,
    Take,
    Renew,
    Wait,
}

/// Chooses the action. `unchanged` is how long this process has seen the Lease without a change.
fn decide(lease: Option<&LeaseSpec>, own: &str, unchanged: Duration) -> Action {
    let Some(lease) = lease else {
        return Action::Create;
    };
    match lease.holder_identity.as_deref() {
        Some(holder) if holder == own => Action::Renew,
        None | Some("") => Action::Take,
        Some(_) => {
            let seconds = u64::try_from(lease.lease_duration_seconds.unwrap_or(0)).unwrap_or(0);
            if unchanged >= Duration::from_secs(seconds).max(DURATION) {
                Action::Take
            } else {
                Action::Wait
            }
        }
    }
}

/// Participates in the election for one replica.
pub(crate) struct Elector {
    api: Api<Lease>,
    name: String,
    identity: String,
    /// The namespace that this operator watches. Empty for all.
    watched: String,
    held: Held,
    /// The Lease's resource version, and the time when this process first saw that version.
    seen: Option<(Option<String>, Instant)>,
    /// The Lease as the API server stored it, if this replica's last attempt has succeeded.
    written: Option<Lease>,
}

impl Elector {
    /// Creates an elector without sending anything.
    pub(crate) fn new(client: Client, namespace: &str, name: &str, identity: &str) -> Self {
        Elector {
            api: Api::namespaced(client, namespace),
            name: name.to_owned(),
            identity: identity.to_owned(),
            watched: String::new(),
            held: Held::default(),
            seen: None,
            written: None,
        }
    }

    /// Records the watched namespace in the Lease, so that the kubectl plugin can find the responsible operator.
    pub(crate) fn watching(self, namespace: Option<&str>) -> Self {
        let watched = namespace.unwrap_or_default().to_owned();
        Elector { watched, ..self }
    }

    /// A handle that always shows the current state.
    pub(crate) fn held(&self) -> Held {
        self.held.clone()
    }

    /// Waits until this replica is the leader. Returns `false` if `stop` completes before.
    ///
    /// An attempt in progress is not cancelled: its write could still take effect, and that Lease would never be released.
    pub(crate) async fn win(&mut self, stop: impl Future<Output = ()>) -> bool {
        let mut stop = pin!(stop);
        loop {
            match self.turn().await {
                Ok(true) => {
                    tracing::info!(identity = self.identity, "elected as leader");
                    return true;
                }
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(
                        lease = self.name,
                        error = error.to_string(),
                        "leader election failed, retrying"
                    )
                }
            }
            tokio::select! {
                () = tokio::time::sleep(INTERVAL) => {}
                () = &mut stop => return false,
            }
        }
    }

    /// Renews the Lease until that fails for too long. The process must then end, because another
    /// replica may be the leader.
    ///
    /// Returns exactly when this replica has to stop writing, even during a renewal. The caller then cancels all in-flight
    /// requests. This prevents late writes under the next leader: requests, especially those to agents, may take longer than the
    /// Lease remains valid. A request that was already sent has [`DURATION`] - [`WRITE_TIME`] to arrive.
    pub(crate) async fn keep(&mut self) {
        // Retry at fixed intervals. A fixed pause after a slow attempt would leave no time for the next attempt.
        let mut attempts = tokio::time::interval(INTERVAL);
        attempts.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while let Some(left) = self.held.write_time_left() {
            let renewal = async {
                attempts.tick().await;
                self.turn().await
            };
            let renewed = tokio::time::timeout(left, renewal).await;
            match renewed {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) => {
                    tracing::error!(lease = self.name, "another replica is the leader");
                    self.held.set(None);
                }
                Ok(Err(error)) => {
                    tracing::warn!(
                        lease = self.name,
                        error = error.to_string(),
                        "cannot renew the Lease, retrying"
                    )
                }
                Err(_) => tracing::error!(lease = self.name, "the Lease was not renewed in time"),
            }
        }
    }

    /// Releases the Lease, so that the next leader need not wait for it to expire.
    pub(crate) async fn release(&mut self) {
        self.held.set(None);
        let released = async {
            match self.clear_holder().await {
                // Retry after a conflict: the last renewal was still in flight, and was applied between this read and this write.
                Err(kube::Error::Api(status)) if status.code == 409 => self.clear_holder().await,
                result => result,
            }
        };
        if let Err(error) = within_time_limit(released).await {
            tracing::warn!(
                lease = self.name,
                error = error.to_string(),
                "cannot release the Lease; it will expire"
            );
        }
    }

    async fn clear_holder(&self) -> Result<(), kube::Error> {
        let mut lease = self.api.get(&self.name).await?;
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_deref() == Some(self.identity.as_str()) {
            spec.holder_identity = Some(String::new());
            self.api
                .replace(&self.name, &PostParams::default(), &lease)
                .await?;
        }
        Ok(())
    }

    /// Acquires or renews the Lease if possible. Returns whether this replica is the leader.
    async fn turn(&mut self) -> Result<bool, CallError> {
        // The leader need not read first: the API server refuses the write if the Lease has changed or is gone.
        if let Some(lease) = self.written.take() {
            match self.claim(Some(lease)).await {
                Err(error) if error.is_outdated() => {}
                result => return result,
            }
        }
        let lease = within_time_limit(self.api.get_opt(&self.name)).await?;
        self.claim(lease).await
    }

    /// Updates this version of the Lease, unless another replica holds it. Returns whether this replica is the leader.
    async fn claim(&mut self, lease: Option<Lease>) -> Result<bool, CallError> {
        // Take the timestamp between the read and the write. After the read, so that another replica's Lease is never considered
        // expired too early. Before the write, so that this replica never overestimates how long its own Lease lasts.
        let now = Instant::now();
        let version = lease.as_ref().and_then(Lease::resource_version);
        self.seen.take_if(|(seen, _)| *seen != version);
        let since = self.seen.get_or_insert((version, now)).1;
        let spec = lease
            .as_ref()
            .map(|lease| lease.spec.clone().unwrap_or_default());
        let action = decide(spec.as_ref(), &self.identity, now.duration_since(since));
        if action == Action::Wait {
            return Ok(false);
        }

        let mut lease = lease.unwrap_or_default();
        lease.metadata.name = Some(self.name.clone());
        set_label(&mut lease.metadata, names::OPERATOR_LEASE, "true");
        annotate(&mut lease.metadata, names::WATCHED_NAMESPACE, &self.watched);
        self.fill(lease.spec.get_or_insert_default(), action);
        self.written = within_time_limit(self.write(&lease, action)).await?;
        if self.written.is_some() {
            self.held.set(Some(now));
        }
        Ok(self.written.is_some())
    }

    /// Writes the Lease, and returns it as stored. Returns `None` if another replica acquired it first.
    async fn write(&self, lease: &Lease, action: Action) -> Result<Option<Lease>, kube::Error> {
        let params = PostParams::default();
        // The update contains the resource version, so only one of two replicas can succeed.
        let written = match action {
            Action::Create => self.api.create(&params, lease).await,
            _ => self.api.replace(&self.name, &params, lease).await,
        };
        match written {
            Ok(stored) => Ok(Some(stored)),
            // A conflict means that another replica won, except for a renewal, which may conflict with this replica's own delayed
            // renewal. In that case, return the error; the next read shows who holds the Lease.
            Err(kube::Error::Api(status)) if status.code == 409 && action != Action::Renew => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn fill(&self, spec: &mut LeaseSpec, action: Action) {
        let now = Some(MicroTime(Timestamp::now()));
        if action != Action::Renew {
            spec.acquire_time = now.clone();
            spec.lease_transitions = Some(spec.lease_transitions.unwrap_or(-1).saturating_add(1));
        }
        spec.renew_time = now;
        spec.holder_identity = Some(self.identity.clone());
        spec.lease_duration_seconds = i32::try_from(DURATION.as_secs()).ok();
    }
}

/// Why a request for the Lease failed.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error(transparent)]
    Api(Box<kube::Error>),
    #[error("no response within {} s", CALL_TIME_MAX.as_secs())]
    Timeout,
}

impl CallError {
    /// Whether a write was refused because the Lease has changed or was deleted.
    fn is_outdated(&self) -> bool {
        let CallError::Api(error) = self else {
            return false;
        };
        matches!(&**error, kube::Error::Api(status) if matches!(status.code, 404 | 409))
    }
}

async fn within_time_limit<T>(
    calls: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, CallError> {
    match tokio::time::timeout(CALL_TIME_MAX, calls).await {
        Ok(result) => result.map_err(|error| CallError::Api(Box::new(error))),
        Err(_) => Err(CallError::Timeout),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::{Request, Response};
    use kube::client::Body;
    use serde_json::json;

    use super::*;
    use operator_kube::client;

    fn held_by(holder: &str, seconds: i32) -> LeaseSpec {
        LeaseSpec {
            holder_identity: Some(holder.to_owned()),
            lease_duration_seconds: Some(seconds),
            // A wrong clock has no effect.
            renew_time: Some(MicroTime(Timestamp::UNIX_EPOCH)),
            ..LeaseSpec::default()
        }
    }

    #[test]
    fn another_replicas_lease_is_taken_only_after_a_full_duration_without_renewal() {
        let seconds = Duration::from_secs;
        assert_eq!(decide(None, "a", seconds(0)), Action::Create);
        for (lease, unchanged, action) in [
            (held_by("a", 15), seconds(0), Action::Renew),
            (held_by("b", 15), seconds(14), Action::Wait),
            (held_by("b", 15), seconds(15), Action::Take),
            (held_by("", 15), seconds(0), Action::Take),
            (held_by("b", 60), seconds(59), Action::Wait),
            (held_by("b", -1), seconds(14), Action::Wait),
        ] {
            assert_eq!(decide(Some(&lease), "a", unchanged), action, "{lease:?}");
        }
    }

    #[test]
    fn writes_stop_well_before_the_lease_expires() {
        assert!(WRITE_TIME + CALL_TIME_MAX < DURATION);
        // The controller's request timeout is shorter than the Lease duration.
        assert!(client::CALL_TIME_MAX < DURATION);
        let held = Held::default();
        assert!(!held.holds());
        held.set(Some(Instant::now()));
        assert!(held.holds());
        held.set(Instant::now().checked_sub(WRITE_TIME));
        assert!(!held.holds());
    }

    /// An elector "a" whose API server answers each request with the next of `answers`: a status, and the Lease's holder. Also
    /// returns the methods of the requests.
    fn scripted(answers: &'static [(u16, &str)]) -> (Elector, Arc<Mutex<Vec<String>>>) {
        let methods = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&methods);
        let service = tower::service_fn(move |request: Request<Body>| {
            let mut methods = recorded.lock();
            let (code, holder) = answers[methods.len()];
            methods.push(request.method().to_string());
            let body = if code == 200 {
                let metadata = json!({"resourceVersion": methods.len().to_string()});
                json!({"metadata": metadata, "spec": held_by(holder, 15)})
            } else {
                json!({"status": "Failure", "code": code})
            };
            let body = Body::from(body.to_string().into_bytes());
            let response = Response::builder().status(code).body(body);
            std::future::ready(Ok::<_, Infallible>(response.unwrap()))
        });
        let client = Client::new(service, "default");
        (Elector::new(client, "prod", "lease", "a"), methods)
    }

    #[tokio::test]
    async fn a_renewal_is_one_request() {
        let (mut elector, methods) = scripted(&[(200, ""), (200, "a"), (200, "a"), (200, "a")]);
        for _ in 0..3 {
            assert!(elector.turn().await.unwrap());
        }
        assert_eq!(*methods.lock(), ["GET", "PUT", "PUT", "PUT"]);
    }

    #[tokio::test]
    async fn a_lease_that_somebody_changed_is_read_again_at_once() {
        let edited = &[(200, ""), (200, "a"), (409, ""), (200, "a"), (200, "a")];
        let taken = &[(200, ""), (200, "a"), (409, ""), (200, "b")];
        for (answers, is_leader) in [(&edited[..], true), (&taken[..], false)] {
            let (mut elector, methods) = scripted(answers);
            assert!(elector.turn().await.unwrap());
            assert_eq!(elector.turn().await.unwrap(), is_leader);
            assert_eq!(methods.lock().len(), answers.len());
        }
    }

    /// The first renewal fails immediately and the later ones get no response, so the last attempt starts shortly before the
    /// write deadline.
    #[tokio::test(start_paused = true)]
    async fn a_leader_that_cannot_renew_exits_at_the_write_deadline() {
        let mut calls = 0;
        let service = tower::service_fn(move |_: Request<Body>| {
            calls += 1;
            let is_first = calls == 1;
            async move {
                if !is_first {
                    std::future::pending::<()>().await;
                }
                let refusal = Response::builder().status(500).body(Body::empty());
                Ok::<_, Infallible>(refusal.unwrap())
            }
        });
        let mut elector = Elector::new(Client::new(service, "default"), "prod", "lease", "a");
        let began = Instant::now();
        elector.held.set(Some(began));
        elector.keep().await;
        assert!(!elector.held.holds());
        let late = began.elapsed() - WRITE_TIME;
        assert!(late < Duration::from_millis(10), "{late:?} too late");
    }
}
