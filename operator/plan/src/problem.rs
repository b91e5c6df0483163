//! Changes that cannot be applied without outside intervention, such as a volume that may not grow. The rest of the reconcile
//! continues. Pure.

use std::fmt::{self, Display, Formatter};

use crate::plan::Step;

/// Maximum length of an error message from the API server or an agent. It needs a limit, because any webhook can supply the text.
const REFUSAL_CHARS_MAX: usize = 500;

/// An object that cannot be applied, with the cause and the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Kind of the problem.
    pub kind: ProblemKind,
    /// Whether the problem needs manual intervention. A refusal by a quota or a webhook may resolve on its own.
    pub is_permanent: bool,
    /// Kind and name of the Kubernetes object.
    pub object: String,
    /// Description of the problem.
    pub message: String,
    /// Advice for the user.
    pub remedy: String,
    /// Agents that have to wait until it is solved.
    pub blocks: Blocks,
}

/// Kinds of problems.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProblemKind {
    /// The API server does not let a volume claim grow.
    VolumeCannotGrow,
    /// `spec.storage.size` is smaller than a volume.
    VolumeCannotShrink,
    /// The name of an object that the cluster needs is taken by an object with another owner.
    ForeignObject,
    /// The API server refuses an object.
    Refused,
    /// The load balancer of a server has no IP address.
    NoAddress,
    /// A namespace does not get the CA ConfigMap.
    CaNotPublished,
}

impl ProblemKind {
    /// Reason in the condition and in the Event.
    pub fn reason(self) -> &'static str {
        match self {
            ProblemKind::VolumeCannotGrow => "VolumeCannotGrow",
            ProblemKind::VolumeCannotShrink => "VolumeCannotShrink",
            ProblemKind::ForeignObject => "ForeignObject",
            ProblemKind::Refused => "Refused",
            ProblemKind::NoAddress => "NoAddress",
            ProblemKind::CaNotPublished => "CANotPublished",
        }
    }
}

/// Which agents a [`Problem`] blocks: the operator does not start, restart or remove them until the problem is resolved. An agent
/// is blocked if it depends on the object that cannot be applied, such as its ConfigMap. A new pod would otherwise use an
/// outdated version of that object, or an object of the same name that has another owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blocks {
    /// None.
    Nothing,
    /// Servers.
    Servers,
    /// Clients.
    Clients,
    /// Servers and clients.
    AllAgents,
}

impl Blocks {
    /// Whether servers have to wait.
    pub fn servers(self) -> bool {
        matches!(self, Blocks::Servers | Blocks::AllAgents)
    }

    /// Whether clients have to wait.
    pub fn clients(self) -> bool {
        matches!(self, Blocks::Clients | Blocks::AllAgents)
    }

    /// Whether this step has to wait.
    pub fn holds(self, step: &Step) -> bool {
        match step {
            // Reserving the bootstrap has to wait too, because it would leave a volume behind if the user then renames the
            // cluster.
            Step::Reserve { .. }
            | Step::StartFirst(_)
            | Step::StartServers(_)
            | Step::StartAgain(_)
            | Step::RestartDead(_)
            | Step::RestartFirstWithoutBootstrap { .. }
            | Step::StopUnformed { .. }
            | Step::RepairSecondBootstrap { .. }
            | Step::MoveAside { .. }
            | Step::ReplaceLostServer { .. }
            | Step::RecoverQuorum(_)
            | Step::CloneVolumes { .. }
            | Step::MoveVolumes { .. }
            | Step::RemoveServer { .. }
            | Step::ReplaceServer { .. }
            // The new resources may be the reason why a policy rejects the StatefulSet.
            | Step::Resize { .. }
            // `StopClients` only begins a hibernation, which cannot complete unless the servers may stop.
            | Step::StopClients
            | Step::Hibernate { .. } => self.servers(),
            Step::StartClients(_) | Step::StopClient { .. } => self.clients(),
            Step::Record { .. }
            | Step::Join { .. }
            | Step::Wait(_)
            | Step::TransferLeader { .. }
            | Step::ForgetServer { .. }
            | Step::RemoveGhost { .. }
            | Step::CheckImage { .. }
            | Step::CheckConfig { .. }
            | Step::CheckRollback { .. }
            | Step::Reload { .. }
            | Step::SetMinQuorum { .. }
            | Step::StartCopy { .. }
            | Step::TakeSnapshot { .. }
            | Step::EndHibernation
            | Step::StopCopies { .. }
            | Step::Hibernated { .. }
            | Step::Steady
            | Step::Stalled(_) => false,
        }
    }
}

