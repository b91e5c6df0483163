//! The Job that checks a change in advance. It uses the pod template of a server or a client, but validates the configuration
//! instead of starting the agent. So it fails for most of the reasons for which the real pod would fail.

use std::collections::BTreeMap;

use super::config_files::add_namespace;
use super::pod_template::{PodRole, unnamed};
use super::{names, own_name, support};
use kube::ResourceExt as _;
use operator_api::crd::ConsulCluster;
use operator_api::k8s::types::{Container, Job, PodTemplateSpec, Quantity};
use operator_api::k8s::{empty_dir, set_label, variant};
use operator_api::typed;
use operator_backup::job::REPORT;
use operator_plan::common_metadata;
use operator_plan::plan::rollout::check::CheckSize;
use operator_plan::pods::{Manifest, Template};
use operator_plan::security::{self, agent_files::HTTPS_PORT};

/// Time limit of a check Job, which also limits how long the kubelet tries to pull the image. After that, a new Job takes over.
const TIME_LIMIT_SECONDS: i64 = 3600;
/// Time until Kubernetes deletes a finished Job. A rejected image is then checked again.
const KEPT_SECONDS: i32 = 3600;

/// Name of the checked configuration file in the Job's pod.
const CONFIG_FILE: &str = "agent.json";

/// A nonexistent command for the sidecars of a check Job, so that their containers are created but never run.
const MISSING_COMMAND: &str = "/consulcluster-check";

/// Hash of the inputs of a check. It excludes `podMetadata`, sidecars and resources, which only the trial tests.
pub(crate) fn check_hash(cluster: &ConsulCluster, image: &str, role: PodRole) -> String {
    let agent = agent_template(cluster, image, role);
    let mut pod = check_template(cluster, role, agent, CheckSize::Small).to_json()["spec"].take();
    pod.sort_all_objects();
    hash_with_common_metadata(cluster, &operator_plan::plan::hash(&pod.to_string()))
}

/// Mixes `spec.commonMetadata` into a hash, because admission may reject or mutate a pod based on that metadata.
fn hash_with_common_metadata(cluster: &ConsulCluster, hash: &str) -> String {
    let common = &cluster.spec.common_metadata;
    if common.is_empty() {
        return hash.to_owned();
    }
    operator_plan::plan::hash(&format!("{hash} {}", serde_json::json!(common)))
}

/// The Job of a check. Its name contains a hash of the whole pod, so the results of different checks are never confused.
pub(crate) fn check_job(
    cluster: &ConsulCluster,
    image: &str,
    role: PodRole,
    size: CheckSize,
) -> Manifest<Job> {
    let agent = agent_template(cluster, image, role);
    job(cluster, check_template(cluster, role, agent, size))
}

/// Builds the control Job, which runs the template `other`. It shows whether a blocked check is caused by the checked template,
/// or would be blocked with any template.
pub(crate) fn control_job(
    cluster: &ConsulCluster,
    other: &PodTemplateSpec,
    size: CheckSize,
) -> Manifest<Job> {
    idle_job(cluster, without_sidecars(other, size))
}

/// Two Jobs that query the cluster's Service with the last good template: one with the spec's DNS settings, and a control with
/// the previous settings. `None` if the settings are unchanged or are the defaults.
pub(crate) fn dns_jobs(
    cluster: &ConsulCluster,
    good: &PodTemplateSpec,
    size: CheckSize,
) -> Option<[Manifest<Job>; 2]> {
    let mut template = without_sidecars(good, size);
    let pod = template.pod();
    let wanted = (
        variant(cluster.spec.dns_policy),
        cluster.spec.dns_config.clone(),
    );
    let former = (pod.dns_policy.take(), pod.dns_config.take());
    // The API server fills in the default policy.
    let is_cluster_first =
        |policy: Option<&str>| policy.is_none_or(|policy| policy == "ClusterFirst");
    let is_same = wanted.1 == former.1
        && is_cluster_first(wanted.0.as_deref()) == is_cluster_first(former.0.as_deref());
    if is_same || wanted.1.is_none() {
        return None;
    }

    // This request needs neither a token nor a leader.
    let mut args = vec!["catalog".to_owned(), "datacenters".to_owned()];
    let host = format!("{}.{}.svc", own_name(cluster), cluster.namespace()?);
    if security::has_https(cluster) {
        args.push(format!("-http-addr=https://{host}:{HTTPS_PORT}"));
        args.push(format!(
            "-tls-server-name={}",
            security::certificate_name(cluster, true)
        ));
    } else {
        args.push(format!("-http-addr={host}:{}", names::HTTP_PORT));
    }

    Some([wanted, former].map(|settings| {
        let mut template = template.clone();
        let pod = template.pod();
        (pod.dns_policy, pod.dns_config) = settings;
        command_job(cluster, template, args.clone())
    }))
}

