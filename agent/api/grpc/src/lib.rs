//! The gRPC server: the control plane for Envoy, and the services that `consul-dataplane` needs.
//!
//! `connection` speaks HTTP/2, `route` finds the handler of a method, and `call` converts between bodies and messages.
//! `services` has the handlers of Consul's own services.
//!
//! May use the group `api` and those below it: `node`, `from-consul`, `host`, `cluster`, `data`, `client`, `base`.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::mesh::ControlPlane;
use agent_dns as dns;
use agent_env::Listener;
use agent_metrics::Metrics;
use agent_node::Node;
use agent_tls::Https;

mod call;
mod connection;
mod mesh;
mod metrics;
mod route;
mod services;

use connection::Transport;
use metrics::Usage;

/// Pause after a failed accept. The process is usually out of file descriptors, and an immediate retry would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The gRPC server, for any number of listeners.
pub struct Server {
    node: Node,
    dns: Arc<dns::Server>,
    mesh: Arc<ControlPlane>,
    usage: Usage,
    shutdown: CancellationToken,
}

impl Server {
    /// Creates a server that does not listen yet.
    pub fn new(
        node: Node,
        dns: Arc<dns::Server>,
        metrics: Arc<Metrics>,
        shutdown: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            usage: Usage::new(&metrics),
            mesh: ControlPlane::new(node.clone(), metrics, shutdown.clone()),
            node,
            dns,
            shutdown,
        })
    }

    /// Serves the listeners until the shutdown, then waits for their connections to end.
    pub async fn run(
        self: Arc<Self>,
        plaintext: Vec<Box<dyn Listener>>,
        tls: Vec<Box<dyn Listener>>,
    ) {
        let secured = tls.into_iter().map(|listener| {
            let tls = Arc::clone(self.node.tls());
            let threads = self.node.env().threads.clone();
            self.serve(
                Box::new(Https::for_grpc(listener, tls, threads)),
                Transport::Tls,
            )
        });
        let plaintext = plaintext.into_iter();
        let plaintext = plaintext.map(|listener| self.serve(listener, Transport::Plaintext));
        let all: Vec<_> = plaintext.chain(secured).collect();
        join_all(all).await;
    }

    async fn serve(self: &Arc<Self>, mut listener: Box<dyn Listener>, transport: Transport) {
        let connections = TaskTracker::new();
        while let Some(accepted) = self.shutdown.run_until_cancelled(listener.accept()).await {
            match accepted {
                Ok((stream, from)) => {
                    let serving = connection::serve(Arc::clone(self), stream, from, transport);
                    let threads = &self.node.env().threads;
                    threads.spawn_streams(connections.track_future(serving));
                }
                Err(error) => {
                    tracing::warn!(target: "grpc", %error, "Failed to accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        drop(listener);
        connections.close();
        connections.wait().await;
    }
}
