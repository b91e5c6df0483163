//! Why the operator needs an administrator, and what to do.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use crate::observe::DeletedClaim;
use crate::plan::release::OLDEST;
use crate::plan::rollout::{Failure, Obstacle};
use crate::plan::{KeepReason, RecoveryOffer, Stall, Step};
use operator_api::crd::Remedy;
use operator_api::names;

/// Makes a PersistentVolume outlive its claim, and reserves it for the next claim with the same name.
const KEEP_VOLUME: &str = r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain","claimRef":{"uid":null,"resourceVersion":null}}}"#;

impl Stall {
    /// The stall for a step that was refused with a permanent error.
    pub fn refused(step: &Step, error: String) -> Self {
        let step = action(step);
        Stall::Refused { step, error }
    }

    /// The stall for a step with a failed request that may succeed later.
    pub fn request_failed(step: &Step, error: String) -> Self {
        let step = action(step);
        Stall::RequestFailed { step, error }
    }

    /// Reason of the conditions.
    pub fn reason(&self) -> &'static str {
        match self {
            Stall::DataLost { .. } => "BootstrapDataLost",
            Stall::DataBeyondSpec { .. } => "DataBeyondSpec",
            Stall::ReservedElsewhere { .. } => "ReservedElsewhere",
            Stall::QuorumLost { .. } => "QuorumLost",
            Stall::ForeignVolumes { .. } => "ForeignVolumes",
            Stall::ClaimDeleted { .. } | Stall::LastCopy { .. } => "ClaimDeleted",
            Stall::DataInUse { .. } => "DataInUse",
            Stall::OtherCluster { .. } => "OtherCluster",
            Stall::UnknownVoter { .. } => "UnknownVoter",
            Stall::StartFails { .. } => "StartFails",
            Stall::Stuck { .. } | Stall::Abandoned { .. } | Stall::NotRolledBack { .. } => "Stuck",
            Stall::RolledBack(_) => "RolledBack",
            Stall::NodeLost { .. } => "NodeLost",
            Stall::Overdue { .. } | Stall::WithoutEffect { .. } => "Overdue",
            Stall::UpgradeRequired { .. } => "UpgradeRequired",
            Stall::ImageRefused { .. } => "ImageRefused",
            Stall::CopyFailed { .. } => "CopyFailed",
            Stall::SnapshotFailed { .. } => "SnapshotFailed",
            Stall::Refused { .. } | Stall::RequestFailed { .. } | Stall::ConfigRefused { .. } => {
                "Refused"
            }
        }
    }

    /// The change of the spec that ends this stall, if one is offered.
    pub fn remedy(&self) -> Option<Remedy> {
        let cause = Cause(self);
        let (message, token, note) = match self {
            Stall::QuorumLost {
                offer: Some(offer), ..
            } => {
                let RecoveryOffer {
                    survivor,
                    last_log_index,
                    code,
                    expected,
                } = offer;
                let message = format!(
                    "{cause}; if that data is lost, recover with {survivor}, which has the longest log (up to index {last_log_index}), by setting"
                );
                let mut note =
                    "the recovery loses all writes that the surviving server has not received"
                        .to_owned();
                if let Some(other) = expected {
                    note.push_str(&format!(
                        "; spec.recovery.survivor is {other}: remove the field, or restore the data of {other}"
                    ));
                }
                (message, code, note)
            }
            Stall::ForeignVolumes {
                from,
                voter: Some(voter),
                clone_code,
                move_code,
            } => {
                let message = format!(
                    "{cause}: if the volumes are a copy, start a separate cluster with the data of {voter} by setting"
                );
                (message, clone_code, move_instead(from, move_code))
            }
            _ => return None,
        };
        Some(Remedy {
            reason: self.reason().to_owned(),
            message,
            token: Some(token.clone()),
            move_aside: None,
            note,
        })
    }

    /// The stall of a secondary datacenter whose agents lack the gossip key of the primary.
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