fn without_sidecars(good: &PodTemplateSpec, size: CheckSize) -> Template {
    let mut template = Template::new(good.clone());
    let containers = &mut template.pod().containers;
    containers.sort_by_key(|container| container.name != names::CONTAINER);
    containers.truncate(1);
    set_size(template.agent(), size);
    template
}

/// The Job that shows whether a pod with the last good template can start. Its sidecars are created, but do not run.
pub(crate) fn rollback_job(
    cluster: &ConsulCluster,
    good: &PodTemplateSpec,
    size: CheckSize,
) -> Manifest<Job> {
    let mut template = Template::new(good.clone());
    let containers = &mut template.pod().containers;
    containers.sort_by_key(|container| container.name != names::CONTAINER);
    for container in containers.iter_mut() {
        set_size(container, size);
    }
    for sidecar in containers.iter_mut().skip(1) {
        sidecar.command = Some(vec![MISSING_COMMAND.to_owned()]);
        sidecar.ports = None;
        sidecar.lifecycle = None;
        sidecar.restart_policy = None;
    }
    idle_job(cluster, template)
}

/// The Job that shows whether a pod of the spec can start with the agents' resources. Its sidecars are created, but do not run.
pub(crate) fn retry_job(cluster: &ConsulCluster, image: &str, role: PodRole) -> Manifest<Job> {
    let mut cluster = cluster.clone();
    for sidecar in &mut cluster.spec.sidecars {
        sidecar
            .retain(|field, _| !["ports", "lifecycle", "restartPolicy"].contains(&field.as_str()));
        sidecar.insert("command".to_owned(), [MISSING_COMMAND].into());
    }
    let template = agent_template(&cluster, image, role);
    command_job(&cluster, template, vec!["version".to_owned()])
}

/// A Job that uses a workload's template but only runs `version`.
fn idle_job(cluster: &ConsulCluster, mut template: Template) -> Manifest<Job> {
    // Use the common metadata that is recorded in the template, because the spec's metadata may be the reason why pods are
    // rejected.
    let mut cluster = cluster.clone();
    cluster.spec.common_metadata = common_metadata::recorded(template.metadata());
    command_job(&cluster, template, vec!["version".to_owned()])
}

/// A Job that runs a command instead of the agent.
fn command_job(cluster: &ConsulCluster, agent: Template, args: Vec<String>) -> Manifest<Job> {
    let mut template = job_template(cluster, agent);
    template.agent().args = Some(args);
    job(cluster, template)
}

/// The requests or the limits of a container.
pub(super) fn quantities(cpu: &str, memory: &str) -> BTreeMap<String, Quantity> {
    let entry = |name: &str, amount: &str| (name.to_owned(), Quantity(amount.to_owned()));
    [entry("cpu", cpu), entry("memory", memory)].into()
}

fn job(cluster: &ConsulCluster, mut template: Template) -> Manifest<Job> {
    let hash = operator_plan::plan::hash(&template.to_json().to_string());
    common_metadata::add(template.metadata(), &cluster.spec.common_metadata);
    operator_plan::pods::select_linux(&mut template);
    let hash = hash_with_common_metadata(cluster, &hash);

    let retry = cluster.annotations().get(names::RETRY);
    let again = retry.map(|retry| operator_plan::plan::hash(&format!("{hash} {retry}")));
    let mut metadata = cluster.child_metadata(&names::image_check(
        own_name(cluster),
        again.as_deref().unwrap_or(&hash),
    ));
    set_label(&mut metadata, names::ROLE, names::IMAGE_CHECK);
    template.map(|template| {
        let spec = typed! { JobSpec {
            backoff_limit: 0,
            active_deadline_seconds: TIME_LIMIT_SECONDS,
            ttl_seconds_after_finished: KEPT_SECONDS,
            template,
        }};
        typed! { Job { metadata, spec } }
    })
}