impl Problem {
    /// The problem of an object with another owner, named by `owner` if known.
    pub fn foreign_object(object: String, owner: Option<&str>, blocks: Blocks) -> Self {
        let owner = owner.unwrap_or("another application");
        Problem {
            kind: ProblemKind::ForeignObject,
            is_permanent: true,
            object,
            message: format!(
                "it belongs to {owner}, not to this ConsulCluster, and is left unchanged"
            ),
            remedy: "rename or delete it, or give the cluster another name".to_owned(),
            blocks,
        }
    }

    /// The problem of a CA ConfigMap that cannot be written. The cluster stays ready, because another team may be the cause.
    pub fn ca_not_published(object: String, why: &str, remedy: &str) -> Self {
        Problem {
            kind: ProblemKind::CaNotPublished,
            is_permanent: false,
            object,
            message: one_line(why),
            remedy: remedy.to_owned(),
            blocks: Blocks::Nothing,
        }
    }

    /// The problem of a claim that belongs to another application, and that a new server would use.
    pub fn foreign_claim(claim: &str, label: &str) -> Self {
        Problem {
            kind: ProblemKind::ForeignObject,
            is_permanent: true,
            object: format!("PersistentVolumeClaim {claim}"),
            message: "it belongs to another application, according to its labels, and the volume is not used".to_owned(),
            remedy: format!(
                "give the cluster another name, or, if the volume is meant for this cluster, label the claim {label}"
            ),
            blocks: Blocks::Servers,
        }
    }

    /// The problem of a claim that an earlier ConsulCluster left unbound. `stale_set` names the StatefulSet if its claim template
    /// has a different StorageClass than the spec.
    pub fn unbound_claim(
        namespace: &str,
        claim: &str,
        class: &str,
        stale_set: Option<&str>,
    ) -> Self {
        let delete = format!("kubectl --namespace {namespace} delete");
        let pod = claim.strip_prefix("data-").unwrap_or(claim);
        let remedy = match stale_set {
            Some(set) => format!(
                "delete it, its pod, and the StatefulSet that would create it again, while the other servers keep running: \
                 {delete} statefulset {set} --cascade=orphan && {delete} pvc/{claim} pod/{pod}"
            ),
            None => format!("delete it with: {delete} pvc {claim}"),
        };
        Problem {
            kind: ProblemKind::ForeignObject,
            is_permanent: true,
            object: format!("PersistentVolumeClaim {claim}"),
            message: format!(
                "it was left by an earlier ConsulCluster with the StorageClass \"{class}\", and it was never bound to a volume"
            ),
            remedy,
            blocks: Blocks::Servers,
        }
    }

    /// The problem of a server's Service without an IP address. `host` is its host name, if it has one instead.
    pub fn no_address(service: &str, host: Option<&str>, blocks: Blocks) -> Self {
        let (message, remedy) = match host {
            Some(host) => (
                format!(
                    "its load balancer has only the host name {}, and servers advertise IP addresses",
                    one_line(host)
                ),
                "use externalAccess with type: HostPort",
            ),
            None => (
                "its load balancer has no address yet".to_owned(),
                "if this persists, read the Events of the Service",
            ),
        };
        Problem {
            kind: ProblemKind::NoAddress,
            is_permanent: false,
            object: format!("Service {service}"),
            message,
            remedy: remedy.to_owned(),
            blocks,
        }
    }

    /// The problem of an object that the API server has rejected with the message `refusal`.
    pub fn refused(object: String, refusal: &str, blocks: Blocks) -> Self {
        Problem {
            kind: ProblemKind::Refused,
            is_permanent: false,
            object,
            message: format!("the API server rejected it: {}", one_line(refusal)),
            remedy:
                "fix the cause, such as a quota, an admission policy or a missing RBAC permission"
                    .to_owned(),
            blocks,
        }
    }

    /// The problem of volumes that cannot grow to the size in the spec. `back` is their current size, if the spec can be reverted
    /// to it.
    pub fn volumes_cannot_grow(
        claims: &[String],
        wanted: &str,
        back: Option<&str>,
        class: Option<&str>,
        refusal: &str,
    ) -> Self {
        let is_static = class == Some("");
        let class = match class {
            Some(class) => format!("StorageClass {class}"),
            None => "their StorageClass".to_owned(),
        };
        // A quota can also prevent the expansion.
        let mut remedy = if refusal.contains("quota") {
            "raise the quota".to_owned()
        } else if is_static {
            "replace the volumes, which have no StorageClass, with larger ones".to_owned()
        } else {
            format!("set allowVolumeExpansion: true in {class}")
        };
        if let Some(back) = back {
            remedy.push_str(&format!(", or set storage.size back to {back}"));
        }
        Problem {
            kind: ProblemKind::VolumeCannotGrow,
            is_permanent: false,
            object: format!("PersistentVolumeClaim {}", claims.join(", ")),
            message: format!("cannot grow to {wanted}: {}", one_line(refusal)),
            remedy,
            blocks: Blocks::Nothing,
        }
    }