impl Display for Stall {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match (self.remedy(), self) {
            (Some(remedy), _) => remedy.fmt(f),
            (
                None,
                Stall::ForeignVolumes {
                    from, move_code, ..
                },
            ) => write!(
                f,
                "{}: for a clone, spec.servers and spec.recovery.survivor must include a server that has one of these volumes; {}",
                Cause(self),
                move_instead(from, move_code)
            ),
            (None, _) => Cause(self).fmt(f),
        }
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "the change failed on {}: {}", self.agent, self.cause)?;
        match self.crash.as_ref().filter(|crash| !crash.log.is_empty()) {
            Some(crash) => write!(f, " (last log lines: {})", crash.log),
            None => Ok(()),
        }
    }
}

/// Describes the step as a verb phrase that can follow "cannot".
fn action(step: &Step) -> String {
    match step {
        Step::Wait(_) | Step::Steady | Step::Hibernated { .. } | Step::Stalled(_) => {
            "apply the Kubernetes objects".to_owned()
        }
        Step::RestartFirstWithoutBootstrap { server, .. } => {
            format!("restart {server} without -bootstrap")
        }
        Step::RepairSecondBootstrap { server, .. } => {
            format!("repair the second bootstrap server {server}")
        }
        Step::StopClient { client } => format!("stop client {client}"),
        Step::StopClients => "stop the clients".to_owned(),
        Step::EndHibernation => "end the hibernation".to_owned(),
        other => other.to_string(),
    }
}

/// Formats a time limit in minutes if it is a whole number of them, and otherwise in seconds.
fn duration(limit: Duration) -> String {
    let seconds = limit.as_secs();
    if seconds.is_multiple_of(60) {
        format!("{} min", seconds / 60)
    } else {
        format!("{seconds} s")
    }
}

/// Displays when a failed change is retried, and how to request a retry.
pub(super) struct NextTry<'a>(pub &'a Failure);

impl Display for NextTry<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0.retry_at {
            Some(at) => write!(
                f,
                "the change is tried again automatically at {at:.0}; request an earlier retry"
            )?,
            None => f.write_str("correct the spec, or request a retry")?,
        }
        write!(
            f,
            " with `kubectl consulcluster retry` or a new value of the annotation {}",
            names::RETRY
        )
    }
}

fn being_deleted(claims: &[DeletedClaim]) -> String {
    let names: Vec<_> = claims.iter().map(|claim| claim.claim.as_str()).collect();
    match names.as_slice() {
        [name] => format!("the volume claim {name} is being deleted"),
        _ => format!("the volume claims {} are being deleted", names.join(", ")),
    }
}

fn move_instead(from: &str, code: &str) -> String {
    format!(
        "if {from} is permanently gone and this resource replaces it, set that token to \"{code}\""
    )
}

/// The text of a stall without the tokens that confirm a recovery.
struct Cause<'a>(&'a Stall);

