//! Keeps the new pod of a server that moves away from certain other servers.
//!
//! A StatefulSet has one template for all pods, so the rule cannot be set for one of them. Instead, the template gets a required
//! anti-affinity to pods with [`LABEL`], which no pod has at rest. Running servers get the label for the duration of a move.
//!
//! Admission may refuse such a rule, as on GKE Autopilot. So the template gets it only after a [check](super::node_check) with the
//! same kind of rule has run. That edit is no new revision, and restarts no pod.

use std::collections::BTreeMap;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Domain;
use operator_api::k8s::types::{Pod, PodAffinityTerm, PodSpec, StatefulSet};
use operator_api::{names, typed};

/// Label of a server pod: no new server pod is scheduled on its `node`, or in its `zone`.
pub const LABEL: &str = "consulcluster.dev/keep-apart";

/// Annotation beside [`LABEL`], with the [`Move`] as JSON.
const ANNOTATION: &str = "consulcluster.dev/keep-apart-for";

/// Time for an autoscaler to add a node. After that, a server on a shared node is better than a missing server.
const DURATION_MAX: SignedDuration = SignedDuration::from_mins(10);

/// The move of one server.
#[derive(Debug, Serialize, Deserialize)]
pub struct Move {
    /// Name of the pod that is replaced.
    pod: Option<String>,
    /// UID of that pod.
    uid: Option<String>,
    since: Timestamp,
}

impl Move {
    /// The move that begins with the deletion of this pod.
    pub fn new(pod: &Pod, now: Timestamp) -> Self {
        Move {
            pod: pod.metadata.name.clone(),
            uid: pod.metadata.uid.clone(),
            since: now,
        }
    }

    /// The merge patch that keeps the new pod out of the patched pod's node or zone.
    pub fn patch(&self, domain: Domain) -> Value {
        patch(&json!(domain.name()), &json!(json!(self).to_string()))
    }

    fn is_over(&self, servers: &[&Pod], now: Timestamp) -> bool {
        let ends_move = |pod: &&Pod| {
            if pod.metadata.name == self.pod {
                pod.metadata.uid != self.uid && node_of(pod).is_some()
            } else {
                // The label also binds this server, whose volume may be in a labelled place.
                node_of(pod).is_none()
            }
        };
        servers.iter().any(ends_move) || now.duration_since(self.since) > DURATION_MAX
    }
}

/// The merge patch that removes the label.
pub fn release_patch() -> Value {
    patch(&Value::Null, &Value::Null)
}

/// Whether this pod has the label for a move that is over. `servers` are all server pods.
pub fn is_obsolete(pod: &Pod, servers: &[&Pod], now: Timestamp) -> bool {
    let annotations = pod.metadata.annotations.as_ref();
    let Some(note) = annotations.and_then(|all| all.get(ANNOTATION)) else {
        return false;
    };
    let found = serde_json::from_str::<Move>(note).ok();
    found.is_none_or(|found| found.is_over(servers, now))
}

/// Whether the next pod of this StatefulSet will avoid the places of these pods, once they have the label.
pub fn is_enforced(set: &StatefulSet, cluster: &str, crowded: &BTreeMap<String, Domain>) -> bool {
    let observed = set.status.as_ref().and_then(|all| all.observed_generation);
    let is_current = observed >= set.metadata.generation && !is_in_trial(set);
    crowded.is_empty() || (is_current && template_patch(set, cluster, crowded).is_none())
}

/// Whether a rollout is trying a template. A new pod may then get the previous one, and an edit may restart pods.
pub fn is_in_trial(set: &StatefulSet) -> bool {
    let annotations = set.metadata.annotations.as_ref();
    annotations.is_some_and(|all| all.contains_key(names::TRIAL))
}

/// The merge patch that makes the StatefulSet's template respect the label of these pods. `None` if it already does.
pub fn template_patch(
    set: &StatefulSet,
    cluster: &str,
    crowded: &BTreeMap<String, Domain>,
) -> Option<Value> {
    let mut pod = set.spec.as_ref()?.template.spec.clone()?;
    let terms = required_terms(&mut pod);
    let count = terms.len();
    for wanted in crowded.values().map(|domain| term(cluster, *domain)) {
        if !terms.contains(&wanted) {
            terms.push(wanted);
        }
    }
    if terms.len() == count {
        return None;
    }

    let rules = json!({"requiredDuringSchedulingIgnoredDuringExecution": terms});
    Some(json!({"spec": {"template": {"spec": {"affinity": {"podAntiAffinity": rules}}}}}))
}

/// Whether this term was added by [`template_patch`].
pub fn is_term(term: &PodAffinityTerm) -> bool {
    let selector = term.label_selector.as_ref();
    let labels = selector.and_then(|selector| selector.match_labels.as_ref());
    labels.is_some_and(|labels| labels.contains_key(LABEL))
}

/// The terms of a pod's required anti-affinity, for editing.
pub fn required_terms(pod: &mut PodSpec) -> &mut Vec<PodAffinityTerm> {
    let affinity = pod.affinity.get_or_insert_default();
    let rules = affinity.pod_anti_affinity.get_or_insert_default();
    rules
        .required_during_scheduling_ignored_during_execution
        .get_or_insert_default()
}

/// The Kubernetes node of a pod that has been scheduled.
pub fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

fn term(cluster: &str, domain: Domain) -> PodAffinityTerm {
    let mut match_labels = names::pods(cluster, "server");
    match_labels.insert(LABEL.to_owned(), domain.name().to_owned());
    typed! { PodAffinityTerm {
        topology_key: domain.topology_key(),
        label_selector: LabelSelector { match_labels },
    }}
}

fn patch(label: &Value, annotation: &Value) -> Value {
    json!({"metadata": {"labels": {LABEL: label}, "annotations": {ANNOTATION: annotation}}})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(name: &str, uid: &str, node: Option<&str>) -> Pod {
        let pod = json!({
            "metadata": {"name": name, "uid": uid},
            "spec": {"containers": [], "nodeName": node},
        });
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn a_move_lasts_until_the_new_pod_has_a_node_unless_it_holds_up_another_server() {
        let start = Timestamp::UNIX_EPOCH;
        let old = pod("moved", "old", Some("a"));
        let pending = pod("moved", "new", None);
        let other = pod("other", "other", Some("b"));
        let moving = Move::new(&old, start);

        assert!(!moving.is_over(&[&old, &other], start));
        assert!(!moving.is_over(&[&other], start));
        assert!(!moving.is_over(&[&pending, &other], start + DURATION_MAX));

        assert!(moving.is_over(&[&pod("moved", "new", Some("c")), &other], start));
        assert!(moving.is_over(&[&pending, &pod("other", "next", None)], start));
        assert!(moving.is_over(&[&pending, &other], start + DURATION_MAX * 2));
    }
}
