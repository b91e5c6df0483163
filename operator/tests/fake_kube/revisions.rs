//! The revisions of a StatefulSet, and the admission of pods.

use serde_json::{Value, json};

use super::controllers::name;
use super::kubelet::is_reported_ready;
use super::{Object, World};

/// Name of a Secret, ServiceAccount or PriorityClass that does not exist until a test supplies it.
pub(crate) const MISSING: &str = "missing";

/// A policy refuses pods with this word in any field.
pub(crate) const BANNED: &str = "banned";

const HASH: &str = "controller-revision-hash";

/// What admission does with pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Admission {
    #[default]
    Accepts,
    /// A LimitRange refuses small pods.
    MinimumCpu,
    /// A quota has no room for the pod of a check.
    FullQuota,
    /// A webhook puts a registry before each image.
    RewritesImages,
    /// A policy refuses the pods of Jobs, and no others.
    NoJobPods,
}

fn partition(set: &Value) -> Option<u64> {
    set["spec"]["updateStrategy"]["rollingUpdate"]["partition"].as_u64()
}

impl World {
    /// The pod that the StatefulSet controller would create now.
    pub(crate) fn next_pod(&self, set_name: &str, ordinal: u64) -> Value {
        let set = self.objects.get("statefulsets", set_name).unwrap();
        let current = set["status"]["currentRevision"]
            .as_str()
            .filter(|name| self.revisions.contains_key(*name));
        let is_below_partition = partition(set).is_some_and(|first| ordinal < first);
        let (mut pod, revision) = match current {
            Some(current) if is_below_partition => (self.revisions[current].clone(), current),
            _ => (set["spec"]["template"].clone(), set.template_hash()),
        };
        pod["metadata"]["name"] = json!(format!("{set_name}-{ordinal}"));
        pod["metadata"]["labels"][HASH] = json!(revision);
        pod["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"] = json!(name(&pod));
        let image = &mut pod["spec"]["containers"][0]["image"];
        if self.admission == Admission::RewritesImages && *image != self.bad_image {
            *image = json!(format!("mirror/{}", image.as_str().unwrap_or_default()));
        }
        pod
    }

    /// Replaces outdated pods at or above the partition, without regard for the quorum, and writes the status.
    pub(super) fn turn_revisions(&mut self, set: &Object, replicas: u64) {
        let status = &set["status"];
        let update = set.template_hash();
        self.revisions
            .entry(update.to_owned())
            .or_insert_with(|| set["spec"]["template"].clone());
        let mut current = status["currentRevision"]
            .as_str()
            .filter(|name| self.revisions.contains_key(*name))
            .unwrap_or(update);

        let pod = |ordinal| self.get("pods", &format!("{}-{ordinal}", name(set)));
        let is_updated = |pod: &Value| pod["metadata"]["labels"][HASH] == update;
        let is_done = |pod: &Value| {
            is_updated(pod)
                && is_reported_ready(pod)
                && pod["metadata"]["deletionTimestamp"].is_null()
        };
        // `currentRevision` advances as soon as all pods are seen ready once.
        if (self.advances_on_delete || partition(set).is_some())
            && (0..replicas).all(|ordinal| pod(ordinal).is_some_and(is_done))
        {
            current = update;
        }
        if let Some(first) = partition(set)
            && let Some(outdated) = (first..replicas)
                .filter_map(pod)
                .rfind(|pod| !is_updated(pod))
                .map(name)
        {
            self.terminate(&outdated, false);
        }

        let new = json!({
            "replicas": replicas,
            "observedGeneration": set["metadata"]["generation"],
            "currentRevision": current,
            "updateRevision": update,
        });
        if new != *status {
            self.edit("statefulsets", &name(set))["status"] = new;
        }
    }

    /// Why the API server refuses this pod.
    pub(super) fn admission_refusal(&self, pod: &Value) -> Option<&'static str> {
        let spec = &pod["spec"];
        let is_small = spec["containers"][0]["resources"]["requests"]["cpu"] == "10m";
        if self.is_openshift && !spec["securityContext"]["runAsUser"].is_null() {
            Some("unable to validate against any security context constraint: []")
        } else if spec["priorityClassName"] == MISSING
            && self.get("priorityclasses", MISSING).is_none()
        {
            Some("no PriorityClass with name missing was found")
        } else if spec["serviceAccountName"] == MISSING
            && self.get("serviceaccounts", MISSING).is_none()
        {
            Some("serviceaccount missing not found")
        } else if self.admission == Admission::NoJobPods && super::jobs::has_job(pod) {
            Some("a policy denies the pods of Jobs")
        } else if super::security::contains(pod, BANNED) {
            Some("a policy denied the request")
        } else if self.admission == Admission::MinimumCpu && is_small {
            Some("minimum cpu usage per Container is 50m")
        } else if self.admission == Admission::FullQuota && super::jobs::has_job(pod) {
            Some("exceeded quota")
        } else {
            self.pod_outage(pod)
        }
    }
}
