//! The steps, with everything that a driver needs to carry them out. Their messages are in `text`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::rollout::{Failure, Obstacle, Role};
use super::safety::Unsafe;
use super::{FederationCheck, Slot};
use crate::observe::DeletedClaim;
use operator_api::crd::PauseBefore;

/// Start parameters of one agent. Starting a running agent has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Launch {
    /// Node name.
    pub name: String,
    /// Address to bind and advertise.
    pub address: String,
    /// Whether it is a server.
    pub server: bool,
    /// Whether it is started with `-bootstrap`.
    #[serde(default)]
    pub bootstrap: bool,
}

/// Recovery of a lost quorum: this server continues with its log as the only voter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct QuorumRecovery {
    /// Node name.
    pub server: String,
    /// Host name or IP address.
    pub address: String,
    /// Consul node ID.
    pub node_id: String,
    /// Cluster ID, which does not change.
    pub cluster: Uuid,
    /// Raft ID of the server's `raft/` directory.
    pub raft_id: String,
    /// Term of its last log entry.
    pub last_log_term: u64,
    /// Index of its last log entry.
    pub last_log_index: u64,
}

/// A recovery that the user can confirm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RecoveryOffer {
    /// Node name of the server with the most advanced log.
    pub survivor: String,
    /// Index of its last log entry.
    pub last_log_index: u64,
    /// Required value of `spec.recovery.token`.
    pub code: String,
    /// `spec.recovery.survivor`, if it names another server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<String>,
}

