//! The operator: bootstraps clusters of Consul servers and keeps them healthy.
//!
//! A driver observes a cluster, [`plan::plan`] chooses the next step as a pure function of the
//! desired and the observed state, and the driver applies the step. This crate has the command line, and starts
//! the controllers. `docs/internals/operator.md` explains the design, and lists the other crates.
//!
//! May use every crate of the operator, and the agent's groups from `host` down.

pub mod cli;
mod controllers;
mod health;
mod lease;
mod yaml;

// Re-exports of the lower-level crates, under the paths that dependent code uses.
pub use operator_api::crd;
pub use operator_catalog_sync as catalog_sync;
pub use operator_plan::{observe, plan, problem};

/// The controllers of all resources.
pub mod controller {
    pub use operator_backup_controller as backup;
    pub use operator_cluster::Worker;
    pub use operator_consul_objects_controller as consul_objects;
    pub use operator_runtime::{Metrics, Options};

    pub use crate::controllers::{SHUTDOWN_TIME_MAX, run};
    pub use crate::health::{Health, serve};
}

/// Drivers observe a cluster and carry out the steps of the planner.
pub mod driver {
    pub use operator_kube as kube;
    pub use operator_local as local;
}
