//! The kinds of objects that the operator writes for a cluster.

use kube::api::ApiResource;
use serde_json::{Value, json};

use operator_api::crd::{ConsulCluster, ConsulRestore, ConsulSnapshot};
use operator_api::k8s::types::{
    ConfigMap, DaemonSet, Job, NetworkPolicy, ObjectMeta, PersistentVolumeClaim, Pod,
    PodDisruptionBudget, Secret, Service, ServiceAccount, StatefulSet,
};
use operator_api::names;
use operator_plan::pods::Manifest;
use operator_plan::problem::Blocks;

/// An object that the operator writes.
pub trait Object: Send + Sync {
    /// The object's kind.
    fn kind(&self) -> Kind;

    /// The object's metadata.
    fn metadata(&self) -> &ObjectMeta;

    /// The fields that the operator sets, as they are sent and compared.
    fn to_json(&self) -> Value;

    /// The object's name.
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
        pub enum Kind {
            $($(#[$doc])* $kind,)*
        }

        impl Kind {
            /// The API resource of this kind.
            pub fn resource(self) -> ApiResource {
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
    /// Taken before a change of the image or a scale-down.
    ConsulSnapshot,
    /// The cluster itself. Only its status is written.
    ConsulCluster,
}

impl Kind {
    /// The agents that must not start or restart while this object cannot be applied. A ServiceAccount with another owner blocks
    /// none, because pods do not mount its token.
    pub fn blocks(self, name: &str, cluster: &str) -> Blocks {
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
            | Kind::ConsulRestore
            | Kind::ConsulSnapshot
            | Kind::ConsulCluster => Blocks::Nothing,
        }
    }
}
