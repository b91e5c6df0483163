//! A Job that shows whether a node can take a server, before the server's volume is discarded.
//!
//! Only the scheduler knows all constraints and the free resources and storage. A pending pod also makes an autoscaler add a node, which the
//! server's own pod does not do while its volume pins it.

use std::collections::BTreeMap;

use super::{Domain, ZONE_LABEL, keep_apart};
use crate::common_metadata;
use crate::observe::SpareNode;
use operator_api::crd::ConsulCluster;
use operator_api::k8s::types::{
    Container, Job, LabelSelector, LabelSelectorRequirement, NodeSelectorTerm, ObjectMeta,
    PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, PodTemplateSpec, Toleration, Volume,
};
use operator_api::k8s::{push, set_label};
use operator_api::{names, typed};

/// Time limit of the Job. Its pod may be refused, or be bound to a node that fails.
pub const SECONDS_MAX: i64 = 600;

/// Taint of a node whose kubelet is silent.
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// Label with a pod's name, which the StatefulSet controller sets.
const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";

/// Time limit for the pod once it has a node. It ends injected sidecars, which would keep the room that the server needs.
const RUN_SECONDS_MAX: i64 = 120;

/// How long a result counts. A failed check is repeated after this time.
const KEPT_SECONDS: i32 = 60;

/// The question that the Job answers.
pub struct NodeCheck<'a> {
    /// The cluster.
    pub cluster: &'a ConsulCluster,
    /// The pod template of the servers.
    pub template: &'a PodTemplateSpec,
    /// The claim template of the servers, if the node must also provide a new volume. See [`is_retained`].
    pub claim: Option<&'a PersistentVolumeClaim>,
    /// Name of the pod that is to move.
    pub pod: &'a str,
    /// Names of the pods whose node or zone it must avoid.
    pub crowded: &'a BTreeMap<String, Domain>,
    /// Further nodes or zones that it must avoid, because other servers are going to move there.
    pub reserved: &'a [(Domain, String)],
}

impl NodeCheck<'_> {
    /// The Job, with this name and this value of the label [`names::ROLE`].
    pub fn job(&self, name: &str, role: &str) -> Job {
        let jobs = self.cluster.spec.jobs.clone().unwrap_or_default();
        let mut pod_metadata = self.template.metadata.clone().unwrap_or_default();
        let annotations = pod_metadata.annotations.get_or_insert_default();
        annotations.extend(jobs.annotations);
        let labels = pod_metadata.labels.get_or_insert_default();
        labels.extend(jobs.labels);
        labels.remove(names::SERVES);
        labels.remove(names::REVISION);
        set_label(&mut pod_metadata, names::ROLE, role);

        let mut metadata = self.cluster.child_metadata(name);
        set_label(&mut metadata, names::ROLE, role);
        let spec = typed! { JobSpec {
            backoff_limit: 0,
            active_deadline_seconds: SECONDS_MAX,
            ttl_seconds_after_finished: KEPT_SECONDS,
            template: PodTemplateSpec { metadata: pod_metadata, spec: self.pod_spec(role) },
        }};
        typed! { Job { metadata, spec } }
    }

    /// A pod that is scheduled like the server, and exits at once.
    fn pod_spec(&self, role: &str) -> PodSpec {
        let server = self.template.spec.clone().unwrap_or_default();
        let mut pod = PodSpec {
            containers: containers(&server),
            init_containers: None,
            volumes: self.volume().map(|volume| vec![volume]),
            restart_policy: Some("Never".to_owned()),
            active_deadline_seconds: Some(RUN_SECONDS_MAX),
            ..server
        };

        // The server's current pod is gone by the time that the next one is scheduled, so no rule may count it.
        let terms = keep_apart::required_terms(&mut pod);
        terms.retain(|term| !keep_apart::is_term(term));
        for selector in terms.iter_mut().flat_map(|term| &mut term.label_selector) {
            push(&mut selector.match_expressions, named("NotIn", self.pod));
        }

        terms.extend(self.crowded.iter().map(|(other, domain)| {
            typed! { PodAffinityTerm {
                topology_key: domain.topology_key(),
                label_selector: LabelSelector { match_expressions: vec![named("In", other)] },
            }}
        }));

        let constraints = pod.topology_spread_constraints.iter_mut().flatten();
        for selector in constraints.flat_map(|constraint| &mut constraint.label_selector) {
            push(&mut selector.match_expressions, named("NotIn", self.pod));
            select_like_servers(selector, role);
        }
        for (domain, place) in self.reserved {
            avoid(&mut pod, *domain, place);
        }
        pod
    }

    /// A volume like a server's, which is deleted with the pod. Its claim lacks the cluster's labels, so that it is not taken for
    /// a server's.
    fn volume(&self) -> Option<Volume> {
        let spec = self.claim?.spec.clone()?;
        let mut metadata = ObjectMeta::default();
        common_metadata::add(&mut metadata, &self.cluster.spec.common_metadata);
        Some(typed! { Volume {
            name: "probe",
            ephemeral: EphemeralVolumeSource {
                volume_claim_template: PersistentVolumeClaimTemplate { metadata, spec },
            },
        }})
    }
}

