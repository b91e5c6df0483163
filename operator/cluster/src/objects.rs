//! Builds the Kubernetes objects of a cluster. Pure: the objects depend only on the resource and the arguments, not on the time
//! or the operator's version, so an operator upgrade restarts nothing.

mod ca_bundle;
mod client_data;
mod config_files;
mod data_copy;
pub(super) mod dns_port;
mod external_access;
mod image_check;
mod job_hash;
mod metadata;
mod network_policy;
mod pod_template;
mod revision;
mod scheduling;
mod secrets;
mod services;
mod support;
mod workloads;

pub(super) use ca_bundle::{bundle_patch, bundle_text, ca_bundle};
pub(super) use client_data::has_other_claims;
pub(super) use config_files::{
    common_settings, config_files, is_ahead, limit_to_servers, mounted_files,
};
pub(super) use data_copy::data_copy;
pub(super) use external_access::{addresses, server_service};
pub(super) use image_check::{
    check_hash, check_job, control_job, dns_jobs, retry_job, rollback_job,
};
pub(super) use metadata::{pod_changes, template_changes};
pub(super) use pod_template::PodRole;
pub(super) use secrets::{agent_secrets, cluster_secrets};
pub(super) use services::services;
pub(super) use support::{
    account, add_unchecked_config, config, first_claim, permit, policies, set_file, unwanted,
};
pub(super) use workloads::{
    Workload, claim_template, client_daemon, client_set, first_server, replica_count, resizable,
    servers,
};

use super::names;
use operator_api::crd::{ConsulCluster, Storage};
pub(super) use operator_kube::addresses::{Pools, advertising};
pub(super) use operator_kube::object::{Kind, Object};

/// `spec.storage` with its defaults.
pub(super) fn storage(cluster: &ConsulCluster) -> Storage {
    cluster.spec.storage.clone().unwrap_or_default()
}

/// Name of the resource.
fn own_name(cluster: &ConsulCluster) -> &str {
    cluster.metadata.name.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests;
