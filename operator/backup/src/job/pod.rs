//! The pod of a Job. It meets the Pod Security level `restricted`.

use std::collections::BTreeMap;

use crate::initial_restore;
use crate::location::{self, Location};
use operator_api::agent::SERVER_MEMORY_VARIABLE;
use operator_api::crd::{ConsulCluster, PRIVATE_KEY, Stage};
use operator_api::k8s::types::{
    Container, EnvVar, Job, KeyToPath, ResourceRequirements, Volume, VolumeMount,
};
use operator_api::k8s::{empty_dir, files, push, read_only_mount, secret_volume, variable};
use operator_api::{names, typed};
use operator_plan::pods::{self, Pod, PodKind, Template};
use operator_plan::security;
use operator_plan::security::agent_files::{self, HTTPS_PORT};

/// File for the agent's report, which the kubelet publishes as the termination message of the
/// container.
pub const REPORT: &str = "/dev/termination-log";

/// Mount path of the certificate authorities for the storage.
const CA_MOUNT: &str = "/ca";
/// Directory in which the private key's Secret is mounted under its name, so that the agent's errors name the Secret.
const SECRETS_MOUNT: &str = "/secrets";
/// Mount path of the data directory of a temporary server.
const TEMPORARY_DATA: &str = "/consul/data";

/// The agent's variable for `-no-encryption`.
const NO_ENCRYPTION: &str = "AGENT_NO_ENCRYPTION";

/// What the agent does in the pod.
#[derive(Clone, Copy)]
pub enum Task<'a> {
    /// Saves a snapshot of the cluster.
    Save {
        /// Public keys. Empty for a plain snapshot.
        recipients: &'a [String],
    },
    /// Restores a snapshot into the cluster.
    Restore {
        /// Secret with the private key.
        key_secret: Option<&'a str>,
    },
    /// Restores a snapshot into a temporary server in the same pod.
    Test {
        /// Secret with the private key.
        key_secret: Option<&'a str>,
        /// CPU and memory of the server.
        server_resources: Option<&'a ResourceRequirements>,
    },
    /// Prints the snapshots of a destination.
    List,
}

impl<'a> Task<'a> {
    fn recipients(self) -> &'a [String] {
        match self {
            Task::Save { recipients } => recipients,
            _ => &[],
        }
    }

    fn key_secret(self) -> Option<&'a str> {
        match self {
            Task::Restore { key_secret } | Task::Test { key_secret, .. } => key_secret,
            Task::Save { .. } | Task::List => None,
        }
    }
}

/// Parameters of a Job's pod.
pub struct PodRequest<'a> {
    /// The cluster, whose spec has the settings of the pod.
    pub cluster: &'a ConsulCluster,
    /// What the agent does.
    pub task: Task<'a>,
    /// The operator's `--agent-image`.
    pub default_image: Option<&'a str>,
    /// Location of the snapshot.
    pub location: &'a Location,
    /// Additional flags of the agent.
    pub flags: Vec<String>,
    /// CPU and memory of the agent's container.
    pub resources: Option<&'a ResourceRequirements>,
}

/// Neither the cluster nor the operator names an agent image.
#[derive(Debug, thiserror::Error)]
#[error("spec.image of the cluster is missing, and the operator was started without --agent-image")]
pub struct NoImage;

/// The environment and the volumes of the agent's container.
#[derive(Default)]
struct Parts {
    env: Vec<EnvVar>,
    mounts: Vec<VolumeMount>,
    volumes: Vec<Volume>,
}

pub(super) fn template(
    request: &PodRequest<'_>,
    labels: BTreeMap<String, String>,
) -> Result<Template, NoImage> {
    let mut parts = Parts::default();
    // The servers are in the same Kubernetes cluster, so bypass any proxy that the platform injects into pods.
    parts.env.push(variable("NO_PROXY", "*"));
    if matches!(request.task, Task::Save { .. } | Task::Restore { .. }) {
        parts.add_cluster(request);
    }
    parts.add_destination(request);
    parts.add_encryption(request.task);

    let pod = Pod {
        kind: PodKind::Job(request.resources.cloned()),
        labels,
        container: container(
            image(request)?,
            &arguments(request),
            parts.env,
            parts.mounts,
        ),
        volumes: parts.volumes,
    };
    let mut template = pods::template(request.cluster, pod);
    pods::select_linux(&mut template);
    let s3 = request.location.destination.s3.as_ref();
    if let Some(account) = s3.and_then(|s3| s3.service_account_name.as_ref()) {
        template.pod().service_account_name = Some(account.clone());
    }
    if let Task::Test {
        server_resources, ..
    } = request.task
    {
        add_temporary_server(&mut template, request.cluster, server_resources);
    }
    Ok(template)
}

