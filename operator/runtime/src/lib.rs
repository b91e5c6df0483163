//! Infrastructure that all controllers share: settings, watches, the reconcile queue, metrics and Events.
//!
//! May use `operator-kube` and the operator's pure crates, but no controller.
//! Of the agent, it may use the groups from `host` down.

mod events;
pub mod metrics;
pub mod namespace_deletion;
pub mod removal;
pub mod requeue;
pub mod runner;
pub mod watch;

use std::sync::Arc;

use kube::runtime::events::Recorder;

use operator_kube::Shared;
use operator_kube::agents::Reach;

pub use events::publish;
pub use metrics::Metrics;

/// Namespace and name.
pub type Key = (String, String);

/// Settings of the controllers.
pub struct Options {
    /// Namespace to watch. None for all.
    pub namespace: Option<String>,
    /// Agent image for clusters without `spec.image`.
    pub image: Option<String>,
    /// How agents are reached.
    pub reach: Reach,
    /// Name of this replica, for Events.
    pub identity: String,
    /// Whether this operator is still the leader.
    pub leads: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// The clients and metrics of one operator.
#[derive(Clone)]
pub struct Context {
    /// Clients of the API server and the agents, and the clock.
    pub shared: Arc<Shared>,
    /// Publishes Events.
    pub recorder: Recorder,
    /// Metrics of all controllers.
    pub metrics: Arc<Metrics>,
}
