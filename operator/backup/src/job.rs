//! The Jobs that take, restore and list snapshots. Pure.

mod pod;

use std::collections::BTreeMap;

use super::{JOB, SCHEDULE};
use operator_api::k8s::types::Job;
use operator_api::{names, typed};
use operator_plan::common_metadata;
use operator_plan::pods::Manifest;
pub use pod::{NoImage, PodRequest, REPORT, Task, container, use_operator_token};

/// Kind of the owner of a restore test.
pub(crate) const SCHEDULE_KIND: &str = "ConsulSnapshotSchedule";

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
    /// Owner of the Job. `None` for a Job of the plugin, whose name the API server generates.
    pub job_owner: Option<JobOwner<'a>>,
    /// Its pod.
    pub pod: PodRequest<'a>,
    /// Time limit in seconds.
    pub time_limit_seconds: i64,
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
///
/// # Errors
/// There is no agent image.
pub fn job(request: &JobRequest<'_>) -> Result<Box<Manifest<Job>>, NoImage> {
    let job_owner = request.job_owner.as_ref();
    let what = match request.pod.task {
        Task::Save { .. } => "snapshot",
        Task::Restore { .. } => "restore",
        Task::Test { .. } => "restore-test",
        Task::List => "list",
    };
    let labels = [
        ("app.kubernetes.io/name", "consul"),
        ("app.kubernetes.io/managed-by", names::MANAGER),
        (JOB, what),
    ];
    let schedule = job_owner.and_then(|owner| Some((SCHEDULE, owner.schedule?)));
    let labels = labels.into_iter().chain(schedule);
    let labels: BTreeMap<_, _> = labels
        .map(|(key, value)| (key.into(), value.into()))
        .collect();

    let cluster = request.pod.cluster;
    let common = &cluster.spec.common_metadata;
    let mut template = pod::template(&request.pod, labels.clone())?;
    common_metadata::add(template.metadata(), common);
    if let Task::Restore { .. } = request.pod.task {
        // An interrupted restore leaves its outcome unknown.
        operator_plan::autoscalers::protect(template.metadata());
    }
    let mut job = template.map(|template| {
        typed! { Job {
            metadata: ObjectMeta { namespace: cluster.metadata.namespace.clone(), labels },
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

    let metadata = &mut job.typed.metadata;
    common_metadata::add(metadata, common);
    let Some(job_owner) = job_owner else {
        metadata.generate_name = Some(format!("consul-{what}-"));
        return Ok(Box::new(job));
    };
    metadata.name = Some(name(job_owner));
    metadata.owner_references = Some(vec![typed! { OwnerReference {
        api_version: "consulcluster.dev/v1alpha1",
        kind: job_owner.kind,
        name: job_owner.name,
        uid: job_owner.uid,
        controller: true,
        // Do not block a schedule's deletion: on OpenShift, this field would need a permission for the schedule's finalizers.
        block_owner_deletion: job_owner.kind != SCHEDULE_KIND,
    }}]);
    Ok(Box::new(job))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::location::Location;
    use operator_api::crd::{ConsulCluster, Destination, Security, Stage};

    fn cluster(spec: &str) -> ConsulCluster {
        let head = "apiVersion: consulcluster.dev/v1alpha1\nkind: ConsulCluster\nmetadata: {name: demo, namespace: prod}";
        operator_api::crd::read(&format!("{head}\nspec: {spec}")).unwrap()
    }

    fn save(cluster: &ConsulCluster) -> Value {
        job_of(cluster, Task::Save { recipients: &[] }, "a.snap")
    }

    fn job_of(cluster: &ConsulCluster, task: Task<'_>, file: &str) -> Value {
        let request = JobRequest {
            job_owner: None,
            pod: PodRequest {
                cluster,
                task,
                default_image: Some("default"),
                location: &Location {
                    destination: Destination::default(),
                    file: file.to_owned(),
                },
                flags: Vec::new(),
                resources: None,
            },
            time_limit_seconds: 60,
            retries: 0,
            suspended: false,
        };
        job(&request).unwrap().to_json()
    }

    #[test]
    fn job_prefers_the_running_image_to_that_of_the_spec_and_that_of_the_operator() {
        for (spec, running, wanted) in [
            ("{image: own}", Some("running"), "running"),
            ("{image: own}", None, "own"),
            ("{}", None, "default"),
        ] {
            let mut cluster = cluster(spec);
            cluster.status.get_or_insert_default().image = running.map(str::to_owned);
            let job = save(&cluster);
            let agent = &job["spec"]["template"]["spec"]["containers"][0];
            assert_eq!(agent["image"], wanted);
        }
    }

    #[test]
    fn autoscalers_leave_a_restore_alone_but_not_a_snapshot() {
        let cluster = cluster("{}");
        let restore = job_of(&cluster, Task::Restore { key_secret: None }, "a.snap");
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
