//! One reconcile of a cluster: observe, plan, apply, and report in the status and in Events.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Resource as _, ResourceExt as _};

use super::Worker;
use super::cluster_cache::{Repeat, Versions};
use operator_api::crd::ConsulClusterStatus;
use operator_kube::{Error, Kube, Observation, SecurityOutcome, events, observe, read};
use operator_plan::observe::Observed;
use operator_plan::plan::{
    Outcome, Plan, Report, STEPS_PER_OBSERVATION_MAX, Stall, Step, Waiting, after_refusal,
};
use operator_plan::problem::{Problem, ProblemKind};
use operator_plan::status::{add_deadline, summarize};
use operator_runtime::{Key, requeue};

/// Age at which a full reconcile rewrites an unchanged status. A steady cluster is fully reconciled every ten minutes.
const STATUS_AGE_MAX: Duration = Duration::from_secs(180);

/// The last step of a reconcile.
struct Attempt {
    /// The observation from which the step was planned.
    observed: Observed,
    step: Step,
    applied: Result<SecurityOutcome, Error>,
}

/// The result of [`report`].
struct Reported {
    /// The step that the status shows.
    shown: Step,
    /// Whether the status was up to date apart from its timestamp, and neither a restore nor deletion protection is pending.
    is_settled: bool,
}

/// Reconciles a cluster, with a quick check if it was steady before.
pub(super) async fn reconcile_if_changed(
    key: &Key,
    version: Option<String>,
    worker: &Worker,
) -> Result<(Step, Duration), Error> {
    let versions = worker.cache.versions(key, version);
    if let Some(steady_check) = worker.cache.steady_check(key, &versions)
        && (worker.cache.take_renewal(key)
            || steady_check.is_unchanged(&worker.shared.agents).await)
    {
        return Ok((Step::Steady, requeue::after(&Step::Steady, 0)));
    }
    reconcile_cluster(key, versions, worker).await
}

/// Observes a cluster, plans, carries out one step and updates the status.
///
/// The future is boxed, like the other stages of a reconcile. Inlined into its caller, it would use most of a thread's stack in a
/// debug build.
pub(super) fn reconcile_cluster<'a>(
    key: &'a Key,
    versions: Versions,
    worker: &'a Worker,
) -> BoxFuture<'a, Result<(Step, Duration), Error>> {
    async move {
        let since_last = worker.cache.since_last_step(key);
        let snapshot = read(&worker.shared, &key.0, &key.1).await?;
        let Observation { desired, mut observed, facts } = observe(&snapshot)?;
        let mut driver = Kube::new(Arc::clone(&worker.shared), &snapshot, desired, facts);

        let before = driver.stored_status().cloned();
        let reference = driver.cluster().object_ref(&());
        for event in events::evidence(driver.desired(), &observed) {
            worker.publish_once(key, &reference, event).await;
        }

        let writer = before.as_ref().and_then(|status| status.operator.as_deref());
        if worker.cache.is_new_writer(key, writer)
            && let Some(other) = writer.filter(|writer| *writer != worker.identity)
        {
            let event = events::second_operator(other, &worker.identity);
            tracing::warn!(namespace = key.0, cluster = key.1, "{}", event.note);
            worker.publish_once(key, &reference, event).await;
        }

        let mut steps = 0;
        let attempt = loop {
            let Plan { rollouts, step } = driver.plan(&observed);
            driver.set_rollouts(rollouts);
            tracing::debug!(namespace = key.0, cluster = key.1, %step, "planned");
            steps += 1;
            if let (Some(pause), 1, false) = (since_last, steps, matches!(step, Step::Wait(_))) {
                worker.metrics.waited.inc_by(pause.as_secs_f64());
            }
            let applied = announce(&mut driver, &observed, &step, worker, key).await;
            let next = if steps < STEPS_PER_OBSERVATION_MAX {
                (applied.as_ref().err())
                    .and_then(|error| error.for_planner(worker.cache.failures(key)))
                    .and_then(|refusal| after_refusal(&observed, &step, &refusal))
            } else {
                None
            };
            if let Err(Error::Impossible(problem)) = &applied {
                match (&step, &next) {
                    // Only log the problem. The planner has a fallback step, which either applies the spec or reports why it
                    // cannot be applied.
                    (Step::Resize { .. } | Step::CheckImage { .. } | Step::CheckConfig { .. } | Step::CheckRollback { .. }, Some(_)) => {
                        tracing::info!(namespace = key.0, cluster = key.1, %problem, "cannot {step}");
                    }
                    _ => driver.add_problems([(**problem).clone()]),
                }
            }
            match next {
                Some(next) => observed = next,
                None => break Attempt { observed, step, applied },
            }
        };

        // Relabel even after a failed step, because admission may have refused the step for a missing label.
        let relabeled = relabel(&mut driver, worker, key).boxed().await;

        let planned_version = driver.cluster().resource_version();
        let Reported { shown, is_settled } = report(&mut driver, before, &attempt, worker, key).await?;
        let step = attempt.step;
        let security_delay = attempt.applied?.requeue_after;
        relabeled?;

        let has_problems = !driver.problems().is_empty();
        // Keep polling while a rollout is unfinished. A node agent is skipped once its node has been unresponsive for long
        // enough, and no watch event marks that moment.
        let is_finished = driver.unfinished().is_none();
        let rests = is_settled && is_finished && !has_problems && security_delay.is_none();
        let steady_check = (step == Step::Steady && rests).then(|| driver.steady_check().clone());
        let version = driver.cluster().resource_version();
        let is_own_write = versions.version == planned_version && version != planned_version;
        worker
            .cache
            .record_steady(key, versions, steady_check);
        if is_own_write {
            worker.cache.record_renewal(key, version);
        }

        let same = worker.cache.planned(key, &step);
        // The requeue delay depends on the planned step, unless the status shows a stall. So a steady cluster whose status shows
        // a wait keeps the steady interval, which is enough because watches report the node agents' progress.
        let paced = if matches!(shown, Step::Stalled(_)) { &shown } else { &step };
        let mut pause = security_delay.unwrap_or_else(|| requeue::after(paced, same));
        if driver.rollouts().is_updating() {
            pause = requeue::in_trial(pause);
        }
        if has_problems {
            pause = requeue::with_problems(pause);
        }
        Ok((step, pause))
    }
    .boxed()
}

