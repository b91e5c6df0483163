//! Pod templates, for the Pod Security level `restricted`.

use agent_client::api::agent::{READY_PATH, VERSION_PATH};
use kube::ResourceExt as _;
use serde_json::Value;

use super::revision::Revision;
use super::support::{self, permit_of};
use super::{client_data, external_access, names, own_name};
use operator_api::crd::ConsulCluster;
use operator_api::k8s::types::{Container, ContainerPort, EnvFromSource, IntOrString};
use operator_api::k8s::{
    annotate, config_map_volume, empty_dir, field_variable, push, read_only_mount, variable,
};
use operator_api::typed;
use operator_plan::agent_config;
use operator_plan::live_settings::Settings;
use operator_plan::plan::Mode;
use operator_plan::plan::rollout::Role;
use operator_plan::pods::{self, Pod, PodKind, Template};
use operator_plan::security;
use operator_plan::security::agent_files::{self, HTTPS_PORT};

/// Mount path of the data volume.
pub(super) const DATA: &str = "/consul/data";
/// Mount path of the configuration.
pub(super) const CONFIG: &str = "/consul/config";

/// How long a server keeps accepting connections after its pod was deleted, because kube-proxy updates its rules at most once a
/// second. A `preStop` hook is not used, because its sleep action needs Kubernetes 1.30.
const SHUTDOWN_DELAY: &str = "2s";

/// Value of [`names::DEFAULTS`]. The revision hash covers it, so another value would restart every server.
const DEFAULTS: &str = "0.4.0";

/// The kind of agent that a pod template runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PodRole {
    /// The first server while it forms the cluster.
    FirstServer,
    /// All servers once the cluster is formed.
    Servers,
    /// Clients of the StatefulSet.
    Clients,
    /// Clients of the DaemonSet.
    ClientAgents,
}

impl From<Role> for PodRole {
    fn from(role: Role) -> PodRole {
        match role {
            Role::Servers => PodRole::Servers,
            Role::Clients => PodRole::Clients,
            Role::NodeAgents => PodRole::ClientAgents,
        }
    }
}

impl PodRole {
    /// Value of the label [`names::ROLE`].
    pub(crate) fn role(self) -> &'static str {
        match self {
            PodRole::FirstServer | PodRole::Servers => "server",
            PodRole::Clients => "client",
            PodRole::ClientAgents => "client-agent",
        }
    }

    pub(super) fn mode(self) -> Mode {
        if self.is_server() {
            Mode::Server
        } else {
            Mode::Client
        }
    }

    pub(super) fn is_server(self) -> bool {
        matches!(self, PodRole::FirstServer | PodRole::Servers)
    }
}

/// The pod template without the label [`names::REVISION`], and the hashes of its revision. Of the settings, they cover only those
/// that need a restart.
pub(super) fn template(
    cluster: &ConsulCluster,
    image: &str,
    what: PodRole,
) -> (Template, Revision) {
    let template = unnamed(cluster, image, what);
    // Hash the first server as a regular server. The two templates differ only in `-bootstrap`.
    let mut lasting = match what {
        PodRole::FirstServer => unnamed(cluster, image, PodRole::Servers),
        _ => template.clone(),
    };

    // Hash the spec's affinity without the added anti-affinity, so that an operator upgrade restarts no server.
    if what.is_server()
        && let Some(affinity) = &cluster.spec.affinity
    {
        lasting.pod().affinity = Some(affinity.clone());
    }

    // The order in which the code sets fields must not change the hash, or all servers would
    // restart.
    let mut lasting = lasting.to_json();
    lasting.sort_all_objects();
    let own = agent_config::revision_text(&Settings::of_role(cluster, what.mode()).restart);
    let hash = |template: &str, config: &str| {
        operator_plan::plan::hash(&format!("{template}\n{config}{own}"))
    };

    let restart = support::restart_text(cluster);
    let current = hash(&lasting.to_string(), &restart);
    lasting["spec"]["containers"][0]["resources"] = Value::Null;
    let revision = Revision {
        current,
        without_resources: hash(&lasting.to_string(), &restart),
    };
    (template, revision)
}

