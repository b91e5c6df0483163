//! Host ports and persistent data of client agents.

use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::json;

use super::own_name;
use super::pod_template::{DATA, PodRole};
use crate::diff::holds;
use operator_api::crd::{ClientPods, ConsulCluster};
use operator_api::k8s::types::PodTemplateSpec;
use operator_api::k8s::{empty_dir, push};
use operator_api::typed;
use operator_plan::pods::Template;
use operator_plan::{live_settings, security};

/// Volume for the gossip state of a client with persistent data.
const GOSSIP_VOLUME: &str = "consul-gossip";

const STAY_ARGUMENT: &str = "-hcl=leave_on_terminate = false";

/// Applies `spec.clientPods` to the template of client pods.
pub(super) fn add_to_template(template: &mut Template, cluster: &ConsulCluster, what: PodRole) {
    let Some(ClientPods {
        host_ports,
        host_path,
        storage,
        ..
    }) = &cluster.spec.client_pods
    else {
        return;
    };

    if what == PodRole::ClientAgents && *host_ports {
        let api = security::api_ports(cluster);
        for port in template.agent().ports.iter_mut().flatten() {
            if api.iter().any(|api| Some(api.0) == port.name.as_deref()) {
                port.host_port = Some(port.container_port);
            }
        }
    }

    match (what, host_path, storage) {
        (PodRole::ClientAgents, Some(root), _) => {
            let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
            let root = root.trim_end_matches('/');
            let path = format!("{root}/{namespace}/{}", own_name(cluster));
            let host_path = typed! { HostPathVolumeSource { path, type_: "DirectoryOrCreate" } };
            let data = typed! { Volume { name: "data", host_path } };
            keep_data(template);
            push(&mut template.pod().volumes, data);
            // Run as root: the kubelet creates the directory as root and does not apply `fsGroup` to it. The agent still has no
            // capabilities.
            let context = template.agent().security_context.get_or_insert_default();
            context.run_as_user = Some(0);
            context.run_as_non_root = Some(false);
        }
        (PodRole::Clients, _, Some(_)) => keep_data(template),
        _ => {}
    }
}

/// Makes a node agent with persistent data stop without leaving. A leave removes its services from the catalog, and their tokens
/// may have expired by then. The operator removes an agent whose pod is gone for good, if it can put the mark in its node's
/// metadata.
///
/// `same` is the live template, if it has the same revision. It keeps its setting, because the room for the mark depends on
/// reloadable settings, whose change must restart nothing.
pub(super) fn stay_on_restart(
    template: &mut Template,
    cluster: &ConsulCluster,
    role: PodRole,
    same: Option<&PodTemplateSpec>,
) {
    let pods = cluster.spec.client_pods.as_ref();
    if role != PodRole::ClientAgents || pods.is_none_or(|pods| pods.host_path.is_none()) {
        return;
    }

    let has_argument = |live: &PodTemplateSpec| {
        let containers = live.spec.iter().flat_map(|spec| &spec.containers);
        let mut args = containers.flat_map(|container| container.args.iter().flatten());
        args.any(|arg| arg == STAY_ARGUMENT)
    };
    if same.map_or_else(
        || live_settings::can_mark_node_agents(cluster),
        has_argument,
    ) {
        // Insert right after the sub-command, so that `spec.extraArgs` take precedence.
        let args = template.agent().args.get_or_insert_default();
        args.insert(1, STAY_ARGUMENT.to_owned());
    }
}

/// Prepares the template for a persistent data directory by removing the default `emptyDir` data volume.
///
/// The gossip state must not persist, so its subdirectory gets an `emptyDir` of its own. Otherwise a keyring that missed a rotation
/// would lock the client out, and a restored volume would have the member list of another cluster.
fn keep_data(template: &mut Template) {
    let volumes = template.pod().volumes.get_or_insert_default();
    volumes.retain(|volume| volume.name != "data");
    volumes.push(empty_dir(GOSSIP_VOLUME));

    let mount = typed! { VolumeMount { name: GOSSIP_VOLUME, mount_path: format!("{DATA}/serf") } };
    push(&mut template.agent().volume_mounts, mount);
}

/// Whether the live StatefulSet has different volume claim templates. They are immutable, so an update cannot fix that.
pub(crate) fn has_other_claims(live: &StatefulSet, wanted: &StatefulSet) -> bool {
    let claim = |set: &StatefulSet| {
        let claims = set.spec.as_ref()?.volume_claim_templates.as_ref()?;
        claims.first()?.spec.clone()
    };
    match (claim(live), claim(wanted)) {
        (Some(live), Some(wanted)) => {
            live.storage_class_name != wanted.storage_class_name
                || !holds(&json!(live), &json!(wanted))
        }
        (live, wanted) => live != wanted,
    }
}