    /// The problem of a volume that has not grown to the size of its claim.
    pub fn volume_does_not_grow(claim: &str, size: &str, why: &str, needs_restart: bool) -> Self {
        let remedy = if needs_restart {
            "restart the servers with kubectl rollout restart, since the storage driver resizes only when a pod starts"
        } else {
            "read the Events of the claim and the log of the storage driver"
        };
        Problem {
            kind: ProblemKind::VolumeCannotGrow,
            is_permanent: false,
            object: format!("PersistentVolumeClaim {claim}"),
            message: format!("the size of its volume is still {size}: {}", one_line(why)),
            remedy: remedy.to_owned(),
            blocks: Blocks::Nothing,
        }
    }

    /// The problem of a volume that is larger than the size in the spec.
    pub fn volumes_cannot_shrink(claim: &str, size: &str, wanted: &str) -> Self {
        Problem {
            kind: ProblemKind::VolumeCannotShrink,
            is_permanent: true,
            object: format!("PersistentVolumeClaim {claim}"),
            message: format!("has {size}, storage.size is {wanted}, and volumes cannot shrink"),
            remedy: format!("set storage.size to at least {size}"),
            blocks: Blocks::Nothing,
        }
    }
}

/// Formats the problem without a newline, because each problem is one line of the condition's message.
impl Display for Problem {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; {}", self.object, self.message, self.remedy)
    }
}

/// A message of the API server or an agent as one line of limited length.
pub fn one_line(text: &str) -> String {
    let words: Vec<_> = text.split_whitespace().collect();
    words.join(" ").chars().take(REFUSAL_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Waiting;

    #[test]
    fn a_problem_is_one_line_with_object_message_and_remedy() {
        let service = |owner| {
            Problem::foreign_object("Service web".into(), owner, Blocks::Nothing).to_string()
        };
        assert_eq!(
            service(Some("Deployment shop")),
            "Service web: it belongs to Deployment shop, not to this ConsulCluster, and is left unchanged; \
             rename or delete it, or give the cluster another name"
        );
        assert!(service(None).contains("belongs to another application,"));
        let refused = |why: &str| Problem::refused("Service web".into(), why, Blocks::Nothing);
        let text = refused("denied:\n  no  services here\n").to_string();
        assert!(text.contains("denied: no services here; fix"), "{text}");
        assert!(refused(&"x".repeat(9000)).to_string().len() < 700);
    }

    #[test]
    fn the_message_for_a_volume_that_cannot_grow_includes_a_remedy() {
        let claims = ["data-web-server-0", "data-web-server-1"].map(str::to_owned);
        let text = |back, class, refusal| {
            Problem::volumes_cannot_grow(&claims, "20Gi", back, class, refusal).to_string()
        };
        assert_eq!(
            text(Some("10Gi"), Some("standard"), "is forbidden"),
            "PersistentVolumeClaim data-web-server-0, data-web-server-1: cannot grow to 20Gi: is forbidden; \
             set allowVolumeExpansion: true in StorageClass standard, or set storage.size back to 10Gi"
        );
        assert!(text(None, None, "is forbidden").ends_with("true in their StorageClass"));
        assert!(text(None, None, "exceeded quota: q").ends_with("raise the quota"));
    }

    #[test]
    fn a_problem_blocks_only_steps_that_start_or_stop_the_affected_agents() {
        let server = Step::StartServers(Vec::new());
        let client = Step::StartClients(Vec::new());
        let join = Step::Join {
            agent: "a".into(),
            to: "b".into(),
            address: "10.0.0.1".into(),
        };
        for (blocks, held) in [
            (Blocks::Nothing, [false, false]),
            (Blocks::Servers, [true, false]),
            (Blocks::Clients, [false, true]),
            (Blocks::AllAgents, [true, true]),
        ] {
            assert_eq!([&server, &client].map(|step| blocks.holds(step)), held);
            for step in [&join, &Step::Steady, &Step::Wait(Waiting::Leader)] {
                assert!(!blocks.holds(step), "{step}");
            }
        }
    }
}
