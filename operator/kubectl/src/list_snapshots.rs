//! The sub-command `list-snapshots`.
//!
//! A Job lists the destination, because only a pod can mount a claim, use an IAM role or reach a bucket inside the Kubernetes
//! cluster. The command needs no ConsulCluster, since it is most useful after the loss of one.

use anyhow::{Context as _, bail, ensure};
use clap::Args as ClapArgs;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams, LogParams, PostParams};
use serde_json::json;

use super::read::KubeContext;
use super::report::operator_agent_image;
use super::snapshot::{POLL_INTERVAL, claim, schedule};
use operator_api::crd::{
    ConsulCluster, ConsulSnapshotSchedule, Destination, S3Destination, SecretRef, read_lenient,
};
use operator_api::names;
use operator_backup::job::{self, JobRequest, PodRequest, Task};
use operator_backup::job_status::{self, JobStatus};
use operator_backup::location::Location;
use operator_kube::{pod_refusal, pod_status};
use operator_plan::pods::Manifest;

/// Time limit of the Job in seconds. It allows for a new node, and for reading the headers of many thousand files.
const TIME_LIMIT_SECONDS: i64 = 600;
/// Seconds after which Kubernetes deletes the finished Job of an interrupted command.
const KEPT_SECONDS: i32 = 300;

/// Arguments of `list-snapshots`.
#[derive(Debug, ClapArgs)]
pub(super) struct ListArgs {
    /// List the destination of this ConsulSnapshotSchedule [default: the only schedule of the
    /// namespace]
    #[arg(long, group = "destination")]
    like: Option<String>,
    /// List this PersistentVolumeClaim, as CLAIM or CLAIM/DIRECTORY
    #[arg(long, group = "destination")]
    pvc: Option<String>,
    /// List this bucket, as BUCKET or BUCKET/PREFIX
    #[arg(long, group = "destination")]
    s3: Option<String>,
    #[command(flatten)]
    bucket: BucketArgs,
    /// Agent image of the Job [default: that of the cluster or of the operator]
    #[arg(long)]
    image: Option<String>,
}

/// The fields of `destination.s3` that a reader needs.
#[derive(Debug, ClapArgs)]
#[group(multiple = true, requires = "s3", conflicts_with_all = ["like", "pvc"])]
struct BucketArgs {
    /// URL of the S3 server [default: Amazon S3]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Region of the bucket
    #[arg(long)]
    region: Option<String>,
    /// Put the bucket's name in the URL's path [default: true with --endpoint]
    #[arg(long, value_name = "BOOL")]
    path_style: Option<bool>,
    /// Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    #[arg(long, value_name = "NAME")]
    credentials_secret: Option<String>,
    /// ServiceAccount with an IAM role for the bucket
    #[arg(long, value_name = "NAME")]
    service_account: Option<String>,
    /// Secret with the CA certificates of the S3 server, under ca.crt
    #[arg(long, value_name = "NAME")]
    ca_secret: Option<String>,
}

impl BucketArgs {
    /// Parses `BUCKET` or `BUCKET/PREFIX`, with an optional `s3://`.
    fn destination(&self, text: &str) -> Destination {
        let text = text.strip_prefix("s3://").unwrap_or(text);
        let (bucket, prefix) = text.split_once('/').unwrap_or((text, ""));
        let s3 = S3Destination {
            bucket: bucket.to_owned(),
            prefix: prefix.trim_matches('/').to_owned(),
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            path_style: self.path_style,
            credentials_secret: self.credentials_secret.clone(),
            service_account_name: self.service_account.clone(),
            ca_secret_ref: self
                .ca_secret
                .clone()
                .map(|name| SecretRef { name, key: None }),
            ..S3Destination::default()
        };
        Destination {
            pvc: None,
            s3: Some(s3),
        }
    }
}

/// Runs `list-snapshots`.
pub(super) async fn run(context: &KubeContext, args: &ListArgs) -> anyhow::Result<()> {
    let job = job_for(context, args).await?;
    let job = serde_json::from_value(job.to_json())?;
    let name = context
        .stored::<Job>()
        .create(&PostParams::default(), &job)
        .await?
        .name_any();

    let listing = output(context, &name).await;
    if let Err(error) = context
        .api::<Job>()
        .delete(&name, &DeleteParams::background())
        .await
    {
        tracing::warn!(job = name, %error, "cannot delete the Job");
    }
    crate::print(&listing?)
}

