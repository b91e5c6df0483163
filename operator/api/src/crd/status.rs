//! Types of `ConsulCluster.status`. The operator recomputes the status from its observations, except `clusterID` and
//! `bootstrapServer`, which record the bootstrap.

use std::fmt::{self, Display, Formatter};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, json};

/// Condition types. kstatus reads `Ready`, `Reconciling` and `Stalled`.
pub mod condition {
    use k8s_openapi::jiff::Timestamp;

    use super::{Condition, Time};

    /// Of a schedule: it has recipients, or encryption is disabled explicitly.
    pub const ENCRYPTION_CHOSEN: &str = "EncryptionChosen";
    /// The cluster matches the spec, has a leader and is a single cluster.
    pub const READY: &str = "Ready";
    /// The operator is changing the cluster or waiting for it.
    pub const RECONCILING: &str = "Reconciling";
    /// The operator cannot continue without an administrator.
    pub const STALLED: &str = "Stalled";
    /// The bootstrap is complete: no server runs with `-bootstrap`.
    pub const BOOTSTRAPPED: &str = "Bootstrapped";
    /// No server of another cluster is visible.
    pub const SINGLE_CLUSTER: &str = "SingleCluster";
    /// No server reports that its history or state differs from the others'. The message lists all alarms, including those that
    /// do not make the condition `False`.
    pub const CONSISTENT: &str = "Consistent";
    /// The state is well below its quota. `Ready` does not depend on it.
    pub const WITHIN_QUOTA: &str = "WithinQuota";
    /// No server keeps data on a volume claim that is being deleted. Absent until that first happens.
    pub const CLAIMS_INTACT: &str = "ClaimsIntact";
    /// No Kubernetes node or zone holds a majority of the servers. Absent with one server. `Ready` does not depend on it.
    pub const SPREAD: &str = "Spread";
    /// Reason of [`SPREAD`] if one node holds a majority.
    pub const QUORUM_ON_ONE_NODE: &str = "QuorumOnOneNode";
    /// Reason of [`SPREAD`] if one zone holds a majority, but no node does.
    pub const QUORUM_IN_ONE_ZONE: &str = "QuorumInOneZone";
    /// There is a leader with a quorum, so writes are accepted.
    pub const AVAILABLE: &str = "Available";
    /// All objects were applied. An object that cannot be applied does not block the others.
    pub const OBJECTS_APPLIED: &str = "ObjectsApplied";
    /// Kubernetes enforces `spec.deletionProtection`. Absent without that field.
    pub const DELETION_PROTECTED: &str = "DeletionProtected";
    /// The restore of `spec.restoreFrom` has not completed, so applications cannot reach the cluster. Absent otherwise.
    pub const RESTORE_OWED: &str = "RestoreOwed";
    /// Reason of [`AVAILABLE`] and [`READY`] while the agents are stopped by `spec.hibernate`.
    pub const HIBERNATED: &str = "Hibernated";
    /// For resources that manage an object in Consul: the object matches the spec.
    pub const SYNCED: &str = "Synced";

    /// Whether the condition of that type is `True`.
    pub fn is_true(conditions: &[Condition], name: &str) -> bool {
        let mut conditions = conditions.iter();
        conditions.any(|found| found.type_ == name && found.status == "True")
    }