/// Whether volumes like this one outlive their claim. Storage cannot be checked then, because the check would use up the spare
/// volume that it finds. The server's old copy of the data survives its move instead.
pub fn is_retained(volume: &PersistentVolume) -> bool {
    let spec = volume.spec.as_ref();
    spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()) == Some("Retain")
}

/// Whether the scheduler may put this pod on an unreachable node.
pub fn tolerates_lost_nodes(pod: &PodSpec) -> bool {
    let covers = |field: &Option<String>, value: &str| {
        ["", value].contains(&field.as_deref().unwrap_or_default())
    };
    let is_match =
        |found: &Toleration| covers(&found.key, UNREACHABLE) && covers(&found.effect, "NoSchedule");
    pod.tolerations.iter().flatten().any(is_match)
}

/// What the Job's pod has shown so far.
pub fn result(pod: &Pod) -> SpareNode {
    let status = pod.status.clone().unwrap_or_default();
    let mut containers = status.container_statuses.iter().flatten();
    let agent = containers.find(|container| container.name == names::CONTAINER);
    let exit = agent.and_then(|agent| agent.state.as_ref()?.terminated.as_ref());
    let has_run = exit.is_some_and(|exit| exit.exit_code == 0);

    let name = pod.metadata.name.as_deref().unwrap_or_default();
    match status.phase.as_deref() {
        Some("Succeeded") => SpareNode::Found,
        Some("Failed") if has_run => SpareNode::Found,
        Some("Failed") => SpareNode::Missing(format!("pod {name} has failed")),
        _ => SpareNode::Missing(
            scheduling_failure(pod)
                .map_or_else(|| format!("pod {name} has not run yet"), str::to_owned),
        ),
    }
}

/// Whether the scheduler's message says that the pod's claim has not been created. If that lasts, a quota or a policy refuses it.
pub fn lacks_claim(message: &str) -> bool {
    message.contains("waiting for ephemeral volume controller")
}

/// The scheduler's message, if it has found no node for this pod.
pub fn scheduling_failure(pod: &Pod) -> Option<&str> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    let failed =
        conditions.find(|found| found.type_ == "PodScheduled" && found.status == "False")?;
    failed.message.as_deref()
}

/// One container with the agent's image for the resources of each container that runs in a server's pod.
fn containers(server: &PodSpec) -> Vec<Container> {
    let agent = server.containers.first().cloned().unwrap_or_default();
    let init_containers = server.init_containers.iter().flatten();
    let sidecars = init_containers.filter(|container| container.restart_policy.is_some());
    let stand_in = |container: &Container| {
        typed! { Container {
            name: container.name.clone(),
            image: agent.image.clone(),
            image_pull_policy: agent.image_pull_policy.clone(),
            args: vec!["version".to_owned()],
            resources: container.resources.clone(),
            security_context: agent.security_context.clone(),
        }}
    };
    let all = server.containers.iter().chain(sidecars);
    all.map(stand_in).collect()
}

/// Makes a selector of servers match this role too. The scheduler adds a pod to the skew only if the selector matches it.
fn select_like_servers(selector: &mut LabelSelector, role: &str) {
    let labels = selector.match_labels.as_mut();
    if let Some(value) = labels.and_then(|labels| labels.remove(names::ROLE)) {
        let requirement = typed! { LabelSelectorRequirement { key: names::ROLE, operator: "In", values: vec![value] } };
        push(&mut selector.match_expressions, requirement);
    }
    for requirement in selector.match_expressions.iter_mut().flatten() {
        let mut values = requirement.values.iter().flatten();
        if requirement.key == names::ROLE && values.any(|value| value == "server") {
            push(&mut requirement.values, role.to_owned());
        }
    }
}

/// Keeps the pod off a node, or out of a zone.
fn avoid(pod: &mut PodSpec, domain: Domain, place: &str) {
    let affinity = pod.affinity.get_or_insert_default();
    let rules = affinity.node_affinity.get_or_insert_default();
    let required = &mut rules.required_during_scheduling_ignored_during_execution;
    let terms = &mut required.get_or_insert_default().node_selector_terms;
    if terms.is_empty() {
        terms.push(NodeSelectorTerm::default());
    }

    for term in terms {
        let (requirements, key) = match domain {
            Domain::Node => (&mut term.match_fields, "metadata.name"),
            Domain::Zone => (&mut term.match_expressions, ZONE_LABEL),
        };
        let values = vec![place.to_owned()];
        push(
            requirements,
            typed! { NodeSelectorRequirement { key, operator: "NotIn", values } },
        );
    }
}

fn named(operator: &str, pod: &str) -> LabelSelectorRequirement {
    typed! { LabelSelectorRequirement { key: POD_NAME, operator, values: vec![pod.to_owned()] } }
}