/// The pod template without the label [`names::REVISION`].
pub(super) fn unnamed(cluster: &ConsulCluster, image: &str, what: PodRole) -> Template {
    let name = own_name(cluster);
    let mut volumes = vec![config_map_volume("config", names::config(name))];
    if secured(cluster) {
        let secret_name = names::agent_secrets(name, what.is_server());
        let secret = typed! { SecretVolumeSource { secret_name, default_mode: 0o440 } };
        volumes.push(typed! { Volume { name: "secure", secret } });
    }
    if cluster.spec.ephemeral || !what.is_server() {
        volumes.push(empty_dir("data"));
    }

    let mut labels = names::labels(name);
    labels.extend(names::pods(name, what.role()));
    if what == PodRole::Servers {
        labels.insert(names::SERVES.to_owned(), "true".to_owned());
    }

    let pod = Pod {
        kind: match what {
            PodRole::FirstServer | PodRole::Servers => PodKind::Server,
            PodRole::Clients => PodKind::Client,
            PodRole::ClientAgents => PodKind::NodeClient,
        },
        labels,
        container: container(cluster, image, what),
        volumes,
    };

    let mut template = pods::template(cluster, pod);
    client_data::add_to_template(&mut template, cluster, what);
    external_access::add_to_template(&mut template, cluster, what);
    if what.is_server()
        && let Some(serial) = cluster.annotations().get(names::TOKEN_SERIAL)
    {
        annotate(template.metadata(), names::TOKEN_SERIAL, serial);
    }
    if what.is_server() {
        annotate(template.metadata(), names::DEFAULTS, DEFAULTS);
    }
    // The first server needs no shutdown delay, because no Service routes to it.
    if what == PodRole::Servers && !pods::has_name(&cluster.spec.env, names::SHUTDOWN_DELAY) {
        let delay = variable(names::SHUTDOWN_DELAY, SHUTDOWN_DELAY);
        push(&mut template.agent().env, delay);
    }
    template
}

pub(super) fn container_port(name: &str, number: u16, protocol: &str) -> ContainerPort {
    typed! { ContainerPort { name, container_port: i32::from(number), protocol } }
}

/// Whether any security feature is enabled.
fn secured(cluster: &ConsulCluster) -> bool {
    security::stages(cluster) != security::Stages::default()
}

fn container(cluster: &ConsulCluster, image: &str, what: PodRole) -> Container {
    let mut env = vec![
        field_variable("POD_IP", "status.podIP"),
        field_variable("POD_NAME", "metadata.name"),
    ];
    match what {
        PodRole::ClientAgents => env.push(field_variable("HOST_NAME", "spec.nodeName")),
        _ => env.push(field_variable(
            "POD_NUMBER",
            "metadata.labels['apps.kubernetes.io/pod-index']",
        )),
    }

    if what == PodRole::Servers {
        // The key is optional. It is only set to make a server that bootstrapped a second cluster move its data aside.
        let name = names::config(own_name(cluster));
        let key = typed! { ConfigMapKeySelector { name, key: names::SET_ASIDE, optional: true } };
        let value_from = typed! { EnvVarSource { config_map_key_ref: key } };
        env.push(typed! { EnvVar { name: names::SET_ASIDE, value_from } });
    }

    let api_ports = security::api_ports(cluster).into_iter();
    let mut ports: Vec<_> = api_ports
        .map(|(name, number)| container_port(name, number, "TCP"))
        .collect();
    if security::has_https(cluster) {
        // For commands that are run in the pod.
        let here = format!("https://localhost:{HTTPS_PORT}");
        env.push(variable("CONSUL_HTTP_ADDR", here));
        let authorities = format!("{}/{}", agent_files::MOUNT, agent_files::AUTHORITIES);
        env.push(variable("CONSUL_CACERT", authorities));
    }

    ports.extend([
        container_port("gossip", 8301, "TCP"),
        container_port("gossip-udp", 8301, "UDP"),
    ]);
    if what.is_server() {
        ports.push(container_port("server", 8300, "TCP"));
    }

    let mut volume_mounts = vec![
        typed! { VolumeMount { name: "data", mount_path: DATA } },
        read_only_mount("config", CONFIG),
    ];
    if secured(cluster) {
        volume_mounts.push(read_only_mount("secure", agent_files::MOUNT));
    }

    let mut container = typed! { Container {
        name: names::CONTAINER,
        image,
        args: arguments(cluster, what),
        env,
        env_from: permit(cluster, what),
        ports,
        // The last log line says why the agent ended, and becomes part of the pod's status and the
        // condition.
        termination_message_policy: "FallbackToLogsOnError",
        volume_mounts,
        security_context: pods::container_security_context(),
    }};
    probes(&mut container, cluster, what);
    container
}

