//! The steps, with everything that a driver needs to carry them out, and their text for users.

use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::FederationCheck;
use super::safety::Unsafe;
use crate::crd::PauseBefore;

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
    /// Raft ID of its folder.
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

/// The next change. A driver carries it out without any decision of its own, possibly more than
/// once.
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
    /// Stop a server that was started without `-bootstrap` before a cluster existed, and move its
    /// empty `raft/` folder aside, so that it can start with `-bootstrap`.
    StopUnformed {
        /// Node name.
        server: String,
    },
    /// Stop an accidental second bootstrap server and move its `raft/` folder aside.
    RepairSecondBootstrap {
        /// Node name.
        server: String,
        /// ID of the cluster that it formed.
        cluster: Uuid,
    },
    /// Stop a server and move its `raft/` folder aside, as `spec.recovery.moveAside` asks for.
    MoveAside {
        /// Node name.
        server: String,
        /// Token of the request.
        token: String,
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
    /// Continue the cluster of another ConsulCluster, as `spec.recovery` confirms.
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
    /// Let a server leave that is no longer in the spec.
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
    /// Stop a server without leaving, so that it restarts with the current configuration.
    ReplaceServer {
        /// Node name.
        server: String,
    },
    /// Give a running server changed resources without a restart.
    Resize {
        /// Node name.
        server: String,
    },
    /// Tell agents to reload, because a setting has changed that needs no restart. Without effect
    /// until the agent's files have the change.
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
    /// Start clients.
    StartClients(Vec<Launch>),
    /// Let a client leave that is no longer in the spec or has an outdated configuration.
    StopClient {
        /// Node name.
        client: String,
    },
    /// Stop all clients for `spec.hibernate`.
    StopClients,
    /// Stop all servers at once for `spec.hibernate`, without leaving, and record their number. No
    /// volume is deleted.
    Hibernate {
        /// Number of servers, counted from the first one.
        servers: usize,
    },
    /// Remove the record of the stopped servers, so that changes of the spec are taken up.
    EndHibernation,
    /// All agents are stopped, as `spec.hibernate` asks for.
    Hibernated {
        /// Whether there is a cluster. Otherwise it is formed when the field is false.
        formed: bool,
    },
    /// The cluster matches the desired state.
    Steady,
    /// The operator cannot continue without an administrator.
    Stalled(Stall),
}

/// What the operator is waiting for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Waiting {
    /// `spec.paused` is true.
    Paused,
    /// `spec.updatePolicy.pauseBefore` holds this kind of step.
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
        /// Why not, in its own words or those of the leader.
        reason: String,
    },
    /// An agent was told to stop and is still running.
    Exit(String),
    /// The leader refuses the operator's token, so its Raft configuration is unknown.
    Token {
        /// Node name of the leader.
        server: String,
        /// Its answer.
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
    /// A running server does not have its changed resources yet.
    Resize {
        /// Node name.
        server: String,
        /// What the platform says.
        reason: String,
    },
    /// This snapshot or restore is running, and the agents are stopped after it.
    Backup(String),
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
}

/// Why the operator needs an administrator.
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
    /// The bootstrap is reserved for a server that this cluster does not have.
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
        /// Node names of the servers whose machines do not report.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        lost: Vec<String>,
    },
    /// The volumes have the data of another ConsulCluster.
    ForeignVolumes {
        /// `NAMESPACE/NAME` of that ConsulCluster.
        from: String,
        /// The server whose data a clone would start with. Absent if the spec leaves none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        voter: Option<String>,
        /// Value of `spec.recovery.token` that confirms a clone.
        clone_code: String,
        /// Value that confirms a move.
        move_code: String,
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
    /// Servers cannot change to the image in the spec.
    ImageRefused {
        /// The image.
        image: String,
        /// The image that the servers keep.
        current: String,
        /// What is wrong, in the words of the platform or the agent.
        error: String,
    },
    /// The data of another cluster cannot be copied. It is tried again all the same.
    CopyFailed {
        /// URL of the other cluster.
        from: String,
        /// What is wrong, in the words of the platform or the agent.
        error: String,
    },
    /// An agent was started and does not come up.
    Stuck {
        /// Node name.
        agent: String,
        /// Error message of the platform.
        error: String,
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
        /// What is waited for.
        waiting: String,
        /// The limit.
        minutes: u32,
        /// What to do.
        remedy: String,
    },
    /// The platform rejected a step.
    Refused {
        /// The step.
        step: String,
        /// Error message of the platform.
        error: String,
    },
    /// An agent repeatedly ends before it responds.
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

impl Display for Launch {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.name, self.address)
    }
}