/// The template of an agent, without the address of a load balancer, which may not exist yet.
fn agent_template(cluster: &ConsulCluster, image: &str, role: PodRole) -> Template {
    let mut cluster = cluster.clone();
    let access = &mut cluster.spec.external_access;
    access.take_if(|access| access.service().is_some());
    unnamed(&cluster, image, role)
}

/// Turns an agent's template into one that validates the configuration of the spec.
fn check_template(
    cluster: &ConsulCluster,
    role: PodRole,
    agent: Template,
    size: CheckSize,
) -> Template {
    let mut template = job_template(cluster, agent);
    let pod = template.pod();
    pod.containers.truncate(1);
    for volume in pod.volumes.iter_mut().flatten() {
        if let ("config", Some(map)) = (&*volume.name, &mut volume.config_map) {
            let key = support::unchecked_key(cluster, role);
            let file = typed! { KeyToPath { key, path: CONFIG_FILE } };
            map.items = Some(vec![file]);
        }
    }

    let agent = template.agent();
    // `-report` also makes a missing certificate an error.
    let command = ["validate".to_owned(), format!("-report={REPORT}")];
    // Keep the flags and drop the `agent` sub-command.
    let flags = agent.args.take().into_iter().flatten().skip(1);
    agent.args = Some(command.into_iter().chain(flags).collect());
    add_namespace(agent, cluster);
    set_size(agent, size);
    template
}

fn set_size(agent: &mut Container, size: CheckSize) {
    if size == CheckSize::Small {
        agent.resources = Some(typed! { ResourceRequirements {
            requests: quantities("10m", "32Mi"),
            // Some resource quotas require limits.
            limits: quantities("1", "256Mi"),
        }});
    }
}

/// Adapts an agent's template to a Job, whose pod serves nothing and has no persistent data.
fn job_template(cluster: &ConsulCluster, mut template: Template) -> Template {
    let jobs = cluster.spec.jobs.clone().unwrap_or_default();
    let metadata = template.metadata();
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.extend(jobs.annotations);
    let labels = metadata.labels.get_or_insert_default();
    labels.extend(jobs.labels);
    labels.remove(names::SERVES);
    set_label(metadata, names::ROLE, names::IMAGE_CHECK);
    // The node name includes this label, which the StatefulSet controller normally sets.
    set_label(metadata, "apps.kubernetes.io/pod-index", "0");

    let pod = template.pod();
    pod.restart_policy = Some("Never".to_owned());
    pod.termination_grace_period_seconds = None;
    pod.topology_spread_constraints = None;
    let volumes = pod.volumes.get_or_insert_default();
    volumes.retain(|volume| volume.name != "data");
    volumes.push(empty_dir("data"));
    keep_only_node_affinity(&mut template);

    let agent = template.agent();
    agent.env_from = None;
    agent.ports = None;
    agent.readiness_probe = None;
    agent.startup_probe = None;
    agent.liveness_probe = None;
    template
}

/// Keeps node affinity, because the image may support only some nodes' CPU architecture. Drops pod anti-affinity, which could
/// leave no node for the Job.
fn keep_only_node_affinity(template: &mut Template) {
    let of_user = template.user.affinity.get_or_insert_default();
    of_user.retain(|kind, rules| kind == "nodeAffinity" && !rules.is_null());
    let needs_placeholder = !of_user.is_empty();

    let pod = template.pod();
    let node_affinity = pod.affinity.take().and_then(|all| all.node_affinity);
    if node_affinity.is_some() || needs_placeholder {
        pod.affinity = Some(typed! { Affinity { node_affinity } });
    }
}
