//! The Job that takes or restores a snapshot. Its pod meets the Pod Security level `restricted`.
//! Pure.

use std::collections::BTreeMap;

use super::location::{self, Location};
use super::{JOB, SCHEDULE};
use operator_api::agent::SERVER_MEMORY_VARIABLE;
use operator_api::crd::{ConsulCluster, S3Destination, Stage};
use operator_api::k8s::types::{Container, EnvVar, Job, ResourceRequirements, VolumeMount};
use operator_api::k8s::{empty_dir, files, push, read_only_mount, secret_volume, variable};
use operator_api::names;
use operator_api::typed;
use operator_plan::common_metadata;
use operator_plan::pods::{self, Manifest, Pod, PodKind, Template};
use operator_plan::security;
use operator_plan::security::agent_files::{self, HTTPS_PORT};

/// Mount path of the certificate authorities for the storage.
const CA_MOUNT: &str = "/ca";
/// File for the agent's report, which the kubelet publishes as the termination message of the
/// container.
pub const REPORT: &str = "/dev/termination-log";

/// Kind of the owner of a restore test.
pub(crate) const SCHEDULE_KIND: &str = "ConsulSnapshotSchedule";
/// Mount path of the data directory of a temporary server.
const TEMPORARY_DATA: &str = "/consul/data";

/// The agent that a Job sends its request to.
pub enum Recipient<'a> {
    /// A server of the cluster.
    Cluster,
    /// A server in the Job's own pod, with these resources.
    TemporaryServer(Option<&'a ResourceRequirements>),
}

/// The resource that a Job belongs to.
pub struct JobOwner<'a> {
    /// `ConsulSnapshot`, `ConsulRestore`, or `SCHEDULE_KIND` for a restore test.
    pub kind: &'static str,
    /// Name of the resource.
    pub name: &'a str,
    /// UID of the resource.
    pub uid: &'a str,
    /// Name of the resource's schedule, if any.
    pub schedule: Option<&'a str>,
}

/// Parameters of a Job.
pub struct JobRequest<'a> {
    /// Owner of the Job.
    pub job_owner: JobOwner<'a>,
    /// The cluster.
    pub cluster: &'a ConsulCluster,
    /// The agent that gets the request.
    pub recipient: Recipient<'a>,
    /// Agent image.
    pub image: &'a str,
    /// Location of the snapshot.
    pub location: &'a Location,
    /// `save` or `restore`.
    pub verb: &'static str,
    /// Additional flags of the agent.
    pub flags: Vec<String>,
    /// Time limit in seconds.
    pub time_limit_seconds: i64,
    /// CPU and memory of the pod.
    pub resources: Option<&'a ResourceRequirements>,
    /// Number of additional pods after a failure.
    pub retries: i32,
    /// Whether the Job is created without starting.
    pub suspended: bool,
}

/// First characters of a UID, to distinguish resources with the same name.
pub fn short(uid: &str) -> &str {
    uid.get(..8).unwrap_or(uid)
}

/// Name of a Job, unique for each resource, even if its name was used before.
pub fn name(job_owner: &JobOwner<'_>) -> String {
    // The name is also a label value, with at most 63 characters.
    let start: String = job_owner.name.chars().take(46).collect();
    let what = match job_owner.kind {
        "ConsulRestore" => "restore",
        SCHEDULE_KIND => "test",
        _ => "save",
    };
    format!(
        "{}-{what}-{}",
        start.trim_end_matches(['-', '.']),
        short(job_owner.uid)
    )
    .replace('.', "-")
}

