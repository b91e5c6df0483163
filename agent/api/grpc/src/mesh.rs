//! The control plane for Envoy: reads the data that each connected proxy depends on, and sends the proxy its xDS resources.
//!
//! `agent_xds` computes the resources. `session` drives one stream, and `proxy` builds its configuration. `watches` shares
//! blocking queries among all streams, and `read` runs them. docs/internals/mesh.md explains the design.

mod inputs;
mod prepared_query;
mod proxy;
mod read;
mod session;
mod standby;
mod status;
mod watches;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use agent_metrics::Metrics;
use agent_node::Node;
use agent_xds::Encoder;
use agent_xds::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use session::Session;
use standby::Standby;
use watches::Watches;

/// State shared by all xDS streams of an agent. It is idle until a proxy connects.
pub(crate) struct ControlPlane {
    node: Node,
    metrics: Arc<Metrics>,
    watches: Arc<Watches>,
    encoder: Encoder,
    standby: Standby,
    streams: AtomicUsize,
}

impl ControlPlane {
    pub(crate) fn new(node: Node, metrics: Arc<Metrics>, shutdown: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            watches: Watches::new(node.clone()),
            node,
            metrics,
            encoder: Encoder::default(),
            standby: Standby::new(shutdown),
            streams: AtomicUsize::new(0),
        })
    }

    /// Serves a delta ADS stream with the permissions of `caller`. An error is the last item.
    pub(crate) fn delta(
        self: &Arc<Self>,
        caller: Node,
        requests: Streaming<DeltaDiscoveryRequest>,
    ) -> BoxStream<'static, Result<DeltaDiscoveryResponse, Status>> {
        let threads = self.node.env().threads.clone();
        let session = Box::new(Session::new(self.clone(), caller, requests));
        let responses = stream::unfold(Some(session), move |session| {
            threads.pooled(async move {
                let mut session = session?;
                let response = session.next_response().await.transpose()?;
                let session = response.is_ok().then_some(session);
                Some((response, session))
            })
        });
        responses.boxed()
    }
}
