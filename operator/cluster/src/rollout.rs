//! Reads the state of a rollout from annotations. Pure.

use k8s_openapi::api::core::v1::{Container, PodSpec};
use kube::{Resource, ResourceExt as _};
use operator_api::crd::ConsulCluster;
use operator_plan::plan::rollout::Record;

use super::trial::former_template;
use super::{names, objects};

/// The rollout that is stored on a workload.
pub(super) fn stored_record(workload: &impl Resource) -> Option<Record> {
    serde_json::from_str(workload.annotations().get(names::ROLLOUT)?).ok()
}

/// Whether the user wants every new pod to get the latest template.
pub(super) fn skips_trial(cluster: &ConsulCluster) -> bool {
    let note = cluster.annotations().get(names::SKIP_TRIAL);
    note.is_some_and(|value| value == "true")
}

/// Names of the containers that differ from the workload's former template.
pub(super) fn changed_containers(workload: &(impl Resource + objects::Workload)) -> Vec<String> {
    let Some(former) = former_template(workload).and_then(|former| former.spec) else {
        return Vec::new();
    };
    let containers = workload
        .template()
        .into_iter()
        .flat_map(|template| &template.spec)
        .flat_map(all_containers);
    let changed =
        containers.filter(|container| all_containers(&former).all(|other| other != *container));
    changed.map(|container| container.name.clone()).collect()
}

fn all_containers(pod: &PodSpec) -> impl Iterator<Item = &Container> {
    pod.init_containers.iter().flatten().chain(&pod.containers)
}
