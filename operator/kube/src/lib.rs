//! Driver for agents as pods of a Kubernetes cluster.
//!
//! A reconcile of one cluster has four stages. No decision depends on anything remembered from an earlier reconcile.
//!
//! | stage | from | to | effects |
//! | --- | --- | --- | --- |
//! | [`read()`] | API objects, the agents' answers | [`Snapshot`] | only reads |
//! | [`observe()`] | [`Snapshot`] | [`Observation`] | pure |
//! | [`Kube::plan`] | the desired and the observed state | the rollouts and a step | pure |
//! | [`Kube::apply`] | the plan | requests | [`Kube`] is the only writer |

pub mod agents;
mod api_writes;
mod apply;
mod attempts;
mod ca_bundle;
mod check_jobs;
pub mod client;
pub mod converge;
mod data_copy;
mod defaults;
mod deletion_protection;
mod diff;
mod error;
pub use operator_plan::events;
mod external_access;
mod federation;
#[cfg(test)]
mod fixtures;
mod foreign_volumes;
mod hibernation;
mod managed_fields;
mod node_agents;
mod objects;
mod observe;
mod ownership;
mod pod_status;
pub mod rbac;
mod read;
mod recovery;
pub mod relabel;
mod reload;
mod resize;
mod revisions;
mod rollout;
mod safety_snapshot;
mod security;
mod services;
mod snapshot;
mod spec_warnings;
pub mod steady_check;
pub mod stop_lock;
mod storage_class;
mod targets;
mod templates;
mod trial;
mod unfinished;
mod upkeep;
mod volumes;
mod warnings;

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::jiff::Timestamp;
use kube::{Api, Client};

use agents::{Agents, Target};
pub use api_writes::{delete_params, if_unchanged, ignore_not_found, patch_params, post_params};
pub use error::Error;
pub use external_access::recorded_address;
use objects::Kind;
pub use observe::{Facts, Observation, observe};
pub use ownership::foreign_service;
pub use pod_status::{is_ready, running};
use read::Reader;
pub use read::{pod_refusal, read};
pub use security::{
    OsIssuer, SecurityOutcome, are_former_tokens_revoked, credentials_by_pod, read_cluster_secrets,
};
pub use snapshot::Snapshot;
use snapshot::{KubeObjects, SecretProblem};
use steady_check::{SteadyCheck, Versions};
pub use targets::{find_secrets, find_server, is_running, is_serving, target};

use operator_api::crd::{
    ConsulCluster, ConsulClusterStatus, ConsulRestore, JobPhase, Restored, condition,
};
use operator_api::names;
use operator_backup::initial_restore;
use operator_plan::observe::Observed;
use operator_plan::plan::rollout::{Role, Rollouts, State};
use operator_plan::plan::{Desired, Plan, Stall, Step};
use operator_plan::problem::Problem;
use operator_plan::security::{ClusterSecrets, UserSecrets};

/// What all reconciliations share.
pub struct Shared {
    /// Client of the API server.
    pub client: Client,
    /// Client of the agents.
    pub agents: Agents,
    /// Agent image for clusters without `spec.image`.
    pub image: Option<String>,
    /// False if the operator is limited to one namespace.
    pub watches_all_namespaces: bool,
    /// Whether this operator is still the leader. Checked before every write.
    pub leads: Arc<dyn Fn() -> bool + Send + Sync>,
    /// The current time.
    pub clock: Box<dyn Fn() -> Timestamp + Send + Sync>,
}

impl Shared {
    /// Fails if another operator may be the leader.
    pub fn check_leadership(&self) -> Result<(), Error> {
        match (self.leads)() {
            true => Ok(()),
            false => Err(Error::Deposed),
        }
    }
}