impl Display for Cause<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            Stall::DataLost { cluster } => write!(
                f,
                "cluster {cluster} exists, but no server holds any of its data; the operator never bootstraps a second cluster: \
                 restore the data, or delete the cluster with its volumes and create it again"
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
                lost,
                ..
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
                    "{alive} of {voters} voters still have their data and {needed} are needed: restore the data of the other voters"
                )
            }
            Stall::ForeignVolumes { from, .. } => write!(
                f,
                "the volumes have the data of ConsulCluster {from}, so no agent starts"
            ),
            Stall::ClaimDeleted { claims, command } => write!(
                f,
                "{}; the other servers can rebuild the data, so replace the pod: {command}",
                being_deleted(claims)
            ),
            Stall::LastCopy { claims } => {
                let volumes: Vec<_> = claims.iter().map(|claim| claim.volume.as_str()).collect();
                write!(
                    f,
                    "{}, and no other servers can rebuild the data: do not delete a server's pod yet, because its volume would be deleted with it; \
                     take a snapshot, run `kubectl patch pv {} -p '{KEEP_VOLUME}'`, and when that has succeeded, delete the pod of each such claim, and wait until it is ready again before you delete the next",
                    being_deleted(claims),
                    volumes.join(" ")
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
            Stall::UpgradeRequired {
                subject,
                version: Some(version),
                is_new: true,
            } => write!(
                f,
                "{subject} runs release {version}, but this operator needs agents of {OLDEST} or later: delete the new cluster with its \
                 volumes, and create it again with such an agent"
            ),
            Stall::UpgradeRequired {
                subject,
                version: Some(version),
                is_new: false,
            } => write!(
                f,
                "{subject} runs release {version}, so this operator changes nothing: install operator {OLDEST}, \
                 update all agents to {OLDEST}, and then upgrade the operator again"
            ),
            Stall::UpgradeRequired {
                subject,
                version: None,
                ..
            } => write!(
                f,
                "{subject} is from a release before {OLDEST}, so this operator changes nothing: install operator {OLDEST}, \
                 wake the cluster if it is hibernated, set spec.dns if anything queries port 8600, annotate the ConsulCluster with \
                 consulcluster.dev/defaults=0.4.0, replace all pods by changing spec.image to an image of {OLDEST} or with kubectl \
                 consulcluster restart (create an ephemeral cluster again instead), and then upgrade the operator again"
            ),
            Stall::ImageRefused {
                image,
                current,
                error,
            } => write!(
                f,
                "the servers keep {current} and are not updated to {image}: {error}; correct spec.config or spec.image, or set the image back to {current}"
            ),
            Stall::ConfigRefused { error } => write!(
                f,
                "the agents keep their configuration, because the new one failed its check: {error}; correct spec.config, spec.extraArgs or the settings of the pods"
            ),
            Stall::WithoutEffect { step, limit } => write!(
                f,
                "for more than {}, this step has had no effect: {step}; read the logs of the agents, and check that they reach each other on ports 8300 and 8301",
                duration(*limit)
            ),
            Stall::CopyFailed { from, error } => write!(
                f,
                "the data of the cluster at {from} could not be copied: {error}; the copy is \
                 retried every few minutes, and immediately after a change to \
                 spec.bootstrap.from; remove that field to continue without the data"
            ),
            Stall::SnapshotFailed { name, error } => write!(
                f,
                "the servers are not changed, because the snapshot before the change failed: {error}; \
                 delete ConsulSnapshot {name} to try again, or set \
                 spec.updatePolicy.snapshotBeforeChange to false to continue without it"
            ),
            Stall::RolledBack(failure) => {
                write!(f, "{failure}; it was rolled back; {}", NextTry(failure))
            }
            Stall::NotRolledBack { failure, obstacle } => {
                write!(
                    f,
                    "{failure}; the update was stopped, but not rolled back, because "
                )?;
                match obstacle {
                    Obstacle::Irreversible => f.write_str(
                        "the data is ephemeral or has a newer format, or the previous template was too large to keep",
                    )?,
                    Obstacle::CannotStart(cause) => write!(
                        f,
                        "the previous revision cannot start: {cause}; the rollback begins once that revision can start"
                    )?,
                }
                write!(f, "; {}", NextTry(failure))
            }
            Stall::Stuck { agent, error } => write!(f, "{agent} does not start: {error}"),
            Stall::Abandoned { server } => write!(
                f,
                "there is no leader, and {server} still runs with a change that was reverted: delete its pod; \
                 without a quorum, the operator stops no server that responds"
            ),
            Stall::NodeLost { server, remedy } => write!(f, "{server} is lost: {remedy}"),
            Stall::Overdue {
                waiting,
                silence,
                limit,
            } => write!(
                f,
                "for more than {}, {}; {}",
                duration(*limit),
                waiting.with_silence(silence),
                waiting.remedy()
            ),
            Stall::Refused { step, error } | Stall::RequestFailed { step, error } => {
                write!(f, "cannot {step}: {error}")
            }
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
