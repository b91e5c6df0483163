//! The messages of waits, and the advice for a wait that is overdue.

use std::fmt::{self, Display, Formatter};

use super::stall::NextTry;
use crate::observe::Observed;
use crate::plan::safety::Unsafe;
use crate::plan::{FederationCheck, Waiting};

impl Waiting {
    /// The text of the wait, with the reason why an agent does not respond.
    pub fn describe(&self, observed: &Observed) -> String {
        self.with_silence(self.silence(observed))
    }

    pub(super) fn with_silence(&self, silence: &str) -> String {
        match silence {
            "" => self.to_string(),
            why => format!("{self}: {why}"),
        }
    }

    /// What to do when the wait is overdue.
    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Waiting::Token { .. } => {
                "delete the leader's pod so that the next leader creates the token from Secret NAME-security, or store a valid management token under the key \"token\" of that Secret; a secondary datacenter needs acl.tokens.replication in spec.config, or a token of the primary"
            }
            Waiting::RaftConfiguration { .. } => {
                "raise or remove the limit or the blocked endpoint that the error names"
            }
            Waiting::Answer(_) => {
                "inspect its pod with kubectl describe pod, and check that no NetworkPolicy blocks the operator"
            }
            Waiting::Exit(_) | Waiting::Hibernation(_) => {
                "check with kubectl describe pod what blocks the termination of its pod, such as a finalizer or its node"
            }
            Waiting::Leader
            | Waiting::Peer(_)
            | Waiting::Voters { .. }
            | Waiting::FlagInGossip { .. }
            | Waiting::Member(_)
            | Waiting::Death(_) => {
                "check that the agents can reach each other on ports 8300 and 8301, and read the servers' logs"
            }
            Waiting::Start { .. } | Waiting::NotReady { .. } => "read its log with kubectl logs",
            Waiting::Federation(check) => check.remedy(),
            Waiting::Address(_) => {
                "check the controller of the load balancers, or change spec.externalAccess"
            }
            Waiting::Resize { .. } => "free up resources on its node, or revert spec.resources",
            Waiting::Snapshot { .. } => {
                "remove the cause, or set spec.updatePolicy.snapshotBeforeChange to false to continue without the snapshot"
            }
            Waiting::Replication { .. } => "check its disk and network, and read its log",
            Waiting::Unsafe(_)
            | Waiting::Blocked(_)
            | Waiting::Paused
            | Waiting::PausedBefore(_)
            | Waiting::Replacement { .. }
            | Waiting::Backup(_)
            | Waiting::Copy { .. }
            | Waiting::ImageCheck(_)
            | Waiting::Trial { .. }
            | Waiting::RollbackCheck(_)
            | Waiting::Retry(_)
            | Waiting::ConfigCheck => "see kubectl consulcluster status",
            Waiting::Security => "see status.security.message",
            Waiting::NodeAgents(_) | Waiting::DaemonSet { .. } => {
                "inspect the pods of the DaemonSet with kubectl describe pod"
            }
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
            } => write!(f, "{have} of {want} voters, {missing} is not a voter yet"),
            Waiting::Replication { server, behind } => {
                write!(f, "{server} is {behind} log entries behind the leader")
            }
            Waiting::NotReady { server, reason } => write!(f, "{server} is not ready: {reason}"),
            Waiting::Token { server, error } => {
                write!(f, "{server} does not accept the operator's token: {error}")
            }
            Waiting::RaftConfiguration { server, error } => write!(
                f,
                "{server} does not return its Raft configuration: {error}"
            ),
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
            Waiting::ConfigCheck => f.write_str("the new configuration is not checked yet"),
            Waiting::Security => {
                f.write_str("gossip encryption, TLS and ACLs do not match the spec yet")
            }
            Waiting::Trial {
                agent,
                seconds,
                problem,
                deadline_seconds,
            } => match problem.as_str() {
                "" => write!(
                    f,
                    "{agent} has been updated, and must stay ready for {seconds} s"
                ),
                _ => write!(
                    f,
                    "{agent} is not ready with the change; the change is rolled back if this lasts for {deadline_seconds} s: {problem}"
                ),
            },
            Waiting::RollbackCheck(failure) => write!(
                f,
                "{failure}; the previous revision is being checked before the rollback"
            ),
            Waiting::Retry(failure) => write!(
                f,
                "{failure}; the change may not be the cause; {}",
                NextTry(failure)
            ),
            Waiting::NodeAgents(text) | Waiting::DaemonSet { text, .. } => f.write_str(text),
            Waiting::Replacement {
                server,
                node,
                at,
                minutes_left,
            } => write!(
                f,
                "{server} has lost its node {node}; unless the node returns, the server is replaced within {minutes_left} min, at {at}"
            ),
            Waiting::Resize { server, reason } => {
                write!(f, "{server} is not resized yet: {reason}")
            }
            Waiting::Backup(name) => {
                write!(
                    f,
                    "{name} is running and must finish before the agents are stopped"
                )
            }
            Waiting::Snapshot { name, problem } if problem.is_empty() => {
                write!(f, "the snapshot {name} is being taken")
            }
            Waiting::Snapshot { name, problem } => {
                write!(f, "the snapshot {name} has not been taken yet: {problem}")
            }
            Waiting::Copy { from, problem } => {
                write!(f, "the data of the cluster at {from} is being copied")?;
                if problem.is_empty() {
                    Ok(())
                } else {
                    write!(f, ": {problem}")
                }
            }
            Waiting::Federation(check) => write!(f, "{check}"),
            Waiting::Blocked(stall) => write!(f, "{stall}"),
            Waiting::Address(why) => f.write_str(why),
            Waiting::Hibernation(agent) => {
                write!(f, "{agent} is stopping, as spec.hibernate requests")
            }
        }
    }
}