/// Formats a list as `a, b and c`.
fn names(launches: &[Launch]) -> String {
    let names: Vec<_> = launches.iter().map(Launch::to_string).collect();
    match names.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Step::Reserve { server } => write!(f, "reserve the bootstrap for {server}"),
            Step::StartFirst(launch) => write!(f, "start {launch} with -server -bootstrap"),
            Step::Record { cluster } => write!(f, "record the cluster id {cluster}"),
            Step::StartServers(launches) => write!(
                f,
                "start {} with -server, without -bootstrap",
                names(launches)
            ),
            Step::StartAgain(launch) => write!(f, "start {launch} again, without -bootstrap"),
            Step::RestartDead(launch) => write!(f, "restart {launch}, which is not running"),
            Step::Join { agent, to, address } => write!(f, "join {agent} to {to} at {address}"),
            Step::Wait(waiting) => write!(f, "wait: {waiting}"),
            Step::RestartFirstWithoutBootstrap {
                server,
                leave: true,
            } => {
                write!(
                    f,
                    "{server} leaves gracefully, to restart without -bootstrap"
                )
            }
            Step::RestartFirstWithoutBootstrap {
                server,
                leave: false,
            } => {
                write!(f, "{server} stops, to restart without -bootstrap")
            }
            Step::StopUnformed { server } => {
                write!(
                    f,
                    "stop {server}, which was started without -bootstrap and formed no cluster, and move its raft/ aside"
                )
            }
            Step::RepairSecondBootstrap { server, cluster } => {
                write!(
                    f,
                    "second bootstrap server: stop {server} (cluster {cluster}) and move its raft/ aside"
                )
            }
            Step::MoveAside { server, token } => {
                write!(
                    f,
                    "stop {server} and move its raft/ aside, as spec.recovery.moveAside ({token}) requests"
                )
            }
            Step::RecoverQuorum(alone) => write!(
                f,
                "recover the quorum: {} continues as the only voter, with its log up to {}-{}",
                alone.server, alone.last_log_term, alone.last_log_index
            ),
            Step::StopCopies { from } => write!(
                f,
                "stop all agents, because the volumes have the data of ConsulCluster {from}"
            ),
            Step::CloneVolumes { from, voter } => write!(
                f,
                "clone ConsulCluster {from}: a new cluster starts with the data of {voter}"
            ),
            Step::MoveVolumes { from } => {
                write!(f, "take over the cluster of ConsulCluster {from}")
            }
            Step::TransferLeader { from, to, .. } => {
                write!(f, "transfer the leadership from {from} to {to}")
            }
            Step::RemoveServer { server } => write!(f, "remove {server}: it leaves gracefully"),
            Step::ForgetServer { server, .. } => {
                write!(
                    f,
                    "remove {server}, which is dead and no longer in the spec"
                )
            }
            Step::RemoveGhost { server, id, .. } => {
                write!(
                    f,
                    "remove the stale peer of {server} (node ID {id}), which lost its data"
                )
            }
            Step::CheckImage { image } => {
                write!(
                    f,
                    "check the image {image} before the first server is updated"
                )
            }
            Step::ReplaceServer { server } => {
                write!(f, "restart {server} with the new configuration")
            }
            Step::Resize { server } => {
                write!(f, "resize {server} without a restart")
            }
            Step::Reload { agents } => write!(
                f,
                "reload {} with the changed spec.config",
                agents.join(", ")
            ),
            Step::SetMinQuorum { servers, .. } => {
                write!(
                    f,
                    "set autopilot's min_quorum to {servers}, the number of servers that it must keep"
                )
            }
            Step::StartCopy { from } => write!(
                f,
                "copy the data of the cluster at {from}, as spec.bootstrap.from requests"
            ),
            Step::StartClients(launches) => write!(f, "start client {}", names(launches)),
            Step::StopClient { client } => write!(f, "client {client} leaves"),
            Step::StopClients => f.write_str("all clients leave, because spec.hibernate is true"),
            Step::Hibernate { servers } => write!(
                f,
                "hibernate: stop all {servers} servers, which keep their data"
            ),
            Step::EndHibernation => {
                f.write_str("hibernation has ended: spec changes are applied again")
            }
            Step::Hibernated { formed: true } => f.write_str(
                "hibernated: the agents are stopped and their data is kept; set spec.hibernate to false to start them again",
            ),
            Step::Hibernated { formed: false } => f.write_str(
                "the cluster is not formed while spec.hibernate is true; set it to false to form it",
            ),
            Step::Steady => f.write_str("steady: the cluster matches the spec"),
            Step::Stalled(stall) => write!(f, "stalled: {stall}"),
        }
    }
}