/// The next action of the operator. A driver carries it out without making decisions of its own, and may do so more than once.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Step {
    /// Record that only this server may bootstrap the cluster, before it starts.
    Reserve {
        /// Node name.
        server: String,
    },
    /// Start the first server with `-bootstrap`.
    StartFirst(Launch),
    /// Record the cluster ID. No server is started with `-bootstrap` after this.
    Record {
        /// Cluster ID.
        cluster: Uuid,
    },
    /// Start new servers, without `-bootstrap`.
    StartServers(Vec<Launch>),
    /// Start a server that left, without `-bootstrap`.
    StartAgain(Launch),
    /// Restart a server of the cluster whose process is gone, without `-bootstrap`.
    RestartDead(Launch),
    /// Join an agent to the gossip pool.
    Join {
        /// Node name of the agent that joins.
        agent: String,
        /// Node name of the member that it contacts.
        to: String,
        /// Address of that member.
        address: String,
    },
    /// Wait until the observed state changes.
    Wait(Waiting),
    /// Stop the first server, so that it restarts without `-bootstrap`.
    RestartFirstWithoutBootstrap {
        /// Node name.
        server: String,
        /// Whether it leaves gracefully. A single server only stops, because no other server would
        /// remain.
        leave: bool,
    },
    /// Stop a server before a cluster exists, and move its empty `raft/` directory aside, so that
    /// it can start with `-bootstrap` or with the current configuration.
    StopUnformed {
        /// Node name.
        server: String,
    },
    /// Stop an accidental second bootstrap server and move its `raft/` directory aside.
    RepairSecondBootstrap {
        /// Node name.
        server: String,
        /// ID of the cluster that it formed.
        cluster: Uuid,
    },
    /// Stop a server and move its `raft/` directory aside, as `spec.recovery.moveAside` asks for.
    MoveAside {
        /// Node name.
        server: String,
        /// Token of the request.
        token: String,
    },
    /// Delete the pod of a server whose node is lost, without waiting for that node.
    ReplaceLostServer {
        /// Node name.
        server: String,
        /// Name of the Kubernetes node.
        node: String,
        /// The local volume that is discarded because it cannot move to another node.
        discarded_volume: Option<String>,
    },
    /// Recover the quorum with one server, as `spec.recovery` confirms.
    RecoverQuorum(QuorumRecovery),
    /// Stop all agents, because the volumes have the data of another ConsulCluster.
    StopCopies {
        /// `NAMESPACE/NAME` of that ConsulCluster.
        from: String,
    },
    /// Make the data of another ConsulCluster a new cluster, as `spec.recovery` confirms.
    CloneVolumes {
        /// `NAMESPACE/NAME` of that ConsulCluster.
        from: String,
        /// Node name of the server whose data the new cluster starts with.
        voter: String,
    },
    /// Take over the cluster whose volumes came from another ConsulCluster, as `spec.recovery` confirms.
    MoveVolumes {
        /// `NAMESPACE/NAME` of that ConsulCluster.
        from: String,
    },
    /// Transfer the leadership before the leader is stopped.
    TransferLeader {
        /// Node name of the leader.
        from: String,
        /// Node name of the next leader.
        to: String,
        /// Consul node ID of the next leader.
        to_id: String,
    },
    /// Gracefully remove a server that is no longer in the spec.
    RemoveServer {
        /// Node name.
        server: String,
    },
    /// Force a dead server that is no longer in the spec out of gossip and the Raft configuration.
    ForgetServer {
        /// Node name.
        server: String,
        /// Node name of the leader, which receives the request.
        leader: String,
    },
    /// Remove the stale peer of a server that lost its data directory.
    RemoveGhost {
        /// Node name, shared by the old and the new node.
        server: String,
        /// Node ID of the stale peer.
        id: String,
        /// Node name of the leader, which receives the request.
        leader: String,
    },
    /// Check another image before the first server changes to it.
    CheckImage {
        /// The image.
        image: String,
    },
    /// Check another configuration before any agent gets it.
    CheckConfig {
        /// The image whose agent checks it.
        image: String,
    },
    /// Check the last good revision before agents return to it.
    CheckRollback {
        /// The role that is being rolled back.
        role: Role,
    },
    /// Stop a server without leaving, so that it restarts with its target revision.
    ReplaceServer {
        /// Node name.
        server: String,
    },
    /// Give a running server changed resources without a restart.
    Resize {
        /// Node name.
        server: String,
    },
    /// Tell agents to reload, because a reloadable setting has changed. Has no effect until the change reaches the agents' files.
    Reload {
        /// Node names.
        agents: Vec<String>,
    },
    /// Set autopilot's `MinQuorum`.
    SetMinQuorum {
        /// Node name of the leader, which receives the request.
        leader: String,
        /// The new value.
        servers: u32,
    },
    /// Start to copy the data of another cluster into this one.
    StartCopy {
        /// URL of the other cluster.
        from: String,
    },
    /// Create the snapshot that comes before a change of the image or a scale-down.
    TakeSnapshot {
        /// Name of the `ConsulSnapshot`.
        name: String,
    },
    /// Start clients.
    StartClients(Vec<Launch>),
    /// Gracefully stop a client that is no longer in the spec or has an outdated configuration.
    StopClient {
        /// Node name.
        client: String,
    },
    /// Stop all clients for `spec.hibernate`.
    StopClients,
    /// Stop all servers at once for `spec.hibernate`, without leaving, and record their number. No
    /// volume is deleted.
    Hibernate {
        /// Number of servers to resume later, counted from ordinal 0.
        servers: usize,
    },
    /// Remove the hibernation record, so that spec changes are applied again.
    EndHibernation,
    /// All agents are stopped, as `spec.hibernate` asks for.
    Hibernated {
        /// Whether the cluster has been formed. If not, it is formed once `spec.hibernate` is false.
        formed: bool,
    },
    /// The cluster matches the desired state.
    Steady,
    /// The operator cannot continue without an administrator.
    Stalled(Stall),
}

impl Step {
    pub(super) fn replace_server(slot: &Slot) -> Step {
        let server = slot.name.clone();
        Step::ReplaceServer { server }
    }

    pub(super) fn stop_client(slot: &Slot) -> Step {
        let client = slot.name.clone();
        Step::StopClient { client }
    }
}

