//! Interprets the failed tasks of a plan by their purpose.

use std::time::Duration;

use kube::ResourceExt as _;

use super::{AppliedSupport, Input, LogLine};
use crate::events::{self, ClusterEvent};
use crate::objects;
use crate::observe::check::{Checked, skip_note};
use crate::plan::{Intent, Purpose, RelabelState};
use crate::read::secrets::mounted_secrets;
use crate::snapshot::{SecretProblem, Snapshot};
use crate::volumes::{self, RefusedGrowth};
use crate::{Error, names};
use operator_api::crd::ConsulClusterStatus;
use operator_backup::initial_restore::Decision;
use operator_plan::plan::{Step, Waiting, explain};
use operator_plan::problem::{Blocks, Problem, one_line};
use operator_plan::security::RebuildState;

type Failure = operator_apply::Failure<Purpose>;

/// Maximum number of namespaces without the CA ConfigMap that the status names.
const CA_PROBLEMS_MAX: usize = 5;

/// Reconcile intervals while a restore is under way, and while it is stalled.
const RESTORE_INTERVAL: Duration = Duration::from_secs(2);
const STALLED_RESTORE_INTERVAL: Duration = Duration::from_secs(20);

/// What a plan has achieved.
#[derive(Default)]
pub(super) struct Results {
    /// Whether every object was either applied or found to have a problem.
    pub has_tried_all_objects: bool,
    pub is_step_done: bool,
    /// The first error of the objects, the step or the upkeep.
    pub error: Option<Error>,
    /// The first error of a task that nothing waits for.
    pub optional_error: Option<Error>,
    /// Problems with objects that cannot be applied. `None` if unknown, because the cluster is paused or a request failed.
    pub problems: Option<Vec<Problem>>,
    pub warnings: Vec<ClusterEvent>,
    /// The failures that are only logged.
    failures: Vec<LogLine>,
    /// What a cluster whose step is [`Step::Steady`] still waits for.
    pub unfinished: Option<Waiting>,
    /// The security action, or why it failed.
    pub security: Option<String>,
    is_security_changed: bool,
    /// A short message about a lost Secret, from when it is stored again until its rebuild is complete.
    pub rebuild: Option<String>,
    /// The delay that the upkeep asks for.
    pub requeue_after: Option<Duration>,
    pub restore: Option<Decision>,
    pub support: Option<AppliedSupport>,
    pub relabeled: Option<RelabelState>,
    /// The resource version and status after the step has written the status.
    pub written: Option<(Option<String>, Option<ConsulClusterStatus>)>,
}

/// The problems that are being collected.
#[derive(Default)]
struct Problems {
    of_support: Vec<Problem>,
    expansions: Vec<RefusedGrowth>,
    ca_bundles: Vec<Problem>,
    others: Vec<Problem>,
    /// Only the first is reported, because a policy usually refuses the same label on every object.
    metadata: Option<Problem>,
}

impl Results {
    pub(super) fn new(input: Input<'_>, outcome: operator_apply::Outcome<Purpose>) -> Self {
        let Input {
            snapshot, intent, ..
        } = input;
        let mut results = Results {
            has_tried_all_objects: intent.may_change && outcome.step.is_some(),
            is_step_done: matches!(outcome.step, Some(Ok(()))),
            warnings: outcome.replaced.iter().filter_map(warning).collect(),
            unfinished: intent.unfinished.clone(),
            security: intent.upkeep.action.clone(),
            rebuild: rebuild_message(snapshot, intent),
            is_security_changed: intent.upkeep.is_change,
            requeue_after: intent.upkeep.action_delay,
            restore: intent.restore.clone(),
            relabeled: intent.relabeled.clone(),
            written: outcome.cluster.map(|cluster| {
                let status = serde_json::from_value(cluster.data["status"].clone());
                (cluster.resource_version(), status.ok())
            }),
            ..Results::default()
        };

        let mut problems = Problems::default();
        for failure in outcome.failures {
            results.add(input, failure, &mut problems);
        }
        if let Some(Err(failure)) = outcome.step {
            results.add_step(&intent.step, failure, &mut problems);
        }
        results.requeue_after = results
            .requeue_after
            .into_iter()
            .chain(intent.upkeep.requeue_after)
            .chain(restore_delay(intent))
            .min();

        let mut of_support = problems.of_support;
        of_support.extend(expansion_problem(snapshot, &problems.expansions));
        of_support.extend(problems.ca_bundles.into_iter().take(CA_PROBLEMS_MAX));
        if results.has_tried_all_objects {
            results.support = intent.support.clone().map(|state| AppliedSupport {
                state,
                problems: of_support.clone(),
            });
            let of_refused_steps = snapshot
                .recall
                .refused
                .iter()
                .filter_map(|refused| refused.problem.clone());
            let all = of_support
                .into_iter()
                .chain(problems.others)
                .chain(of_refused_steps);
            results.problems = Some(distinct(all.chain(problems.metadata)));
        } else if let Some(SecretProblem::Foreign(problem)) = &snapshot.secrets.problem {
            results.problems = Some(vec![(**problem).clone()]);
        }
        results
    }

