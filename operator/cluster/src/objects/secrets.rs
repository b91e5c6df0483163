//! The Secrets of a cluster.

use super::{names, own_name};
use operator_api::crd::{ConsulCluster, Retention};
use operator_api::k8s::annotate;
use operator_api::k8s::types::Secret;
use operator_api::typed;
use operator_plan::security::{ClusterSecrets, agent_files};

/// The Secret with all keys, certificates and tokens. It has no owner if the volumes outlive the
/// resource, because they are useless without it.
pub(crate) fn cluster_secrets(cluster: &ConsulCluster, secrets: &ClusterSecrets) -> Secret {
    let mut metadata = cluster.child_metadata(&names::cluster_secrets(own_name(cluster)));
    if super::storage(cluster).retain.when_deleted == Retention::Retain {
        metadata.owner_references = None;
    }
    metadata.annotations = Some(secrets.annotations());
    for (key, note) in names::NOT_PRUNED {
        annotate(&mut metadata, key, note);
    }
    typed! { Secret { metadata, type_: "Opaque", data: secrets.data() } }
}

/// The Secret that server pods, or client pods, mount.
pub(crate) fn agent_secrets(
    cluster: &ConsulCluster,
    secrets: &ClusterSecrets,
    server: bool,
) -> Secret {
    let metadata = cluster.child_metadata(&names::agent_secrets(own_name(cluster), server));
    typed! { Secret { metadata, type_: "Opaque", data: agent_files::data(secrets, server) } }
}