    /// The state of a resource, in kstatus terms.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum State {
        /// The resource matches its spec.
        Ready,
        /// The operator is working on the resource.
        Reconciling,
        /// The resource needs an administrator.
        Stalled,
    }

    impl State {
        /// The conditions for kstatus, and whether each holds.
        pub fn conditions(self) -> [(&'static str, bool); 3] {
            [
                (READY, self == State::Ready),
                (RECONCILING, self == State::Reconciling),
                (STALLED, self == State::Stalled),
            ]
        }
    }

    /// Conditions that share one reason and message.
    pub fn with_reason(
        holding: impl IntoIterator<Item = (&'static str, bool)>,
        reason: &str,
        message: &str,
        before: &[Condition],
        generation: Option<i64>,
        now: Timestamp,
    ) -> Vec<Condition> {
        let condition = |(name, holds): (&str, bool)| {
            let status = if holds { "True" } else { "False" };
            Condition {
                type_: name.to_owned(),
                status: status.to_owned(),
                reason: reason.to_owned(),
                message: message.to_owned(),
                observed_generation: generation,
                last_transition_time: transition_time(before, name, status, now),
            }
        };
        holding.into_iter().map(condition).collect()
    }

    /// Transition time of a condition. It only changes with the status.
    pub fn transition_time(before: &[Condition], name: &str, status: &str, now: Timestamp) -> Time {
        let mut before = before.iter();
        let kept = before.find(|old| old.type_ == name && old.status == status);
        kept.map_or(Time(now), |old| old.last_transition_time.clone())
    }
}

/// Observed state of a Consul cluster.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(oldSelf.restored) || !(oldSelf.restored.phase in ['Completed', 'Failed']) || (has(self.restored) && self.restored.phase == oldSelf.restored.phase)").message("restored.phase cannot change after it is Completed or Failed"),
    validation = Rule::new("!has(oldSelf.clusterID) || (has(self.clusterID) && (self.clusterID == oldSelf.clusterID || (has(self.replacedClusterID) && self.replacedClusterID == oldSelf.clusterID)))").message("clusterID cannot change once it is set"),
    validation = Rule::new("!has(oldSelf.copied) || oldSelf.copied.phase != 'Completed' || (has(self.copied) && self.copied.phase == 'Completed')").message("copied.phase cannot change after it is Completed")
)]
pub struct ConsulClusterStatus {
    /// Generation of the spec that this status is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// When the operator last wrote this status. A running operator does so at least every 15 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_time: Option<Time>,
    /// Current phase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,
    /// Why the cluster is not ready, in one word. For a stalled cluster, this is the reason of the condition
    /// `Stalled`. Absent while the cluster is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub reason: Option<String>,
    /// Current step, or what the operator is waiting for. A long message is cut, and names the condition that has
    /// the whole text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32768))]
    pub message: Option<String>,
    /// ID that the cluster got at its bootstrap. The ID changes only if you confirm that this cluster is
    /// a clone of another cluster.
    #[serde(default, rename = "clusterID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 36))]
    pub cluster_id: Option<String>,
    /// In a cloned cluster, the ID of the original cluster. Set only if the original's status was
    /// restored along with its volumes.
    #[serde(
        default,
        rename = "replacedClusterID",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(length(max = 36))]
    pub replaced_cluster_id: Option<String>,
    /// The only server that may bootstrap the cluster. Recorded before that server starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_server: Option<BootstrapRecord>,
    /// Number of server pods.
    #[serde(default)]
    pub servers: i32,
    /// Number of voters that are caught up with the leader and could take part in a write.
    #[serde(default)]
    pub ready_servers: i32,
    /// `readyServers` and `spec.servers`, for example `3/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub ready: Option<String>,
    /// Number of voters in the Raft configuration.
    #[serde(default)]
    pub voters: i32,
    /// Number of Kubernetes nodes that can fail without a loss of the quorum. Absent without a leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_tolerance: Option<i32>,
    /// Number of client agents that are running and alive in gossip.
    #[serde(default)]
    pub clients: i32,
    /// Node name of the Raft leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub leader: Option<String>,
    /// Oldest agent version that a server runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub version: Option<String>,
    /// Image of a server that runs `version`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub image: Option<String>,
    /// Last Raft log index of the leader when the status was written. The value can lag, because a new
    /// index does not trigger a status update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_log_index: Option<i64>,
    /// Node name of the server that runs with `-bootstrap`, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub flagged: Option<String>,
    /// Servers of this cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub members: Vec<MemberStatus>,
    /// Servers of other clusters in the same gossip pool. They are never added as peers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub foreign: Vec<Foreign>,
    /// Alarms of the servers, the most severe first. The condition `Consistent` has them as text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 10))]
    pub alarms: Vec<Alarm>,
    /// Changes of `spec.recovery` that would resolve the condition `Stalled` or an alarm. These changes
    /// can lose data, so the operator leaves them to you.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub remedies: Vec<Remedy>,
    /// The servers whose node is unreachable or gone. Only with `spec.recovery.replaceLostServerAfterSeconds`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_servers: Vec<LostServer>,
    /// The last ten servers that the operator has replaced because their node was lost, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced_servers: Vec<ReplacedServer>,
    /// Latest verified snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<LastBackup>,
    /// Progress of `spec.restoreFrom`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,
    /// Progress of `spec.bootstrap.from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied: Option<Copied>,
    /// State of gossip encryption, TLS and ACLs. Absent if none of them was ever enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<Security>,
    /// Label selector of the server pods, for the scale subresource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub selector: Option<String>,
    /// State of `spec.catalogSync`. For details, see the ConsulCatalogSync named after this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catalog_sync: Option<super::CatalogSyncSummary>,
    /// The pod of the operator that last changed this status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub operator: Option<String>,
    /// Conditions such as `Ready`, `Reconciling` and `Stalled`. Those that need an agent's answer, such as
    /// `Available`, are `Unknown` while no agent responds. `ObjectsApplied` lists objects that cannot be applied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

impl ConsulClusterStatus {
    /// The condition of that type.
    pub fn condition(&self, name: &str) -> Option<&Condition> {
        self.conditions.iter().find(|found| found.type_ == name)
    }

