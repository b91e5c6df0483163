//! Why the operator needs an administrator, and what to do.

use std::fmt::{self, Display, Formatter};

use crate::names;
use crate::plan::{KeepReason, RecoveryOffer, Stall, Step};

impl Stall {
    /// The platform rejected a request during this step.
    pub(crate) fn refused(step: &Step, error: String) -> Self {
        let step = match step {
            Step::Wait(_) | Step::Steady | Step::Hibernated { .. } | Step::Stalled(_) => {
                "apply the Kubernetes objects".to_owned()
            }
            other => other.to_string(),
        };
        Stall::Refused { step, error }
    }

    /// The agents of a secondary datacenter lack the gossip key of the primary.
    pub(in crate::plan) fn other_gossip_key(primary: &str, cluster: &str) -> Self {
        Stall::Refused {
            step: format!("join the primary datacenter {primary}"),
            error: format!(
                "the exported Secret has another gossip key than the agents: take a snapshot if this datacenter has data, then delete the ConsulCluster, its volume claims and Secret {}, and create it again",
                names::cluster_secrets(cluster)
            ),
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
                silence,
                minutes,
            } => write!(
                f,
                "for more than {minutes} min, {}; {}",
                waiting.with_silence(silence),
                waiting.remedy()
            ),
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
