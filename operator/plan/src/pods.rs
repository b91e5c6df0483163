//! Builds pod templates from the spec: identity, security, scheduling, metadata and resources. Pure.
//!
//! Every pod template of the operator comes from [`template`]. If a spec omits a field, the template must be the same as before
//! that field was introduced, because any change restarts the pods.

mod manifest;

use std::collections::BTreeMap;

use k8s_openapi::DeepMerge as _;
use serde_json::Value;

pub use manifest::{Manifest, Template, UserParts};

use manifest::reserve;
use operator_api::crd::{
    ClientPods, ConsulCluster, ConsulClusterSpec, JobPods, KubernetesObject, PodMetadata,
};
use operator_api::k8s::types::{
    Affinity, Container, EnvVar, PodAntiAffinity, PodSecurityContext, PodSpec,
    ResourceRequirements, SecurityContext, Volume,
};
use operator_api::k8s::{non_empty, variable, variant};
use operator_api::names;
use operator_api::typed;

/// User and group ID of the agent processes.
const USER: i64 = 65532;
/// Termination grace period of agents. A leave with a leadership transfer takes up to 20 s.
const GRACE_SECONDS: i64 = 30;
/// Label of a Kubernetes node with its operating system.
const OS_LABEL: &str = "kubernetes.io/os";

/// The kind of a pod.
#[derive(Debug, Clone, PartialEq)]
pub enum PodKind {
    /// A server. The Job that checks an image derives its pod from this one.
    Server,
    /// A client of the StatefulSet.
    Client,
    /// A client of the DaemonSet.
    NodeClient,
    /// A Job that runs an `agent` command, with these resources.
    Job(Option<ResourceRequirements>),
}

/// The parts of a pod that the caller provides, because they depend on what the pod is for.
pub struct Pod {
    /// Decides which fields of the spec apply.
    pub kind: PodKind,
    /// The operator's labels. They override those of the spec, because Services and workloads select pods by them.
    pub labels: BTreeMap<String, String>,
    /// The container that runs the agent.
    pub container: Container,
    /// The operator's own volumes.
    pub volumes: Vec<Volume>,
}

