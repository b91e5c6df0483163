//! Plans one reconcile of a resource.
//!
//! [`check`] says whether Consul has to be read at all, and [`plan`] chooses the step from what was read. After a
//! [`Step::Write`], the object is read again, and [`confirm`] plans the rest of the reconcile.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

use super::decide::{
    Decision, decide, handover, is_to_delete, owns, ready_cluster, unconfirmed_deletion,
};
use super::takeover;
use super::token::{self, SecretWrite};
use super::{Claim, Declared, Failure, ObjectKind, Request, SIGNING_KEYS, Verdict, remains};
use operator_api::crd::{ConsulCluster, ConsulObjectStatus, DeletionPolicy};

/// The observed state for a resource whose cluster serves requests.
#[derive(Default)]
pub struct Observed {
    /// The object in Consul. An auth method includes its binding rules.
    pub object: Option<Value>,
    /// The token of [`Declared::previous_id`].
    pub previous_token: Option<Value>,
    /// The Secret with the name that a token asks for.
    pub secret: Option<Secret>,
    /// The verdict for a policy or role that a binding rule names and Consul lacks.
    pub missing_target: Option<Verdict>,
    /// The claims of all resources of this kind in the namespace.
    pub claims: Arc<Vec<Claim>>,
    /// The tokens that [have an owner](super::has_owner), if the resource [needs](Declared::needs_tokens) them.
    pub tokens: Arc<Vec<Value>>,
}

/// The plan of one reconcile. The finalizer is updated first, and then the step is carried out.
pub struct Plan {
    /// Whether the resource needs the finalizer. None leaves the finalizer as it is.
    pub needs_finalizer: Option<bool>,
    /// The new status, apart from its conditions.
    pub status: ConsulObjectStatus,
    /// The requests.
    pub step: Step,
}

/// The requests of a [`Plan`].
pub enum Step {
    /// Change nothing, and report why.
    Report(Verdict),
    /// Store the status, so that an interrupted creation is recognised later. Then create or replace the object.
    Write {
        /// The requests to Consul, in order.
        requests: Vec<Request>,
        /// The manual changes that the requests undo.
        reverted: Vec<String>,
    },
    /// The object matches the spec. Write a token's Secret and annotation if needed, and report the verdict.
    Record {
        /// The change of the token's Secret.
        secret: Option<Box<SecretWrite>>,
        /// The new value of the annotation [`TOKEN_RECORD`](super::TOKEN_RECORD).
        token_record: Option<String>,
        /// When the token is due to be replaced.
        renewal: Option<Timestamp>,
        /// The verdict for the conditions.
        verdict: Verdict,
    },
    /// Send these deletions to Consul, and then remove the finalizer.
    Finalize(Vec<Request>),
}

/// The result of [`check`].
pub enum Checked<'a> {
    /// Read the object from this cluster before planning.
    Read(&'a ConsulCluster),
    /// The plan is complete, because Consul cannot or need not be queried.
    Planned(Box<Plan>),
}

impl Plan {
    /// A plan that changes neither finalizer nor status.
    fn new(declared: &Declared, step: Step) -> Self {
        Plan {
            needs_finalizer: None,
            status: declared.status.clone(),
            step,
        }
    }
}

/// Plans the reconcile without reading Consul, if possible. `is_crd_deleted` says that the operator is being removed.
pub fn check<'a>(
    declared: &Declared,
    cluster: Option<&'a ConsulCluster>,
    is_crd_deleted: bool,
) -> Checked<'a> {
    let obstacle = if declared.is_deleted {
        if !declared.has_finalizer || is_crd_deleted || !is_to_delete(declared, cluster) {
            return Checked::Planned(Box::new(Plan::new(declared, Step::Finalize(Vec::new()))));
        }
        unconfirmed_deletion(declared, cluster)
    } else {
        let problem = declared.content.problem.as_ref();
        problem.map(|problem| Verdict::stalled("InvalidSpec", problem))
    };
    let verdict = match (obstacle, ready_cluster(declared, cluster)) {
        (None, Ok(cluster)) => return Checked::Read(cluster),
        (Some(verdict), _) | (None, Err(verdict)) => verdict,
    };

    let mut plan = Plan::new(declared, Step::Report(verdict));
    if !remains(cluster) {
        // Remove the finalizer now: without the cluster there is nothing to clean up, and no operator may be running later.
        plan.needs_finalizer = Some(false);
        // Forget the index, so that a missing object in a new cluster of that name is not reported as deleted.
        plan.status.modify_index = None;
    }
    Checked::Planned(Box::new(plan))
}

