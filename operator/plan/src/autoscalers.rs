//! The pod annotations that cluster-autoscaler and Karpenter read before they remove a node.

use operator_api::k8s::types::ObjectMeta;

/// Annotations of a pod whose node must stay.
pub const DO_NOT_DISRUPT: [(&str, &str); 2] = [
    ("cluster-autoscaler.kubernetes.io/safe-to-evict", "false"),
    ("karpenter.sh/do-not-disrupt", "true"),
];

/// Annotation with the names of the `emptyDir` volumes that may be lost. cluster-autoscaler keeps the node of any other one.
pub const DISPOSABLE_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";

/// Adds [`DO_NOT_DISRUPT`]. The user's values take precedence.
pub fn protect(pod: &mut ObjectMeta) {
    let annotations = pod.annotations.get_or_insert_default();
    for (key, value) in DO_NOT_DISRUPT {
        annotations
            .entry(key.to_owned())
            .or_insert_with(|| value.to_owned());
    }
}
