//! Reads the annotations that earlier releases have left on workloads and volume claims. Pure.

use kube::ResourceExt as _;

use crate::names;
use crate::objects::{self, PodRole};
use crate::snapshot::{KubeObjects, Snapshot};
use operator_plan::live_settings::{self, Settings};
use operator_plan::plan::rollout::machine::Change;

/// Gives the current settings hash to a change that release 0.7.0 stored for the same spec. Its hash omits the roles' own
/// settings, so it would count as an edit, and a failed change would be tried again.
pub(super) fn adopt_change(snapshot: &Snapshot, role: PodRole, change: &mut Change) {
    let cluster = &snapshot.cluster;
    let settings = live_settings::hash(cluster);
    if change.settings != settings
        && change.settings == Settings::of(cluster).live_hash()
        && let Ok(image) = snapshot.image(false)
        && change.template == objects::label_of_0_7_0(cluster, &image, role)
    {
        change.settings = settings;
    }
}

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