async fn job_for(context: &KubeContext, args: &ListArgs) -> anyhow::Result<Box<Manifest<Job>>> {
    let (destination, cluster) = match (&args.pvc, &args.s3) {
        (Some(text), _) => (claim(text), None),
        (None, Some(text)) => (args.bucket.destination(text), None),
        (None, None) => {
            let found = schedule(context, args.like.as_deref(), None).await?;
            let spec = read_lenient::<ConsulSnapshotSchedule>(found)?.spec;
            (spec.destination, Some(spec.cluster))
        }
    };
    if let Some(pvc) = &destination.pvc {
        let name = &pvc.claim_name;
        let found = context.api::<PersistentVolumeClaim>().get_opt(name).await?;
        ensure!(
            found.is_some(),
            "there is no PersistentVolumeClaim \"{name}\" in namespace {}",
            context.namespace
        );
    }

    let mut cluster = pod_settings(context, cluster.as_deref()).await?;
    let default_image = match &args.image {
        Some(image) => {
            cluster.spec.image = None;
            if let Some(status) = &mut cluster.status {
                status.image = None;
            }
            Some(image.clone())
        }
        None => default_image(context, &cluster).await,
    };
    let job = job::job(&JobRequest {
        job_owner: None,
        pod: PodRequest {
            cluster: &cluster,
            task: Task::List,
            default_image: default_image.as_deref(),
            location: &Location {
                destination,
                file: String::new(),
            },
            flags: Vec::new(),
            resources: None,
        },
        time_limit_seconds: TIME_LIMIT_SECONDS,
        retries: 0,
        suspended: false,
    });
    let Ok(mut job) = job else {
        bail!("found no server and no single operator that names the agent's image: add --image");
    };
    job.typed
        .spec
        .get_or_insert_default()
        .ttl_seconds_after_finished = Some(KEPT_SECONDS);
    Ok(job)
}

/// The cluster whose pod settings the Job gets: the named one, or else any of the namespace. Without one, the default settings.
async fn pod_settings(context: &KubeContext, name: Option<&str>) -> anyhow::Result<ConsulCluster> {
    let all = context
        .stored::<ConsulCluster>()
        .list(&ListParams::default())
        .await?;
    let found = all
        .into_iter()
        .min_by_key(|cluster| cluster.metadata.name.as_deref() != name);
    if let Some(found) = found {
        return Ok(read_lenient(found)?);
    }

    let groups = context.client.list_api_groups().await?.groups;
    let is_openshift = groups
        .iter()
        .any(|group| group.name == "security.openshift.io");
    Ok(serde_json::from_value(json!({
        "metadata": {"namespace": context.namespace},
        "spec": {"serviceAccountName": "default", "openshift": is_openshift},
    }))?)
}

/// The operator's agent image. A user who may not read the operator's pods gets the image of a server.
async fn default_image(context: &KubeContext, cluster: &ConsulCluster) -> Option<String> {
    if let Some(image) = operator_agent_image(context).await {
        return Some(image);
    }
    let servers = context
        .servers(cluster.metadata.name.as_ref()?)
        .await
        .ok()?;
    pod_status::agent_image(servers.first()?.spec.as_ref()).map(str::to_owned)
}

