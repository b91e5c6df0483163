//! One reconcile of a resource: read, plan, apply.

use std::time::Duration;

use agent_env::{OsRandom, Random as _};
use k8s_openapi::jiff::Timestamp;
use kube::api::DynamicObject;

use super::Worker;
use super::apply::Writer;
use super::consul::Consul;
use operator_consul_objects::{
    Checked, Declared, Failure, ObjectKind, OutageReaction, Step, Verdict, check, confirm, plan,
    react_to_outage, requeue_delay,
};
use operator_kube::Error;
use operator_runtime::removal;

/// Shortest delay before the renewal of a token.
const RENEWAL_DELAY_MIN: Duration = Duration::from_secs(5);

/// Why a reconcile ends before its plan is applied.
pub(super) enum Interruption {
    /// Consul responded, but did not do what was asked.
    Consul(Failure),
    /// Any other request failed.
    Request(Error),
}

impl<E: Into<Error>> From<E> for Interruption {
    fn from(error: E) -> Self {
        Interruption::Request(error.into())
    }
}

/// Reconciles a resource once. Returns the delay before the next reconcile.
pub(super) async fn reconcile(
    worker: &Worker,
    resource: DynamicObject,
    declared: &Declared,
) -> Result<Option<Duration>, Error> {
    let now = (worker.now)();
    if let Some(left) = removal::time_to_settle(&resource.metadata, now) {
        return Ok(Some(left));
    }

    let mut writer = Writer::new(worker, resource, declared, now);
    let renewal = match converge(worker, declared, &mut writer, now).await {
        Ok(Step::Finalize(_)) => return Ok(None),
        Ok(Step::Record { renewal, .. }) => renewal,
        Ok(Step::Report(_) | Step::Write { .. }) => None,
        Err(interruption) => {
            if let Some(verdict) = verdict_after(worker, declared, interruption)? {
                writer.report(&verdict).await?;
            }
            None
        }
    };

    let delay = requeue_delay(&writer.stored_status().conditions, now);
    let until_renewal = renewal.map_or(Duration::MAX, |at| {
        Duration::try_from(at.duration_since(now)).unwrap_or_default()
    });
    Ok(Some(delay.min(until_renewal.max(RENEWAL_DELAY_MIN))))
}

/// Reads, plans and applies, and returns the last step. An object that was written is read again, because Consul fills in
/// IDs and indexes.
async fn converge(
    worker: &Worker,
    declared: &Declared,
    writer: &mut Writer<'_>,
    now: Timestamp,
) -> Result<Step, Interruption> {
    let cluster = worker.read_cluster(declared, now).await?;
    let is_crd_deleted = worker.is_crd_deleted(declared).await?;
    let cluster = match check(declared, (*cluster).as_ref(), is_crd_deleted) {
        Checked::Read(cluster) => cluster,
        Checked::Planned(plan) => {
            writer.apply(&plan, None).await?;
            return Ok(plan.step);
        }
    };

    let mut declared = declared.clone();
    if declared.kind == ObjectKind::AuthMethod && !declared.is_deleted {
        declared.trust(&worker.issuer().await?);
    }
    let consul = Consul::connect(worker, &declared, cluster).await?;
    let mut observed = worker.read(&declared, cluster, &consul, now).await?;

    let unused_id = OsRandom.uuid().to_string();
    let mut plan = plan(&declared, cluster, &observed, &unused_id, now);
    writer.apply(&plan, Some(&consul)).await?;

    if matches!(plan.step, Step::Write { .. }) {
        observed.object = consul.find(plan.status.consul_id.as_deref()).await?;
        plan = confirm(&declared, cluster, &observed, plan.status, now);
        writer.apply(&plan, Some(&consul)).await?;
    }
    Ok(plan.step)
}

/// The verdict to report after an interrupted reconcile. `None` leaves the status unchanged.
///
/// # Errors
/// The reconcile has to be retried soon.
fn verdict_after(
    worker: &Worker,
    declared: &Declared,
    interruption: Interruption,
) -> Result<Option<Verdict>, Error> {
    let failure = match interruption {
        Interruption::Consul(failure) => failure,
        Interruption::Request(Error::Incomplete(message)) => Failure::Misconfigured(message),
        Interruption::Request(error @ Error::Agent(_)) => {
            // Drop the cached connection. The next attempt may succeed with another server, or with fresh credentials.
            let cluster = &declared.content.cluster;
            worker.connections.forget(&declared.namespace, cluster);
            return match react_to_outage(declared, &error.to_string()) {
                OutageReaction::Report(verdict) => Ok(Some(verdict)),
                OutageReaction::Wait => Ok(None),
                OutageReaction::Retry => Err(error),
            };
        }
        Interruption::Request(error) => match error.refusal() {
            Some(refusal) => Failure::RefusedByKubernetes(refusal.to_owned()),
            None => return Err(error),
        },
    };
    Ok(Some(failure.verdict(declared)))
}
