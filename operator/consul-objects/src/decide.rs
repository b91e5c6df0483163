//! Decides whether an object is written, and which resource owns it.

use k8s_openapi::jiff::Timestamp;
use kube_core::DynamicObject;
use serde_json::Value;

use super::differences::differences;
use super::mark::Mark;
use super::requests::modify_index;
use super::{Declared, ObjectKind, Verdict};
use operator_api::crd::{ConsulCluster, DeletionPolicy, ManualChanges, Stage};
use operator_backup::{awaiting_cluster, data_copy, initial_restore, not_serving};
use operator_plan::security;

/// Annotation of a resource. With the value `true`, its object may be deleted from a cluster with deletion protection.
pub(super) const CONFIRM_DELETION: &str = "consulcluster.dev/confirm-deletion";
/// Reason of the conditions while [`CONFIRM_DELETION`] is missing.
const NOT_CONFIRMED: &str = "DeletionNotConfirmed";

/// What to do with an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    /// The object matches the spec.
    Keep,
    /// Create or replace the object.
    Write {
        /// Fields that were changed manually in Consul since the last write.
        reverted: Vec<String>,
    },
    /// Leave the object unchanged, and report why.
    Report(Verdict),
    /// The object belongs to another resource or was not created by the operator. Report that.
    Yield(Verdict),
}

/// A resource that wants to manage an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    cluster: String,
    key: String,
    resource: String,
    created: Option<Timestamp>,
    /// Whether this resource has written the object in Consul.
    has_object: bool,
    /// Whether the resource is being deleted. Such a resource only waits for another one to take over its object.
    is_deleted: bool,
}

impl Claim {
    /// The claim of a resource. None if it cannot be read.
    pub fn of(kind: ObjectKind, object: &DynamicObject) -> Option<Self> {
        Declared::read(kind, object).ok().map(|declared| Claim {
            has_object: declared.status.applied_generation > Some(0),
            cluster: declared.content.cluster,
            key: declared.content.key,
            resource: declared.resource,
            created: declared.created,
            is_deleted: declared.is_deleted,
        })
    }

    /// Whether another resource wants the same object.
    fn is_for(&self, declared: &Declared) -> bool {
        declared.kind != ObjectKind::Token
            && self.resource != declared.resource
            && self.cluster == declared.content.cluster
            // Consul ignores the case of names.
            && self.key.eq_ignore_ascii_case(&declared.content.key)
    }

    fn age(&self) -> (Option<Timestamp>, &str) {
        (self.created, &self.resource)
    }
}

/// The oldest other resource that wants the same object.
fn oldest_claim<'a>(declared: &Declared, claims: &'a [Claim]) -> Option<&'a Claim> {
    let same = claims
        .iter()
        .filter(|claim| claim.is_for(declared) && !claim.is_deleted);
    same.min_by(|a, b| a.age().cmp(&b.age()))
}

/// The oldest resource for the same object, if it is older than this one.
fn older_claim<'a>(declared: &Declared, claims: &'a [Claim]) -> Option<&'a Claim> {
    let oldest = oldest_claim(declared, claims)?;
    (oldest.age() < (declared.created, declared.resource.as_str())).then_some(oldest)
}