/// The apply stage of one reconcile, and its only writer.
pub struct Kube {
    shared: Arc<Shared>,
    namespace: String,
    name: String,
    /// The resource with its defaults.
    cluster: ConsulCluster,
    desired: Desired,
    /// The objects of the snapshot. A write replaces its object, so that the next write is based on it.
    objects: KubeObjects,
    facts: Facts,
    /// The time of the snapshot.
    observed_at: Timestamp,
    /// The rollouts of the plan that is being applied.
    rollouts: Rollouts,
    steady_check: SteadyCheck,
    /// Status as stored by the API server.
    stored: Option<ConsulClusterStatus>,
    /// Keys, certificates and tokens, if the cluster has any.
    secrets: Option<ClusterSecrets>,
    /// Resource version of their Secret.
    secrets_version: Option<String>,
    /// Owners of their Secret.
    secrets_owners: Vec<OwnerReference>,
    /// Resource versions of all Secrets that the security settings depend on.
    watched_secrets: Versions,
    user_secrets: UserSecrets,
    /// Why no change is allowed: the Secret of the cluster is missing or damaged.
    secrets_problem: Option<SecretProblem>,
    /// Reasons and notes of the guards that this reconcile had to do without.
    warnings: Vec<(&'static str, String)>,
    /// Why a pod of the DaemonSet is pending.
    daemon_problem: Option<String>,
    /// What the agents of the DaemonSet have yet to do.
    awaited: Option<String>,
    /// What is impossible. None if that is not known, because the operator is paused or a request
    /// failed.
    problems: Option<Vec<Problem>>,
    /// Whether the StatefulSets, claims and pods were brought up to date. Another step of the same
    /// reconciliation is planned from the same observation, and must not write over it again.
    workloads_applied: bool,
}

impl Kube {
    /// The writer for the cluster of this snapshot. `desired` and `facts` are from its observation.
    pub fn new(shared: Arc<Shared>, snapshot: &Snapshot, desired: Desired, facts: Facts) -> Self {
        let secrets = snapshot.secrets.clone();
        let problems = match &secrets.problem {
            Some(SecretProblem::Foreign(problem)) => Some(vec![(**problem).clone()]),
            Some(SecretProblem::Unusable(_)) | None => None,
        };
        let secrets_api = Api::namespaced(shared.client.clone(), &snapshot.namespace);
        let skipped = facts.checks.skipped.iter();

        Kube {
            shared,
            namespace: snapshot.namespace.clone(),
            name: snapshot.name.clone(),
            cluster: snapshot.cluster.clone(),
            desired,
            objects: snapshot.objects.clone(),
            observed_at: snapshot.now,
            rollouts: Rollouts::NONE,
            steady_check: SteadyCheck::new(secrets_api, snapshot),
            stored: snapshot.stored_status.clone(),
            secrets: secrets.own,
            secrets_version: secrets.version,
            secrets_owners: secrets.owners,
            watched_secrets: secrets.watched,
            user_secrets: secrets.user,
            secrets_problem: secrets.problem,
            warnings: skipped.map(|note| ("CheckSkipped", note.clone())).collect(),
            facts,
            daemon_problem: None,
            awaited: None,
            problems,
            workloads_applied: false,
        }
    }

    /// The current time.
    pub fn now(&self) -> Timestamp {
        (self.shared.clock)()
    }

    /// The resource, as last read or written.
    pub fn cluster(&self) -> &ConsulCluster {
        &self.cluster
    }

    /// The status as stored by the API server.
    pub fn stored_status(&self) -> Option<&ConsulClusterStatus> {
        self.stored.as_ref()
    }

    /// The plan for this observation.
    pub fn plan(&self, observed: &Observed) -> Plan {
        let Some(problem) = &self.secrets_problem else {
            return Plan::new(&self.desired, observed);
        };
        Plan {
            rollouts: Rollouts::NONE,
            step: Step::Stalled(Stall::Refused {
                step: "reach the agents".to_owned(),
                error: problem.to_string(),
            }),
        }
    }

    /// Sets the rollouts whose targets the following writes carry out.
    pub fn set_rollouts(&mut self, rollouts: Rollouts) {
        self.rollouts = rollouts;
    }

    /// The rollouts of the last plan.
    pub fn rollouts(&self) -> &Rollouts {
        &self.rollouts
    }

