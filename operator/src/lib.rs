//! The operator: bootstraps clusters of Consul servers and keeps them healthy.
//!
//! A driver observes a cluster, [`plan::plan`] chooses the next step as a pure function of the
//! desired and the observed state, and the driver applies the step. `docs/internals/operator.md` explains
//! the design.
//!
//! A module only depends on those above it:
//! - `names`: names and labels of Kubernetes objects
//! - `crd`: the custom resources
//! - `agent_config`: the configuration that a spec gives to agents
//! - `pods`: what the spec says about all pods
//! - `observe`: the observed state
//! - `plan`: the planner
//! - `problem`: what is impossible, and the remedy
//! - `status`: the status of a `ConsulCluster`
//! - `security`: keys, certificates and tokens
//! - `live_settings`: which part of the configuration needs no restart
//! - `backup`: snapshots and restores
//! - `consul_objects`: config entries, ACL policies, roles and tokens as resources
//! - `catalog_sync`: Services of Kubernetes in the catalog, and the other way round
//! - `driver`: Kubernetes and local processes
//! - `controller`: the reconcile loops
//! - `cli`: the command line

mod agent_config;
mod backup;
pub mod catalog_sync;
pub mod cli;
mod consul_objects;
pub mod controller;
pub mod crd;
pub mod driver;
mod live_settings;
mod names;
pub mod observe;
pub mod plan;
mod pods;
pub mod problem;
mod security;
mod status;
mod yaml;
