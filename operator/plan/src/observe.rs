//! The observed state of a cluster: processes or pods, data on disk, and the answers of the agents.
//! Pure data that a driver fills in.

mod addresses;
mod answers;
mod deleted_claim;
mod federation;
mod lost_node;
mod not_ready;
mod process;
mod safety_snapshot;

use std::collections::BTreeMap;

use agent_types::formats::Formats;
use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::placement::Placement;
use crate::plan::rollout::{Role, Workload};
pub use addresses::Addresses;
pub use answers::live_settings;
pub use answers::{Unreadable, answers, tls_files};
pub use deleted_claim::DeletedClaim;
pub use federation::{Datacenter, Federation, Replication};
pub use lost_node::{LostNode, SpareNode};
pub use not_ready::NotReady;
pub(crate) use process::SILENCE_MAX;
pub use process::{Crash, Exited, Process, Resize, Running, Start};
pub use safety_snapshot::{SafetySnapshot, SafetySnapshotState};

/// Everything that the planner knows, observed at one moment. `operator plan --observed` reads the
/// same format.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Observed {
    /// Time of the observation. The planner has no other clock.
    pub now: Timestamp,
    /// Record of the bootstrap.
    pub bootstrap: BootstrapState,
    /// Servers by node name, including those that should not exist. A server that is not listed
    /// never existed.
    pub servers: BTreeMap<String, Agent>,
    /// Clients by node name.
    pub clients: BTreeMap<String, Agent>,
    /// The pending check of the spec's configuration or image. Absent once the servers may use both. Also absent during a
    /// hibernation and until the servers have resumed, because they resume with their previous image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_check: Option<ImageCheck>,
    /// Record of the hibernation. Present from when `spec.hibernate` stops the servers until they have resumed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hibernation: Option<Hibernation>,
    /// Kind and name of a running snapshot or restore of this cluster. Only observed before a hibernation, because the
    /// hibernation waits for it to finish.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The snapshot that a change of the image or a scale-down waits for. Absent once it is verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub safety_snapshot: Option<SafetySnapshot>,
    /// State of the data copy that `spec.bootstrap.from` requests. Ignored without that field.
    #[serde(skip_serializing_if = "CopyState::is_due")]
    pub copy: CopyState,
    /// Volumes that hold the data of another ConsulCluster. Only set if no volume has data of this cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub foreign_volumes: Option<ForeignVolumes>,
    /// Kind and name of a workload or pod from a release that the operator does not support.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unsupported_object: Option<String>,
    /// Whether the objects of the clients cannot be applied. The planner then ignores the clients.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub clients_refused: bool,
    /// Whether the cluster waits for the restore of `spec.restoreFrom`. Its clients start afterwards, because they serve
    /// applications.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub owes_restore: bool,
    /// Whether the leader denies leadership transfer requests. The leader is then just stopped, which also transfers leadership.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub transfer_refused: bool,
    /// Whether the platform refuses to change resources in place. Servers restart instead.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub resize_refused: bool,
    /// Problems with the servers' advertised addresses.
    #[serde(skip_serializing_if = "Addresses::are_current")]
    pub addresses: Addresses,
    /// Node names of the agents that cannot be queried because their certificate has expired. Only lists agents that would get a
    /// valid certificate by restarting.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub expired: Vec<String>,
    /// The volume claims that are being deleted, by the server's node name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub deleted_claims: BTreeMap<String, DeletedClaim>,
    /// The lost nodes of servers, by the server's node name. Only observed if the spec allows to replace such servers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lost_nodes: BTreeMap<String, LostNode>,
    /// The Kubernetes node and zone of each server, by the server's node name.
    #[serde(skip_serializing_if = "Placement::is_empty")]
    pub placement: Placement,
    /// Whether the servers' Nodes could not be read, so that a missing zone in `placement` means nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub are_nodes_unreadable: bool,
    /// Whether the cause of that is a missing permission.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub are_nodes_forbidden: bool,
    /// The other datacenters. Ignored without `spec.federation`.
    #[serde(skip_serializing_if = "Federation::is_empty")]
    pub federation: Federation,
    /// The observed state that the rollouts are computed from.
    #[serde(skip_serializing_if = "RolloutInput::is_empty")]
    pub rollout: RolloutInput,
}

