//! The ConfigMap with the CA certificates, and its copies in other namespaces.

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::{names, own_name, set_file};
use operator_api::crd::{ConsulCluster, PodMetadata};
use operator_api::k8s::set_label;
use operator_api::k8s::types::ConfigMap;
use operator_api::typed;
use operator_plan::common_metadata;

const KEY: &str = "ca.crt";

/// The ConfigMap for this namespace.
pub(crate) fn ca_bundle(cluster: &ConsulCluster, namespace: &str, text: &str) -> ConfigMap {
    let name = names::ca_bundle(own_name(cluster));
    let home = cluster.namespace().unwrap_or_default();
    // A copy cannot have an owner in another namespace. It also omits the usual labels, or a cluster in that namespace would
    // treat it as its own.
    let mut metadata = if namespace == home {
        cluster.child_metadata(&name)
    } else {
        typed! { ObjectMeta { name, namespace } }
    };
    set_label(&mut metadata, names::MANAGED_BY, names::MANAGER);
    let request = format!("{}{}", names::CA_OF, own_name(cluster));
    set_label(&mut metadata, &request, &home);

    let mut map = typed! { ConfigMap { metadata } };
    set_file(&mut map, KEY, text);
    map
}

/// The certificates in an existing ConfigMap.
pub(crate) fn bundle_text(map: &ConfigMap) -> &str {
    let text = map.data.as_ref().and_then(|data| data.get(KEY));
    text.map_or("", String::as_str)
}

/// The merge patch that gives an existing ConfigMap this text. `None` if it is up to date.
pub(crate) fn bundle_patch(
    cluster: &ConsulCluster,
    live: &ConfigMap,
    text: &str,
    now: Timestamp,
) -> Option<Value> {
    let common = &cluster.spec.common_metadata;
    let mut metadata = common_metadata::patch(&live.metadata, common, &PodMetadata::default());
    if bundle_text(live) != text {
        metadata.get_or_insert_default()["annotations"][names::CA_CHANGED] = json!(now.to_string());
    }
    if live.metadata.namespace == cluster.metadata.namespace && live.owner_references().is_empty() {
        metadata.get_or_insert_default()["ownerReferences"] = json!([cluster.owner_reference()]);
    }
    Some(json!({"metadata": metadata?, "data": {KEY: text}}))
}
