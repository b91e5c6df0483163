//! Fields of `spec.clientPods` for host ports and persistent data.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::{ConsulClusterSpec, Invalid};

pub(super) const HOST_RULE: &str = "!has(self.clientPods) || !(has(self.clientPods.hostPath) || (has(self.clientPods.hostPorts) && self.clientPods.hostPorts)) || (has(self.clientDaemonSet) && self.clientDaemonSet)";
pub(super) const HOST_MESSAGE: &str = "clientPods.hostPorts and clientPods.hostPath need clientDaemonSet: true; to keep the data of the pods of spec.clients, use clientPods.storage";

pub(super) const STORAGE_RULE: &str = "oldSelf.clients == 0 || ((has(self.clientPods) && has(self.clientPods.storage)) ? (has(oldSelf.clientPods) && has(oldSelf.clientPods.storage) && self.clientPods.storage == oldSelf.clientPods.storage) : !(has(oldSelf.clientPods) && has(oldSelf.clientPods.storage)))";
pub(super) const STORAGE_MESSAGE: &str = "clientPods.storage cannot change while there are clients, because the volume claim templates of a StatefulSet are immutable: set clients: 0 first";

/// An absolute path without `.` and `..`.
pub(super) const PATH_PATTERN: &str = r"^(/\.?[A-Za-z0-9_-][A-Za-z0-9._-]*)+/?$";

/// Persistent volumes of the pods of `clients`.
#[derive(KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClientStorage {
    /// Size of the volume of each client. Default: `1Gi`. Existing volumes keep their size.
    #[serde(default = "default_size")]
    #[x_kube(validation = Rule::new("isQuantity(string(self)) && quantity(string(self)).isGreaterThan(quantity('0'))").message("clientPods.storage.size must be a quantity above 0, such as 1Gi"))]
    pub size: Quantity,
    /// StorageClass of the volumes. Default: the default class of the Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub storage_class_name: Option<String>,
}

fn default_size() -> Quantity {
    Quantity("1Gi".to_owned())
}

/// Checks the rules between fields.
pub(super) fn validate(spec: &ConsulClusterSpec) -> Result<(), Invalid> {
    let pods = spec.client_pods.as_ref();
    let uses_host = pods.is_some_and(|pods| pods.host_ports || pods.host_path.is_some());
    let rules = [(uses_host && !spec.client_daemon_set, HOST_MESSAGE)];
    Invalid::first("spec.clientPods", &rules)
}