    /// What is impossible until somebody changes something.
    pub fn problems(&self) -> &[Problem] {
        self.problems.as_deref().unwrap_or_default()
    }

    /// Whether each object was applied, or found to be impossible.
    pub fn has_tried_all_objects(&self) -> bool {
        self.workloads_applied
    }

    /// Adds what was found to be impossible. An empty list means that everything was possible.
    pub fn add_problems(&mut self, found: impl IntoIterator<Item = Problem>) {
        let known = self.problems.get_or_insert_default();
        for problem in found {
            if !known.contains(&problem) {
                known.push(problem);
            }
        }
    }

    /// Whether changes are allowed.
    pub fn may_change(&self) -> bool {
        !self.desired.paused && self.secrets_problem.is_none()
    }

    /// The desired state.
    pub fn desired(&self) -> &Desired {
        &self.desired
    }

    /// The agents' answers and the Secrets of the last observation, for the next quick check.
    pub fn steady_check(&self) -> &SteadyCheck {
        &self.steady_check
    }

    /// The status for this observation and step.
    pub fn status(&self, observed: &Observed, step: &Step, now: Timestamp) -> ConsulClusterStatus {
        let mut status =
            operator_plan::status::status(&self.cluster, &self.desired, observed, step, now);
        // Only steps write this record, and the observation is older than the step.
        let written = self.cluster.status.as_ref();
        status.bootstrap_server = written.and_then(|status| status.bootstrap_server.clone());
        let set = names::server(&self.name);
        for member in &mut status.members {
            let number = self.slot_number(&member.name);
            let pod = number.and_then(|number| self.objects.pod(&set, number));
            member.pod_uid = pod.and_then(|pod| pod.metadata.uid.clone());
            member.pod = pod.and_then(|pod| pod.metadata.name.clone());
        }
        // A server that only has a volume left is not listed: the scale subresource counts pods.
        status.members.retain(|member| {
            let number = self.slot_number(&member.name);
            member.pod.is_some() || number.is_some_and(|number| number < self.desired.servers)
        });
        let pods = status.members.iter().filter(|member| member.pod.is_some());
        status.servers = i32::try_from(pods.count()).unwrap_or(i32::MAX);
        status.selector = Some(names::pod_selector(&self.name, "server"));
        let warnings = spec_warnings::all(&self.cluster, self.secrets.as_ref());
        let failure = self.rollouts.failure().filter(|_| !step.reports_failure());
        for note in self
            .out_of_memory(now)
            .take(1)
            .chain(failure.map(ToString::to_string))
            .chain(warnings.into_iter().map(|(_, note)| note))
        {
            add_to_reconciling(&mut status, &note);
            status.message = status.message.map(|text| format!("{text}; {note}"));
        }
        if matches!(self.rollouts.state(Role::Servers), State::Updating(_))
            && matches!(
                step,
                Step::Stalled(Stall::Overdue { .. } | Stall::WithoutEffect { .. })
            )
        {
            let text = format!(
                "if the change of the spec is the remedy, annotate the cluster with {}=true and delete the pods one at a time",
                names::SKIP_TRIAL
            );
            add_to_reconciling(&mut status, &text);
            status.message = Some(format!("{step}; {text}"));
        }
        if let Step::Reload { .. } = step {
            let text = "the kubelet updates the mounted files within a minute or two";
            add_to_reconciling(&mut status, text);
            status.message = Some(format!("{step}; {text}"));
        }
        status.copied.clone_from(&self.facts.copied);
        if let (Some(wanted), Some(copied)) = (&self.desired.copies_from, &status.copied)
            && copied.from.as_ref().is_some_and(|source| source != wanted)
        {
            let text = "spec.bootstrap.from was changed after its data had been copied, which has no effect";
            add_to_reconciling(&mut status, text);
        }
        status
    }

    /// Adds the condition that shows what is impossible.
    pub fn add_problem_status(&self, status: &mut ConsulClusterStatus) {
        let before = self.stored.as_ref();
        operator_plan::status::add_problems(status, before, self.problems.as_deref(), self.now());
    }

