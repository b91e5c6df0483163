//! The result of the read stage, and the only input of the observe stage.

mod details;

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::agents::{Silence, Target};
use super::node_agents::NodeAgents;
use super::objects::{Kind, replica_count};
use super::observe::desired;
use super::observe::desired::Wanted;
use super::report::Recall;
use super::steady_check::Versions;
use super::{Error, names, pod_status};
pub(crate) use details::{
    DaemonAnswers, Details, LiveBundles, LiveObject, LiveSupport, OutdatedAgents, SecurityAnswers,
    TokenState,
};
use operator_api::crd::{
    ConsulCluster, ConsulClusterStatus, ConsulSnapshotSchedule, ConsulSnapshotStatus, Stage,
};
use operator_backup::initial_restore::Debt;
use operator_kube::ownership::Owner;
use operator_kube::requests::Refused;
use operator_plan::observe::{Answers, Datacenter, Hibernation, Replication};
use operator_plan::plan::Mode;
use operator_plan::problem::Problem;
use operator_plan::security::{ClusterSecrets, UserSecrets, federation};

/// Everything that one reconcile has read about a cluster. Nothing changes it afterwards.
pub(crate) struct Snapshot {
    /// The time of the snapshot, taken after the agents had answered.
    pub(super) now: Timestamp,
    pub(super) namespace: String,
    pub(super) name: String,
    /// The resource with its defaults, and with the security stages of its Secret.
    pub(super) cluster: ConsulCluster,
    /// The status as stored by the API server.
    pub(super) stored_status: Option<ConsulClusterStatus>,
    /// The operator's agent image for clusters without `spec.image`.
    pub(super) default_image: Option<String>,
    pub(super) objects: KubeObjects,
    /// The cluster's Services. Only read if the spec asks for load balancers.
    pub(super) services: Vec<Service>,
    /// Data of the ConfigMap that records the addresses of the load balancers.
    pub(super) addresses: BTreeMap<String, String>,
    pub(super) secrets: Secrets,
    /// The agents that run and have an address.
    pub(super) targets: Vec<Target>,
    /// The agents' answers, by node name.
    pub(super) answers: BTreeMap<String, Answers>,
    /// Why the other agents did not respond, by node name.
    pub(super) silences: BTreeMap<String, Silence>,
    /// A snapshot or restore that is running. Only read before a hibernation.
    pub(super) running_backup: Option<String>,
    /// `NAMESPACE/NAME` of an older ConsulCluster that has the same cluster ID as this cluster's claims. Only set if the claims
    /// have no owner annotation.
    pub(super) original: Option<String>,
    pub(super) copy: CopyObjects,
    pub(super) safety_snapshot: SafetySnapshotLookup,
    pub(super) federation: FederationAnswers,
    pub(super) nodes: crate::observe::lost_nodes::NodeReport,
    /// Whether the operator may read and write objects in other namespaces.
    pub(super) watches_all_namespaces: bool,
    /// What the operator remembers of earlier reconciles.
    pub(super) recall: Recall,
    pub(super) details: Details,
}

/// The objects of one cluster in the API server, and the messages of the Events about them.
#[derive(Debug, Clone, Default)]
pub(super) struct KubeObjects {
    /// StatefulSet of the servers.
    pub servers: Option<StatefulSet>,
    /// StatefulSet of the clients.
    pub clients: Option<StatefulSet>,
    /// Pods of servers and clients.
    pub pods: Vec<Pod>,
    /// Pods of the DaemonSet. Only read when they are to be stopped.
    pub client_agents: Vec<Pod>,
    /// Pods of a rollout's checks.
    pub checks: Vec<Pod>,
    /// Pods that look for a node for a lost server.
    pub node_checks: Vec<Pod>,
    /// Jobs of a rollout's checks.
    pub check_jobs: CheckJobs,
    /// The last log lines of crashed containers that have no termination message, by pod name.
    pub crash_logs: BTreeMap<String, String>,
    /// All ConfigMaps.
    pub config_maps: Vec<ConfigMap>,
    /// The API server's message if the operator may not list ConfigMaps.
    pub config_map_refusal: Option<Refused>,
    /// The DaemonSet of client agents, if the spec asks for one.
    pub daemon_set: Option<DaemonSet>,
    /// The state of the DaemonSet's pods.
    pub node_agents: NodeAgents,
    /// Pods that copy the data of another cluster.
    pub copies: Vec<Pod>,
    /// Volume claims of the servers.
    pub claims: Vec<PersistentVolumeClaim>,
    /// Why a pod of the DaemonSet is pending.
    pub pending_node_agent: Option<String>,
    /// Why the DaemonSet cannot create all of its pods.
    pub daemon_refusal: Option<String>,
    /// Why the StatefulSet cannot create server pods.
    pub refusal: Option<String>,
    /// Why the StatefulSet of the clients cannot create pods.
    pub client_refusal: Option<String>,
    /// Why claims have no volume, by claim name.
    pub claim_refusals: BTreeMap<String, String>,
    /// Why pods do not get their volumes or their network, by pod name.
    pub setup_failures: BTreeMap<String, String>,
    /// When the agents' configuration last changed.
    pub config_changed: Option<Timestamp>,
}