fn probes(container: &mut Container, cluster: &ConsulCluster, what: PodRole) {
    // The kubelet has no token and does not verify certificates, which is fine for these paths.
    let (port, scheme) = if security::has_https(cluster) {
        (names::HTTPS, "HTTPS")
    } else {
        (names::HTTP, "HTTP")
    };
    let probe = |path: &str, period_seconds: i32, timeout_seconds: i32, failure_threshold: i32| {
        typed! { Probe {
            http_get: HTTPGetAction { path, port: IntOrString::String(port.to_owned()), scheme },
            period_seconds,
            timeout_seconds,
            failure_threshold,
            success_threshold: 1,
        }}
    };

    // Probe every second, because evictions, and so all planned restarts, wait for readiness.
    container.readiness_probe = Some(probe(READY_PATH, 1, 2, 3));
    if what != PodRole::FirstServer {
        // The first server has no liveness probe: a failure would make it leave and restart with
        // `-bootstrap`. Liveness never depends on a leader, because the loss of a quorum must not
        // restart all servers. The startup probe allows ten minutes for replaying a long log, and
        // runs every second because readiness is only probed after it succeeds.
        container.startup_probe = Some(probe(VERSION_PATH, 1, 2, 600));
        container.liveness_probe = Some(probe(VERSION_PATH, 10, 10, 6));
    }
}

/// Whether the pod has `-bootstrap`, which only has an effect while the permit exists. An ephemeral server keeps the flag in its
/// template, because a new pod would lose the data.
fn has_bootstrap_argument(cluster: &ConsulCluster, what: PodRole) -> bool {
    what == PodRole::FirstServer || (what == PodRole::Servers && cluster.spec.ephemeral)
}

/// Passes the bootstrap permit as an environment variable. Unlike the arguments, it is read again at every container start.
fn permit(cluster: &ConsulCluster, what: PodRole) -> Vec<EnvFromSource> {
    if !has_bootstrap_argument(cluster, what) {
        // Set an explicit empty list, because a server-side apply only removes fields that an earlier apply has set.
        return Vec::new();
    }
    let name = names::permit(own_name(cluster));
    vec![typed! { EnvFromSource { config_map_ref: ConfigMapEnvSource { name, optional: true } } }]
}

/// The arguments of the agent.
fn arguments(cluster: &ConsulCluster, what: PodRole) -> Vec<String> {
    let spec = &cluster.spec;
    let name = own_name(cluster);
    let mut args = vec!["agent".to_owned()];
    if what.is_server() {
        args.push("-server".to_owned());
    }

    if has_bootstrap_argument(cluster, what) {
        let permit = permit_of(cluster, "$(POD_NUMBER)");
        args.push("-bootstrap".to_owned());
        // The permit contains the ordinal. If this StatefulSet is scaled up, the new pods get the same arguments, and each would
        // otherwise form its own cluster.
        args.push(format!("-bootstrap-permit={}={permit}", names::PERMIT));
        // The first server leaves gracefully when it stops, unless it is the only server. Regular servers stop without leaving.
        if spec.servers > 1 {
            args.push("-hcl=leave_on_terminate = true".to_owned());
        }
    }

    let prefix = spec.prefix(name);
    let node = match what {
        PodRole::ClientAgents => format!("{prefix}-client-$(HOST_NAME)"),
        _ => format!("{prefix}-{}-$(POD_NUMBER)", what.role()),
    };
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let join = format!("{}.{namespace}.svc", names::server(name));
    args.extend([
        format!("-node={node}"),
        "-bind=0.0.0.0".to_owned(),
        "-advertise=$(POD_IP)".to_owned(),
        "-client=0.0.0.0".to_owned(),
        format!("-data-dir={DATA}"),
        format!("-config-dir={CONFIG}"),
        format!("-datacenter={}", spec.datacenter),
        // Lets agents rejoin after a restart while the operator is down. A server with `-bootstrap` also uses this address to
        // look for an existing cluster.
        format!("-retry-join={join}"),
        "-retry-interval=5s".to_owned(),
    ]);

    args.extend(agent_files::arguments(cluster));
    args.extend(agent_files::federation_arguments(cluster, what.is_server()));
    args.extend(agent_files::mesh_argument(cluster));
    args.extend(spec.extra_args.iter().map(|arg| {
        if spec.expand_extra_args {
            arg.clone()
        } else {
            // Escape `$(`, which Kubernetes would expand as a variable reference.
            arg.replace("$(", "$$(")
        }
    }));
    args
}
