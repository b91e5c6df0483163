//! Compares the sizes of the volumes with `spec.storage.size`. Pure.
//!
//! Volumes are expanded through their claims. A StatefulSet's claim template is immutable, so a new server's volume starts with
//! the size from when the StatefulSet was created.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;

use super::snapshot::KubeObjects;
use super::{names, objects};
use operator_api::crd::{ConsulCluster, quantity};
use operator_plan::problem::Problem;

/// Time that a storage driver gets to enlarge a volume.
const GROWTH_TIME_MAX: SignedDuration = SignedDuration::from_mins(5);

/// Requested size of each volume, by the name of its claim.
pub(super) type VolumeSizes = BTreeMap<String, String>;

/// A claim whose expansion the API server refused.
pub(super) struct RefusedGrowth {
    /// Name of the claim.
    pub claim: String,
    /// Message of the API server.
    pub refusal: String,
}

fn requested_size(claim: &PersistentVolumeClaim) -> Option<&str> {
    let resources = claim.spec.as_ref()?.resources.as_ref()?;
    Some(&resources.requests.as_ref()?.get("storage")?.0)
}

impl KubeObjects {
    /// Sizes of the servers' volumes. Pending claims are omitted, because they cannot be resized.
    pub(super) fn volume_sizes(&self, cluster: &str) -> VolumeSizes {
        let set = format!("data-{}", names::server(cluster));
        let size = |claim: &PersistentVolumeClaim| {
            let name = claim.metadata.name.clone()?;
            names::number(&set, &name)?;
            let phase = claim.status.as_ref().and_then(|s| s.phase.as_deref());
            if phase == Some("Pending") || claim.metadata.deletion_timestamp.is_some() {
                return None;
            }
            Some((name, requested_size(claim)?.to_owned()))
        };
        self.claims.iter().filter_map(size).collect()
    }
}

/// Problems for unbound claims that an earlier resource left behind with a StorageClass other than the spec's.
pub(super) fn unusable(live: &KubeObjects, cluster: &ConsulCluster) -> Vec<Problem> {
    let wanted = objects::storage(cluster).storage_class_name;
    let stale_set = live.servers.as_ref().and_then(|set| {
        let class = &objects::claim_template(set)?
            .spec
            .as_ref()?
            .storage_class_name;
        if *class == wanted {
            return None;
        }
        set.metadata.name.as_deref()
    });
    let problem = |claim: &PersistentVolumeClaim| {
        let metadata = &claim.metadata;
        let spec = claim.spec.as_ref()?;
        let creator = claim.labels().get(names::CLUSTER_UID)?;
        // Pending does not imply empty: a claim that is being restored from a backup has no volume yet either.
        let is_empty = claim.status.as_ref()?.phase.as_deref() == Some("Pending")
            && spec.volume_name.is_none()
            && spec.data_source.is_none()
            && !claim.annotations().contains_key(names::CLUSTER_ID);
        let class = spec.storage_class_name.as_ref()?;
        let is_left =
            Some(creator) != cluster.metadata.uid.as_ref() && Some(class) != wanted.as_ref();
        let name = metadata.name.as_ref()?;
        let namespace = metadata.namespace.as_ref()?;
        (is_empty && is_left).then(|| Problem::unbound_claim(namespace, name, class, stale_set))
    };
    live.claims.iter().filter_map(problem).collect()
}

/// Problems for claims whose new size was accepted, but whose volume has not grown within [`GROWTH_TIME_MAX`].
pub(super) fn not_grown(claims: &[PersistentVolumeClaim], now: Timestamp) -> Vec<Problem> {
    let problem = |claim: &PersistentVolumeClaim| {
        let status = claim.status.as_ref()?;
        let wanted = requested_size(claim)?;
        let size = &status.capacity.as_ref()?.get("storage")?.0;
        let conditions = status.conditions.iter().flatten();
        let resizing = conditions
            .filter(|condition| condition.type_.contains("Resiz") && condition.status == "True");
        let since = resizing
            .clone()
            .filter_map(|condition| condition.last_transition_time.as_ref())
            .min()?;
        let telling = resizing.max_by_key(|condition| {
            (
                condition.type_.ends_with("Error"),
                condition.message.is_some(),
            )
        })?;
        let is_late = is_smaller(size, wanted) && now.duration_since(since.0) > GROWTH_TIME_MAX;
        let why = telling.message.as_ref().unwrap_or(&telling.type_);
        let needs_restart = telling.type_ == "FileSystemResizePending";
        let name = claim.metadata.name.as_ref()?;
        is_late.then(|| Problem::volume_does_not_grow(name, size, why, needs_restart))
    };
    claims.iter().filter_map(problem).collect()
}

fn is_smaller(size: &str, other: &str) -> bool {
    let both = quantity(size).zip(quantity(other));
    both.is_some_and(|(size, other)| size < other)
}

/// Claims that are smaller than the spec asks for.
pub(super) fn to_grow(sizes: &VolumeSizes, wanted: &str) -> Vec<String> {
    let smaller = sizes.iter().filter(|(_, size)| is_smaller(size, wanted));
    smaller.map(|(claim, _)| claim.clone()).collect()
}

