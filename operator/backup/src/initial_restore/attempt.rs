//! Decides on the next action for a cluster that owes its restore. Each attempt is one ConsulRestore.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;

use super::status::FAILED;
use super::{Debt, name, name_prefix, recorded, short_uid};
use crate::job::{self, JobOwner};
use operator_api::crd::{
    ConsulCluster, ConsulRestore, ConsulRestoreSpec, JobPhase, RestoreSource, Restored, condition,
};
use operator_api::k8s::annotation;

/// Annotation of a ConsulCluster that accepts its data without the restore. Its value is the start of the resource's UID, so a
/// copy in git or in a backup has no effect.
const SKIP: &str = "consulcluster.dev/skip-restore";

/// Delay before a failed ConsulRestore is replaced. The logs of its Job can be read meanwhile.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Time after which an object of an earlier attempt is not expected to go away by itself.
const LEFTOVER_AGE_MAX: Duration = Duration::from_mins(5);

/// What exists of the attempts to restore a cluster.
#[derive(Debug, Clone, Default)]
pub struct Attempts {
    /// The cluster's ConsulRestore.
    pub current: Option<ConsulRestore>,
    /// Kind and metadata of the unfinished Jobs and pods of all restores in the namespace. Only needed without `current`.
    pub unfinished: Vec<(&'static str, ObjectMeta)>,
}

/// Input of the decision.
pub struct Input<'a> {
    /// The cluster.
    pub cluster: &'a ConsulCluster,
    /// Its debt.
    pub debt: &'a Debt,
    /// Its attempts, or why they are unknown.
    pub attempts: Result<&'a Attempts, String>,
    /// Whether its bootstrap is complete.
    pub is_bootstrapped: bool,
    /// Whether its volumes already had the data of a cluster, although their claims were new.
    pub has_reused_volumes: bool,
    /// Whether the leader knows the tokens of the agents, or ACLs are disabled. Must be newer than `attempts`.
    pub has_tokens: bool,
    /// Current time.
    pub now: Timestamp,
}

/// A write towards the restore.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// No write.
    Nothing,
    /// Create this ConsulRestore.
    Create(Box<ConsulRestore>),
    /// Delete this ConsulRestore.
    Delete(Box<ObjectMeta>),
    /// Write this result into the marks.
    Settle(String),
}

/// The next action, and the progress for the status.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// The next action.
    pub action: Action,
    /// Progress for the status.
    pub restored: Restored,
    /// The reason of the condition `Stalled`, if the restore needs an administrator.
    pub stall: Option<&'static str>,
}

/// Decides on the next action. `None` if there is neither an action nor news for the status.
pub fn decide(input: &Input<'_>) -> Option<Decision> {
    let mut decision = match input.debt {
        Debt::None => return None,
        Debt::Undecided { .. } => pending("waiting for the bootstrap"),
        Debt::Owed => match &input.attempts {
            Ok(attempts) => next(input, attempts),
            Err(error) => pending(error),
        },
        Debt::Settling(result) => settle(result),
        Debt::Settled(result) => progress(JobPhase::Completed, result),
        Debt::Waived(why) => progress(JobPhase::Completed, why),
    };

    let earlier = recorded(input.cluster).and_then(|restored| restored.by.clone());
    decision.restored.by = decision.restored.by.or(earlier);
    Some(decision)
}

fn next(input: &Input<'_>, attempts: &Attempts) -> Decision {
    let cluster = input.cluster;
    let is_skipped = annotation(&cluster.metadata, SKIP) == Some(short_uid(cluster));
    let source = if is_skipped || input.has_reused_volumes {
        None
    } else {
        cluster.spec.restore_from.as_ref()
    };

    if let Some(current) = &attempts.current {
        let mut decision = follow(input, current, source);
        decision.restored.by = Some(name(cluster));
        return decision;
    }

    // The Job of a deleted ConsulRestore could still overwrite whatever comes next.
    let mut unfinished = attempts.unfinished.iter();
    if let Some((kind, leftover)) = unfinished.find(|(_, object)| is_own(cluster, object)) {
        return await_removal(input, kind, leftover);
    }

    match source {
        // The data may be that of applications, of a cluster that owed its restore too, or of a first server that restarted before
        // its cluster ID was recorded. Only a person knows which.
        None if !is_skipped && input.has_reused_volumes => Decision {
            stall: Some(FAILED),
            ..pending(&format!(
                "a server already had the data of a cluster when it started, which may be newer than the snapshot: keep that data or replace it with a ConsulRestore, and then open the cluster with: {}",
                skip_command(cluster)
            ))
        },
        None if !is_skipped => Decision {
            stall: Some("RestoreSourceMissing"),
            ..pending(&format!(
                "the cluster was created to be restored from a snapshot, but spec.restoreFrom is not set: set it, or {}",
                skip_advice(cluster)
            ))
        },
        _ if !input.is_bootstrapped => pending("waiting for the bootstrap"),
        None => settle_with_tokens(input, &format!("skipped: confirmed with {SKIP}")),
        Some(source) => Decision {
            action: Action::Create(Box::new(restore(cluster, source))),
            ..pending("created the ConsulRestore")
        },
    }
}