/// The image that the servers run, which the nodes can pull. A changed `spec.image` may not have passed its check yet.
fn image<'a>(request: &PodRequest<'a>) -> Result<&'a str, NoImage> {
    let status = request.cluster.status.as_ref();
    let running = status.and_then(|status| status.image.as_deref());
    let own = request.cluster.spec.image.as_deref();
    running.or(own).or(request.default_image).ok_or(NoImage)
}

impl Parts {
    /// Adds what a request to the servers needs.
    fn add_cluster(&mut self, request: &PodRequest<'_>) {
        let cluster = request.cluster;
        let name = cluster.metadata.name.as_deref().unwrap_or_default();
        if security::has_https(cluster) {
            let secret = names::agent_secrets(name, true);
            let items = files(&[agent_files::AUTHORITIES]);
            self.volumes
                .push(secret_volume("authorities", secret, items));
            self.mounts
                .push(read_only_mount("authorities", agent_files::MOUNT));
            let file = format!("{}/{}", agent_files::MOUNT, agent_files::AUTHORITIES);
            self.env.push(variable("CONSUL_CACERT", file));
            // Verify the server by this name, because a user-provided certificate always has it but may lack the Service's name.
            let server = security::certificate_name(cluster, true);
            self.env.push(variable("CONSUL_TLS_SERVER_NAME", server));
        }
        if security::stages(cluster).acl > Stage::Disabled {
            self.env.push(token_variable(name, agent_files::TOKEN));
        }
        if let (Task::Restore { .. }, Some(limit)) =
            (request.task, cluster.spec.memory_limit_bytes())
        {
            self.env
                .push(variable(SERVER_MEMORY_VARIABLE, limit.to_string()));
        }
    }

    /// Adds the claim, or the Secrets of the bucket.
    fn add_destination(&mut self, request: &PodRequest<'_>) {
        let destination = &request.location.destination;
        if let Some(claim) = &destination.pvc {
            let read_only = !matches!(request.task, Task::Save { .. });
            let claim_name = claim.claim_name.clone();
            let claim = typed! { PersistentVolumeClaimVolumeSource { claim_name, read_only } };
            self.volumes
                .push(typed! { Volume { name: "backup", persistent_volume_claim: claim } });
            let mount_path = location::MOUNT;
            self.mounts
                .push(typed! { VolumeMount { name: "backup", mount_path, read_only } });
        }

        let Some(s3) = &destination.s3 else { return };
        // A restore can only be corrected after its agent has reported that nothing changed, so a missing Secret must not keep
        // its pod from starting.
        let is_optional = matches!(request.task, Task::Restore { .. });
        if let Some(secret) = &s3.credentials_secret {
            self.env.extend(credentials(secret, is_optional));
        }
        if let Some(ca) = &s3.ca_secret_ref {
            let key = ca.key.as_deref().unwrap_or("ca.crt");
            let file = typed! { KeyToPath { key, path: "ca.crt" } };
            self.volumes
                .push(secret_files("ca", &ca.name, vec![file], is_optional));
            self.mounts.push(read_only_mount("ca", CA_MOUNT));
            self.env
                .push(variable("SSL_CERT_FILE", format!("{CA_MOUNT}/ca.crt")));
        }
    }

    /// Adds the private key, or the choice of a plain snapshot.
    fn add_encryption(&mut self, task: Task<'_>) {
        if let Task::Save { recipients: [] } = task {
            self.env.push(variable(NO_ENCRYPTION, "true"));
        }
        if let Some(secret) = task.key_secret() {
            // Optional, because the kubelet would wait for a missing Secret without a reason in the pod's status.
            self.volumes.push(secret_files(
                PRIVATE_KEY,
                secret,
                files(&[PRIVATE_KEY]),
                true,
            ));
            let directory = format!("{SECRETS_MOUNT}/{secret}");
            self.mounts.push(read_only_mount(PRIVATE_KEY, &directory));
        }
    }
}

fn secret_files(name: &str, secret_name: &str, items: Vec<KeyToPath>, optional: bool) -> Volume {
    typed! { Volume { name, secret: SecretVolumeSource { secret_name, items, optional } } }
}

fn credentials(secret: &str, is_optional: bool) -> [EnvVar; 3] {
    let from_secret = |key: &str, optional: bool| {
        let secret_key_ref = typed! { SecretKeySelector { name: secret, key, optional } };
        typed! { EnvVar { name: key, value_from: EnvVarSource { secret_key_ref } } }
    };
    [
        from_secret("AWS_ACCESS_KEY_ID", is_optional),
        from_secret("AWS_SECRET_ACCESS_KEY", is_optional),
        from_secret("AWS_SESSION_TOKEN", true),
    ]
}

