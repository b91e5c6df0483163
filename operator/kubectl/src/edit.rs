//! Sub-commands that change a cluster: `snapshot`, `restart`, `retry`, `pause`, `resume`, `hibernate` and
//! `wake`.

use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args as ClapArgs;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use super::read::KubeContext;
use operator_api::crd::{
    ConsulCluster, ConsulSnapshot, ConsulSnapshotSchedule, Destination, JobPhase, PvcDestination,
    condition, read_lenient,
};
use operator_api::names;

/// Pod annotation for restarts. A new value changes the pod template, and the operator then replaces
/// the servers one at a time.
const RESTARTED_AT: &str = "consulcluster.dev/restarted-at";
/// Interval for polling a snapshot in progress.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `snapshot`.
#[derive(Debug, ClapArgs)]
pub(super) struct SnapshotArgs {
    /// Name of the ConsulCluster; optional if the namespace has only one
    cluster: Option<String>,
    /// Use the destination of this ConsulSnapshotSchedule [default: the only schedule of the
    /// cluster]
    #[arg(long, conflicts_with = "pvc")]
    like: Option<String>,
    /// Store the snapshot on this PersistentVolumeClaim, as CLAIM or CLAIM/DIRECTORY
    #[arg(long)]
    pvc: Option<String>,
    /// Return without waiting for the verification
    #[arg(long)]
    no_wait: bool,
}