/// Decides while a ConsulRestore exists. `source` is what the cluster should be restored from now.
fn follow(input: &Input<'_>, current: &ConsulRestore, source: Option<&RestoreSource>) -> Decision {
    if current.metadata.deletion_timestamp.is_some() {
        return await_removal(input, "ConsulRestore", &current.metadata);
    }

    let status = current.status.clone().unwrap_or_default();
    let message = status.message.as_deref();
    let message = message.unwrap_or("created the ConsulRestore");
    let is_wanted = source == Some(&current.spec.source);
    let delete = || Action::Delete(Box::new(current.metadata.clone()));

    match status.phase {
        JobPhase::Completed if is_wanted || source.is_none() => settle_with_tokens(input, message),
        _ if !is_wanted => Decision {
            action: delete(),
            ..pending("stopping the previous attempt")
        },
        JobPhase::Failed => {
            let text =
                format!("the last attempt failed, and is repeated after a minute: {message}");
            let mut decision = failing(input.cluster, JobPhase::Pending, &text);
            // An interrupted attempt needs nobody, unless the next ones fail too.
            if !is_overdue(input) {
                decision.stall = None;
            }
            if is_older(status.completion_time.as_ref(), RETRY_DELAY, input.now) {
                decision.action = delete();
            }
            decision
        }
        phase if condition::is_true(&status.conditions, condition::STALLED) => {
            failing(input.cluster, phase, message)
        }
        phase => progress(phase, message),
    }
}

/// Whether the restore has been owed for longer than the progress deadline.
fn is_overdue(input: &Input<'_>) -> bool {
    let status = input.cluster.status.as_ref();
    let owed = status.and_then(|status| status.condition(condition::RESTORE_OWED));
    let since = owed.map(|owed| &owed.last_transition_time);
    let deadline = input.cluster.spec.update_policy.progress_deadline();
    is_older(since, deadline, input.now)
}

/// Whether a Job or a pod belongs to an attempt for a cluster with this name. That includes those of an earlier resource.
fn is_own(cluster: &ConsulCluster, object: &ObjectMeta) -> bool {
    let job = job::name(&JobOwner {
        kind: "ConsulRestore",
        name: &name_prefix(cluster),
        uid: "",
        schedule: None,
    });
    // The Job's name starts with that of its ConsulRestore, which may be truncated.
    let prefix = job.trim_end_matches("-restore-");
    object.name.iter().any(|name| name.starts_with(prefix))
}

fn await_removal(input: &Input<'_>, kind: &str, object: &ObjectMeta) -> Decision {
    let name = object.name.as_deref().unwrap_or_default();
    let deleted = object.deletion_timestamp.as_ref();
    let since = deleted.or(object.creation_timestamp.as_ref());
    let text = format!("waiting until {kind} \"{name}\" of an earlier attempt is gone");

    if is_older(since, LEFTOVER_AGE_MAX, input.now) {
        return Decision {
            stall: Some(FAILED),
            ..pending(&format!(
                "{text}: make sure that it has stopped, and delete it"
            ))
        };
    }
    pending(&text)
}

/// Ends the debt once the agents' tokens exist again. The snapshot has replaced them.
fn settle_with_tokens(input: &Input<'_>, result: &str) -> Decision {
    if input.has_tokens {
        return settle(result);
    }
    let text = format!("{result}; waiting for the operator to create its tokens");
    progress(JobPhase::Running, &text)
}

fn settle(result: &str) -> Decision {
    Decision {
        action: Action::Settle(result.to_owned()),
        ..progress(JobPhase::Running, result)
    }
}

fn restore(cluster: &ConsulCluster, source: &RestoreSource) -> ConsulRestore {
    let own = cluster.metadata.name.as_deref().unwrap_or_default();
    ConsulRestore {
        metadata: cluster.child_metadata(&name(cluster)),
        spec: ConsulRestoreSpec::new(own, source.clone()),
        status: None,
    }
}

fn is_older(time: Option<&Time>, age: Duration, now: Timestamp) -> bool {
    let passed = time.and_then(|time| Duration::try_from(now.duration_since(time.0)).ok());
    passed.is_some_and(|passed| passed >= age)
}

fn skip_advice(cluster: &ConsulCluster) -> String {
    let command = skip_command(cluster);
    format!("accept a cluster without the snapshot's data with: {command}")
}

fn skip_command(cluster: &ConsulCluster) -> String {
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    format!(
        "kubectl --namespace {namespace} annotate --overwrite consulcluster {name} {SKIP}={}",
        short_uid(cluster)
    )
}

fn failing(cluster: &ConsulCluster, phase: JobPhase, cause: &str) -> Decision {
    let advice = skip_advice(cluster);
    let text = format!("{cause}; fix the cause, correct spec.restoreFrom, or {advice}");
    Decision {
        stall: Some(FAILED),
        ..progress(phase, &text)
    }
}

fn pending(message: &str) -> Decision {
    progress(JobPhase::Pending, message)
}

fn progress(phase: JobPhase, message: &str) -> Decision {
    Decision {
        action: Action::Nothing,
        restored: Restored {
            phase,
            by: None,
            message: Some(message.to_owned()),
        },
        stall: None,
    }
}
