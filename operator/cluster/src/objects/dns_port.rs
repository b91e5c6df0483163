//! Whether agents answer DNS queries from other pods. A query needs no ACL token, so they do that only with `spec.dns`.
//!
//! The hash of a pod template does not cover `spec.dns`, and must not change. So a cluster records in [`names::DNS_BASELINE`]
//! whether it had `spec.dns` at first, and its revisions get other labels while the spec differs from that baseline.

use kube::ResourceExt as _;

use super::names;
use super::revision::Revision;
use crate::snapshot::KubeObjects;
use operator_api::crd::ConsulCluster;
use operator_api::k8s::annotate;
use operator_api::k8s::types::ObjectMeta;
use operator_plan::pods::Template;

/// Sidecars can still query their agent. The agent looks up its loopback addresses, because a pod may have only IPv4 or IPv6.
const LOOPBACK_ARGUMENT: &str = r#"-hcl=addresses { dns = "{{ GetAllInterfaces | include \"flags\" \"loopback\" | join \"address\" \" \" }}" }"#;

/// Copies the recorded baseline to the in-memory resource. Pods have it too, because they can outlive their StatefulSet.
pub(crate) fn fill_in(cluster: &mut ConsulCluster, objects: &KubeObjects) {
    let sets = objects.servers.iter().map(|set| &set.metadata);
    let pods = objects.pods.iter().map(|pod| &pod.metadata);
    let baseline = sets.chain(pods).find_map(recorded);
    let baseline = baseline.unwrap_or_else(|| is_requested(cluster));
    let annotations = cluster.annotations_mut();
    annotations.insert(names::DNS_BASELINE.to_owned(), baseline.to_string());
}

/// The revision, with other hashes if `spec.dns` differs from the baseline.
pub(super) fn revision(cluster: &ConsulCluster, revision: Revision) -> Revision {
    if is_requested(cluster) == baseline(cluster) {
        return revision;
    }
    let other = |hash: &str| operator_plan::plan::hash(&format!("{hash} dns"));
    Revision {
        current: other(&revision.current),
        without_resources: other(&revision.without_resources),
    }
}

/// Records the baseline, and binds DNS to the loopback address unless the spec asks for more.
pub(super) fn add_to_template(
    template: &mut Template,
    workload: &mut ObjectMeta,
    cluster: &ConsulCluster,
) {
    let baseline = baseline(cluster).to_string();
    annotate(workload, names::DNS_BASELINE, &baseline);
    annotate(template.metadata(), names::DNS_BASELINE, baseline);

    if !is_requested(cluster) {
        // Insert right after the sub-command, so that `spec.extraArgs` take precedence.
        let args = template.agent().args.get_or_insert_default();
        args.insert(1, LOOPBACK_ARGUMENT.to_owned());
    }
}

fn is_requested(cluster: &ConsulCluster) -> bool {
    cluster.spec.dns_service().is_some()
}

fn baseline(cluster: &ConsulCluster) -> bool {
    recorded(&cluster.metadata).unwrap_or_else(|| is_requested(cluster))
}

fn recorded(metadata: &ObjectMeta) -> Option<bool> {
    let annotations = metadata.annotations.as_ref()?;
    annotations.get(names::DNS_BASELINE)?.parse().ok()
}