impl Display for Unsafe {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Unsafe::NoLeader { server } => {
                write!(f, "{server} cannot be stopped: there is no leader")
            }
            Unsafe::OtherDown { server, other } => {
                write!(
                    f,
                    "{server} cannot be stopped until {other} is a caught-up voter again"
                )
            }
            Unsafe::QuorumAtRisk {
                server,
                voters,
                caught_up,
                needed,
            } => write!(
                f,
                "{server} cannot be stopped: {caught_up} caught-up voters would remain, {needed} of {voters} are needed"
            ),
            Unsafe::TooSoon {
                server,
                other,
                uptime_seconds: _,
                needed_seconds,
            } => write!(
                f,
                "{server} cannot be stopped before {other} has been running for {needed_seconds} s"
            ),
        }
    }
}

impl FederationCheck {
    /// Advice for the user if this check keeps failing.
    fn remedy(&self) -> &'static str {
        match self {
            FederationCheck::Join(_) => {
                "check that the servers reach these addresses with TCP and UDP, or export the Secret again if they have changed"
            }
            FederationCheck::Members | FederationCheck::Server(_) => {
                "check that all servers reach each other's external addresses on port 8302, with TCP and UDP"
            }
            FederationCheck::Request(_) => {
                "check that the servers reach those of the primary on port 8300, and that the primary has a leader"
            }
            FederationCheck::Replication(_) => {
                "check that the primary still has the replication token and its policy, and read the leader's log"
            }
            FederationCheck::Certificates => {
                "see status.security.message: every other datacenter has to trust the new CA first"
            }
        }
    }
}

impl Display for FederationCheck {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            FederationCheck::Members => f.write_str("the leader has not listed the WAN pool yet"),
            FederationCheck::Join(addresses) => write!(
                f,
                "joining the primary datacenter at {}",
                addresses.join(", ")
            ),
            FederationCheck::Request(error) => {
                write!(f, "a request to the primary datacenter fails: {error}")
            }
            FederationCheck::Replication(None) => {
                f.write_str("the ACLs of the primary datacenter are not replicated yet")
            }
            FederationCheck::Replication(Some(error)) => {
                write!(
                    f,
                    "the ACLs of the primary datacenter are not replicated: {error}"
                )
            }
            FederationCheck::Server(server) => {
                write!(f, "{server} is not alive in the WAN pool yet")
            }
            FederationCheck::Certificates => f.write_str(
                "the exported certificates are being replaced by those of this datacenter's own CA",
            ),
        }
    }
}