    pub(super) fn problems(&self) -> &[Problem] {
        self.problems.as_deref().unwrap_or_default()
    }

    /// A line for each change that was made, and for each failure that the status does not show.
    pub(super) fn log(&self, intent: &Intent) -> Vec<LogLine> {
        let step = &intent.step;
        let is_idle = matches!(
            step,
            Step::Wait(_) | Step::Steady | Step::Hibernated { .. } | Step::Stalled(_)
        );
        let mut lines = Vec::new();
        if self.is_step_done && !is_idle {
            lines.push(format!("{step}. {}", explain(step)));
        }
        if self.is_step_done && self.is_security_changed {
            lines.extend(
                self.security
                    .iter()
                    .map(|action| format!("security: {action}")),
            );
        }
        lines
            .into_iter()
            .map(LogLine::Info)
            .chain(self.failures.iter().cloned())
            .collect()
    }

    fn add(&mut self, input: Input<'_>, failure: Failure, problems: &mut Problems) {
        let Failure {
            purpose,
            error,
            response,
        } = failure;
        match purpose {
            Purpose::Security(retry) => {
                self.is_security_changed = false;
                self.security = None;
                // Not urgent, so report the agent's error and retry later.
                if let Error::Agent(refused) = error {
                    self.security = Some(refused.to_string());
                    self.requeue_after = retry;
                } else {
                    self.add_object(error, &mut problems.others);
                }
            }
            Purpose::Step | Purpose::Object | Purpose::Gate | Purpose::Check(_) => {
                self.add_object(error, &mut problems.others);
            }
            Purpose::RebuiltSecret => {
                self.rebuild = None;
                self.add_object(error, &mut problems.others);
            }
            Purpose::Support => self.add_object(error, &mut problems.of_support),
            Purpose::Expansion(claim) => match (error, response) {
                (Error::Impossible(_), Some(refusal)) => {
                    problems.expansions.push(RefusedGrowth { claim, refusal })
                }
                (error, _) => self.add_object(error, &mut problems.of_support),
            },
            Purpose::CaBundle(_) if error.affects_all_requests() => {
                self.optional_error.get_or_insert(error);
            }
            // Any rejection is a problem, so that a failing webhook in another namespace does not fail the reconcile.
            Purpose::CaBundle(namespace) => {
                let why = response.unwrap_or_else(|| message(&error));
                problems
                    .ca_bundles
                    .push(unpublished(input.snapshot, &namespace, &why));
            }
            Purpose::Metadata => {
                self.relabeled = None;
                if let Error::Impossible(problem) = error {
                    // Agents work without the metadata.
                    problems.metadata.get_or_insert(Problem {
                        blocks: Blocks::Nothing,
                        is_permanent: false,
                        ..*problem
                    });
                } else {
                    self.optional_error.get_or_insert(error);
                }
            }
            Purpose::Restore => {
                if let Some(decision) = &mut self.restore {
                    decision.restored.message = Some(error.to_string());
                }
                if let Error::Impossible(problem) = error {
                    problems.others.push(*problem);
                } else {
                    self.optional_error.get_or_insert(error);
                }
            }
            // Once the federation is verified, the cluster can serve without the primary datacenter.
            Purpose::Reconnect if !input.observation.observed.federation.verified => {
                self.await_agents(input.intent, one_line(&error.to_string()));
            }
            Purpose::NodeAgents => self.await_agents(input.intent, error.to_string()),
            Purpose::Revocation => {
                self.failures.push(LogLine::Warning(format!(
                    "cannot change an ACL token: {error}"
                )));
            }
            Purpose::Reconnect | Purpose::BestEffort => {
                self.failures.push(LogLine::Debug(format!(
                    "an optional request failed: {error}"
                )));
            }
        }
    }

