//! Driver for agents as pods of a Kubernetes cluster.
//!
//! A [`Kube`] value is used for one reconciliation of one cluster. It reads the resource and all
//! its objects from the API server, never from a cache, queries the agents, and carries out one
//! step. No decision depends on anything remembered from an earlier reconciliation.

pub mod agents;
mod api_writes;
mod apply;
mod attempts;
mod ca_bundle;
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
mod image_check;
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

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::jiff::Timestamp;
use kube::{Api, Client};

use agents::{Agents, Target};
pub use api_writes::{delete_params, if_unchanged, ignore_not_found, patch_params, post_params};
pub use error::Error;
pub use external_access::recorded_address;
use objects::{Kind, PodRole, Workload as _};
use observe::KubeObjects;
use ownership::Ownership;
pub use ownership::foreign_service;
pub use pod_status::{is_ready, running};
pub use read::pod_refusal;
pub use security::{
    SecurityOutcome, are_former_tokens_revoked, credentials_by_pod, read_cluster_secrets,
};
use steady_check::{SteadyCheck, Versions};
pub use targets::{find_secrets, find_server, is_running, is_serving, target};
use trial::Fallback;

use operator_api::crd::{
    ConsulCluster, ConsulClusterStatus, ConsulRestore, JobPhase, Restored, Stage, condition,
};
use operator_api::names;
use operator_backup::initial_restore;
use operator_driver::Driver;
use operator_plan::live_settings::Settings;
use operator_plan::observe::Observed;
use operator_plan::plan::{Desired, Mode, Stall, Step, plan};
use operator_plan::problem::Problem;
use operator_plan::security::{AgentAcl, ClusterSecrets, UserSecrets};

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

