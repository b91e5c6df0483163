//! The configuration files of one revision: their ConfigMap, and how pods mount it.
//!
//! A change that needs a restart goes into a new ConfigMap, so a pod keeps its files until it is replaced. Each server has its
//! own copy of the files, so that a reloadable setting can be tried on one server first.

use std::collections::{BTreeMap, BTreeSet};

use super::pod_template::{CONFIG, PodRole};
use super::revision::Revision;
use super::{names, own_name, set_file, support};
use operator_api::crd::ConsulCluster;
use operator_api::k8s::types::{ConfigMap, Container, PodSpec};
use operator_api::k8s::{
    config_map_volume, field_variable, files, push, read_only_mount, set_label,
};
use operator_api::typed;
use operator_plan::plan::MAX_SERVERS;
use operator_plan::pods::{self, Template};

type Data = BTreeMap<String, String>;

const VOLUME: &str = "consul-revision";
const MOUNT: &str = "/consul/revision";

/// Volume with the recovery orders of the shared ConfigMap.
const ORDERS_VOLUME: &str = "consul-orders";

/// Name of the common copy of the configuration files, which clients read. In the servers' ConfigMap, this copy holds the last
/// configuration that passed its trial.
const COMMON: &str = "agent";

/// Maximum configuration size for which all copies fit in a 1 MiB ConfigMap. Above it, servers read the common copy.
const COPY_BYTES_MAX: usize = 120_000;

/// The two file names of one copy of the configuration: the file with the hash of the live settings, and the configuration
/// itself. Agents read the hash file first. If the kubelet replaces the files during a reload, the agent may then show an old
/// hash with new settings, and is told to reload again. In the opposite order, old settings would be reported as new.
fn file_names(copy: impl std::fmt::Display) -> [String; 2] {
    [format!("{copy}-live.json"), format!("{copy}.json")]
}

fn has_copies(cluster: &ConsulCluster, role: PodRole) -> bool {
    role.is_server() && support::role_text(cluster, role).len() <= COPY_BYTES_MAX
}

/// The revision of the servers. If the servers read the common copy of the configuration instead of their own copies, their
/// arguments differ, so they get a different label and ConfigMap.
pub(super) fn server_revision(cluster: &ConsulCluster, revision: Revision) -> Revision {
    if has_copies(cluster, PodRole::Servers) {
        return revision;
    }
    let other = |hash: &str| operator_plan::plan::hash(&format!("{hash} {COMMON}"));
    Revision {
        current: other(&revision.current),
        without_resources: other(&revision.without_resources),
    }
}

/// The ConfigMap of a revision that the pod mounts.
pub(crate) fn mounted_files(pod: Option<&PodSpec>) -> Option<&str> {
    let volume = pod?
        .volumes
        .iter()
        .flatten()
        .find(|volume| volume.name == VOLUME)?;
    Some(&volume.config_map.as_ref()?.name)
}

/// Mounts the configuration files of the revision. The revision label does not include these mounts.
pub(super) fn mount(
    template: &mut Template,
    cluster: &ConsulCluster,
    role: PodRole,
    revision: &Revision,
) {
    let name = own_name(cluster);
    // The name excludes resources, because a pod keeps its volumes when it is resized in place.
    let of_revision = names::config_files(name, &revision.without_resources);
    let orders = typed! { ConfigMapVolumeSource {
        name: names::config(name),
        items: files(&[names::RECOVERY, names::CLONE, names::MOVED]),
        optional: true,
    }};
    let volumes = template.pod().volumes.get_or_insert_default();
    volumes.push(config_map_volume(VOLUME, of_revision));
    volumes.push(typed! { Volume { name: ORDERS_VOLUME, config_map: orders } });

    let agent = template.agent();
    for mount in agent.volume_mounts.iter_mut().flatten() {
        if mount.mount_path == CONFIG {
            mount.name = ORDERS_VOLUME.to_owned();
        }
    }
    push(&mut agent.volume_mounts, read_only_mount(VOLUME, MOUNT));

    let copy = if has_copies(cluster, role) {
        "$(POD_NUMBER)"
    } else {
        COMMON
    };
    let flags = file_names(copy).map(|file| format!("-config-file={MOUNT}/{file}"));
    let directory = format!("-config-dir={CONFIG}");
    let args = agent.args.get_or_insert_default();
    if let Some(index) = args.iter().position(|arg| *arg == directory) {
        args.splice(index..index, flags);
    }
    add_namespace(agent, cluster);
}

/// Adds the variable `POD_NAMESPACE` to a container. It is part of the owner name by which an agent detects a copied volume.
pub(super) fn add_namespace(agent: &mut Container, cluster: &ConsulCluster) {
    let variable = field_variable("POD_NAMESPACE", "metadata.namespace");
    if !pods::has_name(&cluster.spec.env, &variable.name) {
        push(&mut agent.env, variable);
    }
}

/// The ConfigMap with the configuration of the spec in every copy.
pub(crate) fn config_files(cluster: &ConsulCluster, role: PodRole, name: &str) -> ConfigMap {
    let mut map = typed! { ConfigMap { metadata: cluster.child_metadata(name) } };
    set_label(&mut map.metadata, names::ROLE, role.role());
    let hash = support::node_meta_text(cluster, role);
    let texts = [hash, support::role_text(cluster, role)];
    let mut copies = vec![file_names(COMMON)];
    if has_copies(cluster, role) {
        copies.extend((0..MAX_SERVERS).map(file_names));
    }
    for (file, text) in copies
        .into_iter()
        .flat_map(|files| files.into_iter().zip(&texts))
    {
        set_file(&mut map, &file, text);
    }
    map
}

/// Limits a configuration change to the servers in `first`. All other copies in `map` are reset to the common copy in `live`.
pub(crate) fn limit_to_servers(map: &mut ConfigMap, live: &Data, first: &BTreeSet<usize>) {
    if !file_names(0).iter().all(|file| live.contains_key(file)) {
        return;
    }
    let others = (0..MAX_SERVERS).filter(|ordinal| !first.contains(ordinal));
    for files in others.map(file_names).chain([file_names(COMMON)]) {
        for (file, common) in files.into_iter().zip(file_names(COMMON)) {
            if let Some(text) = live.get(&common) {
                set_file(map, &file, text);
            }
        }
    }
}

/// Whether the server's own copy of the configuration differs from the common copy.
pub(crate) fn is_ahead(live: &Data, ordinal: usize) -> bool {
    let [_, own] = file_names(ordinal);
    let [_, common] = file_names(COMMON);
    live.get(&own)
        .is_some_and(|own| Some(own) != live.get(&common))
}

/// Hash of the reloadable settings in the common copy. None if the agents have no copies of their own.
pub(crate) fn common_settings(live: &Data) -> Option<String> {
    let [own, _] = file_names(0);
    let [common, _] = file_names(COMMON);
    let file: serde_json::Value =
        serde_json::from_str(live.get(&own).and(live.get(&common))?).ok()?;
    Some(
        file["node_meta"][names::LIVE_SETTINGS]
            .as_str()
            .unwrap_or_default()
            .to_owned(),
    )
}