/// Creates the Job.
pub fn job(request: &JobRequest<'_>) -> Box<Manifest<Job>> {
    let job_owner = &request.job_owner;
    let what = match job_owner.kind {
        "ConsulRestore" => "restore",
        SCHEDULE_KIND => "restore-test",
        _ => "snapshot",
    };
    let labels = [
        ("app.kubernetes.io/name", "consul"),
        ("app.kubernetes.io/managed-by", names::MANAGER),
        (JOB, what),
    ];
    let schedule = job_owner.schedule.map(|schedule| (SCHEDULE, schedule));
    let labels = labels.into_iter().chain(schedule);
    let labels: BTreeMap<_, _> = labels
        .map(|(key, value)| (key.into(), value.into()))
        .collect();

    let owner = typed! { OwnerReference {
        api_version: "consulcluster.dev/v1alpha1",
        kind: job_owner.kind,
        name: job_owner.name,
        uid: job_owner.uid,
        controller: true,
        // Do not block a schedule's deletion: on OpenShift, this field would need a permission for the schedule's finalizers.
        block_owner_deletion: job_owner.kind != SCHEDULE_KIND,
    }};
    let common = &request.cluster.spec.common_metadata;
    let mut template = template(request, labels.clone());
    common_metadata::add(template.metadata(), common);
    if what == "restore" {
        // An interrupted restore leaves its outcome unknown.
        operator_plan::autoscalers::protect(template.metadata());
    }
    let mut job = template.map(|template| {
        typed! { Job {
            metadata: ObjectMeta {
                name: name(job_owner),
                namespace: request.cluster.metadata.namespace.clone(),
                labels,
                owner_references: vec![owner],
            },
            spec: JobSpec {
                backoff_limit: request.retries,
                active_deadline_seconds: request.time_limit_seconds,
                // Never runs two pods at a time, even if the node of the first one does not respond.
                pod_replacement_policy: "Failed",
                suspend: request.suspended,
                template,
            },
        }}
    });
    common_metadata::add(&mut job.typed.metadata, common);
    Box::new(job)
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

fn template(request: &JobRequest<'_>, labels: BTreeMap<String, String>) -> Template {
    let mut volumes = Vec::new();
    let mut mounts = Vec::new();
    // The servers are in the same Kubernetes cluster, so bypass any proxy that the platform injects into pods.
    let mut env = vec![variable("NO_PROXY", "*")];

    let cluster = request.cluster.metadata.name.as_deref().unwrap_or_default();
    let is_for_cluster = matches!(request.recipient, Recipient::Cluster);
    if is_for_cluster && security::has_https(request.cluster) {
        let secret = names::agent_secrets(cluster, true);
        let items = files(&[agent_files::AUTHORITIES]);
        volumes.push(secret_volume("authorities", secret, items));
        mounts.push(read_only_mount("authorities", agent_files::MOUNT));
        let file = format!("{}/{}", agent_files::MOUNT, agent_files::AUTHORITIES);
        env.push(variable("CONSUL_CACERT", file));
        // Verify the server by this name, because a user-provided certificate always has it but may lack the Service's name.
        let name = security::certificate_name(request.cluster, true);
        env.push(variable("CONSUL_TLS_SERVER_NAME", name));
    }
    if is_for_cluster && security::stages(request.cluster).acl > Stage::Disabled {
        env.push(token_variable(cluster, agent_files::TOKEN));
    }
    if is_for_cluster
        && request.verb == "restore"
        && let Some(limit) = request.cluster.spec.memory_limit_bytes()
    {
        env.push(variable(SERVER_MEMORY_VARIABLE, limit.to_string()));
    }

    let destination = &request.location.destination;
    if let Some(claim) = &destination.pvc {
        let read_only = request.verb == "restore";
        let claim_name = claim.claim_name.clone();
        let claim = typed! { PersistentVolumeClaimVolumeSource { claim_name, read_only } };
        volumes.push(typed! { Volume { name: "backup", persistent_volume_claim: claim } });
        let mount_path = location::MOUNT;
        mounts.push(typed! { VolumeMount { name: "backup", mount_path, read_only } });
    }
    if let Some(s3) = &destination.s3 {
        env.extend(credentials(s3));
        if let Some(ca) = &s3.ca_secret_ref {
            let key = ca.key.as_deref().unwrap_or("ca.crt");
            let file = typed! { KeyToPath { key, path: "ca.crt" } };
            volumes.push(secret_volume("ca", ca.name.clone(), vec![file]));
            mounts.push(read_only_mount("ca", CA_MOUNT));
            env.push(variable("SSL_CERT_FILE", format!("{CA_MOUNT}/ca.crt")));
        }
    }

    let args = arguments(request);
    let pod = Pod {
        kind: PodKind::Job(request.resources.cloned()),
        labels,
        container: container(request.image, &args, env, mounts),
        volumes,
    };
    let mut template = pods::template(request.cluster, pod);
    pods::select_linux(&mut template);
    let account = destination.s3.as_ref();
    if let Some(account) = account.and_then(|s3| s3.service_account_name.as_ref()) {
        template.pod().service_account_name = Some(account.clone());
    }
    if let Recipient::TemporaryServer(resources) = request.recipient {
        add_temporary_server(&mut template, request.cluster, resources);
    }
    template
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

fn credentials(s3: &S3Destination) -> Vec<EnvVar> {
    let Some(secret) = &s3.credentials_secret else {
        return Vec::new();
    };
    let from_secret = |key: &str, optional: bool| {
        let secret_key_ref = typed! { SecretKeySelector { name: secret.clone(), key, optional } };
        typed! { EnvVar { name: key, value_from: EnvVarSource { secret_key_ref } } }
    };
    vec![
        from_secret("AWS_ACCESS_KEY_ID", false),
        from_secret("AWS_SECRET_ACCESS_KEY", false),
        from_secret("AWS_SESSION_TOKEN", true),
    ]
}

fn arguments(request: &JobRequest<'_>) -> Vec<String> {
    let cluster = &request.cluster.metadata;
    let name = cluster.name.as_deref().unwrap_or_default();
    let namespace = cluster.namespace.as_deref().unwrap_or_default();
    let mut all = vec![
        "snapshot".to_owned(),
        request.verb.to_owned(),
        match request.recipient {
            Recipient::TemporaryServer(_) => format!("-http-addr=127.0.0.1:{}", names::HTTP_PORT),
            // The Service selects ready servers, which forward the request to the leader.
            Recipient::Cluster if security::has_https(request.cluster) => {
                format!("-http-addr=https://{name}.{namespace}.svc:{HTTPS_PORT}")
            }
            Recipient::Cluster => format!("-http-addr={name}.{namespace}.svc:{}", names::HTTP_PORT),
        },
        format!("-report={REPORT}"),
    ];
    all.extend(location::flags(&request.location.destination));
    if let (Some(s3), "save") = (&request.location.destination.s3, request.verb) {
        all.extend(location::encryption_flags(s3));
    }
    all.extend(request.flags.iter().cloned());
    all.push(request.location.argument());
    all
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use operator_api::crd::{Destination, Security};

    fn cluster(spec: &str) -> ConsulCluster {
        let head = "apiVersion: consulcluster.dev/v1alpha1\nkind: ConsulCluster\nmetadata: {name: demo, namespace: prod}";
        operator_api::crd::read(&format!("{head}\nspec: {spec}")).unwrap()
    }

    fn save(cluster: &ConsulCluster) -> Value {
        job_of(cluster, "ConsulSnapshot", "save")
    }

    fn job_of(cluster: &ConsulCluster, kind: &'static str, verb: &'static str) -> Value {
        job(&JobRequest {
            job_owner: JobOwner {
                kind,
                name: "now",
                uid: "12345678",
                schedule: None,
            },
            cluster,
            recipient: Recipient::Cluster,
            image: "agent",
            location: &Location {
                destination: Destination::default(),
                file: "a.snap".to_owned(),
            },
            verb,
            flags: Vec::new(),
            time_limit_seconds: 60,
            resources: None,
            retries: 0,
            suspended: false,
        })
        .to_json()
    }

    #[test]
    fn autoscalers_leave_a_restore_alone_but_not_a_snapshot() {
        let cluster = cluster("{}");
        let restore = job_of(&cluster, "ConsulRestore", "restore");
        for (key, value) in operator_plan::autoscalers::DO_NOT_DISRUPT {
            let note =
                |job: &Value| job["spec"]["template"]["metadata"]["annotations"][key].clone();
            assert_eq!(note(&restore), value);
            assert!(note(&save(&cluster)).is_null());
        }
    }

    #[test]
    fn job_verifies_the_server_by_its_consul_name_instead_of_the_service_name() {
        let mut cluster = cluster("{datacenter: east}");
        cluster.status.get_or_insert_default().security = Some(Security {
            tls: Stage::Full,
            ..Security::default()
        });
        let job = save(&cluster);
        let container = &job["spec"]["template"]["spec"]["containers"][0];
        let address = json!("-http-addr=https://demo.prod.svc:8501");
        assert!(container["args"].as_array().unwrap().contains(&address));
        let name = json!({"name": "CONSUL_TLS_SERVER_NAME", "value": "server.east.consul"});
        assert!(container["env"].as_array().unwrap().contains(&name));
    }

    #[test]
    fn pod_metadata_is_applied_but_operator_labels_take_precedence() {
        let labels = format!("{{team: a, {JOB}: other}}");
        let spec = format!("{{podMetadata: {{labels: {labels}, annotations: {{mesh: none}}}}}}");
        let job = save(&cluster(&spec));
        let metadata = &job["spec"]["template"]["metadata"];
        assert_eq!(metadata["annotations"], json!({"mesh": "none"}));
        assert_eq!(metadata["labels"]["team"], "a");
        assert_eq!(metadata["labels"][JOB], "snapshot");
    }

    #[test]
    fn job_pod_sets_no_user_or_group_on_openshift() {
        let context = |spec: &str| {
            let job = save(&cluster(spec));
            job["spec"]["template"]["spec"]["securityContext"].clone()
        };
        let mut wanted = context("{openshift: true}");
        assert_eq!(wanted["runAsNonRoot"], true);
        assert!(wanted["runAsUser"].is_null());
        for field in ["runAsUser", "runAsGroup", "fsGroup"] {
            wanted[field] = json!(65532);
        }
        assert_eq!(context("{}"), wanted, "nothing else differs");
    }
}
