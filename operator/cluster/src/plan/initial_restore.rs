//! The writes for `spec.restoreFrom`: the marks of the data, and the ConsulRestore.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use super::{Context, Purpose, Task};
use crate::names;
use crate::objects::Kind;
use crate::snapshot::TokenState;
use operator_api::crd::{Stage, condition};
use operator_api::k8s::annotation;
use operator_apply::Write;
use operator_backup::initial_restore::{
    self, Action, Attempts, Debt, Decision, Input, MARK, OWED, REUSED,
};
use operator_plan::observe::BootstrapState;
use operator_plan::security;

/// The Raft term in which a server with `-bootstrap` forms its cluster.
const FIRST_TERM: u64 = 1;

/// The next action, and the progress of the restore. `None` if no restore is pending.
pub(super) fn decide(context: &Context<'_>) -> Option<Decision> {
    let Context {
        snapshot,
        cluster,
        desired,
        observed,
        step,
        ..
    } = context;
    // An unsupported release may have begun a restore without recording the debt, which must not count as waived.
    if context.facts.debt == Debt::None || observed.unsupported_object.is_some() {
        return None;
    }

    let status = operator_plan::status::status(cluster, desired, observed, step, snapshot.now);
    let answers = snapshot.details.security.as_ref();
    let knows_tokens = answers.is_some_and(|answers| answers.tokens == [TokenState::Known; 2]);
    initial_restore::decide(&Input {
        cluster,
        debt: &context.facts.debt,
        attempts: attempts(context),
        is_bootstrapped: condition::is_true(&status.conditions, condition::BOOTSTRAPPED),
        has_reused_volumes: has_reused_volumes(context),
        has_tokens: knows_tokens || security::stages(cluster).acl == Stage::Disabled,
        now: snapshot.now,
    })
}

/// Records the debt or its end on every object that holds data.
pub(super) fn mark(context: &Context<'_>, decision: Option<&Decision>) -> Vec<Task> {
    let value = match decision.map(|decision| &decision.action) {
        _ if context.observed.foreign_volumes.is_some() => return Vec::new(),
        Some(Action::Settle(result)) => result,
        _ if context.facts.debt == Debt::Owed => OWED,
        _ => return Vec::new(),
    };

    let mut notes = BTreeMap::from([(MARK, value)]);
    if has_reused_volumes(context) {
        notes.insert(REUSED, "true");
    }
    let has_notes = |holder: &ObjectMeta| {
        let mut wanted = notes.iter();
        wanted.all(|(key, note)| annotation(holder, key) == Some(note))
    };
    let patch = json!({"metadata": {"annotations": notes}});
    let (kind, holders) = context.objects.data_holders(context.cluster);
    holders
        .into_iter()
        .filter(|holder| !has_notes(holder))
        .map(|holder| Task::new(Purpose::Object, [Write::patch(kind, holder, patch.clone())]))
        .collect()
}

/// The task that creates or deletes the ConsulRestore.
pub(super) fn task(context: &Context<'_>, decision: Option<&Decision>) -> Option<Task> {
    let write = match &decision?.action {
        _ if !context.decision.may_change => return None,
        Action::Nothing | Action::Settle(_) => return None,
        Action::Create(restore) => Write::Create(context.manifest(&**restore)),
        Action::Delete(restore) => Write::delete(Kind::ConsulRestore, restore),
    };
    Some(Task::new(Purpose::Restore, [write]))
}

/// The attempts that were read, or why they cannot be used.
fn attempts<'a>(context: &Context<'a>) -> Result<&'a Attempts, String> {
    let read = context.snapshot.details.restore.as_ref();
    let attempts = read.ok_or("the ConsulRestore was not read")?.as_ref()?;
    if let Some(current) = &attempts.current {
        let owned = context.owner.check(Kind::ConsulRestore, &current.metadata);
        owned.map_err(|error| error.to_string())?;
    }
    Ok(attempts)
}

/// Whether a new claim was bound to a volume that has the data of a cluster, such as a retained volume of a lost namespace.
///
/// The operator records the ID of a new cluster in its first Raft term, whereas a server that starts with data needs a later term
/// to lead. That evidence ends with the record, so the claims keep it.
fn has_reused_volumes(context: &Context<'_>) -> bool {
    let (_, holders) = context.objects.data_holders(context.cluster);
    let is_noted = |key| {
        holders
            .iter()
            .any(|holder| annotation(holder, key).is_some())
    };
    if is_noted(REUSED) {
        return true;
    }

    let is_recorded = matches!(context.observed.bootstrap, BootstrapState::Done(_))
        || is_noted(names::CLUSTER_ID);
    if is_recorded || context.cluster.spec.ephemeral {
        return false;
    }
    let servers = context.snapshot.answers.values();
    servers
        .filter_map(|answers| answers.raft.as_ref())
        .any(|raft| raft.term > FIRST_TERM)
}