/// The Jobs of a rollout's checks. Not read for a steady cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct CheckJobs {
    pub jobs: Vec<Job>,
    /// The API server's message if the operator may not list Jobs.
    pub list_refusal: Option<String>,
    /// Why Jobs cannot create their pods, by Job name.
    pub pod_refusals: BTreeMap<String, String>,
}

/// The cluster's Secret, and those that the spec names.
#[derive(Clone, Default)]
pub(super) struct Secrets {
    /// Keys, certificates and tokens, if the cluster has any.
    pub own: Option<ClusterSecrets>,
    /// Resource version of the cluster's Secret. `None` if it was lost and has only been rebuilt in memory.
    pub version: Option<String>,
    /// Owner references of the cluster's Secret.
    pub owners: Vec<OwnerReference>,
    /// The keys that the cluster's Secret has.
    pub keys: Vec<String>,
    /// The Secrets that the spec names.
    pub user: UserSecrets,
    /// Resource versions of all Secrets that the security settings depend on.
    pub watched: Versions,
    /// A problem with the cluster's Secret that blocks all changes.
    pub problem: Option<SecretProblem>,
}

/// Why the cluster's Secret cannot be used until an administrator acts.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum SecretProblem {
    /// A Secret with this name exists but has another owner.
    #[error("{0}")]
    Foreign(Box<Problem>),
    /// The Secret is damaged, does not match the spec, or is lost and cannot be rebuilt.
    #[error("{0}")]
    Unusable(String),
}

/// The objects of the copy for `spec.bootstrap.from`. Only read while a formed cluster waits for the copy, or an unwanted copy runs.
#[derive(Default)]
pub(super) struct CopyObjects {
    pub job: Option<Job>,
    /// The existing Secrets with the credentials for the source cluster.
    pub secrets: Vec<Secret>,
}

/// The result of the search for the `ConsulSnapshot` that comes before a change.
pub(super) enum SafetySnapshotLookup {
    /// No change needs a snapshot, so nothing was read.
    Skipped,
    Found(Box<ConsulSnapshotStatus>),
    /// The snapshot does not exist yet. Schedules are only read while no server has been changed.
    Absent {
        schedule: Option<Box<ConsulSnapshotSchedule>>,
    },
    /// The lookup failed with this error.
    Failed(String),
}

/// The leader's view of the other datacenters.
#[derive(Default)]
pub(super) struct FederationAnswers {
    /// The datacenters in the WAN pool, each with the result of a test request. `None` if the leader did not respond.
    pub datacenters: Option<BTreeMap<String, Datacenter>>,
    /// Replication of ACLs from the primary.
    pub replication: Replication,
}

impl Snapshot {
    pub(super) fn owner(&self) -> Owner {
        Owner::new(&self.cluster.metadata)
    }

    /// The running agent with this node name.
    pub(super) fn target(&self, node: &str) -> Result<Target, Error> {
        let found = self
            .targets
            .iter()
            .find(|target| target.node == node)
            .cloned();
        found.ok_or_else(|| Error::Changed(format!("{node} is no longer running")))
    }

    /// The management token. `None` while ACLs are disabled.
    pub(super) fn management_token(&self) -> Option<&str> {
        let secrets = self.secrets.own.as_ref()?;
        (secrets.stages.acl > Stage::Disabled).then_some(&secrets.tokens.management)
    }

    /// The pod of the server with this ordinal.
    pub(super) fn server_pod(&self, ordinal: usize) -> Option<&Pod> {
        self.objects.pod(&names::server(&self.name), ordinal)
    }

    /// See [`desired::image`].
    pub(super) fn image(&self, is_held: bool) -> Result<String, Error> {
        desired::image(
            &self.cluster,
            &self.objects,
            self.default_image.as_deref(),
            is_held,
        )
    }

    /// Whether the cluster owes the restore of `spec.restoreFrom`.
    pub(super) fn debt(&self) -> Debt {
        let (_, holders) = self.objects.data_holders(&self.cluster);
        Debt::of(&self.cluster, &holders)
    }

    /// Whether the cluster takes part in a federation.
    pub(super) fn is_federated(&self) -> bool {
        federation::is_active(&self.cluster, self.secrets.own.as_ref())
    }
}

impl KubeObjects {
    /// The StatefulSet of the servers or of the clients.
    pub(super) fn set(&self, mode: Mode) -> Option<&StatefulSet> {
        match mode {
            Mode::Server => self.servers.as_ref(),
            Mode::Client => self.clients.as_ref(),
        }
    }

    /// Number of replicas of that StatefulSet, or 0 if there is none.
    pub(super) fn replicas(&self, mode: Mode) -> usize {
        self.set(mode).map_or(0, replica_count)
    }

    /// Whether the template of the servers has `-bootstrap`.
    pub(super) fn has_bootstrap_template(&self) -> bool {
        let servers = self.servers.as_ref();
        servers.is_some_and(pod_status::has_bootstrap_template)
    }