/// Applies a changed `spec.commonMetadata` to existing objects.
async fn relabel(driver: &mut Kube, worker: &Worker, key: &Key) -> Result<(), Error> {
    if driver.may_change() {
        let state = driver.relabel(worker.cache.relabeled(key)).await?;
        worker.cache.record_relabeled(key, state);
    }
    Ok(())
}

/// Updates status, metrics and Events.
fn report<'a>(
    driver: &'a mut Kube,
    before: Option<ConsulClusterStatus>,
    Attempt {
        observed,
        step,
        applied,
    }: &'a Attempt,
    worker: &'a Worker,
    key: &'a Key,
) -> BoxFuture<'a, Result<Reported, Error>> {
    async move {
        let reference = driver.cluster().object_ref(&());
        for event in [driver.rebuild_event(), events::exposure(driver.cluster())]
            .into_iter()
            .flatten()
        {
            worker.publish_once(key, &reference, event).await;
        }
        let warnings = driver.pod_warnings(driver.now()).into_iter();
        for event in warnings.chain(events::repairs(observed)) {
            if worker.cache.is_new_event(key, Repeat::Never, &event) {
                worker.publish(&reference, &event).await;
            }
        }

        // Create the ConsulRestore before the outcome is recorded. If the API server refuses it, it then gets the same deadline
        // as other refused objects.
        let restore = driver.apply_initial_restore(observed, step).boxed().await?;

        let is_steady = *step == Step::Steady;
        let unfinished = if is_steady { driver.unfinished() } else { None };
        let step = &unfinished.map_or_else(|| step.clone(), Step::Wait);
        let outcome = match applied {
            Ok(_) if is_steady => steady_outcome(driver.problems()),
            Ok(_) => Outcome::Applied,
            Err(error) => error.outcome(step, worker.cache.failures(key)),
        };
        let Report {
            step: shown,
            deadline,
        } = worker
            .cache
            .with_progress(key, driver.cluster(), |progress| {
                progress.record(step, outcome, observed, driver.now())
            });

        // Do not report the cluster as Ready while objects for this spec may be missing.
        if shown == Step::Steady && applied.is_err() && !driver.has_tried_all_objects() {
            return Ok(Reported {
                shown,
                is_settled: false,
            });
        }

        // The planned step was already announced, so publish an Event only if the status shows a different step.
        if shown != *step
            && let Some(event) = events::step(&shown, observed)
        {
            worker.publish_once(key, &reference, event).await;
        }

        let mut status = driver.status(observed, &shown, driver.now());
        if let Some(deadline) = deadline {
            add_deadline(&mut status, deadline);
        }
        let restoring = driver.add_restore_status(&mut status, restore);
        driver.add_problem_status(&mut status);
        let is_protected = driver
            .add_protection_status(&mut status, &shown)
            .boxed()
            .await;
        if let Ok(security) = applied {
            driver.add_security_status(&mut status, security.message.clone());
        } else if matches!(shown, Step::Stalled(_) | Step::Wait(Waiting::Blocked(_)))
            && let Some(waiting) = driver.upkeep(observed).waiting_rotations(&[])
        {
            driver.add_security_status(&mut status, Some(waiting));
        }

        worker
            .metrics
            .cluster(key, driver.cluster().spec.servers, &status);

        let with_pruned = |stored| worker.cache.with_pruned(key, stored);
        let before = before.map(with_pruned);
        let stored = driver.stored_status().cloned().map(with_pruned);
        let mut news = events::status_changes(before.as_ref(), &status);
        news.extend(events::problems(before.as_ref(), driver.problems()));
        for event in news {
            worker.publish(&reference, &event).await;
        }

        // Publish the Events before summarizing. A summary refers to the conditions, and an Event must not, because it outlives
        // them.
        summarize(&mut status, &shown);
        let now = driver.now();
        let is_old = match &status.observed_time {
            Some(at) => now.duration_since(at.0).unsigned_abs() > STATUS_AGE_MAX,
            // An older CRD drops `observedTime`. In that case, rewrite the status only if another operator wrote it last.
            None => status.operator.as_ref() != Some(&worker.identity),
        };
        let changed = is_changed(stored.as_ref(), &status);
        if changed || is_old {
            status.observed_time = Some(Time(now));
            status.operator = Some(worker.identity.clone());
            driver.write_status(status.clone()).await?;
            worker
                .cache
                .status_written(key, status, driver.stored_status());
            worker.metrics.status_writes.inc();
        }
        let is_settled = !changed && !restoring && is_protected;
        Ok(Reported { shown, is_settled })
    }
    .boxed()
}