/// Waits for the Job, and returns what its agent has printed. Meanwhile, reports why its pod does not start.
async fn output(context: &KubeContext, name: &str) -> anyhow::Result<String> {
    let of_job = ListParams::default().labels(&format!("job-name={name}"));
    let mut printed = None;
    loop {
        let job = context.api::<Job>().get(name).await?;
        let pods = context.api::<Pod>().list(&of_job).await?.items;
        let problem = match job_status::read_own(&job, &pods) {
            JobStatus::Succeeded { .. } => {
                let pod = pods
                    .first()
                    .context("the Job's pod was deleted: try again")?;
                let params = LogParams {
                    container: Some(names::CONTAINER.to_owned()),
                    ..LogParams::default()
                };
                return Ok(context.api::<Pod>().logs(&pod.name_any(), &params).await?);
            }
            JobStatus::Failed { why, .. } => bail!("{why}"),
            _ if pods.is_empty() => pod_refusal(context.api(), &job.metadata).await?,
            JobStatus::Running { problem, .. } => problem,
            _ => None,
        };
        if let Some(problem) = problem.filter(|problem| Some(problem) != printed.as_ref()) {
            eprintln!("waiting for Job {name}: {problem}");
            printed = Some(problem);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;
    use http::{Request, Response};
    use kube::Client;
    use kube::client::Body;
    use serde_json::Value;

    use super::*;

    /// The Job for these flags, in an empty namespace of a Kubernetes cluster with this API group and these pods.
    async fn job_of(flags: &str, group: &str, pods: Value) -> anyhow::Result<Value> {
        job_beside(json!([]), flags, group, pods).await
    }

    /// Like [`job_of`], in a namespace with these `ConsulCluster`s.
    async fn job_beside(
        clusters: Value,
        flags: &str,
        group: &str,
        pods: Value,
    ) -> anyhow::Result<Value> {
        let groups = json!({"groups": [{"name": group, "versions": []}]});
        let service = tower::service_fn(move |request: Request<Body>| {
            let answer = match request.uri().path() {
                "/apis" => groups.clone(),
                "/api/v1/pods" => json!({"metadata": {}, "items": pods}),
                path if path.ends_with("/consulclusters") => {
                    json!({"metadata": {}, "items": clusters})
                }
                _ => json!({"metadata": {}, "items": []}),
            };
            async move {
                Ok::<_, kube::Error>(Response::new(Body::from(answer.to_string().into_bytes())))
            }
        });
        let context = KubeContext {
            client: Client::new(service, "new"),
            namespace: "new".to_owned(),
            name: None,
        };
        let command = ListArgs::augment_args(clap::Command::new("list").no_binary_name(true));
        let args =
            ListArgs::from_arg_matches(&command.try_get_matches_from(flags.split_whitespace())?)?;
        Ok(job_for(&context, &args).await?.to_json())
    }

    #[tokio::test]
    async fn a_bucket_is_listed_with_the_operators_image_after_the_cluster_is_gone() {
        let env = json!([{"name": "OPERATOR_AGENT_IMAGE", "value": "agent:1"}]);
        let operator =
            json!([{"metadata": {"name": "operator"}, "spec": {"containers": [{"env": env}]}}]);
        let flags = "--s3 s3://keep/a/ --region eu-west-1 --credentials-secret keys";
        for (group, user) in [
            ("apps", json!(65532)),
            ("security.openshift.io", Value::Null),
        ] {
            let job = job_of(flags, group, operator.clone()).await.unwrap();
            let pod = &job["spec"]["template"]["spec"];
            let agent = &pod["containers"][0];
            assert_eq!(
                agent["args"],
                json!([
                    "snapshot",
                    "list",
                    "-aws-s3-region=eu-west-1",
                    "s3://keep/a/"
                ])
            );
            assert_eq!(agent["image"], "agent:1");
            assert!(agent["env"].to_string().contains("\"keys\""), "{agent}");
            assert_eq!(pod["serviceAccountName"], "default");
            assert_eq!(pod["securityContext"]["runAsUser"], user);
            assert_eq!(job["spec"]["ttlSecondsAfterFinished"], KEPT_SECONDS);
        }
    }

    #[tokio::test]
    async fn a_pod_of_another_team_does_not_choose_the_image_that_gets_the_credentials() {
        let pod = |namespace: &str, created: &str| {
            let env = json!([{"name": "OPERATOR_AGENT_IMAGE", "value": namespace}]);
            let metadata =
                json!({"name": "a", "namespace": namespace, "creationTimestamp": created});
            json!({"metadata": metadata, "spec": {"containers": [{"env": env}]}})
        };
        let pods = json!([
            pod("operators", "2026-01-01T00:00:00Z"),
            pod("team", "2026-02-01T00:00:00Z"),
        ]);
        let error = job_of("--s3 keep", "apps", pods).await.unwrap_err();
        assert!(error.to_string().contains("--image"), "{error}");
    }

    #[tokio::test]
    async fn the_flag_overrides_the_image_of_a_running_cluster() {
        let clusters = json!([{
            "apiVersion": "consulcluster.dev/v1alpha1",
            "kind": "ConsulCluster",
            "metadata": {"name": "c", "namespace": "new"},
            "spec": {"image": "agent:wanted"},
            "status": {"image": "agent:running"},
        }]);
        for (flags, image) in [
            ("--s3 keep", "agent:running"),
            ("--s3 keep --image agent:1", "agent:1"),
        ] {
            let job = job_beside(clusters.clone(), flags, "apps", json!([]))
                .await
                .unwrap();
            assert_eq!(
                job["spec"]["template"]["spec"]["containers"][0]["image"],
                image
            );
        }
    }

    #[tokio::test]
    async fn a_missing_destination_or_image_names_its_flag() {
        for (flags, wanted) in [
            ("", "--s3 BUCKET"),
            ("--s3 keep", "--image"),
            ("--pvc keep --region a", "--region"),
        ] {
            let error = job_of(flags, "apps", json!([]))
                .await
                .unwrap_err()
                .to_string();
            assert!(error.contains(wanted), "{error}");
        }
        job_of("--s3 keep --image agent:1", "apps", json!([]))
            .await
            .unwrap();
    }
}