/// Builds the template of a pod, with all settings of the spec that apply to its kind.
pub fn template(cluster: &ConsulCluster, pod: Pod) -> Template {
    // Destructure without `..`, so that adding a field fails to compile until it is handled here.
    let ConsulClusterSpec {
        openshift,
        image_pull_policy,
        image_pull_secrets,
        env,
        volumes,
        volume_mounts,
        sidecars,
        resources,
        affinity,
        topology_spread_constraints,
        client_pods,
        server_pods,
        init_containers,
        pod_security_context,
        container_security_context,
        dns_policy,
        dns_config,
        tolerations,
        node_selector,
        priority_class_name,
        pod_metadata,
        jobs,
        // Read through `ConsulClusterSpec::service_account`.
        service_account_name: _,
        // These decide the image, arguments and volumes that callers pass.
        image: _,
        datacenter: _,
        domain: _,
        node_prefix: _,
        storage: _,
        ephemeral: _,
        config: _,
        state_quota: _,
        extra_args: _,
        expand_extra_args: _,
        gossip: _,
        tls: _,
        acl: _,
        external_access: _,
        federation: _,
        mesh: _,
        // Applied after the template is hashed, so that it is not part of any revision.
        common_metadata: _,
        // These are not pod settings.
        servers: _,
        clients: _,
        client_daemon_set: _,
        network_policy: _,
        disruption_budget: _,
        service: _,
        dns: _,
        restore_from: _,
        bootstrap: _,
        update_policy: _,
        recovery: _,
        catalog_sync: _,
        deletion_protection: _,
        paused: _,
        hibernate: _,
    } = &cluster.spec;
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    let is_job = matches!(pod.kind, PodKind::Job(_));

    let JobPods {
        labels: job_labels,
        annotations: job_annotations,
        env: job_env,
        resources: job_resources,
    } = if is_job {
        jobs.clone().unwrap_or_default()
    } else {
        JobPods::default()
    };

    let role = match pod.kind {
        PodKind::Server => server_pods.clone(),
        PodKind::Client | PodKind::NodeClient => {
            client_pods.as_ref().map(ClientPods::role_settings)
        }
        PodKind::Job(_) => None,
    };
    let role = role.unwrap_or_default();
    let mut node_selector = node_selector.clone();
    node_selector.extend(role.node_selector);

    let mut spec = typed! { PodSpec {
        restart_policy: is_job.then(|| "Never".to_owned()),
        service_account_name: cluster.spec.service_account(name),
        // This only disables the Kubernetes API token. The token for an IAM role comes in a volume that EKS adds.
        automount_service_account_token: false,
        enable_service_links: false,
        termination_grace_period_seconds: (!is_job).then_some(GRACE_SECONDS),
        security_context: security_context(*openshift),
        containers: vec![pod.container],
        volumes: pod.volumes,
        image_pull_secrets: non_empty(image_pull_secrets),
        tolerations: non_empty(role.tolerations.as_ref().unwrap_or(tolerations)),
        node_selector: non_empty(&node_selector),
        priority_class_name: role.priority_class_name.or(priority_class_name.clone()),
        dns_policy: variant(dns_policy),
        dns_config: dns_config.clone(),
    }};
    override_security(
        &mut spec,
        pod_security_context.clone().unwrap_or_default(),
        container_security_context.clone().unwrap_or_default(),
    );

    let mut user = UserParts::default();
    let agent = &mut spec.containers[0];
    agent.image_pull_policy = variant(image_pull_policy);
    if !is_job {
        if !init_containers.is_empty() {
            user.init_containers = reserve(
                spec.init_containers.get_or_insert_default(),
                init_containers,
            );
        }
        user.env = reserve(agent.env.get_or_insert_default(), env);
        user.volume_mounts = reserve(agent.volume_mounts.get_or_insert_default(), volume_mounts);
        user.volumes = reserve(spec.volumes.get_or_insert_default(), volumes);
    }

    match pod.kind {
        PodKind::Server => {
            agent.resources = resources.clone();
            spec.topology_spread_constraints = non_empty(topology_spread_constraints);
            let rules = spec.affinity.insert(affinity.clone().unwrap_or_default());
            rules.pod_anti_affinity.get_or_insert_with(|| apart(name));
            user.sidecars = reserve(&mut spec.containers, sidecars);
        }
        PodKind::Client | PodKind::NodeClient => {
            let ClientPods {
                resources,
                affinity,
                topology_spread_constraints,
                // These decide the ports and volumes of each kind of client.
                host_ports: _,
                host_path: _,
                storage: _,
                // Not a pod setting.
                max_unavailable: _,
                // Read through `role_settings`.
                config: _,
                node_selector: _,
                tolerations: _,
                priority_class_name: _,
            } = client_pods.clone().unwrap_or_default();
            agent.resources = resources;
            spec.affinity = affinity.is_some().then(Affinity::default);
            user.affinity = affinity;
            if pod.kind == PodKind::Client {
                spec.topology_spread_constraints = non_empty(&topology_spread_constraints);
            }
        }
        PodKind::Job(resources) => {
            agent.resources = resources.or(job_resources);
            user.env = add_job_variables(agent.env.get_or_insert_default(), job_env);
        }
    }

    let PodMetadata {
        mut labels,
        mut annotations,
    } = pod_metadata.clone().unwrap_or_default();
    labels.extend(job_labels);
    annotations.extend(job_annotations);
    labels.extend(pod.labels);
    let annotations = (!is_job || !annotations.is_empty()).then_some(annotations);
    let typed = typed! { PodTemplateSpec { metadata: ObjectMeta { labels, annotations }, spec } };
    Template { typed, user }
}

/// Keeps a pod off Windows nodes, which need not have a taint. A selector of the spec for the same label takes precedence.
///
/// Callers add this after they have hashed the template, so that an upgrade of the operator changes no hash.
pub fn select_linux(template: &mut Template) {
    let selector = template.pod().node_selector.get_or_insert_default();
    selector
        .entry(OS_LABEL.to_owned())
        .or_insert_with(|| "linux".to_owned());
}

