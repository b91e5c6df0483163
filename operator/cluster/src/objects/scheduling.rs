//! The defaults for the scheduler and for autoscalers that are not part of a revision's hash.

use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::own_name;
use super::pod_template::PodRole;
use crate::defaults;
use operator_api::crd::ConsulCluster;
use operator_plan::autoscalers::DISPOSABLE_VOLUMES;
use operator_plan::placement::keep_apart;
use operator_plan::pods::Template;

/// Adds the defaults. `same` is the live template if it has the same revision.
pub(super) fn add_defaults(
    template: &mut Template,
    cluster: &ConsulCluster,
    role: PodRole,
    same: Option<&PodTemplateSpec>,
) {
    if role.is_server() {
        separate_servers(template, cluster, same);
    }
    // Autoscalers ignore the pods of a DaemonSet.
    if role == PodRole::Clients {
        name_disposable_volumes(template);
    }
}

fn separate_servers(
    template: &mut Template,
    cluster: &ConsulCluster,
    same: Option<&PodTemplateSpec>,
) {
    let name = own_name(cluster);
    let affinity = cluster.spec.affinity.clone().unwrap_or_default();
    let rules = affinity.pod_anti_affinity.unwrap_or_default();
    let required = rules.required_during_scheduling_ignored_during_execution;
    let preferred = rules.preferred_during_scheduling_ignored_during_execution;
    let has_required = required.is_some_and(|terms| !terms.is_empty());
    let has_preferred = preferred.is_some_and(|terms| !terms.is_empty());

    let pod = template.pod();

    // A preference for separate zones cannot override the user's rules if all of them are required.
    if has_required && !has_preferred && pod.topology_spread_constraints.is_none() {
        pod.topology_spread_constraints = Some(vec![defaults::zone_spread(name)]);
    }

    // Keep the terms that the move of a server has added.
    let mut live = same.and_then(|live| live.spec.clone()).unwrap_or_default();
    for term in keep_apart::required_terms(&mut live)
        .drain(..)
        .filter(keep_apart::is_term)
    {
        keep_apart::required_terms(pod).push(term);
    }
}

/// Names the operator's own `emptyDir` volumes. The user's volumes are not in the typed template, and may hold data.
fn name_disposable_volumes(template: &mut Template) {
    let volumes = template.pod().volumes.iter().flatten();
    let names: Vec<_> = volumes
        .filter(|volume| volume.empty_dir.is_some())
        .map(|volume| volume.name.clone())
        .collect();

    let annotations = template.metadata().annotations.get_or_insert_default();
    annotations
        .entry(DISPOSABLE_VOLUMES.to_owned())
        .or_insert_with(|| names.join(","));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::cluster;
    use crate::objects::pod_template::unnamed;

    #[test]
    fn defaults_are_added_and_do_not_change_within_a_revision() {
        let cluster = cluster(
            "{affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: rack}]}}}",
        );
        for role in [PodRole::Servers, PodRole::Clients] {
            let with_defaults = |same: Option<&PodTemplateSpec>| {
                let mut template = unnamed(&cluster, "agent:1", role);
                add_defaults(&mut template, &cluster, role, same);
                template.typed
            };
            let bare = unnamed(&cluster, "agent:1", role).typed;
            let new = with_defaults(None);

            assert_ne!(new, bare);
            assert!(!format!("{new:?}").contains(keep_apart::LABEL));
            assert_eq!(with_defaults(Some(&new)), new);
        }
    }
}