/// Runs `snapshot`.
pub(super) async fn snapshot(context: &KubeContext, args: &SnapshotArgs) -> anyhow::Result<()> {
    let cluster = context.cluster(args.cluster.as_deref()).await?;
    let own = cluster.name_any();
    let destination = match &args.pvc {
        Some(text) => serde_json::to_value(claim(text))?,
        None => like(context, &own, args.like.as_deref()).await?,
    };

    let name = format!("{own}-{}", Timestamp::now().strftime("%Y%m%d-%H%M%S"));
    let spec = json!({"cluster": own, "destination": destination});
    let resource = ApiResource::erase::<ConsulSnapshot>(&());
    let object = DynamicObject::new(&name, &resource).data(json!({"spec": spec}));
    let api = context.stored::<ConsulSnapshot>();
    api.create(&PostParams::default(), &object).await?;
    crate::print(&format!("created ConsulSnapshot {name}\n"))?;
    if args.no_wait {
        return Ok(());
    }

    let mut printed = String::new();
    loop {
        let found = api.get_opt(&name).await?;
        let found = found.with_context(|| format!("ConsulSnapshot {name} was deleted"))?;
        let status = read_lenient::<ConsulSnapshot>(found)?.status;
        let status = status.unwrap_or_default();
        let message = status.message.unwrap_or_default();
        if status.phase == JobPhase::Failed {
            bail!("{message}");
        }
        if message != printed {
            crate::print(&format!("{message}\n"))?;
            printed = message;
        }
        if status.phase == JobPhase::Completed {
            let location = status.location.unwrap_or_default();
            return crate::print(&format!("{location}\n"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Parses `CLAIM` or `CLAIM/DIRECTORY`.
fn claim(text: &str) -> Destination {
    let (claim_name, path) = text.split_once('/').unwrap_or((text, ""));
    Destination {
        pvc: Some(PvcDestination {
            claim_name: claim_name.to_owned(),
            path: path.trim_matches('/').to_owned(),
        }),
        s3: None,
    }
}

/// The destination of a schedule, with all its fields.
async fn like(context: &KubeContext, cluster: &str, name: Option<&str>) -> anyhow::Result<Value> {
    let destination = |schedule: &DynamicObject| schedule.data["spec"]["destination"].clone();
    let api = context.stored::<ConsulSnapshotSchedule>();
    if let Some(name) = name {
        let found = api.get_opt(name).await?;
        let found =
            found.with_context(|| format!("there is no ConsulSnapshotSchedule \"{name}\""))?;
        return Ok(destination(&found));
    }
    let mut all = api.list(&ListParams::default()).await?.items;
    all.retain(|schedule| schedule.data["spec"]["cluster"] == cluster);
    match all.as_slice() {
        [] => bail!(
            "no destination: the cluster has no ConsulSnapshotSchedule; use --pvc CLAIM, or create a ConsulSnapshot"
        ),
        [only] => Ok(destination(only)),
        _ => {
            let names: Vec<_> = all.iter().map(kube::ResourceExt::name_any).collect();
            bail!(
                "several schedules, select one with --like: {}",
                names.join(", ")
            )
        }
    }
}

/// Runs `restart`.
pub(super) async fn restart(context: &KubeContext, name: Option<&str>) -> anyhow::Result<()> {
    let cluster = context.cluster(name).await?;
    let own = cluster.name_any();
    check_not_paused(&cluster)?;
    if cluster.spec.hibernate {
        bail!("the cluster \"{own}\" is hibernated; run `kubectl consulcluster wake` first");
    }
    let now = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let patch = json!({"spec": {"podMetadata": {"annotations": {RESTARTED_AT: now}}}});
    write(context, &own, &patch).await?;
    crate::print(&format!(
        "{own}: restarting the servers one at a time; follow with `kubectl consulcluster status {own} --watch`\n"
    ))
}

/// Runs `retry`.
pub(super) async fn retry(context: &KubeContext, name: Option<&str>) -> anyhow::Result<()> {
    let cluster = context.cluster(name).await?;
    let own = cluster.name_any();
    if is_up_to_date(&cluster) {
        return crate::print(&format!(
            "{own}: nothing to retry: the cluster is up to date\n"
        ));
    }

    let patch = json!({"metadata": {"annotations": {names::RETRY: Timestamp::now()}}});
    write(context, &own, &patch).await?;

    let text = if cluster.spec.paused {
        "the cluster is paused; the change is tried again after `kubectl consulcluster resume`"
            .to_owned()
    } else {
        let reason = current_reason(&cluster).unwrap_or("unknown");
        format!(
            "requested a retry of any failed change (current state: {reason}); follow with `kubectl consulcluster status {own} --watch`"
        )
    };
    crate::print(&format!("{own}: {text}\n"))
}

/// The reason of `Stalled` if the cluster is stalled, and otherwise that of `Ready`.
fn current_reason(cluster: &ConsulCluster) -> Option<&str> {
    let conditions = &cluster.status.as_ref()?.conditions;
    let name = if condition::is_true(conditions, condition::STALLED) {
        condition::STALLED
    } else {
        condition::READY
    };
    let found = conditions.iter().find(|found| found.type_ == name)?;
    Some(&found.reason)
}

/// Whether the operator has seen the current spec, and has nothing left to do.
fn is_up_to_date(cluster: &ConsulCluster) -> bool {
    let Some(status) = &cluster.status else {
        return false;
    };
    let holds = |name| condition::is_true(&status.conditions, name);
    status.observed_generation == cluster.metadata.generation
        && holds(condition::READY)
        && !holds(condition::RECONCILING)
        && !holds(condition::STALLED)
}

/// Runs `pause` and `resume`.
pub(super) async fn pause(
    context: &KubeContext,
    name: Option<&str>,
    paused: bool,
) -> anyhow::Result<()> {
    let cluster = context.cluster(name).await?;
    let own = cluster.name_any();
    let (done, already) = if paused {
        ("paused: the operator observes only", "already paused")
    } else {
        ("resumed", "not paused")
    };
    if cluster.spec.paused == paused {
        return crate::print(&format!("{own}: {already}\n"));
    }
    write(context, &own, &json!({"spec": {"paused": paused}})).await?;
    crate::print(&format!("{own}: {done}\n"))
}

/// Runs `hibernate` and `wake`.
pub(super) async fn hibernate(
    context: &KubeContext,
    name: Option<&str>,
    hibernate: bool,
) -> anyhow::Result<()> {
    let cluster = context.cluster(name).await?;
    let own = cluster.name_any();
    check_not_paused(&cluster)?;
    let (done, already) = if hibernate {
        (
            "stopping all agents; their data is kept",
            "already hibernated",
        )
    } else {
        ("waking up", "not hibernated")
    };
    if cluster.spec.hibernate == hibernate {
        return crate::print(&format!("{own}: {already}\n"));
    }
    write(context, &own, &json!({"spec": {"hibernate": hibernate}})).await?;
    crate::print(&format!(
        "{own}: {done}; follow with `kubectl consulcluster status {own} --watch`\n"
    ))
}

/// Fails for a paused cluster, because the operator would not act on the change.
fn check_not_paused(cluster: &ConsulCluster) -> anyhow::Result<()> {
    if cluster.spec.paused {
        let own = cluster.name_any();
        bail!("the cluster \"{own}\" is paused; run `kubectl consulcluster resume` first");
    }
    Ok(())
}

async fn write(context: &KubeContext, name: &str, patch: &Value) -> anyhow::Result<()> {
    let params = PatchParams::apply("kubectl-consulcluster");
    let api = context.stored::<ConsulCluster>();
    api.patch(name, &params, &Patch::Merge(patch)).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use http::{Method, Request, Response};
    use kube::Client;
    use kube::client::Body;

    use super::*;

    /// A fake API server of a newer release, whose resources all have an unknown field `later`. Records the bodies of writes in
    /// `written`.
    fn newer_server(written: &Arc<Mutex<Vec<Value>>>) -> KubeContext {
        let written = Arc::clone(written);
        let service = tower::service_fn(move |request: Request<Body>| {
            let written = Arc::clone(&written);
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect_bytes().await?;
                if head.method != Method::GET {
                    let body = serde_json::from_slice(&body).unwrap();
                    written.lock().unwrap().push(body);
                }
                let destination = json!({"pvc": {"claimName": "keep", "later": 1}});
                let spec = json!({"cluster": "demo", "destination": destination, "later": 1});
                let answer = match head.uri.path().rsplit('/').next() {
                    Some("consulsnapshotschedules") => {
                        let schedule = json!({"metadata": {"name": "nightly"}, "spec": spec});
                        json!({"metadata": {}, "items": [schedule]})
                    }
                    Some("consulsnapshots") => json!({"metadata": {"name": "now"}, "spec": spec}),
                    Some(name @ ("Ready" | "Reconciling" | "Stalled" | "edited")) => {
                        let (holding, generation) = if name == "edited" {
                            ("Ready", 2)
                        } else {
                            (name, 1)
                        };
                        let condition = json!({"type": holding, "status": "True", "reason": "Any", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
                        let status = json!({"observedGeneration": 1, "conditions": [condition]});
                        json!({"metadata": {"name": name, "generation": generation}, "spec": {}, "status": status})
                    }
                    _ => json!({"metadata": {"name": "demo"}, "spec": {"later": 1}}),
                };
                let answer = Body::from(answer.to_string().into_bytes());
                Ok::<_, kube::Error>(Response::new(answer))
            }
        });
        KubeContext {
            client: Client::new(service, "prod"),
            namespace: "prod".to_owned(),
            name: None,
        }
    }

    #[tokio::test]
    async fn plugin_commands_preserve_spec_fields_from_a_newer_release() {
        let written = Arc::default();
        let context = newer_server(&written);
        pause(&context, Some("demo"), true).await.unwrap();
        hibernate(&context, Some("demo"), true).await.unwrap();
        restart(&context, Some("demo")).await.unwrap();
        let args = SnapshotArgs {
            cluster: Some("demo".to_owned()),
            like: None,
            pvc: None,
            no_wait: true,
        };
        snapshot(&context, &args).await.unwrap();
        let written = written.lock().unwrap();
        assert_eq!(written.len(), 4, "{written:?}");
        assert_eq!(written[0], json!({"spec": {"paused": true}}));
        assert_eq!(written[1], json!({"spec": {"hibernate": true}}));
        let restarted = written[2]["spec"].as_object().unwrap();
        assert!(restarted.keys().eq(["podMetadata"]), "{restarted:?}");
        let destination = &written[3]["spec"]["destination"];
        assert_eq!(destination["pvc"]["later"], 1, "{destination}");
    }

    #[tokio::test]
    async fn retry_is_refused_only_for_a_cluster_that_is_up_to_date() {
        for (name, is_retried) in [
            ("Stalled", true),
            ("Reconciling", true),
            ("edited", true),
            ("Ready", false),
        ] {
            let written = Arc::default();
            retry(&newer_server(&written), Some(name)).await.unwrap();
            let patch = written.lock().unwrap().pop().unwrap_or_default();
            let value = &patch["metadata"]["annotations"][names::RETRY];
            assert_eq!(value.is_string(), is_retried, "{name}");
        }
    }

    #[test]
    fn pvc_argument_accepts_an_optional_directory() {
        let parts = |text: &str| {
            let pvc = claim(text).pvc.unwrap();
            (pvc.claim_name, pvc.path)
        };
        assert_eq!(parts("keep"), ("keep".into(), String::new()));
        assert_eq!(parts("keep/a/b/"), ("keep".into(), "a/b".into()));
    }
}
