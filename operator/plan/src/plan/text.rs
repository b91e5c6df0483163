//! The messages of steps, waits and stalls, for the status, Events and the log. No code parses them.

mod explain;
mod stall;
mod waiting;

use std::fmt::{self, Display, Formatter};

use super::{Launch, Step};
use crate::observe::Observed;

pub use explain::explain;

impl Step {
    /// The text of the step, with the reason why an awaited agent does not respond.
    pub fn describe(&self, observed: &Observed) -> String {
        match self {
            Step::Wait(waiting) => format!("wait: {}", waiting.describe(observed)),
            other => other.to_string(),
        }
    }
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
            Step::RestartFirstWithoutBootstrap { server, leave } => {
                let verb = if *leave { "leaves gracefully" } else { "stops" };
                write!(f, "{server} {verb}, to restart without -bootstrap")
            }
            Step::StopUnformed { server } => {
                write!(
                    f,
                    "stop {server}, which has formed no cluster, and move its raft/ aside"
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
            Step::ReplaceLostServer {
                server,
                node,
                discarded_volume,
            } => {
                write!(f, "replace {server}, whose node {node} is lost")?;
                match discarded_volume {
                    Some(volume) => write!(f, ", and discard its local volume {volume}"),
                    None => Ok(()),
                }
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
            Step::CheckConfig { image } => {
                write!(f, "check the new configuration with the agent of {image}")
            }
            Step::CheckRollback { .. } => {
                f.write_str("check the previous revision before the rollback")
            }
            Step::ReplaceServer { server } => {
                write!(f, "restart {server}")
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
                    "set autopilot's min_quorum to {servers}, the number of servers that autopilot must keep"
                )
            }
            Step::StartCopy { from } => write!(
                f,
                "copy the data of the cluster at {from}, as spec.bootstrap.from requests"
            ),
            Step::TakeSnapshot { name } => {
                write!(f, "take the snapshot {name} before the servers are changed")
            }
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