    fn add_object(&mut self, error: Error, problems: &mut Vec<Problem>) {
        if let Error::Impossible(problem) = error {
            problems.push(*problem);
        } else {
            self.error.get_or_insert(error);
        }
    }

    fn add_step(&mut self, step: &Step, failure: Failure, problems: &mut Problems) {
        self.error = Some(match (step, failure.error, failure.response) {
            (Step::TakeSnapshot { .. }, Error::Impossible(_), Some(refusal)) => {
                Error::NotYet(format!(
                    "{refusal}; set spec.updatePolicy.snapshotBeforeChange to false to continue without it"
                ))
            }
            (_, Error::Impossible(problem), _) => {
                if let Step::CheckRollback { role } = step {
                    let note = skip_note(Checked::Rollback, (*role).into(), &problem.message);
                    self.warnings.push(events::warning("CheckSkipped", note));
                }
                problems.others.push((*problem).clone());
                Error::Impossible(problem)
            }
            (_, error, _) => error,
        });
    }

    /// Shows an agent's error as the reason why a steady cluster is not ready, unless it waits for a security change.
    fn await_agents(&mut self, intent: &Intent, reason: String) {
        let awaits_security = matches!(
            self.unfinished,
            Some(Waiting::Security | Waiting::Blocked(_))
        );
        if intent.step == Step::Steady && !awaits_security {
            self.unfinished = Some(Waiting::NodeAgents(reason));
        }
    }
}

/// The delay for a steady cluster whose restore is under way. No watch reports that an earlier attempt is gone.
fn restore_delay(intent: &Intent) -> Option<Duration> {
    let restore = intent.restore.as_ref()?;
    let delay = match restore.stall {
        Some(_) => STALLED_RESTORE_INTERVAL,
        None => RESTORE_INTERVAL,
    };
    (intent.step == Step::Steady).then_some(delay)
}

fn rebuild_message(snapshot: &Snapshot, intent: &Intent) -> Option<String> {
    let secrets = &snapshot.secrets;
    let is_stored = secrets.version.is_some() || intent.may_change;
    if secrets.own.as_ref()?.rebuild != RebuildState::InProgress || !is_stored {
        return None;
    }
    Some(format!(
        "Secret {} was lost and rebuilt from {}",
        names::cluster_secrets(&snapshot.name),
        mounted_secrets(&snapshot.name).join(" and ")
    ))
}

/// The warning for a safeguard that was refused, and that the plan has continued without.
fn warning(refused: &Failure) -> Option<ClusterEvent> {
    match refused.purpose {
        Purpose::Gate => {
            let refusal = refused.response.as_ref()?;
            Some(events::unguarded_rollout(&format!(
                "{refusal}; let the operator patch statefulsets/status"
            )))
        }
        Purpose::Check(role) => {
            let note = skip_note(Checked::Change, role, &message(&refused.error));
            Some(events::warning("CheckSkipped", note))
        }
        _ => None,
    }
}

/// The text of an error without the name of its object and the remedy.
fn message(error: &Error) -> String {
    match error {
        Error::Impossible(problem) => problem.message.clone(),
        other => other.to_string(),
    }
}

fn unpublished(snapshot: &Snapshot, namespace: &str, why: &str) -> Problem {
    let object = format!("ConfigMap {namespace}/{}", names::ca_bundle(&snapshot.name));
    let remedy = "allow the operator to write this ConfigMap in that namespace, or delete the existing ConfigMap with the same name";
    Problem::ca_not_published(object, why, remedy)
}

/// One problem for all claims that may not grow.
fn expansion_problem(snapshot: &Snapshot, refused: &[RefusedGrowth]) -> Option<Problem> {
    let first = &refused.first()?.claim;
    let claim = snapshot
        .objects
        .claims
        .iter()
        .find(|claim| claim.name_any() == *first)?;
    let class = claim
        .spec
        .as_ref()
        .and_then(|spec| spec.storage_class_name.as_deref());

    // The other claims have the spec's size by now.
    let size = objects::storage(&snapshot.cluster).size.0;
    let mut sizes = snapshot.objects.volume_sizes(&snapshot.name);
    for claim in volumes::to_grow(&sizes, &size) {
        if refused.iter().all(|growth| growth.claim != claim) {
            sizes.insert(claim, size.clone());
        }
    }
    volumes::problems(&sizes, &size, refused, class)
        .into_iter()
        .next()
}

fn distinct(all: impl Iterator<Item = Problem>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for problem in all {
        if !problems.contains(&problem) {
            problems.push(problem);
        }
    }
    problems
}
