//! The state that the writes of one reconcile share.

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::jiff::Timestamp;
use kube::Api;

use crate::agents::Target;
use crate::objects::Kind;
use crate::read::Reader;
use crate::snapshot::{KubeObjects, SecretProblem};
use crate::steady_check::{SteadyCheck, Versions};
use crate::{Error, Facts, Shared, Snapshot, observe, ownership, targets};
use operator_api::crd::{ConsulCluster, ConsulClusterStatus};
use operator_plan::observe::Observed;
use operator_plan::plan::rollout::Rollouts;
use operator_plan::plan::{Desired, Plan, Stall, Step};
use operator_plan::problem::Problem;
use operator_plan::security::{ClusterSecrets, UserSecrets};

/// The apply stage of one reconcile. All writes of the reconcile go through this type.
pub struct Kube {
    pub(crate) shared: Arc<Shared>,
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// The resource with its defaults.
    pub(crate) cluster: ConsulCluster,
    pub(crate) desired: Desired,
    /// The Kubernetes objects from the read stage. Each write stores its result here, so that the next write uses the new
    /// resource version.
    pub(crate) objects: KubeObjects,
    pub(crate) facts: Facts,
    /// When the cluster was observed.
    pub(crate) observed_at: Timestamp,
    /// The rollouts of the plan that is being applied.
    pub(crate) rollouts: Rollouts,
    pub(crate) steady_check: SteadyCheck,
    /// Status as stored by the API server.
    pub(crate) stored: Option<ConsulClusterStatus>,
    /// Keys, certificates and tokens, if the cluster has any.
    pub(crate) secrets: Option<ClusterSecrets>,
    /// Resource version of the Secret that holds `secrets`.
    pub(crate) secrets_version: Option<String>,
    /// Owner references of the Secret that holds `secrets`.
    pub(crate) secrets_owners: Vec<OwnerReference>,
    /// Resource versions of all Secrets that the security settings depend on.
    pub(crate) watched_secrets: Versions,
    pub(crate) user_secrets: UserSecrets,
    /// Why no change is allowed: the Secret of the cluster is missing or damaged.
    pub(crate) secrets_problem: Option<SecretProblem>,
    /// The reason and note of each Warning Event that this reconcile raised: `CheckSkipped` or `UnguardedRollout`.
    pub(crate) warnings: Vec<(&'static str, String)>,
    /// Why a pod of the DaemonSet is pending.
    pub(crate) daemon_problem: Option<String>,
    /// A status message about pending agent work: a DaemonSet reload, or joining the primary datacenter.
    pub(crate) awaited: Option<String>,
    /// Problems with objects that cannot be applied. `None` if unknown, because the cluster is paused or a request failed.
    pub(crate) problems: Option<Vec<Problem>>,
    /// Whether this reconcile has already updated the StatefulSets, claims and pods. Later steps of the same reconcile are
    /// planned from the same observation, so they must not repeat those writes.
    pub(crate) workloads_applied: bool,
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

    /// Sets the planned rollouts, which the following writes carry out.
    pub fn set_rollouts(&mut self, rollouts: Rollouts) {
        self.rollouts = rollouts;
    }

    /// The rollouts of the last plan.
    pub fn rollouts(&self) -> &Rollouts {
        &self.rollouts
    }

    /// Problems with objects that cannot be applied until the user changes something.
    pub fn problems(&self) -> &[Problem] {
        self.problems.as_deref().unwrap_or_default()
    }

    /// Whether every object was either applied or recorded as a problem.
    pub fn has_tried_all_objects(&self) -> bool {
        self.workloads_applied
    }

    /// Records problems with objects. An empty list records that all objects were applied.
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

    /// Ordinal of the server with that node name.
    pub(crate) fn slot_number(&self, name: &str) -> Option<usize> {
        self.desired
            .server_slots
            .iter()
            .position(|slot| slot.name == name)
    }

    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.shared.client.clone(), &self.namespace)
    }

    /// A reader for objects that must be read after a write, or that only one step needs.
    pub(crate) fn reader(&self) -> Reader<'_> {
        Reader::new(&self.shared, &self.namespace, &self.cluster)
    }

    /// See [`observe::desired::image`].
    pub(crate) fn image(&self) -> Result<String, Error> {
        observe::desired::image(
            &self.cluster,
            &self.objects,
            self.shared.image.as_deref(),
            self.facts.is_unchecked,
        )
    }

    /// See [`ownership::check`].
    pub(crate) fn check_ownership(
        &self,
        kind: Kind,
        name: &str,
        found: &ObjectMeta,
    ) -> Result<(), Error> {
        ownership::check(&self.cluster, kind, name, found)
    }

    /// Converts the error of a request for one object. A lasting refusal becomes [`Error::Impossible`], so that it does not block
    /// other objects.
    pub(crate) fn about(&self, kind: Kind, name: &str, error: impl Into<Error>) -> Error {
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
    pub(crate) fn impossible(&self, kind: Kind, name: &str, refusal: &str) -> Error {
        Error::Impossible(Box::new(self.refused(kind, name, refusal)))
    }

    pub(crate) fn refused(&self, kind: Kind, name: &str, refusal: &str) -> Problem {
        let blocks = kind.blocks(name, &self.name);
        Problem::refused(format!("{kind:?} {name}"), refusal, blocks)
    }

    /// All pods with an agent that can be queried.
    pub(crate) fn targets(&self) -> Vec<Target> {
        targets::running(
            &self.cluster,
            &self.namespace,
            &self.objects.pods,
            self.secrets.as_ref(),
        )
    }
}
