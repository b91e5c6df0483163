//! One xDS stream: reads the requests of a proxy, produces the responses, and records its status.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use tonic::{Status, Streaming};

use super::ControlPlane;
use super::proxy::{Proxy, START_TIME_MAX};
use super::status::Recorder;
use agent_node::Node;
use agent_xds::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use agent_xds::{Kind, Rejection, Stream};

/// Delay before a rejected resource is sent again. By then, a port that it needs may be free or a missing file may exist.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The state of one stream.
pub(super) struct Session {
    plane: Arc<ControlPlane>,
    /// A handle with the stream's token.
    caller: Node,
    requests: Streaming<DeltaDiscoveryRequest>,
    stream: Stream,
    started: Instant,
    /// Set by the first request.
    proxy: Option<(Proxy, Recorder)>,
    /// When rejected resources are sent again.
    next_retry: Option<Instant>,
}

impl Session {
    pub(super) fn new(
        plane: Arc<ControlPlane>,
        caller: Node,
        requests: Streaming<DeltaDiscoveryRequest>,
    ) -> Self {
        let streams = plane.streams.fetch_add(1, Ordering::Relaxed) + 1;
        (plane.metrics).gauge("xds.server.streams", &[], streams as f64);
        Self {
            plane,
            caller,
            requests,
            stream: Stream::default(),
            started: Instant::now(),
            proxy: None,
            next_retry: None,
        }
    }

    /// Waits until there is something to send. `None` when the proxy has closed the stream.
    pub(super) async fn next_response(&mut self) -> Result<Option<DeltaDiscoveryResponse>, Status> {
        loop {
            if let Some(response) = self.stream.next_response() {
                return Ok(Some(response));
            }

            let mut proxy = None;
            if let Some((known, recorder)) = &mut self.proxy {
                recorder.record(known, &self.stream);
                proxy = Some(known);
            }

            // Read no further requests until the token has been checked, so that an unauthorized client cannot make the stream
            // store more data.
            let is_reading = proxy.as_ref().is_none_or(|proxy| proxy.is_authorized());
            let request = tokio::select! {
                biased;
                () = changed(proxy, self.started + START_TIME_MAX) => None,
                () = until(self.next_retry) => {
                    self.next_retry = self.stream.has_rejection().then(|| Instant::now() + RETRY_PAUSE);
                    self.stream.retry_rejected();
                    continue;
                }
                request = self.requests.message(), if is_reading => match request? {
                    Some(request) => Some(request),
                    None => return Ok(None),
                },
            };

            let result = match (request, &mut self.proxy) {
                (Some(request), _) => self.receive(request),
                (None, Some((proxy, _))) => Box::pin(proxy.update(&mut self.stream)).await,
                (None, None) => Err(Status::deadline_exceeded("the proxy has sent no request")),
            };
            result.inspect_err(|error| self.fail(error))?;
        }
    }

    fn id(&self) -> &str {
        self.proxy.as_ref().map_or("", |(proxy, _)| proxy.id())
    }

    fn fail(&mut self, error: &Status) {
        tracing::warn!(target: "envoy", proxy = self.id(), "Closing the xDS stream: {}", error.message());
        if let Some((_, recorder)) = &mut self.proxy {
            recorder.record_error(error);
        }
    }

    fn receive(&mut self, mut request: DeltaDiscoveryRequest) -> Result<(), Status> {
        if self.proxy.is_none() {
            let envoy = request.node.take().unwrap_or_default();
            let proxy = Proxy::new(
                self.plane.clone(),
                self.caller.clone(),
                &envoy,
                self.started,
            )?;
            let recorder = Recorder::new(self.plane.node.clone(), &proxy, &envoy);
            self.proxy = Some((proxy, recorder));
        }
        let rejection = self.stream.receive(&request);
        let rejection = rejection.map_err(|error| Status::resource_exhausted(error.to_string()))?;
        if let Some(rejection) = rejection {
            self.handle_rejection(&rejection);
        }
        Ok(())
    }

    fn handle_rejection(&mut self, rejection: &Rejection) {
        self.plane.metrics.count("xds.server.rejections", &[]);
        self.next_retry.get_or_insert(Instant::now() + RETRY_PAUSE);
        let effect = match (rejection.has_fallback, rejection.kind) {
            (true, Kind::Secret) => {
                "gets the last good certificate instead, or one from the mesh's CA"
            }
            (true, _) => {
                "gets a fallback without access logs and tracing, in which intentions with permissions deny traffic"
            }
            (false, _) => "keeps its current version",
        };
        let kind = rejection.kind;
        let name = &rejection.name;
        let message = &rejection.message;
        tracing::error!(target: "envoy", proxy = self.id(), "Envoy has rejected the {kind:?} {name:?}, and {effect}: {message:.2000}");
        if let Some((_, recorder)) = &mut self.proxy {
            recorder.record_rejection(rejection);
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let streams = self.plane.streams.fetch_sub(1, Ordering::Relaxed) - 1;
        (self.plane.metrics).gauge("xds.server.streams", &[], streams as f64);
        if let Some((proxy, _)) = self.proxy.take() {
            self.plane.standby.keep(proxy);
        }
    }
}

/// Waits until the proxy needs an update or, if there is no proxy yet, until the deadline.
async fn changed(proxy: Option<&mut Proxy>, deadline: Instant) {
    match proxy {
        Some(proxy) => proxy.changed().await,
        None => sleep_until(deadline).await,
    }
}

/// Sleeps until `time`, or forever if it is `None`.
pub(super) async fn until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => pending().await,
    }
}