impl Display for Waiting {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Waiting::Paused => f.write_str("spec.paused is true"),
            Waiting::PausedBefore(kind) => write!(f, "spec.updatePolicy.pauseBefore is {kind:?}"),
            Waiting::Answer(agent) => write!(f, "{agent} does not respond yet"),
            Waiting::Start { client, error } => write!(f, "{client} does not start: {error}"),
            Waiting::Leader => f.write_str("there is no leader yet"),
            Waiting::Peer(server) => write!(f, "the leader has not added {server} as a peer yet"),
            Waiting::Voters {
                have,
                want,
                missing,
            } => write!(f, "{have} of {want} voters, {missing} is not one yet"),
            Waiting::Replication { server, behind } => {
                write!(f, "{server} is {behind} log entries behind the leader")
            }
            Waiting::NotReady { server, reason } => write!(f, "{server} is not ready: {reason}"),
            Waiting::Token { server, error } => {
                write!(f, "{server} does not accept the operator's token: {error}")
            }
            Waiting::Exit(agent) => write!(f, "{agent} is stopping"),
            Waiting::FlagInGossip { server, seen_by } => {
                write!(
                    f,
                    "{seen_by} still sees the bootstrap tag of {server} in gossip"
                )
            }
            Waiting::Death(server) => {
                write!(f, "{server} is dead, but gossip has not detected it yet")
            }
            Waiting::Member(client) => write!(f, "{client} is not a member yet"),
            Waiting::Unsafe(why) => write!(f, "{why}"),
            Waiting::ImageCheck(image) => {
                write!(f, "the image {image} is not checked yet")
            }
            Waiting::Resize { server, reason } => {
                write!(f, "{server} is not resized yet: {reason}")
            }
            Waiting::Backup(name) => {
                write!(f, "{name} is running, and the agents are stopped after it")
            }
            Waiting::Copy { from, problem } => {
                write!(f, "the data of the cluster at {from} is being copied")?;
                match problem.is_empty() {
                    true => Ok(()),
                    false => write!(f, ": {problem}"),
                }
            }
            Waiting::Federation(check) => write!(f, "{check}"),
            Waiting::Address(why) => f.write_str(why),
            Waiting::Hibernation(agent) => {
                write!(f, "{agent} is stopping, as spec.hibernate requests")
            }
        }
    }
}

impl Display for RecoveryOffer {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let RecoveryOffer {
            survivor,
            last_log_index,
            code,
            expected,
        } = self;
        write!(
            f,
            ", or, if it is lost, recover with {survivor}, which has the longest log (up to index \
             {last_log_index}), by setting \
             {{\"spec\":{{\"recovery\":{{\"token\":\"{code}\"}}}}}}; writes that only the others \
             have are then lost"
        )?;
        match expected {
            Some(other) => write!(
                f,
                "; spec.recovery.survivor is {other}: remove the field, or restore the data of {other}"
            ),
            None => Ok(()),
        }
    }
}