/// The observed state that the rollouts are computed from.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct RolloutInput {
    /// The roles whose agents are updated by a rollout. Agents of other roles are only subject to the safety rules.
    pub workloads: BTreeMap<Role, Workload>,
    /// The errors with which agents have just refused to reload, by node name.
    pub reload_errors: BTreeMap<String, String>,
    /// Whether no previous pod template is available for starting clients.
    pub lacks_client_template: bool,
    /// Node names of agents that still run a reverted change. For a role in `workloads`, the planner computes this itself.
    pub abandoned: Vec<String>,
}

impl RolloutInput {
    fn is_empty(&self) -> bool {
        *self == RolloutInput::default()
    }
}

/// Volumes that were copied or moved from another namespace or name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ForeignVolumes {
    /// `NAMESPACE/NAME` of the ConsulCluster that the data belongs to.
    pub owner: String,
    /// `NAMESPACE/NAME` of the ConsulCluster being reconciled.
    pub here: String,
    /// Node names of the servers that have such a volume, by ordinal.
    pub servers: Vec<String>,
    /// Whether the mismatch was only detected because these servers refuse to start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refused: bool,
}

/// The check that a new image or configuration must pass before any server uses it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ImageCheck {
    /// The image to check.
    pub image: String,
    /// The image that servers are started with until the check passes.
    pub current: String,
    /// Progress of the check.
    #[serde(default)]
    pub state: ImageCheckState,
    /// Whether the image or the configuration is being checked.
    #[serde(default)]
    pub subject: CheckSubject,
}

/// The subject of a check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CheckSubject {
    /// A new image, with the current configuration.
    #[default]
    Image,
    /// A new configuration, with an image that is in use.
    Config,
}

/// State of an image check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ImageCheckState {
    /// The check has not been started.
    #[default]
    Due,
    /// The check has no result yet.
    Running,
    /// The check's pod was rejected, or lacks a node, an image, a volume or a Secret. Holds the reason.
    Blocked(String),
    /// Agents cannot start with the revision, for this reason.
    Refused(String),
}

/// State of the copy of another cluster's data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CopyState {
    /// The copy needs to be started or retried.
    #[default]
    Due,
    /// The copy is running. Holds the reason why it makes no progress, or an empty string if none is known.
    Running(String),
    /// The copy cannot start because a Secret is missing. Holds the message.
    Blocked(String),
    /// The copy failed or cannot be started, for this reason. It is retried automatically.
    Failed(String),
    /// The copy has completed, or is not needed because the servers already had data.
    Done,
}

impl CopyState {
    fn is_due(&self) -> bool {
        *self == CopyState::Due
    }
}

/// Record of a hibernation, written in the same request that stops the servers. While it exists, the number and the configuration
/// of the servers do not change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Hibernation {
    /// Number of servers.
    pub servers: usize,
    /// Hash of the spec's configuration at the time when the servers were resumed. Absent until they are resumed. Always absent
    /// on platforms where servers start with the current configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub woken_revision: Option<String>,
}

/// State of the bootstrap. It is recorded outside of the cluster and only moves forward.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BootstrapState {
    /// No server was ever started with `-bootstrap`.
    #[default]
    Open,
    /// Only this server may be started with `-bootstrap`.
    Reserved(String),
    /// The cluster exists and has this ID. No server is started with `-bootstrap` again.
    Done(Uuid),
}