fn arguments(request: &PodRequest<'_>) -> Vec<String> {
    let task = request.task;
    let (verb, address) = match task {
        Task::Save { .. } => ("save", Some(address_of(request.cluster))),
        Task::Restore { .. } => ("restore", Some(address_of(request.cluster))),
        Task::Test { .. } => ("restore", Some(format!("127.0.0.1:{}", names::HTTP_PORT))),
        Task::List => ("list", None),
    };
    let mut all = vec!["snapshot".to_owned(), verb.to_owned()];
    if let Some(address) = address {
        all.extend([format!("-http-addr={address}"), format!("-report={REPORT}")]);
    }

    let destination = &request.location.destination;
    all.extend(location::flags(destination));
    if let (Some(s3), Task::Save { .. }) = (&destination.s3, task) {
        all.extend(location::encryption_flags(s3));
    }
    all.extend(
        task.recipients()
            .iter()
            .map(|key| format!("-recipient={key}")),
    );
    if let Some(secret) = task.key_secret() {
        all.push(format!(
            "-private-key={SECRETS_MOUNT}/{secret}/{PRIVATE_KEY}"
        ));
    }
    all.extend(request.flags.iter().cloned());
    all.push(request.location.argument());
    all
}

/// Address of the servers, any of which forwards a request to the leader.
fn address_of(cluster: &ConsulCluster) -> String {
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    // The cluster's Service has no endpoints while a restore is owed.
    let service = if initial_restore::is_open(cluster) {
        names::server(name)
    } else {
        name.to_owned()
    };
    if security::has_https(cluster) {
        format!("https://{service}.{namespace}.svc:{HTTPS_PORT}")
    } else {
        format!("{service}.{namespace}.svc:{}", names::HTTP_PORT)
    }
}

/// Makes a Job of this cluster use the operator's own token, so that limits on the shared token do not affect the Job.
pub fn use_operator_token(job: &mut Job, cluster: &str) {
    let shared = token_variable(cluster, agent_files::TOKEN);
    let pod = job.spec.as_mut().and_then(|job| job.template.spec.as_mut());
    let env = pod.and_then(|pod| pod.containers.first_mut()?.env.as_mut());
    if let Some(variable) = env.into_iter().flatten().find(|entry| **entry == shared) {
        *variable = token_variable(cluster, agent_files::OPERATOR_TOKEN);
    }
}

/// The token variable. It refers to the Secret, so that the Job's spec does not contain the token.
fn token_variable(cluster: &str, key: &str) -> EnvVar {
    let name = names::agent_secrets(cluster, true);
    let value_from = typed! { EnvVarSource { secret_key_ref: SecretKeySelector { name, key } } };
    typed! { EnvVar { name: "CONSUL_HTTP_TOKEN", value_from } }
}

/// Adds a temporary server as a sidecar, which the kubelet stops when the restore command has exited. The server has no ACLs and
/// holds every secret of the snapshot, so it listens only on the loopback address and joins no other agent.
fn add_temporary_server(
    template: &mut Template,
    cluster: &ConsulCluster,
    resources: Option<&ResourceRequirements>,
) {
    let args = [
        "agent",
        "-server",
        "-bootstrap-expect=1",
        "-node=restore-test",
        &format!("-datacenter={}", cluster.spec.agent_datacenter()),
        "-bind=127.0.0.1",
        "-client=127.0.0.1",
        &format!("-data-dir={TEMPORARY_DATA}"),
    ];
    let data = typed! { VolumeMount { name: "temporary-data", mount_path: TEMPORARY_DATA } };
    push(&mut template.pod().volumes, empty_dir(&data.name));

    let command = template.agent();
    let server = typed! { Container {
        name: "temporary-server",
        image: command.image.clone(),
        image_pull_policy: command.image_pull_policy.clone(),
        restart_policy: "Always",
        args: Vec::from(args.map(str::to_owned)),
        resources: resources.or(command.resources.as_ref()).cloned(),
        volume_mounts: vec![data],
        security_context: command.security_context.clone(),
    }};
    push(&mut template.pod().init_containers, server);
}

/// The container of a Job, which runs the agent with these arguments and writes to [`REPORT`].
pub fn container(
    image: &str,
    args: &[String],
    env: Vec<EnvVar>,
    volume_mounts: Vec<VolumeMount>,
) -> Container {
    // Escape `$(`, which Kubernetes would expand as a variable reference.
    let args: Vec<_> = args.iter().map(|arg| arg.replace("$(", "$$(")).collect();
    typed! { Container {
        name: names::CONTAINER,
        image,
        args,
        env,
        volume_mounts,
        termination_message_path: REPORT,
        // If the agent writes no report, use the end of its log, because it prints its error to stderr.
        termination_message_policy: "FallbackToLogsOnError",
        security_context: pods::container_security_context(),
    }}
}