    /// Why the StatefulSet cannot create pods.
    pub(super) fn pod_refusal(&self, set: &StatefulSet) -> Option<&String> {
        let is_servers = |servers: &StatefulSet| servers.metadata.name == set.metadata.name;
        if self.servers.as_ref().is_some_and(is_servers) {
            self.refusal.as_ref()
        } else {
            self.client_refusal.as_ref()
        }
    }

    /// Pod of a StatefulSet by ordinal.
    pub(super) fn pod(&self, set: &str, number: usize) -> Option<&Pod> {
        let is = |pod: &&Pod| names::number(set, name(&pod.metadata.name)) == Some(number);
        self.pods.iter().find(is)
    }

    /// Pod of this StatefulSet by ordinal.
    pub(super) fn pod_of(&self, set: &StatefulSet, number: usize) -> Option<&Pod> {
        self.pod(name(&set.metadata.name), number)
    }

    /// Pods of the servers with their ordinals.
    pub(super) fn server_pods(&self, cluster: &str) -> impl Iterator<Item = (usize, &Pod)> {
        let set = names::server(cluster);
        self.pods
            .iter()
            .filter_map(move |pod| Some((names::number(&set, name(&pod.metadata.name))?, pod)))
    }

    /// The server pods that a deleted StatefulSet has left running.
    pub(super) fn orphans(&self, cluster: &str) -> impl Iterator<Item = (usize, &Pod)> {
        self.server_pods(cluster).filter(|(_, pod)| {
            pod.owner_references().is_empty() && pod.metadata.deletion_timestamp.is_none()
        })
    }

    /// The pod of the check Job with this name.
    pub(super) fn check_pod(&self, job: &str) -> Option<&Pod> {
        let is_job = |owner: &OwnerReference| owner.kind == "Job" && owner.name == job;
        let mut pods = self.checks.iter();
        pods.find(|pod| pod.owner_references().iter().any(is_job))
    }

    /// Hashes of the completed checks, separated by spaces.
    pub(super) fn checked(&self) -> &str {
        let set = self.servers.as_ref();
        let note = set.and_then(|set| set.annotations().get(names::CHECKED));
        note.map_or("", String::as_str)
    }

    /// Whether the check of this revision is complete.
    pub(super) fn is_checked(&self, wanted: &Wanted) -> bool {
        self.checked().split(' ').any(|hash| hash == wanted.check)
    }

    pub(super) fn config_map(&self, name: &str) -> Option<&ConfigMap> {
        let mut maps = self.config_maps.iter();
        maps.find(|map| map.metadata.name.as_deref() == Some(name))
    }

    /// Volume claim of a server by ordinal.
    pub(super) fn claim(&self, cluster: &str, number: usize) -> Option<&PersistentVolumeClaim> {
        let wanted = names::claim(cluster, number);
        self.claims
            .iter()
            .find(|claim| name(&claim.metadata.name) == wanted)
    }

    /// The objects that exist for as long as the servers' data: the claims, or the pod of an ephemeral server.
    pub(super) fn data_holders(&self, cluster: &ConsulCluster) -> (Kind, Vec<&ObjectMeta>) {
        if cluster.spec.ephemeral {
            let pods = self.server_pods(name(&cluster.metadata.name));
            return (Kind::Pod, pods.map(|(_, pod)| &pod.metadata).collect());
        }
        let claims = self.claims.iter().map(|claim| &claim.metadata);
        (Kind::PersistentVolumeClaim, claims.collect())
    }

    /// Record of the servers that `spec.hibernate` stopped.
    pub(super) fn hibernation(&self) -> Option<Hibernation> {
        let notes = self.servers.as_ref()?.metadata.annotations.as_ref()?;
        Some(Hibernation {
            servers: notes.get(names::HIBERNATED)?.parse().ok()?,
            woken_revision: notes.get(names::WOKEN).cloned(),
        })
    }

    /// UIDs and names of the pending claims, if a pod is waiting.
    pub(super) fn claims_pending(&self) -> BTreeMap<String, String> {
        if self
            .pods
            .iter()
            .all(|pod| pod_status::agent_container(pod).is_some())
        {
            return BTreeMap::new();
        }
        let pending = |claim: &PersistentVolumeClaim| {
            let phase = claim.status.as_ref()?.phase.as_deref()?;
            (phase == "Pending").then_some((claim.uid()?, claim.name_any()))
        };
        self.claims.iter().filter_map(pending).collect()
    }

    /// UIDs and names of the pods that may lack a volume or their network.
    pub(super) fn pods_delayed(&self, now: Timestamp) -> BTreeMap<String, String> {
        let pods = self.pods.iter().chain(&self.checks);
        pods.filter(|pod| pod_status::is_delayed(pod, now))
            .filter_map(|pod| Some((pod.uid()?, pod.name_any())))
            .collect()
    }
}

fn name(name: &Option<String>) -> &str {
    name.as_deref().unwrap_or_default()
}