/// Decides what to do with the object that was found in Consul, if there is one. `is_inherited` says that a resource of the same
/// name in a former namespace wrote the object.
pub(super) fn decide(
    declared: &Declared,
    found: Option<&Value>,
    is_inherited: bool,
    claims: &[Claim],
) -> Decision {
    let kind = declared.kind;
    let content = &declared.content;
    let status = &declared.status;
    let title = declared.title();
    if let Some(older) = older_claim(declared, claims) {
        // Blocked, not stalled: a tool that renames a resource creates the new one before it deletes the old one.
        return Decision::Yield(Verdict::blocked(
            "Conflict",
            format!(
                "{} \"{}\" is older and also manages the {title}: delete one of the two resources",
                kind.resource().kind,
                older.resource
            ),
        ));
    }

    let write = |reverted| Decision::Write { reverted };
    let is_current = declared.is_applied();
    let only_reports = content.manual_changes == ManualChanges::Report;
    let Some(found) = found else {
        // A missing token is not reported as a manual deletion, because tokens also disappear when they expire.
        let was_seen = status.modify_index.is_some();
        if is_current && only_reports && was_seen && kind != ObjectKind::Token {
            return Decision::Report(Verdict::stalled(
                "DeletedInConsul",
                format!(
                    "the {title} was deleted in Consul: set spec.manualChanges to Revert to create it again"
                ),
            ));
        }
        return write(Vec::new());
    };

    if is_inherited {
        return write(Vec::new());
    }
    if !content.adopt && !is_own(declared, found, claims) {
        return Decision::Yield(Verdict::stalled(
            "AlreadyExists",
            format!(
                "Consul already has the {title}, and this resource did not create it: set spec.adopt to true to take it over, or choose another spec.name"
            ),
        ));
    }

    if !is_current {
        return write(Vec::new());
    }
    // A config entry with an unchanged index needs no comparison. ACL objects always do, because a role keeps its index when one
    // of its policies is deleted.
    if kind == ObjectKind::ConfigEntry && status.modify_index == Some(modify_index(found)) {
        return Decision::Keep;
    }

    // A description that only lacks the owner mark is not a manual change.
    let lacks_mark = found["Description"] == content.description;
    let mut fields = differences(kind, &content.body, found);
    fields.retain(|field| !(lacks_mark && field == "Description"));
    if fields.is_empty() && !lacks_mark {
        Decision::Keep
    } else if fields.is_empty() {
        write(Vec::new())
    } else if only_reports {
        let more = fields.len().saturating_sub(10);
        let shown: Vec<_> = fields.into_iter().take(10).collect();
        let fields = match more {
            0 => shown.join(", "),
            more => format!("{} and {more} more", shown.join(", ")),
        };
        Decision::Report(Verdict::stalled(
            "ChangedInConsul",
            format!("changed in Consul: {fields}; set spec.manualChanges to Revert to revert them"),
        ))
    } else {
        write(fields)
    }
}

/// Whether the object in Consul belongs to this resource.
fn is_own(declared: &Declared, found: &Value, claims: &[Claim]) -> bool {
    match declared.status.applied_generation {
        // The creation was interrupted, or another client created the object first.
        Some(0) if declared.kind != ObjectKind::Token => {
            has_mark(declared, found)
                || differences(declared.kind, &declared.content.body, found).is_empty()
        }
        Some(_) => true,
        // The status has no record of the object, for example after a backup tool restored the resource. The object is still ours
        // if it has this resource's owner mark. It is also taken over if a newer resource has written it.
        None => {
            let mut others = claims.iter().filter(|claim| claim.is_for(declared));
            has_mark(declared, found) || others.any(|claim| claim.has_object)
        }
    }
}

/// Whether the object names this resource.
fn has_mark(declared: &Declared, found: &Value) -> bool {
    Mark::of(declared.kind, found).is_some_and(|mark| mark.names(declared))
}

/// Whether the object may be deleted with this resource.
pub(super) fn owns(declared: &Declared, found: &Value, claims: &[Claim]) -> bool {
    if older_claim(declared, claims).is_some() {
        return false;
    }
    if declared.kind == ObjectKind::ConfigEntry
        && let Some(mark) = Mark::of(declared.kind, found)
    {
        // Prefer the object's owner mark to the status. The mark also reflects a write that the status missed, and a takeover by
        // another resource.
        return mark.names(declared);
    }
    let mut others = claims.iter().filter(|claim| claim.is_for(declared));
    declared.status.applied_generation.is_some()
        && !others.any(|claim| claim.has_object && !claim.is_deleted)
        && is_own(declared, found, claims)
}

/// Returns a verdict if a deleted resource must keep its object because another resource is about to take it over. Deleting and
/// recreating the object is not equivalent: a recreated policy has a new ID, so tokens would lose their link to it.
pub(super) fn handover(declared: &Declared, claims: &[Claim]) -> Option<Verdict> {
    let successor = &oldest_claim(declared, claims)?.resource;
    let kind = declared.kind.resource().kind;
    let title = declared.title();
    let message = format!("waiting until {kind} \"{successor}\" has taken over the {title}");
    Some(Verdict::waiting("HandingOver", message))
}

