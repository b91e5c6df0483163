//! Sub-commands that change a cluster: `restart`, `retry`, `pause`, `resume`, `hibernate` and `wake`.

use anyhow::bail;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use super::read::KubeContext;
use operator_api::crd::{ConsulCluster, condition};
use operator_api::names;

/// Pod annotation for restarts. A new value changes the pod template, and the operator then replaces
/// the servers one at a time.
const RESTARTED_AT: &str = "consulcluster.dev/restarted-at";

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

    use clap::{Args as _, FromArgMatches as _};
    use http::{Method, Request, Response};
    use kube::Client;
    use kube::client::Body;

    use super::*;
    use crate::snapshot::SnapshotArgs;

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
                    Some("encrypted") => {
                        let spec = json!({"destination": destination, "encryption": {"recipients": ["age1a"]}});
                        json!({"metadata": {"name": "encrypted"}, "spec": spec})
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

    /// Runs `snapshot` with these flags.
    async fn snapshot(context: &KubeContext, flags: &str) -> anyhow::Result<()> {
        let line = format!("snapshot demo --no-wait {flags}");
        let command = SnapshotArgs::augment_args(clap::Command::new("snapshot"));
        let args = SnapshotArgs::from_arg_matches(
            &command.try_get_matches_from(line.split_whitespace())?,
        )?;
        crate::snapshot::take(context, &args).await
    }

    #[tokio::test]
    async fn snapshot_needs_a_choice_of_encryption_from_its_flags_or_its_schedule() {
        let directory = tempfile::tempdir().unwrap();
        let key = agent_encryption::generate_key_file(&directory.path().join("key")).unwrap();
        let written = Arc::default();
        let context = newer_server(&written);
        for (flags, wanted) in [
            (
                "--like encrypted".to_owned(),
                json!({"recipients": ["age1a"]}),
            ),
            (
                "--like encrypted --no-encryption".to_owned(),
                json!({"disabled": true}),
            ),
            (
                format!("--pvc keep --recipient {key}"),
                json!({"recipients": [key.to_string()]}),
            ),
        ] {
            snapshot(&context, &flags).await.unwrap();
            let created = written.lock().unwrap().pop().unwrap();
            assert_eq!(created["spec"]["encryption"], wanted, "{flags}");
        }

        for (flags, wanted) in [
            ("", "--no-encryption"),
            ("--pvc keep", "--recipient"),
            ("--pvc keep --recipient age1cut", "not a public key"),
        ] {
            let error = snapshot(&context, flags).await.unwrap_err().to_string();
            assert!(error.contains(wanted), "{error}");
        }
        assert!(written.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn plugin_commands_preserve_spec_fields_from_a_newer_release() {
        let written = Arc::default();
        let context = newer_server(&written);
        pause(&context, Some("demo"), true).await.unwrap();
        hibernate(&context, Some("demo"), true).await.unwrap();
        restart(&context, Some("demo")).await.unwrap();
        snapshot(&context, "--no-encryption").await.unwrap();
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
}