/// The outcome of a steady step. A refused object does not fail the step, but keeps the cluster from becoming ready.
fn steady_outcome(problems: &[Problem]) -> Outcome {
    let refused = || {
        problems
            .iter()
            .filter(|problem| problem.kind == ProblemKind::Refused)
    };
    if let Some(problem) = refused().find(|problem| problem.is_permanent) {
        return Outcome::Failed(Stall::refused(&Step::Steady, problem.to_string()));
    }

    refused().next().map_or(Outcome::Applied, |problem| {
        Outcome::Failed(Stall::request_failed(&Step::Steady, problem.to_string()))
    })
}

/// Publishes the Event of a step and carries it out.
fn announce<'a>(
    driver: &'a mut Kube,
    observed: &'a Observed,
    step: &'a Step,
    worker: &'a Worker,
    key: &'a Key,
) -> BoxFuture<'a, Result<SecurityOutcome, Error>> {
    async move {
        let reference = driver.cluster().object_ref(&());
        let event = events::step(step, observed);
        // These steps may be refused and retried many times, so their Event is published only after they succeed.
        let is_late = matches!(
            step,
            Step::StartClients(_) | Step::StopClient { .. } | Step::Resize { .. }
        );
        if !is_late && let Some(event) = &event {
            worker.publish_once(key, &reference, event.clone()).await;
        }
        let applied = carry_out(driver, observed, step, worker, key).await;
        if is_late
            && applied.is_ok()
            && let Some(event) = event
        {
            worker.publish_once(key, &reference, event).await;
        }
        applied
    }
    .boxed()
}

fn carry_out<'a>(
    driver: &'a mut Kube,
    observed: &'a Observed,
    step: &'a Step,
    worker: &'a Worker,
    key: &'a Key,
) -> BoxFuture<'a, Result<SecurityOutcome, Error>> {
    async move {
        if driver.may_change() {
            driver.store_rebuilt_secrets().await?;
            Box::pin(driver.apply_revisions(observed)).await?;
            let support_state = driver.support_state(observed, step);
            let bootstrapped = support_state.bootstrapped;
            let problems = match worker.cache.support_problems(key, &support_state) {
                Some(known) => known,
                None => {
                    let found = driver.apply_support_objects(&support_state).await?;
                    let cache = &worker.cache;
                    cache.support_objects_applied(key, support_state, found.clone());
                    found
                }
            };
            let found = driver
                .apply_workloads(observed, bootstrapped, &problems)
                .await?;
            driver.add_problems(problems.into_iter().chain(found));
            // Includes the problems that earlier steps of this reconcile found.
            let mut known = driver.problems().iter();
            if let Some(problem) = known.find(|problem| problem.blocks.holds(step)) {
                return Err(Error::Impossible(Box::new(problem.clone())));
            }
        }

        driver.apply(step).await?;
        if !matches!(
            step,
            Step::Wait(_) | Step::Steady | Step::Hibernated { .. } | Step::Stalled(_)
        ) {
            let why = operator_plan::plan::explain(step);
            tracing::info!(namespace = key.0, cluster = key.1, why, "{step}");
        }
        driver.apply_upkeep(observed, step).await
    }
    .boxed()
}

/// Whether the status should be written. Changes of log indexes are ignored, or a busy cluster would cause constant writes.
fn is_changed(before: Option<&ConsulClusterStatus>, after: &ConsulClusterStatus) -> bool {
    let without_indexes = |status: &ConsulClusterStatus| {
        let mut status = status.clone();
        status.last_log_index = None;
        for member in &mut status.members {
            member.last_log_index = None;
        }
        status
    };
    before.map(without_indexes) != Some(without_indexes(after))
}
