//! Turns the work on certificates, tokens and federation that [`operator_plan::plan::Upkeep`] chooses into tasks.

use std::time::Duration;

use super::{
    Context, Keys, Purpose, Task, UpkeepNotes, federation, node_agents, reload, secrets, security,
    upkeep_input,
};
use crate::read::secrets::security_status;
use operator_plan::plan::{Scope, Step, Task as Upkeep};
use operator_plan::security::{Action, Stages};

/// Requeue delay after a security change.
const SOON: Duration = Duration::from_secs(1);
/// Requeue delay while waiting, for example for files to reach the pods, which takes a minute or two.
const LATER: Duration = Duration::from_secs(4);
/// Reconcile interval while node agents lack their mark. It is long, because nothing waits for the mark.
const MARK_INTERVAL: Duration = Duration::from_secs(30);
/// Reconcile interval of a federated cluster.
const FEDERATION_INTERVAL: Duration = Duration::from_secs(10);

/// The tasks that follow the step, and what the status says about them.
pub(super) fn tasks(context: &Context<'_>, keys: Keys<'_>) -> (Vec<Task>, UpkeepNotes) {
    let chosen = &context.decision.upkeep;
    let input = upkeep_input(
        context.snapshot,
        context.observation,
        context.decision.may_change,
    );
    let mut notes = UpkeepNotes {
        deferred: input.waiting_rotations(chosen),
        if_skipped: input.waiting_rotations(&[]),
        ..UpkeepNotes::default()
    };

    let mut tasks = Vec::new();
    for upkeep in chosen {
        let needed = tasks_of(context, upkeep, keys, &mut notes).into_iter();
        tasks.extend(needed.map(|task| secrets::after_storing(context, task)));
    }
    (tasks, notes)
}

fn tasks_of(
    context: &Context<'_>,
    upkeep: &Upkeep,
    keys: Keys<'_>,
    notes: &mut UpkeepNotes,
) -> Vec<Task> {
    match upkeep {
        Upkeep::CreateSecrets => {
            notes.action = Some("created keys, certificates and tokens".to_owned());
            notes.is_change = true;
            notes.requeue_within(SOON);
            let writes = secrets::issue(context, Stages::default(), keys).map(|issued| {
                let status = context
                    .change_status(|status| status.security = Some(security_status(&issued)));
                vec![secrets::create(context, &issued), status]
            });
            vec![Task::attempt(Purpose::Security(None), writes)]
        }
        Upkeep::RegainAccess => vec![Task::attempt(
            Purpose::BestEffort,
            security::regain_access(context),
        )],
        Upkeep::RevokeFormerTokens => {
            let repairs = security::token_repairs(context);
            let removal = security::remove_foreign_tokens(context);
            if !repairs.is_empty() || removal.is_some() {
                notes.requeue_within(LATER);
            }
            // Each repair is a task of its own, so that old tokens are revoked even if creating a token fails.
            let task = |repair| {
                Task::attempt(Purpose::Revocation, security::change_token(context, repair))
            };
            repairs.iter().map(task).chain(removal).collect()
        }
        Upkeep::Secure(scope) => secure(context, *scope, keys, notes),
        Upkeep::SaveFederation(changed) => {
            notes.requeue_within(SOON);
            vec![Task::new(Purpose::Object, secrets::save(context, changed))]
        }
        Upkeep::JoinPrimary => vec![federation::reconnect(federation::join_primary(context))],
        Upkeep::ReloadLeader(leader) => {
            let leader = std::slice::from_ref(leader);
            let mut tasks = reload::refresh_files(context, leader);
            tasks.push(federation::reconnect(Ok(reload::reload(context, leader))));
            tasks
        }
        Upkeep::ReloadNodeAgents => {
            if let Some((write, awaited)) = reload::node_agents(context) {
                notes.awaited = Some(awaited);
                notes.requeue_within(LATER);
                return vec![Task::new(Purpose::NodeAgents, write)];
            }
            let Some(write) = reload::unmarked_node_agents(context) else {
                return Vec::new();
            };
            notes.requeue_within(MARK_INTERVAL);
            vec![Task::new(Purpose::BestEffort, [write])]
        }
        Upkeep::ForgetNodeAgents(_) => {
            // Look again soon, because no watch reports a failed request. Other steps have their own pace.
            let gone = &context.snapshot.details.node_agents_without_pods;
            let is_open = gone.as_ref().is_none_or(|gone| !gone.is_empty());
            if is_open && *context.step == Step::Steady {
                notes.requeue_within(LATER);
            }
            node_agents::forget(context, gone.as_deref().unwrap_or_default())
        }
        Upkeep::PollDatacenters => {
            notes.requeue_within(FEDERATION_INTERVAL);
            Vec::new()
        }
    }
}

/// The tasks of the next security action within this scope.
fn secure(
    context: &Context<'_>,
    scope: Scope,
    keys: Keys<'_>,
    notes: &mut UpkeepNotes,
) -> Vec<Task> {
    let stored = &context.snapshot.secrets;
    let Some(own) = &stored.own else {
        return Vec::new();
    };
    // Both would replace the Secret that was read, so the second write would revert the first.
    let mut others = context.decision.upkeep.iter();
    if others.any(|other| matches!(other, Upkeep::SaveFederation(_))) {
        return Vec::new();
    }

    let action = security::decide(context, own, scope, keys);
    let (message, delay) = match &action {
        Action::Nothing => (
            operator_plan::security::unapplied(context.cluster, own, &stored.user),
            None,
        ),
        Action::Wait(_) | Action::Reload(_) | Action::Restart(_) => {
            (Some(action.to_string()), Some(LATER))
        }
        _ => (Some(action.to_string()), Some(SOON)),
    };
    notes.action = message;
    notes.is_change = delay == Some(SOON);

    // A certificate renewal runs alongside another step, so it must not set the requeue delay and slow that step down.
    let mut retry = None;
    if scope != Scope::Renewal {
        notes.action_delay = delay;
        retry = Some(LATER);
    }
    security::tasks(context, own, &action, &Purpose::Security(retry))
}

impl UpkeepNotes {
    fn requeue_within(&mut self, delay: Duration) {
        self.requeue_after = Some(delay.min(self.requeue_after.unwrap_or(delay)));
    }
}