/// What the operator is waiting for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Waiting {
    /// `spec.paused` is true.
    Paused,
    /// `spec.updatePolicy.pauseBefore` pauses this kind of step.
    PausedBefore(PauseBefore),
    /// A running agent does not respond yet.
    Answer(String),
    /// A client was started and does not come up.
    Start {
        /// Node name.
        client: String,
        /// Error message of the platform.
        error: String,
    },
    /// There is no leader.
    Leader,
    /// The leader has not added a server as a peer yet.
    Peer(String),
    /// A server is not a voter yet.
    Voters {
        /// Current number of voters.
        have: usize,
        /// Desired number of voters.
        want: usize,
        /// Node name of a server that is not a voter.
        missing: String,
    },
    /// A server does not have the leader's log yet.
    Replication {
        /// Node name.
        server: String,
        /// Number of missing entries.
        behind: u64,
    },
    /// A voter could not take part in a write.
    NotReady {
        /// Node name.
        server: String,
        /// The reason, as reported by the server or the leader.
        reason: String,
    },
    /// An agent was told to stop and is still running.
    Exit(String),
    /// The leader refuses the operator's token, so its Raft configuration is unknown.
    Token {
        /// Node name of the leader.
        server: String,
        /// The leader's error message.
        error: String,
    },
    /// The request for the leader's Raft configuration fails for another reason.
    RaftConfiguration {
        /// Node name of the leader.
        server: String,
        /// The error.
        error: String,
    },
    /// A member still has the tag `bootstrap` in gossip.
    FlagInGossip {
        /// Node name of the member.
        server: String,
        /// Node name of the agent that sees the tag.
        seen_by: String,
    },
    /// A client is not a member yet.
    Member(String),
    /// Gossip has not detected the failure of a dead server yet.
    Death(String),
    /// It is not safe to stop a server now.
    Unsafe(Unsafe),
    /// This image is being checked.
    ImageCheck(String),
    /// The configuration is being checked.
    ConfigCheck,
    /// An agent has been updated, and must work for some time before the next one is updated.
    Trial {
        /// Node name.
        agent: String,
        /// How long the agent must work without interruption.
        seconds: u64,
        /// What the platform reports about its pod. Empty if no problem is known.
        problem: String,
        /// How long a pod problem may last before the rollback.
        deadline_seconds: u64,
    },
    /// A change has failed, and the last good revision is being checked.
    RollbackCheck(Box<Failure>),
    /// The update of an agent failed without evidence that the change is at fault, so the change will be retried.
    Retry(Box<Failure>),
    /// The servers match the spec, but gossip encryption, TLS or ACLs are still being rolled out.
    Security,
    /// Agents of the DaemonSet do not have the settings of the spec yet. Holds the message.
    NodeAgents(String),
    /// Pods of the DaemonSet are outdated or not ready.
    DaemonSet {
        /// A message with the pod counts, and the reason why a pod does not start.
        text: String,
        /// Number of nodes that should have a pod.
        desired: i32,
        /// Number of pods with the latest template.
        updated: i32,
        /// Number of ready pods.
        ready: i32,
    },
    /// The node of a server is lost, and may still return.
    Replacement {
        /// Node name.
        server: String,
        /// Name of the Kubernetes node.
        node: String,
        /// When the server is replaced.
        at: k8s_openapi::jiff::Timestamp,
        /// Minutes until the replacement, rounded up.
        minutes_left: u64,
    },
    /// A running server does not have its changed resources yet.
    Resize {
        /// Node name.
        server: String,
        /// The reason that the platform reports.
        reason: String,
    },
    /// The snapshot or restore with this name is running. The hibernation begins when it has finished.
    Backup(String),
    /// The snapshot before a change of the image or a scale-down is being taken.
    Snapshot {
        /// Name of the `ConsulSnapshot`.
        name: String,
        /// Why it makes no progress. Empty if no problem is known.
        problem: String,
    },
    /// The data of another cluster is being copied.
    Copy {
        /// URL of the other cluster.
        from: String,
        /// Why it makes no progress. Empty if no problem is known.
        problem: String,
    },
    /// An agent was told to stop for `spec.hibernate` and is still running.
    Hibernation(String),
    /// A server has no external address yet, for this reason.
    Address(String),
    /// A new secondary datacenter has not passed this check yet.
    Federation(FederationCheck),
    /// A stall that may resolve on its own. It is reported as a stall if it lasts for `updatePolicy.progressDeadlineSeconds`.
    Blocked(Box<Stall>),
}

