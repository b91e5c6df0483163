//! Reads the annotations that earlier releases have left on volume claims. Pure.

use kube::ResourceExt as _;

use crate::names;
use crate::snapshot::KubeObjects;

/// The cluster ID on claims that name no owner, which is their form in release 0.2.0.
pub(super) fn unowned_cluster(objects: &KubeObjects) -> Option<&str> {
    let mut annotations = objects.claims.iter().map(|claim| claim.annotations());
    if annotations
        .clone()
        .any(|all| all.contains_key(names::OWNER))
    {
        return None;
    }
    annotations.find_map(|all| all.get(names::CLUSTER_ID).map(String::as_str))
}