/// Reconciles one cluster once.
pub struct Kube {
    shared: Arc<Shared>,
    namespace: String,
    name: String,
    /// The resource with its defaults.
    cluster: ConsulCluster,
    desired: Desired,
    objects: KubeObjects,
    steady_check: Option<SteadyCheck>,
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
    secrets_problem: Option<String>,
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
    /// Reads the resource with that name.
    ///
    /// # Errors
    /// It does not exist or cannot be read.
    pub async fn new(shared: Arc<Shared>, namespace: &str, name: &str) -> Result<Self, Error> {
        let api: Api<ConsulCluster> = Api::namespaced(shared.client.clone(), namespace);
        let cluster = api.get_opt(name).await?.ok_or(Error::Gone)?;
        let desired = Desired::new(&cluster, |_, _| String::new());
        Ok(Kube {
            shared,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            stored: cluster.status.clone(),
            secrets: None,
            secrets_version: None,
            secrets_owners: Vec::new(),
            watched_secrets: Versions::new(),
            user_secrets: UserSecrets::default(),
            secrets_problem: None,
            awaited: None,
            problems: None,
            workloads_applied: false,
            cluster,
            desired,
            objects: KubeObjects::default(),
            steady_check: None,
        })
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

    /// The next step.
    pub fn plan(&self, observed: &Observed) -> Step {
        match &self.secrets_problem {
            Some(problem) => Step::Stalled(Stall::Refused {
                step: "reach the agents".to_owned(),
                error: problem.clone(),
            }),
            None => plan(&self.desired, observed),
        }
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
    pub fn steady_check(&self) -> Option<&SteadyCheck> {
        self.steady_check.as_ref()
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
        let failure = observed.rollout.failure().filter(|_| {
            observed.image_check.is_none() && !matches!(step, Step::Stalled(Stall::RolledBack(_)))
        });
        for note in self
            .out_of_memory(now)
            .take(1)
            .chain(failure.map(ToString::to_string))
            .chain(warnings.into_iter().map(|(_, note)| note))
        {
            add_to_reconciling(&mut status, &note);
            status.message = status.message.map(|text| format!("{text}; {note}"));
        }
        if observed.rollout.servers_on_trial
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
        status.copied.clone_from(&self.objects.copied);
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

    /// Agent image: from the spec once it is checked, else the last one that was ready, so that a new
    /// operator restarts nothing, else the operator's default. Until the servers are back from a
    /// hibernation, nothing is started with it.
    fn image(&self) -> Result<String, Error> {
        let live = || match &self.objects.servers {
            Some(set) => Fallback::next(set).image,
            None => self
                .orphans()
                .find_map(|(_, pod)| pod_status::agent_image(pod.spec.as_ref()))
                .map(str::to_owned),
        };
        let wanted = self.cluster.spec.image.clone();
        let image = wanted
            .filter(|_| self.objects.image_check.is_none())
            .or_else(live)
            .or_else(|| self.shared.image.clone());
        image.ok_or_else(|| {
            Error::Incomplete(
                "spec.image is missing, and this operator was started without --agent-image"
                    .to_owned(),
            )
        })
    }

    /// Checks that an existing object belongs to this cluster.
    ///
    /// # Errors
    /// It belongs to somebody else, or is about to be deleted with an earlier resource of the same
    /// name. Until then it must not be used.
    fn check_ownership(&self, kind: Kind, name: &str, found: &ObjectMeta) -> Result<(), Error> {
        let object = format!("{kind:?} {name}");
        match ownership::ownership(found, &self.cluster) {
            Ownership::Ours => Ok(()),
            Ownership::Earlier => Err(Error::Changed(format!(
                "{object} still belongs to an earlier ConsulCluster {}",
                self.name
            ))),
            Ownership::Foreign(owner) => {
                let blocks = kind.blocks(name, &self.name);
                let problem = Problem::foreign_object(object, owner.as_deref(), blocks);
                Err(Error::Impossible(Box::new(problem)))
            }
        }
    }

    /// The error of a request about one object. If the API server refuses it until somebody changes
    /// something, other objects do not have to wait.
    fn about(&self, kind: Kind, name: &str, error: impl Into<Error>) -> Error {
        let error = error.into();
        match error.refusal() {
            Some(refusal) => self.impossible(kind, name, refusal),
            None => error,
        }
    }

    /// The error of an object that the API server refuses with this message.
    fn impossible(&self, kind: Kind, name: &str, refusal: &str) -> Error {
        let blocks = kind.blocks(name, &self.name);
        let problem = Problem::refused(format!("{kind:?} {name}"), refusal, blocks);
        Error::Impossible(Box::new(problem))
    }

    /// All pods with an agent that can be queried.
    fn targets(&self) -> Vec<Target> {
        let credentials = self.credentials_by_pod();
        let pods = self.objects.pods.iter();
        let running = pods.filter(|pod| targets::is_running(pod));
        running
            .filter_map(|pod| target(&self.cluster, &self.namespace, pod, &credentials))
            .collect()
    }

    /// The desired state with the current addresses: the pod IP, or the DNS name of a pod that has
    /// none yet. Also the labels of server pods that differ from it in the agent's resources alone.
    fn desired_state(&self) -> (Desired, Vec<String>) {
        let (server, client) = (names::server(&self.name), names::client(&self.name));
        let mut desired = Desired::new(&self.cluster, |mode, number| {
            let set = match mode {
                Mode::Server => &server,
                Mode::Client => &client,
            };
            let pod = self.objects.pod(set, number);
            let address = pod.and_then(|pod| pod.status.as_ref()?.pod_ip.clone());
            address.unwrap_or_else(|| format!("{set}-{number}.{server}.{}.svc", self.namespace))
        });
        let is_held = self.objects.image_check.is_some();
        let revision = |mode, role| match (self.objects.set(mode), self.wanted(role)) {
            (Some(set), _) if is_held => set.revision(),
            (_, Some(wanted)) => wanted.revision.clone(),
            _ => String::new(),
        };
        desired.revision = revision(Mode::Server, PodRole::Servers);
        desired.client_revision = revision(Mode::Client, PodRole::Clients);
        desired.live_settings = Settings::of(&self.cluster).live_hash();
        desired.is_federated =
            operator_plan::security::federation::is_active(&self.cluster, self.secrets.as_ref());
        let has_token = operator_plan::security::stages(&self.cluster).acl > Stage::Disabled;
        desired.lacks_token = !has_token && AgentAcl::of(&self.cluster.spec).denies();
        let servers = self.objects.wanted.first().filter(|_| !is_held);
        let resizable = servers.map(|wanted| wanted.resizable.clone());
        (desired, resizable.unwrap_or_default())
    }
}

/// Adds a text to the message of the condition `Reconciling`.
fn add_to_reconciling(status: &mut ConsulClusterStatus, text: &str) {
    let mut all = status.conditions.iter_mut();
    if let Some(found) = all.find(|found| found.type_ == condition::RECONCILING) {
        found.message = format!("{}; {text}", found.message);
    }
}

impl Driver for Kube {
    type Error = Error;

    async fn observe(&mut self) -> Result<Observed, Error> {
        self.objects = self.read().await?;
        defaults::fill_in(&mut self.cluster, &self.objects);
        self.objects.balancers = self.observe_balancers().await?;
        self.load_secrets().await?;
        let leader = targets::recorded_leader(&self.cluster);
        let targets = self.targets();
        let answers = match self.secrets_problem {
            None => {
                let agents = &self.shared.agents;
                let asked = agents.ask_all_with_silences(&targets, leader);
                let (answers, silences) = asked.await;
                self.objects.silences = silences;
                answers
            }
            // No agent would accept a request.
            Some(_) => BTreeMap::new(),
        };
        let foreign_volumes = self.observe_volumes(&answers).await?;
        self.objects.wanted = self.wanted_revisions()?;
        if foreign_volumes.is_none() {
            self.objects.image_check = Box::pin(self.observe_checks(&answers)).await?;
        }
        (self.objects.copy, self.objects.copied) = self.observe_copy().await?;
        (self.desired, self.objects.resizable) = self.desired_state();
        let versions = self.watched_secrets.clone();
        let check = SteadyCheck::new(self.api(), versions, targets, &answers, self.agent_token());
        self.steady_check = Some(check);
        if foreign_volumes.is_some() {
            self.objects.client_agents = self.daemon_pods().await?;
        }
        let now = self.now();
        let objects = &self.objects;
        let mut observed = objects.observed(&self.cluster, &self.desired, answers, now);
        observed.foreign_volumes = foreign_volumes;
        self.add_addresses(&mut observed);
        Box::pin(self.observe_rollout(&mut observed)).await?;
        // The first clients have no former template to start with.
        observed.clients_refused = observed.holds_spec() && self.objects.clients.is_none();
        observed.safety_snapshot = self.observe_safety_snapshot().await?;
        observed.federation = self.observe_federation(&observed).await;
        Ok(observed)
    }

    async fn apply(&mut self, step: &Step) -> Result<(), Error> {
        self.carry_out(step).await
    }
}
