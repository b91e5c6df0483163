//! Counts connections, calls and streams, under Consul's names.

use std::sync::Arc;

use parking_lot::Mutex;

use agent_metrics::{Counter, Metrics};

/// Consul labels this server `external`, because it has a second, internal gRPC server for its agents.
const LABELS: &[(&str, &str)] = &[("server_type", "external")];

/// The metrics of the server.
pub(super) struct Usage {
    pub(super) requests: Counter,
    pub(super) connections: Arc<Tally>,
    pub(super) streams: Arc<Tally>,
}

/// Metrics for connections or streams: a counter of the total opened, and a gauge of those currently open.
pub(super) struct Tally {
    metrics: Arc<Metrics>,
    opened: Counter,
    gauge: &'static str,
    open: Mutex<i32>,
}

/// Guard that counts one connection or stream as open until it is dropped.
pub(super) struct Open(Arc<Tally>);

impl Usage {
    pub(super) fn new(metrics: &Arc<Metrics>) -> Self {
        let tally = |counter: &str, gauge: &'static str| {
            metrics.gauge(gauge, LABELS, 0.0);
            Arc::new(Tally {
                metrics: Arc::clone(metrics),
                opened: metrics.counter(counter, LABELS),
                gauge,
                open: Mutex::new(0),
            })
        };
        Self {
            requests: metrics.counter("grpc.server.request.count", LABELS),
            connections: tally("grpc.server.connection.count", "grpc.server.connections"),
            streams: tally("grpc.server.stream.count", "grpc.server.streams"),
        }
    }
}

impl Tally {
    pub(super) fn open(self: &Arc<Self>) -> Open {
        self.opened.count();
        self.add(1);
        Open(Arc::clone(self))
    }

    fn add(&self, change: i32) {
        // Held while the gauge is set, so that an older value cannot overwrite a newer one.
        let mut open = self.open.lock();
        *open += change;
        self.metrics.gauge(self.gauge, LABELS, f64::from(*open));
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.add(-1);
    }
}