    /// Adds the progress of `spec.restoreFrom` to the status, and creates the ConsulRestore when
    /// the cluster is ready for it. Returns whether the restore is still in progress.
    ///
    /// # Errors
    /// The ConsulRestore cannot be read or created.
    pub async fn reconcile_initial_restore(
        &mut self,
        status: &mut ConsulClusterStatus,
    ) -> Result<bool, Error> {
        if initial_restore::is_open(&self.cluster) && !self.desired.paused {
            let restored = match self.initial_restore(status).await {
                // The cluster waits for the restore, and does not become ready without its data.
                Err(Error::Impossible(problem)) => {
                    let message = problem.to_string();
                    self.add_problems([*problem]);
                    Restored {
                        phase: JobPhase::Pending,
                        by: None,
                        message: Some(message),
                    }
                }
                other => other?,
            };
            status.restored = Some(restored);
        }
        initial_restore::qualify(&self.cluster, status, self.now());
        Ok(initial_restore::is_open(&self.cluster))
    }

    async fn initial_restore(&self, status: &ConsulClusterStatus) -> Result<Restored, Error> {
        let (kind, name) = (Kind::ConsulRestore, initial_restore::name(&self.cluster));
        let api: Api<ConsulRestore> = self.api();
        let found = api.get_opt(&name).await?;
        if let Some(found) = &found {
            self.check_ownership(kind, &name, &found.metadata)?;
        }
        let decision = initial_restore::decide(&self.cluster, status, found.as_ref());
        if let Some(restore) = &decision.make {
            self.create(restore).await?;
        }
        Ok(decision.restored)
    }

    /// Ordinal of the server with that node name.
    fn slot_number(&self, name: &str) -> Option<usize> {
        self.desired
            .server_slots
            .iter()
            .position(|slot| slot.name == name)
    }

    fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.shared.client.clone(), &self.namespace)
    }

    /// For what has to be read after a write, or only for one step.
    fn reader(&self) -> Reader<'_> {
        Reader::new(&self.shared, &self.namespace, &self.cluster)
    }

    /// See [`observe::desired::image`].
    fn image(&self) -> Result<String, Error> {
        observe::desired::image(
            &self.cluster,
            &self.objects,
            self.shared.image.as_deref(),
            self.facts.is_unchecked,
        )
    }

    /// See [`ownership::check`].
    fn check_ownership(&self, kind: Kind, name: &str, found: &ObjectMeta) -> Result<(), Error> {
        ownership::check(&self.cluster, kind, name, found)
    }

    /// The error of a request about one object. If the API server refuses it until somebody changes
    /// something, other objects do not have to wait.
    fn about(&self, kind: Kind, name: &str, error: impl Into<Error>) -> Error {
        let error = error.into();
        match error.refusal() {
            Some(refusal) => Error::Impossible(Box::new(Problem {
                is_permanent: error.is_permanent(),
                ..self.refused(kind, name, refusal)
            })),
            None => error,
        }
    }

    /// The error of an object that the API server refuses with this message.
    fn impossible(&self, kind: Kind, name: &str, refusal: &str) -> Error {
        Error::Impossible(Box::new(self.refused(kind, name, refusal)))
    }

    fn refused(&self, kind: Kind, name: &str, refusal: &str) -> Problem {
        let blocks = kind.blocks(name, &self.name);
        Problem::refused(format!("{kind:?} {name}"), refusal, blocks)
    }

    /// All pods with an agent that can be queried.
    fn targets(&self) -> Vec<Target> {
        targets::running(
            &self.cluster,
            &self.namespace,
            &self.objects.pods,
            self.secrets.as_ref(),
        )
    }
}

/// Adds a text to the message of the condition `Reconciling`.
fn add_to_reconciling(status: &mut ConsulClusterStatus, text: &str) {
    let mut all = status.conditions.iter_mut();
    if let Some(found) = all.find(|found| found.type_ == condition::RECONCILING) {
        found.message = format!("{}; {text}", found.message);
    }
}