/// Why the operator needs an administrator. `evidence` decides whether a stall is reported at once or after a deadline.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Stall {
    /// The cluster was formed, but no server has any of its data.
    DataLost {
        /// Recorded cluster ID.
        cluster: Uuid,
    },
    /// Only servers that the spec no longer asks for have data of the cluster.
    DataBeyondSpec {
        /// Node names of these servers.
        servers: Vec<String>,
        /// Value of `spec.servers` that includes them.
        count: usize,
    },
    /// The server that was recorded as the only one allowed to bootstrap is not a server of this cluster.
    ReservedElsewhere {
        /// Recorded node name.
        reserved: String,
    },
    /// Too few voters have their data to elect a leader.
    QuorumLost {
        /// Number of voters in the Raft configuration.
        voters: usize,
        /// Number of voters with data.
        alive: usize,
        /// Number of voters for a quorum.
        needed: usize,
        /// The recovery that can be confirmed. Absent if no survivor exists.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        offer: Option<RecoveryOffer>,
        /// Node names of the servers whose machines are unreachable.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        lost: Vec<String>,
    },
    /// The volumes have the data of another ConsulCluster.
    ForeignVolumes {
        /// `NAMESPACE/NAME` of that ConsulCluster.
        from: String,
        /// The server whose data a clone would start with. Absent if no server in the spec qualifies.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        voter: Option<String>,
        /// Value of `spec.recovery.token` that confirms a clone.
        clone_code: String,
        /// Value that confirms a move.
        move_code: String,
    },
    /// Claims are being deleted, and the other servers can rebuild their data.
    ClaimDeleted {
        /// The claims.
        claims: Vec<DeletedClaim>,
        /// The command that replaces the server of the first claim.
        command: String,
    },
    /// Claims are being deleted, and the other servers cannot rebuild their data.
    LastCopy {
        /// The claims.
        claims: Vec<DeletedClaim>,
    },
    /// `spec.recovery.moveAside` names a server whose data is in use.
    DataInUse {
        /// Node name in the spec.
        server: String,
    },
    /// A server has data of another cluster, which is not moved aside.
    OtherCluster {
        /// Node name.
        server: String,
        /// ID of the other cluster.
        found: Uuid,
        /// ID of this cluster.
        expected: Uuid,
        /// Why its data is not moved aside.
        kept: KeepReason,
    },
    /// A voter is not a server of this resource.
    UnknownVoter {
        /// Node name, if known.
        name: String,
        /// Server address.
        address: String,
    },
    /// The cluster has an agent or a pod of a release that the operator does not support.
    UpgradeRequired {
        /// Node name of the agent, or kind and name of the object.
        subject: String,
        /// The version that the agent reports. Absent for an object.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        version: Option<String>,
        /// Whether the cluster is being formed, so that it has no data to upgrade.
        #[serde(default)]
        is_new: bool,
    },
    /// Servers cannot change to the image in the spec.
    ImageRefused {
        /// The image.
        image: String,
        /// The image that the servers keep.
        current: String,
        /// Error message of the platform or the agent.
        error: String,
    },
    /// Agents cannot change to the configuration in the spec.
    ConfigRefused {
        /// Error message of the platform or the agent.
        error: String,
    },
    /// A change failed on an agent and was rolled back.
    RolledBack(Box<Failure>),
    /// A change failed on an agent, and the agents cannot return to the last good revision.
    NotRolledBack {
        /// The failure.
        failure: Box<Failure>,
        /// What prevents the rollback.
        obstacle: Obstacle,
    },
    /// The data of another cluster cannot be copied. The copy is still retried.
    CopyFailed {
        /// URL of the other cluster.
        from: String,
        /// Error message of the platform or the agent.
        error: String,
    },
    /// The snapshot before a change of the image or a scale-down has failed.
    SnapshotFailed {
        /// Name of the `ConsulSnapshot`.
        name: String,
        /// Its error.
        error: String,
    },
    /// An agent was started and does not come up.
    Stuck {
        /// Node name.
        agent: String,
        /// Error message of the platform.
        error: String,
    },
    /// There is no leader, and a server that responds still has a reverted change.
    Abandoned {
        /// Node name.
        server: String,
    },
    /// The platform has lost contact with the machine of a server.
    NodeLost {
        /// Node name of the server.
        server: String,
        /// What to do.
        remedy: String,
    },
    /// A wait has lasted too long.
    Overdue {
        /// The overdue wait.
        waiting: Waiting,
        /// Why the awaited agent does not respond. Empty if that is unknown, or the wait is for something else.
        silence: String,
        /// The time limit that was exceeded.
        limit: Duration,
    },
    /// A step has been repeated for too long.
    WithoutEffect {
        /// The step.
        step: String,
        /// The time limit that was exceeded.
        limit: Duration,
    },
    /// A request of a step failed, and may succeed later.
    RequestFailed {
        /// The step.
        step: String,
        /// Error message of the platform or the agent.
        error: String,
    },
    /// A step was refused with a permanent error.
    Refused {
        /// The step.
        step: String,
        /// Error message of the platform.
        error: String,
    },
    /// An agent repeatedly exits before it responds.
    StartFails {
        /// Node name.
        agent: String,
        /// Number of consecutive failures.
        times: u32,
        /// Last error message.
        error: String,
    },
}

/// Why data of another cluster is not moved aside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum KeepReason {
    /// The other cluster has several voters, so it is not an accidental second bootstrap.
    SeveralVoters,
    /// `recovery.moveAsideSecondBootstrap` is false.
    NotAllowed,
    /// This cluster has no leader that the server could join.
    NoLeader,
}