/// One agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Agent {
    /// The agent's process.
    pub process: Process,
    /// State of the agent's `raft/` directory. Always `absent` for a client.
    pub raft_data: RaftData,
    /// `recovery.moveAside` tokens that were already applied to the `raft/` directory.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub moved_aside: Vec<String>,
    /// The agent's API responses. Absent if it does not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answers: Option<Answers>,
    /// Why the agent does not respond. Empty if it responds or has only just started.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub silence: String,
    /// The last crash of the agent, or of a sidecar that the current rollout adds or changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crash: Option<Crash>,
}

/// State of a server's `raft/` directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RaftData {
    /// The directory does not exist.
    #[default]
    Absent,
    /// The directory has no log, vote or snapshot: the server was never in a cluster.
    Blank,
    /// The directory has data of a cluster, or its content is unknown.
    Present,
}

/// An agent's API responses about itself and the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Answers {
    /// Consul node ID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node_id: String,
    /// Version of the agent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// Address of its server port, `host:port`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// ID of its cluster, if it knows one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Uuid>,
    /// Raft state. Absent for a client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raft: Option<Raft>,
    /// Members of the gossip pool as this agent sees them, including itself.
    pub members: Vec<GossipMember>,
    /// The Raft configuration as this agent sees it. Empty if it has none.
    pub peers: Vec<Peer>,
    /// The error if the agent denied the operator's token access to the Raft configuration. Otherwise empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub denied: String,
    /// Any other error of the Raft configuration request, such as a rate limit.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peers_error: String,
    /// Digest of the agent's loaded certificates, from `info`. Empty if it has none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tls_files: String,
    /// Hash of the agent's live settings, from its node metadata. Empty if it has none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub live_settings: String,
    /// Formats that a replacement binary must support, from `info`. Empty for clients.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub formats: Formats,
    /// The last repair of its Raft data since it started, from `info`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_repair: Option<agent_types::repair::Repair>,
    /// Autopilot's `MinQuorum`. Only known for the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_quorum: Option<u32>,
    /// Why a server is not ready, from `/v1/agent/ready`. None if it is, or if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_ready: Option<NotReady>,
    /// Node names of the servers that autopilot has found unhealthy for some seconds. Only known for
    /// the leader.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unhealthy: Vec<String>,
    /// Its alarms by `KIND.NODE`, from `info`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub alarms: BTreeMap<String, String>,
    /// The state's size relative to its quota, from `info`. Only known for the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<QuotaUse>,
}

/// The size of the state relative to its quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum QuotaUse {
    /// The state is well below the quota.
    Low,
    /// The state is near the quota, or above a quota that is not enforced.
    High,
    /// Writes that add data are refused.
    Full,
}

/// Raft state of a server, from the block `raft` of `info`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Raft {
    /// `raft.state`.
    pub role: RaftRole,
    /// `raft.term`.
    pub term: u64,
    /// `raft.num_peers`: voters other than this server.
    pub num_peers: u64,
    /// `raft.raft_id`: random ID of the server's `raft/` directory.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub raft_id: String,
    /// `raft.latest_configuration_index`: index of the entry with the current configuration.
    pub configuration_index: u64,
    /// `raft.last_log_term`.
    pub last_log_term: u64,
    /// `raft.last_log_index`.
    pub last_log_index: u64,
    /// `raft.commit_index`.
    pub commit_index: u64,
    /// `raft.voters_outgoing` and `raft.voters_incoming`: the node IDs in each of the two voter sets of a joint configuration.
    /// Empty if the configuration is not joint.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub joint_voters: Vec<Vec<String>>,
}

/// `raft.state`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RaftRole {
    /// Leader.
    Leader,
    /// Follower, or not in a cluster.
    #[default]
    Follower,
    /// Candidate in an election.
    Candidate,
    /// Raft has stopped.
    Shutdown,
}

/// A gossip member as one agent sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GossipMember {
    /// Node name.
    pub name: String,
    /// Gossip address, `host:port`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// Gossip status.
    #[serde(default)]
    pub status: GossipStatus,
    /// Whether it is a server.
    #[serde(default)]
    pub server: bool,
    /// Whether it has the tag `bootstrap`.
    #[serde(default)]
    pub bootstrap: bool,
    /// ID of the cluster that it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Uuid>,
}