    /// Whether the agents are stopped because `spec.hibernate` is true.
    pub fn is_hibernated(&self) -> bool {
        let mut conditions = self.conditions.iter();
        conditions.any(|c| c.type_ == condition::AVAILABLE && c.reason == condition::HIBERNATED)
    }
}

/// The server that may bootstrap the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapRecord {
    /// Node name.
    #[schemars(length(max = 253))]
    pub name: String,
    /// UID of its pod.
    #[serde(default, rename = "podUID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub pod_uid: Option<String>,
    /// UID of its PersistentVolumeClaim.
    #[serde(default, rename = "pvcUID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub pvc_uid: Option<String>,
}

/// Current phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Phase {
    /// Servers with existing data are starting, without `-bootstrap`.
    Adopting,
    /// The operator is creating the objects of the first server.
    Preparing,
    /// The first server is forming the cluster.
    Bootstrapping,
    /// The other servers are starting.
    Expanding,
    /// The other servers are joining.
    Joining,
    /// The operator is waiting until all servers are voters with the leader's log.
    Verifying,
    /// The first server is leaving and restarting without `-bootstrap`.
    Rotating,
    /// The bootstrap is finishing: clients are starting, or the data of another cluster is being
    /// copied.
    Settling,
    /// The cluster matches the spec.
    Running,
    /// A failed server or client is being restarted or rejoined.
    Healing,
    /// A server that bootstrapped a separate cluster, or lost its data, is being rejoined.
    Repairing,
    /// Servers are being added or removed.
    Scaling,
    /// Servers or clients are being replaced one at a time, or are reloading their configuration.
    Updating,
    /// The agents are being stopped because `spec.hibernate` is true.
    Hibernating,
    /// All agents are stopped because `spec.hibernate` is true. The data is kept.
    Hibernated,
    /// The servers are starting again after a hibernation.
    Waking,
    /// The operator is paused by the spec.
    Paused,
    /// The operator cannot continue without manual intervention.
    Stalled,
}

/// One server of this cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Consul node name.
    #[schemars(length(max = 253))]
    pub name: String,
    /// Consul node ID.
    #[serde(default, rename = "nodeID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 36))]
    pub node_id: Option<String>,
    /// Advertised address of the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub address: Option<String>,
    /// Name of its pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub pod: Option<String>,
    /// UID of its pod.
    #[serde(default, rename = "podUID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub pod_uid: Option<String>,
    /// The Kubernetes node that the server runs on, or ran on last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub node: Option<String>,
    /// Zone of that node. Absent if the operator may not read nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub zone: Option<String>,
    /// Raft role. Absent while the server does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<MemberRole>,
    /// Last Raft log index when the status was written. The value can lag, because a new index does not
    /// trigger a status update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_log_index: Option<i64>,
    /// Whether the server runs with `-bootstrap`.
    #[serde(default)]
    pub bootstrap_flag: bool,
    /// Hash of the configuration that the server runs with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub revision: Option<String>,
    /// ID of the cluster that the server belongs to.
    #[serde(default, rename = "clusterID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 36))]
    pub cluster_id: Option<String>,
}

/// Raft role. Absent while the server does not respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    /// Raft leader.
    Leader,
    /// Voting follower.
    Voter,
    /// Non-voter that receives the log.
    Learner,
    /// Not in the Raft configuration.
    Left,
    /// Belongs to another cluster.
    Foreign,
}

/// A server of another cluster in the same gossip pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Foreign {
    /// Consul node name.
    #[schemars(length(max = 253))]
    pub name: String,
    /// Gossip address.
    #[schemars(length(max = 253))]
    pub address: String,
    /// ID of the cluster that it belongs to.
    #[serde(default, rename = "clusterID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 36))]
    pub cluster_id: Option<String>,
}

/// An alarm of the servers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Alarm {
    /// `DivergedHistory`, `StateMismatch`, `DuplicateIdentity` or `ForeignCluster`. Later releases
    /// may add others.
    #[schemars(length(max = 64))]
    pub reason: String,
    /// Name of the affected node.
    #[schemars(length(max = 253))]
    pub node: String,
    /// What was found, and what to do. It may change while the alarm lasts.
    #[schemars(length(max = 2048))]
    pub message: String,
}

/// A server whose node is unreachable or gone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LostServer {
    /// Consul node name of the server.
    pub server: String,
    /// The Kubernetes node.
    pub node: String,
    /// When the node became unreachable, or the operator found that it was deleted.
    pub since: Time,
}

