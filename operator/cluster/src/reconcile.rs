//! One reconcile of a cluster: read, observe, plan, apply and report.

use std::time::Duration;

use agent_io::OsRandom;
use kube::{Api, Resource as _, ResourceExt as _};

use crate::cluster_cache::Versions;
use crate::observe::observe;
use crate::plan::{Keys, plan};
use crate::read::read;
use crate::report::{Input, LogLine, Next, Report, report};
use crate::snapshot::Snapshot;
use crate::steady_check::SteadyCheck;
use crate::{Error, Worker};
use operator_api::crd::ConsulCluster;
use operator_apply::apply;
use operator_kube::{OsIssuer, post_params};
use operator_plan::plan::Step;
use operator_runtime::{Key, requeue};

const KEYS: Keys<'static> = Keys {
    random: &OsRandom,
    issuer: &OsIssuer,
};

/// Carries out one step of a cluster. Returns the step and the delay before the next reconcile.
pub(super) async fn reconcile(
    worker: &Worker,
    key: &Key,
    versions: Versions,
) -> Result<(Step, Duration), Error> {
    let Worker {
        shared,
        cache,
        identity,
        ..
    } = worker;
    let mut refused = Vec::new();
    loop {
        let snapshot = &read(shared, key, cache.recall(key, &refused)).await?;
        let observation = &observe(snapshot)?;
        let (plan, intent) = plan(snapshot, observation, KEYS);
        let outcome = apply(plan, shared).await;

        let input = Input {
            snapshot,
            observation,
            intent: &intent,
            identity,
            now: (shared.clock)(),
        };
        let report = cache.with_memory(key, |memory| report(input, outcome, memory));

        match publish(worker, key, &versions, snapshot, report).await? {
            Next::Replan(step) => refused.push(*step),
            Next::Requeue { step, delay, .. } => return Ok((step, delay)),
            Next::Retry(error) => return Err(error),
        }
    }
}

/// Reconciles a cluster, unless it was steady and a quick check finds it unchanged.
pub(super) async fn reconcile_if_changed(
    worker: &Worker,
    key: &Key,
    version: Option<String>,
) -> Result<(Step, Duration), Error> {
    let versions = worker.cache.versions(key, version);
    if let Some(steady_check) = worker.cache.steady_check(key, &versions)
        && (worker.cache.take_renewal(key)
            || steady_check.is_unchanged(&worker.shared.agents).await)
    {
        return Ok((Step::Steady, requeue::after(&Step::Steady, 0)));
    }
    // Boxed, because most reconciles end above and need not hold the large future.
    Box::pin(reconcile(worker, key, versions)).await
}

/// Sends a report to the log, the metrics and the API server, and stores its results in the cache.
async fn publish(
    worker: &Worker,
    key: &Key,
    versions: &Versions,
    snapshot: &Snapshot,
    report: Report,
) -> Result<Next, Error> {
    let Worker { cache, metrics, .. } = worker;
    cache.store(key, versions, report.support, report.relabeled);
    for line in report.log {
        let (namespace, cluster) = key;
        match line {
            LogLine::Debug(text) => tracing::debug!(namespace, cluster, "{text}"),
            LogLine::Info(text) => tracing::info!(namespace, cluster, "{text}"),
            LogLine::Warning(text) => tracing::warn!(namespace, cluster, "{text}"),
        }
    }
    if let Some(status) = &report.status {
        metrics.cluster(key, snapshot.cluster.spec.servers, status);
    }
    worker
        .publish(&snapshot.cluster.object_ref(&()), &report.events)
        .await;

    let mut written_version = None;
    if let Some(cluster) = report.update {
        written_version = Box::pin(write_status(worker, key, cluster)).await?;
    }

    if let Next::Requeue { is_at_rest, .. } = &report.next {
        let secrets = Api::namespaced(worker.shared.client.clone(), &key.0);
        let check = is_at_rest.then(|| SteadyCheck::new(secrets, snapshot));
        cache.record_steady(key, versions.clone(), check);
        if written_version.is_some() && versions.version == snapshot.cluster.resource_version() {
            cache.record_renewal(key, written_version);
        }
    }
    Ok(report.next)
}

/// Replaces the status, unless the resource has changed since it was read. Returns the new resource version.
async fn write_status(
    worker: &Worker,
    key: &Key,
    cluster: ConsulCluster,
) -> Result<Option<String>, Error> {
    worker.shared.check_leadership()?;
    let api: Api<ConsulCluster> = Api::namespaced(worker.shared.client.clone(), &key.0);
    let stored = api.replace_status(&key.1, &post_params(), &cluster).await?;

    worker.metrics.status_writes.inc();
    Ok(stored.resource_version())
}
