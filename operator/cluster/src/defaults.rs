//! The defaults of the servers' pods. Pure. They are filled into the in-memory resource before any object is built from it.

use kube::ResourceExt as _;
use serde_json::json;

use super::names;
use operator_api::crd::ConsulCluster;
use operator_api::k8s::types::TopologySpreadConstraint;
use operator_api::typed;
use operator_plan::placement::ZONE_LABEL;

/// Fills in the defaults that the spec does not override.
pub(super) fn fill_in(cluster: &mut ConsulCluster) {
    let name = cluster.name_any();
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