/// Gossip status of a member, as in Serf.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum GossipStatus {
    /// Responds to probes.
    #[default]
    Alive,
    /// Announced that it is leaving.
    Leaving,
    /// Left gracefully.
    Left,
    /// Does not respond to probes.
    Failed,
}

/// One server in the Raft configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Peer {
    /// Node name. Empty while it is unknown.
    pub name: String,
    /// Consul node ID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node_id: String,
    /// Server address, `host:port`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// Whether it is a voter.
    pub voter: bool,
}

impl Observed {
    /// The server or client with this node name.
    pub(crate) fn agent(&self, name: &str) -> Option<&Agent> {
        self.servers.get(name).or(self.clients.get(name))
    }
}

impl Agent {
    /// The process, if it is running.
    pub fn running(&self) -> Option<&Running> {
        match &self.process {
            Process::Running(running) => Some(running),
            Process::Absent | Process::Exited(_) => None,
        }
    }

    /// Whether the agent has a running process that satisfies `property`.
    pub(crate) fn is(&self, property: impl FnOnce(&Running) -> bool) -> bool {
        self.running().is_some_and(property)
    }

    /// Whether the agent was started from the template with this hash.
    pub(crate) fn has_template(&self, hash: &str) -> bool {
        match &self.process {
            Process::Running(Running { revision, .. })
            | Process::Exited(Exited { revision, .. }) => revision == hash,
            Process::Absent => false,
        }
    }

    /// Whether the agent runs with a configuration other than `revision`.
    pub(crate) fn is_outdated(&self, revision: &str) -> bool {
        self.is(|running| running.is_outdated(revision))
    }

    /// Whether the agent is running but does not respond.
    pub fn is_silent(&self) -> bool {
        self.running().is_some() && self.answers.is_none()
    }

    /// The platform's reason why the started agent does not come up.
    pub fn stuck(&self) -> Option<&str> {
        let start_problem = self.running()?.start_problem.as_str();
        (self.answers.is_none() && !start_problem.is_empty()).then_some(start_problem)
    }

    /// Whether the agent is [stuck](Self::stuck) for a permanent reason, rather than waiting for the platform.
    pub fn is_broken(&self) -> bool {
        let waits = self.is(|running| matches!(running.start, Start::Uncreated | Start::Waiting));
        self.stuck().is_some() && !waits
    }

    /// Advice for the user, if the agent does not respond and its machine is unreachable.
    pub fn lost(&self) -> Option<&str> {
        let lost = self.running()?.lost.as_str();
        (self.answers.is_none() && !lost.is_empty()).then_some(lost)
    }

    /// Whether it runs with `-bootstrap`.
    pub fn flagged(&self) -> bool {
        self.is(|running| running.bootstrap)
    }

    /// Raft state, if it is a server that responds.
    pub fn raft(&self) -> Option<&Raft> {
        self.answers.as_ref()?.raft.as_ref()
    }

    /// ID of the cluster that it belongs to.
    pub fn cluster(&self) -> Option<Uuid> {
        self.answers.as_ref()?.cluster
    }

    /// Whether the agent may have data of a cluster. Its API responses take precedence over the state of its disk.
    pub fn has_state(&self) -> bool {
        match (&self.answers, self.raft_data) {
            (Some(answers), _) => {
                answers.cluster.is_some()
                    || answers.raft.as_ref().is_some_and(|r| r.last_log_index > 0)
            }
            (None, data) => data == RaftData::Present,
        }
    }
}

impl Answers {
    /// The member with that name as this agent sees it.
    pub fn member(&self, name: &str) -> Option<&GossipMember> {
        self.members
            .iter()
            .find(|member| member.name.eq_ignore_ascii_case(name))
    }

    /// Whether this agent sees that member alive.
    pub fn sees_alive(&self, name: &str) -> bool {
        self.member(name)
            .is_some_and(|member| member.status == GossipStatus::Alive)
    }
}