/// Whether one of the user's elements has this name.
pub fn has_name(elements: &[KubernetesObject], name: &str) -> bool {
    elements.iter().any(|element| name_of(element) == name)
}

fn name_of(element: &KubernetesObject) -> &str {
    let name = element.get("name");
    name.and_then(Value::as_str).unwrap_or_default()
}

/// Adds the environment variables of `spec.jobs`, and returns the ones that are passed through unchanged. Jobs ignore a proxy
/// that the platform injects. A proxy from the spec is used for all requests except those to the servers.
fn add_job_variables(env: &mut Vec<EnvVar>, user: Vec<KubernetesObject>) -> Vec<KubernetesObject> {
    let is_named = |entry: &KubernetesObject, name| name_of(entry).eq_ignore_ascii_case(name);
    let (exceptions, user): (Vec<_>, Vec<_>) = user
        .into_iter()
        .partition(|entry| is_named(entry, "NO_PROXY"));
    env.retain(|entry| !has_name(&user, &entry.name));
    let user = reserve(env, &user);

    let is_proxy = |entry| is_named(entry, "HTTP_PROXY") || is_named(entry, "HTTPS_PROXY");
    if user.iter().any(is_proxy) {
        let hosts = exceptions
            .iter()
            .filter_map(|entry| entry.get("value")?.as_str());
        let hosts: Vec<_> = hosts.chain([".svc"]).collect();
        env.retain(|entry| entry.name != "NO_PROXY");
        env.push(variable("NO_PROXY", hosts.join(",")));
    }
    user
}

/// Security context of the agent's container, for the Pod Security level `restricted`.
pub fn container_security_context() -> SecurityContext {
    typed! { SecurityContext {
        allow_privilege_escalation: false,
        read_only_root_filesystem: true,
        run_as_non_root: true,
        capabilities: Capabilities { drop: vec!["ALL".to_owned()] },
        seccomp_profile: SeccompProfile { type_: "RuntimeDefault" },
    }}
}

/// Security context of a pod, for the Pod Security level `restricted`. OpenShift refuses a user or group that it did not assign.
fn security_context(openshift: bool) -> PodSecurityContext {
    let user = (!openshift).then_some(USER);
    typed! { PodSecurityContext {
        run_as_non_root: true,
        run_as_user: user,
        run_as_group: user,
        fs_group: user,
        // Otherwise the kubelet would change the owner of all files at every start.
        fs_group_change_policy: "OnRootMismatch",
        seccomp_profile: SeccompProfile { type_: "RuntimeDefault" },
    }}
}

/// Merges the security contexts of the spec over the defaults of a pod and its agent.
fn override_security(spec: &mut PodSpec, pod: PodSecurityContext, container: SecurityContext) {
    let user = container.run_as_user.or(pod.run_as_user);

    // Clear the container's defaults, which would override the pod-level settings of the spec.
    let agent = spec.containers[0].security_context.get_or_insert_default();
    if pod.seccomp_profile.is_some() {
        agent.seccomp_profile = None;
    }
    if pod.run_as_non_root.is_some() {
        agent.run_as_non_root = None;
    }
    agent.merge_from(container);

    // Set `fsGroup` to the user's ID too. Otherwise the kubelet would not give a new user access to the existing files.
    let shared = spec.security_context.get_or_insert_default();
    shared.fs_group = shared.fs_group.map(|group| user.unwrap_or(group));
    shared.merge_from(pod);
}

/// The anti-affinity that spreads servers over Kubernetes nodes. It is only preferred, because a required rule would leave pods
/// unscheduled in a small Kubernetes cluster.
fn apart(cluster: &str) -> PodAntiAffinity {
    let term = typed! { WeightedPodAffinityTerm {
        weight: 100,
        pod_affinity_term: PodAffinityTerm {
            topology_key: crate::placement::HOSTNAME_LABEL,
            label_selector: LabelSelector { match_labels: names::pods(cluster, "server") },
        },
    }};
    typed! { PodAntiAffinity { preferred_during_scheduling_ignored_during_execution: vec![term] } }
}
