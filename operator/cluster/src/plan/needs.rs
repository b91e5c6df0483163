//! Tells the read stage which [details](crate::snapshot::Details) the plan needs. Reading all of them in every reconcile would
//! double its requests.

use super::{Context, Decision, SupportState, ca_bundle, claims, relabel};
use crate::Error;
use crate::agents::Target;
use crate::observe::observe;
use crate::snapshot::Snapshot;
use operator_api::crd::{Stage, condition};
use operator_backup::data_copy;
use operator_backup::initial_restore::Debt;
use operator_plan::plan::{Scope, Step, Task, Waiting};
use operator_plan::security::token_rotation::after_rotation;

/// The details to read.
pub(crate) struct Needs {
    pub support: bool,
    pub ca_bundles: bool,
    pub metadata: bool,
    /// Names of the claims to look up.
    pub claims: Vec<String>,
    pub named_set: bool,
    pub restore: bool,
    pub protection: bool,
    pub node_permissions: bool,
    pub security: bool,
    pub management_tokens: bool,
    pub foreign_tokens: bool,
    pub node_agent_settings: bool,
    /// Names of the failed members that may be node agents without a pod.
    pub failed_node_agents: Option<Vec<String>>,
    /// The agent that answers the questions on security.
    pub leader: Option<Target>,
}

impl Needs {
    /// The details that the plan for this snapshot needs. The planner's step does not depend on them.
    pub(crate) fn of(snapshot: &Snapshot) -> Result<Needs, Error> {
        let observation = observe(snapshot)?;
        let decision = Decision::new(snapshot, &observation);
        let context = &Context::new(snapshot, &observation, &decision);

        let applied = snapshot.recall.support.as_ref();
        let support = decision.may_change
            && applied.is_none_or(|applied| applied.state != SupportState::of(context));

        let has_task = |task: Task| decision.upkeep.contains(&task);
        let mut scopes = [Scope::All, Scope::WithoutRestarts, Scope::Renewal].into_iter();
        let security = scopes.any(|scope| has_task(Task::Secure(scope)));
        let secrets = snapshot.secrets.own.as_ref();
        let enforces_acls = secrets.is_some_and(|secrets| secrets.stages.acl == Stage::Full);
        let is_rotated = secrets.and_then(after_rotation).is_some();
        let rotates_ca = security
            && secrets.is_some_and(|secrets| secrets.next.is_some())
            && snapshot.cluster.spec.ca_bundle().is_some();

        let mut claims = claims::unlisted(context);
        claims.extend(relabel::missing_claims(context).filter_map(|claim| claim.metadata.name));

        let is_owed = observation.facts.debt == Debt::Owed;
        let recovery = &snapshot.cluster.spec.recovery;
        Ok(Needs {
            support,
            ca_bundles: rotates_ca || (support && ca_bundle::is_in_use(context)),
            metadata: relabel::is_due(context),
            claims,
            named_set: matches!(decision.step, Step::Reserve { .. }),
            restore: is_owed,
            protection: is_probe_due(snapshot, &decision.step),
            node_permissions: recovery.replace_lost_server_after_seconds.is_some(),
            security: security || is_owed,
            management_tokens: (is_rotated && has_task(Task::RevokeFormerTokens))
                || (enforces_acls && has_task(Task::Secure(Scope::All))),
            // `bootstrap.from` copies a cluster that is still in use, so none of its tokens is removed.
            foreign_tokens: has_task(Task::RevokeFormerTokens)
                && !data_copy::is_open(&snapshot.cluster),
            node_agent_settings: has_task(Task::ReloadNodeAgents),
            failed_node_agents: decision.upkeep.iter().find_map(|task| match task {
                Task::ForgetNodeAgents(failed) => Some(failed.clone()),
                _ => None,
            }),
            leader: context.leader().ok(),
        })
    }
}

/// Whether to probe the deletion protection. That is only done when idle or after a spec change, because a changing cluster is
/// reconciled several times a second.
fn is_probe_due(snapshot: &Snapshot, step: &Step) -> bool {
    let is_idle = matches!(
        step,
        Step::Steady
            | Step::Stalled(_)
            | Step::Hibernated { .. }
            | Step::Wait(Waiting::Paused | Waiting::PausedBefore(_) | Waiting::Blocked(_))
    );
    let mut conditions = snapshot
        .stored_status
        .iter()
        .flat_map(|status| &status.conditions);
    let is_known = conditions.any(|known| {
        known.type_ == condition::DELETION_PROTECTED
            && known.observed_generation == snapshot.cluster.metadata.generation
    });
    snapshot.cluster.spec.deletion_protection && (is_idle || !is_known)
}