/// Plans the reconcile from what was read. `unused_id` is a random UUID, which a new token gets as its accessor ID.
pub fn plan(
    declared: &Declared,
    cluster: &ConsulCluster,
    observed: &Observed,
    unused_id: &str,
    now: Timestamp,
) -> Plan {
    if declared.is_deleted {
        return Plan::new(declared, deletion(declared, observed));
    }
    if let Some(verdict) = token::foreign_secret(declared, observed.secret.as_ref()) {
        return Plan::new(declared, Step::Report(verdict));
    }

    let mut declared = declared.clone();
    let mut found = token::recover(&mut declared, observed.object.as_ref());
    if found.is_none() {
        found = takeover::inherit_token(&mut declared, cluster, &observed.tokens);
    }
    let mut previous_token = observed.previous_token.as_ref();
    let mut status = declared.status.clone();
    if found.is_some_and(|token| token::is_due(&declared, token, now)) {
        // The old token is not deleted: applications need time to read the new one.
        previous_token = found.take();
        status.previous_id = status.consul_id.take();
        status.applied_generation = None;
    }

    let is_inherited = found
        .is_some_and(|found| takeover::is_inherited(&declared, cluster, found, &observed.tokens));
    let reverted = match decide(&declared, found, is_inherited, &observed.claims) {
        Decision::Keep => return record(&declared, cluster, observed, status),
        Decision::Report(verdict) => return Plan::new(&declared, Step::Report(verdict)),
        Decision::Yield(verdict) => return give_up_object(status, verdict),
        Decision::Write { reverted } => reverted,
    };

    // Record a creation in the status first. This record holds a token's accessor ID, and says that an ACL object may have to be
    // deleted with its resource.
    let is_announced = status.applied_generation == Some(0);
    if found.is_none() && !is_announced && declared.kind != ObjectKind::ConfigEntry {
        status.applied_generation = Some(0);
        if declared.kind == ObjectKind::Token {
            status.consul_id = Some(unused_id.to_owned());
        }
    }

    let mut requests = vec![declared.write_request(found, status.consul_id.as_deref())];
    requests.extend(declared.rule_requests(found));
    // Update the previous token to the new spec too, because pods may use it until it expires.
    if previous_token.is_some() && !declared.is_applied() {
        requests.push(declared.write_request(previous_token, status.previous_id.as_deref()));
    }

    // Kubernetes rotates its signing keys automatically, so that is not reported as a manual change.
    let is_rotation = reverted == [SIGNING_KEYS];
    let reverted = if is_rotation { Vec::new() } else { reverted };
    Plan {
        needs_finalizer: Some(deletes_object(&declared)),
        status,
        step: Step::Write { requests, reverted },
    }
}

/// Plans the end of a reconcile that has written the object and read it again. `status` is that of its first plan.
pub fn confirm(
    declared: &Declared,
    cluster: &ConsulCluster,
    observed: &Observed,
    mut status: ConsulObjectStatus,
    now: Timestamp,
) -> Plan {
    if observed.object.is_some() {
        status.last_sync_time = Some(Time(now));
    }
    record(declared, cluster, observed, status)
}

/// Records in the status that the object in Consul matches this spec.
fn record(
    declared: &Declared,
    cluster: &ConsulCluster,
    observed: &Observed,
    mut status: ConsulObjectStatus,
) -> Plan {
    let Some(object) = &observed.object else {
        return Plan {
            needs_finalizer: None,
            status,
            step: Step::Report(Failure::ChangedMeanwhile.verdict(declared)),
        };
    };

    status.applied_generation = Some(declared.generation);
    status.consul_id = declared.id_of(object).map(str::to_owned);
    status.modify_index = object.get("ModifyIndex").and_then(Value::as_i64);

    // Consul accepts a binding rule for a missing policy or role, and then refuses the login.
    let verdict = observed.missing_target.clone();
    let token = (declared.kind == ObjectKind::Token).then_some(object);
    let secret = token.and_then(|token| {
        let common = &cluster.spec.common_metadata;
        token::secret_write(declared, token, observed.secret.as_ref(), common)
    });
    let step = Step::Record {
        secret: secret.map(Box::new),
        token_record: token
            .map(|token| token::token_record(declared, token))
            .filter(|record| *record != declared.token_record),
        renewal: token.and_then(token::renewal_time),
        verdict: verdict.unwrap_or_else(|| Verdict::synced(declared)),
    };
    Plan {
        needs_finalizer: Some(deletes_object(declared)),
        status,
        step,
    }
}

/// Forgets an object that has another owner, so that it is not deleted with this resource.
fn give_up_object(mut status: ConsulObjectStatus, verdict: Verdict) -> Plan {
    status.applied_generation = None;
    status.consul_id = None;
    status.modify_index = None;
    Plan {
        needs_finalizer: Some(false),
        status,
        step: Step::Report(verdict),
    }
}

/// Deletes the object, and the previous token, which may still be valid.
fn deletion(declared: &Declared, observed: &Observed) -> Step {
    let found = observed.object.iter().chain(&observed.previous_token);
    let requests: Vec<_> = found
        .filter(|object| owns(declared, object, &observed.claims))
        .map(|object| declared.delete_request(object))
        .collect();

    match handover(declared, &observed.claims) {
        Some(verdict) if !requests.is_empty() => Step::Report(verdict),
        _ => Step::Finalize(requests),
    }
}

fn deletes_object(declared: &Declared) -> bool {
    declared.content.deletion_policy == DeletionPolicy::Delete
}