/// A server that was replaced after `spec.recovery.replaceLostServerAfterSeconds`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplacedServer {
    /// Consul node name of the server.
    pub server: String,
    /// The Kubernetes node that was lost.
    pub node: String,
    /// UID of the pod that was deleted.
    #[serde(rename = "podUID")]
    pub pod_uid: String,
    /// The PersistentVolume whose claim was deleted. Its reclaim policy decides whether its data is kept.
    /// Absent if the server has kept its volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discarded_volume: Option<String>,
    /// When the replacement began.
    pub time: Time,
}

/// A change of `spec.recovery` that ends a stall or an alarm.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Remedy {
    /// Reason of the `Stalled` condition or alarm that this remedy resolves.
    #[schemars(length(max = 64))]
    pub reason: String,
    /// What is wrong, and when to make the change.
    #[schemars(length(max = 32768))]
    pub message: String,
    /// Value for `spec.recovery.token`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub token: Option<String>,
    /// Value for `spec.recovery.moveAside.server`. Set `moveAside.token` to any new value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub move_aside: Option<String>,
    /// Consequences of the change, and alternatives.
    #[schemars(length(max = 32768))]
    pub note: String,
}

impl Remedy {
    /// The change as a JSON merge patch. `new_token` is used for `moveAside.token`, which accepts any new value.
    pub fn patch(&self, new_token: &str) -> String {
        let mut recovery = Map::new();
        if let Some(token) = &self.token {
            recovery.insert("token".to_owned(), json!(token));
        }
        if let Some(server) = &self.move_aside {
            let request = json!({"server": server, "token": new_token});
            recovery.insert("moveAside".to_owned(), request);
        }
        json!({"spec": {"recovery": recovery}}).to_string()
    }
}

/// The remedy as the message of a condition.
impl Display for Remedy {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let patch = self.patch("ANY-NEW-VALUE");
        write!(f, "{} {patch}; {}", self.message, self.note)
    }
}

/// The alarm as a line of the condition `Consistent`.
impl Display for Alarm {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.reason, self.node, self.message)
    }
}

/// A verified snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LastBackup {
    /// Name of the ConsulSnapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub name: Option<String>,
    /// Time of the verification.
    pub time: Time,
    /// Raft index of the snapshot.
    pub index: i64,
    /// Size in bytes.
    pub size_bytes: i64,
}

/// Progress of `spec.restoreFrom`. A failed attempt is repeated. The phase `Completed` is final.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Restored {
    /// Phase of the restore.
    pub phase: super::JobPhase,
    /// Name of the ConsulRestore that does the work.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub by: Option<String>,
    /// Progress, result or error.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32768))]
    pub message: Option<String>,
}

/// Progress of `spec.bootstrap.from`. The phase `Completed` is final: the data is never copied again.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Copied {
    /// `Pending` while the copy waits to start or to be retried, `Running`, or `Completed`.
    #[serde(default)]
    pub phase: super::JobPhase,
    /// URL of the other cluster. Absent if the copy was skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub from: Option<String>,
    /// Progress, result or error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32768))]
    pub message: Option<String>,
    /// Counts for each kind of object, as the last attempt reported them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["kind".into()]))]
    pub kinds: Vec<CopiedKind>,
    /// The first objects that were skipped, with the reason. The log of the Job has all of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub left_out: Vec<String>,
    /// Time when the copy was completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
}

/// Counts for one kind of object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CopiedKind {
    /// Kind, for example `keys` or `policies`.
    #[schemars(length(max = 64))]
    pub kind: String,
    /// Number of objects in the source cluster.
    #[serde(default)]
    pub total: i64,
    /// Number of objects written to this cluster.
    #[serde(default)]
    pub written: i64,
    /// Number of objects skipped intentionally.
    #[serde(default)]
    pub left_out: i64,
}

/// State of gossip encryption, TLS and ACLs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Security {
    /// Gossip encryption.
    pub gossip: Stage,
    /// TLS.
    pub tls: Stage,
    /// Access control lists.
    pub acl: Stage,
    /// Earliest expiry of the certificates in use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates_end: Option<Time>,
    /// Describes the security change that is being rolled out, or a problem with a Secret. Absent if
    /// everything matches the spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub message: Option<String>,
}

/// Rollout stage of a security feature. On a running cluster the operator enables a feature stage
/// by stage, with one rolling restart each, so that agents can talk to each other at any time.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum Stage {
    /// Disabled. The value is not `Off` because YAML 1.1, which Helm and kubectl read, treats that
    /// word as a boolean.
    #[default]
    Disabled,
    /// Agents have the keys or certificates but do not use them yet. ACLs: tokens exist, and
    /// requests without one are still allowed.
    Prepared,
    /// Agents encrypt what they send and still accept unencrypted traffic.
    Outgoing,
    /// Enforced: agents reject unencrypted traffic, or requests without a token.
    Full,
}
