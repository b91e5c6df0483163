//! Access to the API server and to the agents in pods. All controllers and the kubectl plugin share this crate.
//!
//! May use `operator-driver` and the operator's pure crates, but nothing that needs Linux.
//! Of the agent, it may use the groups from `host` down.

pub mod addresses;
pub mod agents;
pub mod client;
pub mod diff;
mod error;
mod issuer;
pub mod listing;
pub mod object;
pub mod ownership;
pub mod pod_status;
pub mod rbac;
pub mod requests;
pub mod security;
pub mod stop_lock;
pub mod targets;

use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use kube::Client;
use parking_lot::Mutex;

use agents::Agents;
use operator_api::names;

pub use error::Error;
pub use issuer::OsIssuer;
pub use names::MANAGER;
pub use operator_plan::events;
pub use operator_plan::problem::{Blocks, Problem};
pub use ownership::foreign_service;
pub use pod_status::{is_ready, running};
pub use requests::{
    delete_params, if_unchanged, ignore_not_found, patch_params, pod_refusal, post_params,
};
pub use security::{are_former_tokens_revoked, credentials_by_pod, read_cluster_secrets};
pub use targets::{find_secrets, find_server, is_running, is_serving, target};

/// Clients and settings that all reconciles share.
pub struct Shared {
    /// Client of the API server.
    pub client: Client,
    /// Client of the agents.
    pub agents: Agents,
    /// Agent image for clusters without `spec.image`.
    pub image: Option<String>,
    /// False if the operator is limited to one namespace.
    pub watches_all_namespaces: bool,
    /// The operator's own or only namespace, while it is being deleted. Its resources get no finalizers.
    pub terminating_namespace: Mutex<Option<String>>,
    /// Whether this operator is still the leader. Checked before every write.
    pub leads: Arc<dyn Fn() -> bool + Send + Sync>,
    /// The current time.
    pub clock: Box<dyn Fn() -> Timestamp + Send + Sync>,
}

impl Shared {
    /// Fails if another operator may be the leader.
    pub fn check_leadership(&self) -> Result<(), Error> {
        if (self.leads)() {
            Ok(())
        } else {
            Err(Error::Deposed)
        }
    }
}
