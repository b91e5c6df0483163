//! The revision label, which shows whether a pod was started with the current spec.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::names;
use operator_api::k8s::{annotate, annotation};

/// Hashes of the pod template and the configuration that pods are started with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Revision {
    /// Covers the template and the part of the configuration that needs a restart.
    pub current: String,
    /// Covers the same as `current`, except for the resources of the agent.
    pub without_resources: String,
}

/// Maximum number of labels in the annotation [`names::RESIZABLE`]. Pods get the newest label soon after a change, so older ones
/// are not needed.
const RESIZABLE_MAX: usize = 8;

impl Revision {
    /// Replaces the hashes that the annotation [`names::KEPT_REVISION`] of the live workload lists, and copies the annotation to
    /// `workload`. Release 0.8.0 wrote it, and named pods and ConfigMaps after the kept hashes, which cannot be computed again.
    pub(super) fn with_kept_hashes(
        self,
        workload: &mut ObjectMeta,
        live: Option<&ObjectMeta>,
    ) -> Self {
        let Some(note) = live.and_then(|live| annotation(live, names::KEPT_REVISION)) else {
            return self;
        };
        // The annotation outlasts its revision, so that a reverted change leads back to the kept hashes.
        annotate(workload, names::KEPT_REVISION, note);

        let kept = |hash: &str| {
            let mut pairs = note.split(' ').filter_map(|pair| pair.split_once('='));
            let found = pairs.find(|(computed, _)| *computed == hash);
            found.map_or(hash, |(_, kept)| kept).to_owned()
        };
        Revision {
            current: kept(&self.current),
            without_resources: kept(&self.without_resources),
        }
    }

    /// Records in an annotation which revision labels differ from this one only in the agent's resources. This cannot be
    /// recomputed from a pod, because the hashes cover the resources as written in the spec, and the API server stores them in
    /// normalized form.
    pub(super) fn note_resizable(&self, workload: &mut ObjectMeta, live: Option<&ObjectMeta>) {
        let label = self.current.as_str();
        let noted = live.and_then(|live| live.annotations.as_ref()?.get(names::RESIZABLE));
        let (hash, labels) = noted
            .and_then(|noted| noted.split_once(' '))
            .unwrap_or_default();
        let mut labels: Vec<&str> = labels.split(' ').collect();
        labels.retain(|other| hash == self.without_resources && *other != label);
        labels.push(label);
        let newest = labels.split_off(labels.len().saturating_sub(RESIZABLE_MAX));
        let note = format!("{} {}", self.without_resources, newest.join(" "));
        annotate(workload, names::RESIZABLE, note);
    }
}