/// The cluster, if it can serve requests for a resource now.
///
/// # Errors
/// A verdict that says why the cluster cannot serve requests.
pub(super) fn ready_cluster<'a>(
    declared: &Declared,
    cluster: Option<&'a ConsulCluster>,
) -> Result<&'a ConsulCluster, Verdict> {
    let name = &declared.content.cluster;
    let waiting = |reason, message| Err(Verdict::waiting(reason, message));
    let cluster = match (cluster, not_serving(name, cluster)) {
        (Some(cluster), None) => cluster,
        (_, why) => {
            let (reason, message) = why.unwrap_or_default();
            return Err(Verdict::new(awaiting_cluster(cluster), reason, message));
        }
    };

    if cluster.metadata.deletion_timestamp.is_some() {
        let message = format!("the cluster \"{name}\" is being deleted");
        return waiting("ClusterDeleted", message);
    }
    if cluster.spec.paused {
        let message = format!("the cluster \"{name}\" is paused: its spec.paused is true");
        return waiting("ClusterPaused", message);
    }
    if initial_restore::is_open(cluster) {
        let message = format!("the cluster \"{name}\" is being restored from a snapshot");
        return waiting("ClusterRestoring", message);
    }
    if data_copy::is_open(cluster) {
        let status = cluster.status.as_ref();
        let copied = status.and_then(|status| status.copied.as_ref());
        let progress = copied.and_then(|copied| copied.message.as_deref());
        let message = format!(
            "the cluster \"{name}\" has not finished copying data from another cluster: {}",
            progress.unwrap_or("the copy has not started yet")
        );
        return waiting("ClusterCopying", message);
    }

    if declared.kind == ObjectKind::ConfigEntry {
        return Ok(cluster);
    }
    match security::stages(cluster).acl {
        Stage::Full => Ok(cluster),
        // The change that enables them may be part of the same deployment.
        Stage::Disabled => Err(Verdict::blocked(
            "ACLsDisabled",
            format!("the cluster \"{name}\" has ACLs disabled: set its spec.acl.enabled to true"),
        )),
        Stage::Prepared | Stage::Outgoing => waiting(
            "ACLsChanging",
            format!("the ACLs of the cluster \"{name}\" are being enabled or disabled"),
        ),
    }
}

/// Whether the cluster exists and is not being deleted. If it is gone or being deleted, single objects need no cleanup, because
/// its data is kept or deleted as a whole.
pub fn remains(cluster: Option<&ConsulCluster>) -> bool {
    cluster.is_some_and(|cluster| cluster.metadata.deletion_timestamp.is_none())
}

/// Whether the object has to be deleted with its resource.
pub(super) fn is_to_delete(declared: &Declared, cluster: Option<&ConsulCluster>) -> bool {
    if !remains(cluster) {
        return false;
    }
    let Some(cluster) = cluster else {
        return false;
    };
    let may_exist = declared.kind == ObjectKind::ConfigEntry
        || (security::stages(cluster).acl > Stage::Disabled
            && declared.status.applied_generation.is_some());
    may_exist && declared.content.deletion_policy == DeletionPolicy::Delete
}

/// Returns a verdict if a deleted resource must wait for the user's confirmation before its object is deleted. Without this, a
/// GitOps prune that fails to delete a cluster with deletion protection would still delete all objects in that cluster.
pub(super) fn unconfirmed_deletion(
    declared: &Declared,
    cluster: Option<&ConsulCluster>,
) -> Option<Verdict> {
    let is_protected = cluster.is_some_and(|cluster| cluster.spec.deletion_protection);
    // Keep waiting even if deletion protection is turned off. That is not a confirmation, because the user may be about to delete
    // the cluster and retain its volumes.
    let is_waiting = declared
        .status
        .conditions
        .iter()
        .any(|condition| condition.reason == NOT_CONFIRMED);
    if declared.is_deletion_confirmed || !(is_protected || is_waiting) {
        return None;
    }

    let message = format!(
        "the {} is still in force because of the cluster's deletionProtection: to delete it, run `kubectl annotate -n {} {}/{} {CONFIRM_DELETION}=true`; to keep it, set spec.deletionPolicy to Retain",
        declared.title(),
        declared.namespace,
        declared.kind.resource().plural,
        declared.resource
    );
    Some(Verdict::stalled(NOT_CONFIRMED, message))
}
