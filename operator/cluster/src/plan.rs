//! The third stage of a reconcile: turns the planner's step and the spec into the writes of an [`operator_apply::Plan`]. Pure:
//! the time is the snapshot's, and random numbers and new keys are arguments.

// The inputs and results that all parts share.
mod context;
mod draft;
mod intent;
mod needs;

// The wanted objects, in the order in which they are applied.
mod check_jobs;
mod claims;
mod config_files;
mod gate;
mod node_agents;
mod placement;
mod resize;
mod secrets;
mod services;
mod storage_class;
mod support;
mod templates;

// The step.
mod step;

mod bootstrap;
mod data_copy;
mod foreign_volumes;
mod hibernation;
mod lost_server;
mod recovery;
mod reload;
mod safety_snapshot;
mod scale;
mod stop;

// Upkeep, and the tasks that nothing waits for.
mod upkeep;

mod ca_bundle;
mod federation;
mod initial_restore;
mod relabel;
mod security;
mod unfinished;

use agent_io::Random;

use crate::observe::Observation;
use crate::snapshot::Snapshot;
use context::Context;
use draft::Draft;
pub(crate) use intent::{Intent, Purpose, UpkeepNotes};
pub(crate) use needs::Needs;
use operator_backup::initial_restore::Decision as RestoreDecision;
use operator_plan::plan::rollout::Rollouts;
use operator_plan::plan::{ClusterState, Stall, Step, Upkeep};
use operator_plan::security::Issuer;
pub(crate) use relabel::RelabelState;
pub(crate) use support::SupportState;

pub(crate) type Plan = operator_apply::Plan<Purpose>;
type Task = operator_apply::Task<Purpose>;

/// The sources of new tokens, keys and certificates.
#[derive(Clone, Copy)]
pub(crate) struct Keys<'a> {
    pub random: &'a dyn Random,
    pub issuer: &'a dyn Issuer,
}

/// The planner's decisions, before they are turned into writes.
struct Decision {
    step: Step,
    rollouts: Rollouts,
    upkeep: Vec<operator_plan::plan::Task>,
    /// False if the cluster is paused or needs an upgrade, or its Secret cannot be used.
    may_change: bool,
}

/// Plans every write of a reconcile. Also returns what they are meant to achieve, for the report.
pub(crate) fn plan(
    snapshot: &Snapshot,
    observation: &Observation,
    keys: Keys<'_>,
) -> (Plan, Intent) {
    let decision = Decision::new(snapshot, observation);
    let context = &Context::new(snapshot, observation, &decision);
    let mut draft = Draft::new(&snapshot.objects);

    let restore = initial_restore::decide(context);
    let objects = if decision.may_change {
        wanted_objects(context, &mut draft, restore.as_ref())
    } else {
        Vec::new()
    };
    let step = step::task(context, &mut draft, keys);
    let (upkeep, notes) = upkeep::tasks(context, keys);
    let (relabeled, relabel_tasks) = relabel::plan(context);

    let mut optional = Vec::new();
    if let Step::Reload { agents } = context.step {
        optional.extend(reload::refresh_files(context, agents));
    }
    optional.extend(ca_bundle::tasks(context));
    optional.extend(relabel_tasks);
    optional.extend(initial_restore::task(context, restore.as_ref()));
    optional.extend(placement::protect_only_server(context));

    let plan = Plan {
        owner: snapshot.owner(),
        objects,
        step,
        upkeep,
        optional,
    };
    let intent = Intent {
        unfinished: unfinished::of(context, &draft, &notes),
        support: snapshot
            .details
            .support
            .as_ref()
            .map(|_| SupportState::of(context)),
        warnings: draft.warnings,
        upkeep: notes,
        restore,
        relabeled,
        may_change: decision.may_change,
        rollouts: decision.rollouts,
        step: decision.step,
    };
    (plan, intent)
}

/// The tasks that bring the objects in line with the spec and the rollouts. None of them stops or starts a server. Each group
/// depends on the groups before it.
fn wanted_objects(
    context: &Context<'_>,
    draft: &mut Draft,
    restore: Option<&RestoreDecision>,
) -> Vec<Vec<Task>> {
    vec![
        secrets::store_rebuilt(context),
        // Label resized pods while the StatefulSet controller has processed the latest spec, which later groups may change.
        resize::label_resized(context),
        // Store each rollout before anything acts on its targets.
        gate::store_rollouts(context, draft),
        config_files::tasks(context),
        unread_details(context),
        support::tasks(context, draft),
        templates::tasks(context, draft),
        check_jobs::delete_unneeded(context),
        data_copy::stop_unwanted(context),
        placement::tasks(context),
        initial_restore::mark(context, restore),
        claims::annotate(context),
        claims::unusable(context),
        node_agents::refused_pods(context),
    ]
}

/// Ends the plan if a detail that the remaining objects or the step depend on could not be read.
fn unread_details(context: &Context<'_>) -> Vec<Task> {
    let failure = context.snapshot.details.failure.clone();
    let task = |status| Task::attempt(Purpose::Object, Err(kube::Error::Api(status).into()));
    Vec::from_iter(failure.map(task))
}

impl Decision {
    fn new(snapshot: &Snapshot, observation: &Observation) -> Self {
        let Observation {
            desired, observed, ..
        } = observation;
        let (rollouts, step) = match &snapshot.secrets.problem {
            None => {
                let plan = operator_plan::plan::Plan::new(desired, observed);
                (plan.rollouts, plan.step)
            }
            Some(problem) => {
                let step = "reach the agents".to_owned();
                let error = problem.to_string();
                (
                    Rollouts::NONE,
                    Step::Stalled(Stall::Refused { step, error }),
                )
            }
        };

        let may_change =
            !desired.paused && snapshot.secrets.problem.is_none() && !needs_upgrade(&step);
        Decision {
            upkeep: upkeep_input(snapshot, observation, may_change).tasks(&step),
            step,
            rollouts,
            may_change,
        }
    }
}

/// Whether the step reports a cluster of an unsupported release, for which only the status is written.
fn needs_upgrade(step: &Step) -> bool {
    matches!(step, Step::Stalled(Stall::UpgradeRequired { .. }))
}

/// The input from which the planner chooses the upkeep tasks.
fn upkeep_input<'a>(
    snapshot: &'a Snapshot,
    observation: &'a Observation,
    may_change: bool,
) -> Upkeep<'a> {
    Upkeep {
        cluster: &snapshot.cluster,
        state: ClusterState::new(&observation.desired, &observation.observed),
        secrets: snapshot.secrets.own.as_ref(),
        user_secrets: &snapshot.secrets.user,
        may_change,
        now: snapshot.now.as_second(),
    }
}
