//! Builds the Kubernetes objects of a cluster. Pure: the objects depend only on the resource and the arguments, not on the time
//! or the operator's version, so an operator upgrade restarts nothing.

mod client_data;
mod config_files;
mod data_copy;
mod external_access;
mod image_check;
mod job_hash;
mod network_policy;
mod pod_template;
mod revision;
mod secrets;
mod services;
mod support;
mod workloads;

use kube::api::ApiResource;
use serde_json::{Value, json};

pub(super) use client_data::has_other_claims;
pub(super) use config_files::{
    common_settings, config_files, is_ahead, limit_to_servers, mounted_files,
};
pub(super) use data_copy::data_copy;
pub(super) use external_access::{Pools, addresses, advertising, server_service};
pub(super) use image_check::{
    check_hash, check_job, control_job, dns_jobs, retry_job, rollback_job,
};
pub(super) use pod_template::PodRole;
pub(super) use secrets::{agent_secrets, cluster_secrets};
pub(super) use services::services;
pub(super) use support::{
    account, add_unchecked_config, config, first_claim, keep_config, permit, policies, set_file,
    unwanted,
};
pub(super) use workloads::{
    Workload, claim_template, client_daemon, client_set, first_server, replica_count, resizable,
    servers,
};

use super::names;
use operator_api::crd::{ConsulCluster, ConsulRestore, Storage};
use operator_api::k8s::types::{
    ConfigMap, DaemonSet, Job, NetworkPolicy, ObjectMeta, PersistentVolumeClaim, Pod,
    PodDisruptionBudget, Secret, Service, ServiceAccount, StatefulSet,
};
use operator_plan::pods::Manifest;
use operator_plan::problem::Blocks;

/// An object that the operator writes.
pub(super) trait Object: Send + Sync {
    fn kind(&self) -> Kind;

    fn metadata(&self) -> &ObjectMeta;

    /// The fields that the operator sets, as they are sent and compared.
    fn to_json(&self) -> Value;

    fn name(&self) -> &str {
        self.metadata().name.as_deref().unwrap_or_default()
    }
}

impl<K: Object> Object for Manifest<K> {
    fn kind(&self) -> Kind {
        self.typed.kind()
    }

    fn metadata(&self) -> &ObjectMeta {
        self.typed.metadata()
    }

    fn to_json(&self) -> Value {
        self.user.fill_in(self.typed.to_json())
    }
}

/// Defines [`Kind`] with a variant for each type, and makes each type an [`Object`].
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident,)*) => {
        /// Kinds of objects that the operator writes.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(super) enum Kind {
            $($(#[$doc])* $kind,)*
        }

        impl Kind {
            /// The API resource of this kind.
            pub(super) fn resource(self) -> ApiResource {
                match self {
                    $(Kind::$kind => ApiResource::erase::<$kind>(&()),)*
                }
            }
        }

        $(impl Object for $kind {
            fn kind(&self) -> Kind {
                Kind::$kind
            }

            fn metadata(&self) -> &ObjectMeta {
                &self.metadata
            }

            fn to_json(&self) -> Value {
                json!(self)
            }
        })*
    };
}

kinds! {
    /// Identity of the pods. It has no permissions.
    ServiceAccount,
    /// Configuration of the agents, and the permit to bootstrap.
    ConfigMap,
    /// Keys, certificates and tokens.
    Secret,
    /// Access to the servers for other agents and for applications.
    Service,
    /// Limits evictions by node drains.
    PodDisruptionBudget,
    /// Restricts access to the servers.
    NetworkPolicy,
    /// Volumes of the servers.
    PersistentVolumeClaim,
    /// An agent. Only deleted, never created.
    Pod,
    /// Servers, and clients.
    StatefulSet,
    /// Client agents, one per Kubernetes node.
    DaemonSet,
    /// Checks a change in advance, or copies the data of another cluster.
    Job,
    /// Created for `spec.restoreFrom`.
    ConsulRestore,
}

impl Kind {
    /// The agents that must not start or restart while this object cannot be applied. A ServiceAccount with another owner blocks
    /// none, because pods do not mount its token.
    pub(super) fn blocks(self, name: &str, cluster: &str) -> Blocks {
        match self {
            Kind::ConfigMap if name == names::permit(cluster) => Blocks::Servers,
            Kind::ConfigMap if name == names::addresses(cluster) => Blocks::Servers,
            Kind::ConfigMap => Blocks::AllAgents,
            Kind::Secret if name == names::agent_secrets(cluster, true) => Blocks::Servers,
            Kind::Secret if name == names::agent_secrets(cluster, false) => Blocks::Clients,
            Kind::Secret => Blocks::AllAgents,
            // All agents discover servers through this Service, and would join the wrong ones if it had another owner.
            Kind::Service if name == names::server(cluster) => Blocks::AllAgents,
            Kind::StatefulSet if name == names::client(cluster) => Blocks::Clients,
            Kind::StatefulSet => Blocks::Servers,
            Kind::ServiceAccount
            | Kind::Service
            | Kind::PodDisruptionBudget
            | Kind::NetworkPolicy
            | Kind::PersistentVolumeClaim
            | Kind::Pod
            | Kind::DaemonSet
            | Kind::Job
            | Kind::ConsulRestore => Blocks::Nothing,
        }
    }
}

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