/// Problems for volumes that cannot grow or would have to shrink. `class` is the StorageClass of the volumes.
pub(super) fn problems(
    sizes: &VolumeSizes,
    wanted: &str,
    refused: &[RefusedGrowth],
    class: Option<&str>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    // If several volumes have the largest size, take the first.
    let largest = sizes.iter().rev().max_by_key(|(_, size)| quantity(size));
    if let Some(first) = refused.first() {
        let claims: Vec<_> = refused.iter().map(|growth| growth.claim.clone()).collect();
        let back = largest.map(|(_, size)| size.as_str());
        let back = back.filter(|size| is_smaller(size, wanted));
        problems.push(Problem::volumes_cannot_grow(
            &claims,
            wanted,
            back,
            class,
            &first.refusal,
        ));
    }
    if let Some((claim, size)) = largest.filter(|(_, size)| is_smaller(wanted, size)) {
        problems.push(Problem::volumes_cannot_shrink(claim, size, wanted));
    }
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::parse;
    use operator_plan::problem::ProblemKind;

    fn sizes(all: &[&str]) -> VolumeSizes {
        let size =
            |(number, size): (usize, &&str)| (names::claim("web", number), (*size).to_owned());
        all.iter().enumerate().map(size).collect()
    }

    fn found(sizes: &VolumeSizes, wanted: &str) -> Vec<(ProblemKind, String)> {
        let refuse = |claim: String| RefusedGrowth {
            refusal: format!("{claim} is forbidden"),
            claim,
        };
        let refused: Vec<_> = to_grow(sizes, wanted).into_iter().map(refuse).collect();
        let all = problems(sizes, wanted, &refused, None);
        all.into_iter()
            .map(|problem| (problem.kind, problem.to_string()))
            .collect()
    }

    #[test]
    fn a_stuck_volume_expansion_is_reported_after_a_timeout() {
        let found = |capacity: &str, now: &str| {
            let condition = json!({"type": "FileSystemResizePending", "status": "True", "lastTransitionTime": "2026-01-01T10:00:00Z"});
            let claim = json!({
                "metadata": {"name": "data-web-server-0"},
                "spec": {"resources": {"requests": {"storage": "2Gi"}}},
                "status": {"capacity": {"storage": capacity}, "conditions": [condition]},
            });
            not_grown(&[parse(claim)], now.parse().unwrap())
        };
        assert_eq!(found("1Gi", "2026-01-01T10:04:00Z"), []);
        assert_eq!(found("2Gi", "2026-01-01T10:06:00Z"), []);
        let late = found("1Gi", "2026-01-01T10:06:00Z");
        assert!(
            late[0].to_string().contains("kubectl rollout restart"),
            "{late:?}"
        );
    }

    #[test]
    fn refused_volume_expansions_are_reported_together_with_the_size_to_revert_to() {
        let volumes = sizes(&["10Gi", "10240Mi", "10Gi"]);
        let all = found(&volumes, "20Gi");
        let [(ProblemKind::VolumeCannotGrow, text)] = all.as_slice() else {
            panic!("{all:?}");
        };
        let claims = "data-web-server-0, data-web-server-1, data-web-server-2: cannot grow to 20Gi";
        assert!(text.contains(claims), "{text}");
        assert!(text.ends_with("set storage.size back to 10Gi"), "{text}");
        // With the previous size, there is no problem.
        for same in ["10Gi", "10240Mi"] {
            assert!(found(&volumes, same).is_empty(), "{same}");
        }
    }

    #[test]
    fn storage_size_below_the_largest_volume_is_reported_as_cannot_shrink() {
        let volumes = sizes(&["10Gi", "30Gi", "30Gi"]);
        let all = found(&volumes, "5Gi");
        let [(ProblemKind::VolumeCannotShrink, text)] = all.as_slice() else {
            panic!("{all:?}");
        };
        assert!(text.contains("data-web-server-1: has 30Gi"), "{text}");
        assert!(text.ends_with("set storage.size to at least 30Gi"));
        // Some volumes have already grown, so the spec cannot return to the smaller size.
        let kinds: Vec<_> = found(&volumes, "20Gi");
        assert_eq!(kinds.len(), 2, "{kinds:?}");
        assert!(!kinds[0].1.contains("back to"), "{kinds:?}");
    }

    #[test]
    fn volume_sizes_omit_pending_deleted_and_unrelated_claims() {
        let claim = |name: &str, phase: &str, more: Value| -> PersistentVolumeClaim {
            let mut claim = json!({
                "metadata": more,
                "spec": {"resources": {"requests": {"storage": "1Gi"}}},
                "status": {"phase": phase},
            });
            claim["metadata"]["name"] = json!(name);
            parse(claim)
        };
        let deleted = json!({"deletionTimestamp": "2026-11-23T12:00:00Z"});
        let objects = KubeObjects {
            claims: vec![
                claim("data-web-server-0", "Bound", json!({})),
                claim("data-web-server-1", "Pending", json!({})),
                claim("data-web-server-2", "Bound", deleted),
                claim("backups", "Bound", json!({})),
            ],
            ..KubeObjects::default()
        };
        assert_eq!(objects.volume_sizes("web"), sizes(&["1Gi"]));
    }
}
