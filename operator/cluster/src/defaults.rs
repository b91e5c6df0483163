//! The defaults that a cluster gets when it is created. Pure.
//!
//! An operator upgrade must not restart pods, so a cluster that lacks them gets them only when the user annotates it. An
//! annotation on the server pods records that they are in use. They are filled into the in-memory resource before any object is
//! built from it.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use serde_json::json;

use super::names;
use super::snapshot::KubeObjects;
use operator_api::crd::ConsulCluster;
use operator_api::k8s::types::TopologySpreadConstraint;
use operator_api::typed;
use operator_plan::placement::ZONE_LABEL;

/// Value of [`names::DEFAULTS`].
pub(super) const RELEASE: &str = "0.4.0";

/// Whether the resource, pod or template has the annotation [`names::DEFAULTS`].
pub(super) fn are_noted(metadata: &ObjectMeta) -> bool {
    let annotations = metadata.annotations.as_ref();
    annotations.is_some_and(|all| all.contains_key(names::DEFAULTS))
}

/// Fills in the defaults, unless the servers were started without them and the user has not requested them.
pub(super) fn fill_in(cluster: &mut ConsulCluster, objects: &KubeObjects) {
    let name = cluster.name_any();
    let template = |set: &StatefulSet| {
        let metadata = set.spec.as_ref()?.template.metadata.as_ref();
        metadata.map(are_noted)
    };
    let has_them = match &objects.servers {
        Some(set) => template(set) == Some(true),
        None => objects
            .server_pods(&name)
            .all(|(_, pod)| are_noted(&pod.metadata)),
    };
    if !has_them && !are_noted(&cluster.metadata) {
        return;
    }

    let annotations = cluster.annotations_mut();
    annotations.insert(names::DEFAULTS.to_owned(), RELEASE.to_owned());
    let spec = &mut cluster.spec;
    if spec.resources.is_none() {
        // Without a request, a server gets almost no CPU time next to busy pods. There is no limit, because a server's state can
        // be large.
        let requests = json!({"requests": {"cpu": "100m", "memory": "128Mi"}});
        spec.resources = serde_json::from_value(requests).ok();
    }

    let affinity = spec.affinity.as_ref();
    let has_own = affinity.is_some_and(|affinity| affinity.pod_anti_affinity.is_some());
    if spec.topology_spread_constraints.is_empty() && !has_own {
        spec.topology_spread_constraints.push(zone_spread(&name));
    }
}

/// Spreads the servers over zones. It is only a preference: a volume binds its server to a zone, and a Kubernetes cluster may have
/// no zones.
pub(super) fn zone_spread(cluster: &str) -> TopologySpreadConstraint {
    typed! { TopologySpreadConstraint {
        max_skew: 1,
        topology_key: ZONE_LABEL,
        when_unsatisfiable: "ScheduleAnyway",
        label_selector: LabelSelector { match_labels: names::pods(cluster, "server") },
    }}
}
