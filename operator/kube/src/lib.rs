//! Driver for agents as pods of a Kubernetes cluster.
//!
//! A reconcile of one cluster has four stages. No decision depends on anything remembered from an earlier reconcile.
//!
//! | stage | from | to | effects |
//! | --- | --- | --- | --- |
//! | [`read()`] | API objects, the agents' answers | [`Snapshot`] | only reads |
//! | [`observe()`] | [`Snapshot`] | [`Observation`] | pure |
//! | [`Kube::plan`] | the desired and the observed state | the rollouts and a step | pure |
//! | [`Kube::apply`] | the plan | requests | [`Kube`] is the only writer |

// Stage 1: read.
mod read;
mod snapshot;

// Stage 2: observe. Stage 3 is the crate `operator_plan`.
mod observe;

// Stage 4: apply, and report.
mod apply;
mod status;

// Modules that several stages use.
pub mod agents;
pub mod client;
mod defaults;
mod diff;
mod error;
mod node_agents;
mod objects;
mod ownership;
mod pod_status;
pub mod rbac;
pub mod relabel;
mod resize;
mod revisions;
mod rollout;
mod security;
mod spec_warnings;
pub mod steady_check;
pub mod stop_lock;
mod targets;
mod trial;
mod unfinished;
mod volumes;
mod warnings;

#[cfg(test)]
mod fixtures;

use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use kube::Client;

use agents::Agents;
use operator_api::names;

pub use apply::api_writes::{
    delete_params, if_unchanged, ignore_not_found, patch_params, post_params,
};
pub use apply::converge;
pub use apply::writer::Kube;
pub use error::Error;
pub use observe::external_access::recorded_address;
pub use observe::{Facts, Observation, observe};
pub use operator_plan::events;
pub use ownership::foreign_service;
pub use pod_status::{is_ready, running};
pub use read::{pod_refusal, read};
pub use security::{
    OsIssuer, SecurityOutcome, are_former_tokens_revoked, credentials_by_pod, read_cluster_secrets,
};
pub use snapshot::Snapshot;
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