impl Display for Stall {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Stall::DataLost { cluster } => write!(
                f,
                "cluster {cluster} exists, but no server holds any of its data; the operator never bootstraps a second cluster: \
                 restore the data, or delete the cluster and its volumes"
            ),
            Stall::DataBeyondSpec { servers, count } => write!(
                f,
                "the servers within spec.servers have lost their data, and there is no leader; {} \
                 still have data, but may have left before the last writes, so they are not \
                 started automatically: restore the lost volumes, set spec.servers to {count}, or \
                 start a new cluster from a snapshot",
                servers.join(", ")
            ),
            Stall::ReservedElsewhere { reserved } => write!(
                f,
                "the bootstrap is reserved for {reserved}, which is not a server of this cluster: node names cannot change"
            ),
            Stall::QuorumLost {
                voters,
                alive,
                needed,
                offer,
                lost,
            } => {
                if !lost.is_empty() {
                    let lost = lost.join(", ");
                    write!(
                        f,
                        "the nodes of {lost} are not reporting: bring them back, and confirm a recovery only if they are permanently off; "
                    )?;
                }
                write!(
                    f,
                    "{alive} of {voters} voters still have their data and {needed} are needed: restore the data of the others"
                )?;
                offer.as_ref().map_or(Ok(()), |offer| write!(f, "{offer}"))
            }
            Stall::ForeignVolumes {
                from,
                voter,
                clone_code,
                move_code,
            } => {
                write!(
                    f,
                    "the volumes have the data of ConsulCluster {from}, so no agent starts: "
                )?;
                match voter {
                    Some(voter) => write!(
                        f,
                        "if they are a copy, make it a separate cluster with the data of {voter} \
                         by setting {{\"spec\":{{\"recovery\":{{\"token\":\"{clone_code}\"}}}}}}"
                    ),
                    None => f.write_str(
                        "for a clone, spec.servers and spec.recovery.survivor must include a server with such a volume",
                    ),
                }?;
                write!(
                    f,
                    "; if {from} is permanently gone and this resource replaces it, set that token to \"{move_code}\""
                )
            }
            Stall::DataInUse { server } => write!(
                f,
                "spec.recovery.moveAside names {server}, which is not a server of this cluster, is stopped, or is healthy: \
                 no data is moved; remove the field"
            ),
            Stall::OtherCluster {
                server,
                found,
                expected,
                kept,
            } => {
                write!(
                    f,
                    "{server} belongs to cluster {found}, not to {expected}; its data is not moved aside because "
                )?;
                f.write_str(match kept {
                    KeepReason::SeveralVoters => "that cluster has several voters",
                    KeepReason::NotAllowed => "spec.recovery.moveAsideSecondBootstrap is false",
                    KeepReason::NoLeader => "there is no leader to join instead",
                })
            }
            Stall::UnknownVoter { name, address } => write!(
                f,
                "{name} at {address} is a voter but not a server of this ConsulCluster: make it \
                 leave, or remove it with `agent operator raft remove-peer`"
            ),
            Stall::ImageRefused {
                image,
                current,
                error,
            } => write!(
                f,
                "the servers keep {current} and are not updated to {image}: {error}; correct spec.image, or set it back to {current}"
            ),
            Stall::CopyFailed { from, error } => write!(
                f,
                "the data of the cluster at {from} could not be copied: {error}; the copy is \
                 retried every few minutes, and immediately after a change to \
                 spec.bootstrap.from; remove that field to continue without the data"
            ),
            Stall::Stuck { agent, error } => write!(f, "{agent} does not start: {error}"),
            Stall::NodeLost { server, remedy } => write!(f, "{server} is lost: {remedy}"),
            Stall::Overdue {
                waiting,
                minutes,
                remedy,
            } => {
                write!(f, "for more than {minutes} min, {waiting}; {remedy}")
            }
            Stall::Refused { step, error } => write!(f, "cannot {step}: {error}"),
            Stall::StartFails {
                agent,
                times,
                error,
            } => {
                write!(f, "{agent} exited {times} times without responding")?;
                if error.is_empty() {
                    Ok(())
                } else {
                    write!(f, ": {error}")
                }
            }
        }
    }
}
