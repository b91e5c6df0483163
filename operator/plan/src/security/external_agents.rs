//! Agents that are not pods of the cluster, such as those on virtual machines. The operator cannot
//! configure them, so it waits for a confirmation before a stage that could disconnect them.
//!
//! Agents are confirmed by name, so that the operator also waits for an agent that joins later.

use super::Stages;
use super::decide::Evidence;
use kube_core::ResourceExt as _;
use operator_api::crd::{ConsulCluster, Stage};
use operator_api::names;

/// Annotation that lists agents outside of this cluster's pods which are ready for the next stage:
/// node names, separated by commas. A name that ends with `*` is a prefix.
pub(super) const OUTSIDE_READY: &str = "consulcluster.dev/outside-agents-ready";

/// Maximum length of the node names in a message, in bytes. The status field has room for 1024
/// characters, and the end of the message says what to do.
const NAMES_BYTES_MAX: usize = 400;

/// Returns a message that names the external agents that the next stages might disconnect. An agent needs the gossip key as soon
/// as other agents encrypt, and a certificate or token as soon as TLS or ACLs are enforced. Disabling a feature never disconnects
/// an agent.
pub(super) fn at_risk(
    cluster: &ConsulCluster,
    now: Stages,
    then: Stages,
    evidence: &Evidence,
) -> Option<String> {
    let asked = |now: Stage, then: Stage| then > now && then >= Stage::Outgoing;
    let lacks = [
        (asked(now.gossip, then.gossip), "the gossip key"),
        (asked(now.tls, then.tls), "a certificate"),
        (asked(now.acl, then.acl), "a token"),
    ];
    let lacks = lacks.into_iter().filter(|(asked, _)| *asked);
    let lacks: Vec<_> = lacks.map(|(_, what)| what).collect();

    let ready = cluster.annotations().get(OUTSIDE_READY);
    let ready = ready.map_or("", String::as_str);
    let outside = evidence
        .outside
        .iter()
        .filter(|name| !contains(ready, name));
    let outside: Vec<_> = outside.map(String::as_str).collect();
    if lacks.is_empty() || outside.is_empty() {
        return None;
    }

    let mut bytes = 0;
    let fits = |name: &&&str| {
        bytes += name.len();
        bytes <= NAMES_BYTES_MAX
    };
    let shown: Vec<_> = outside.iter().take_while(fits).copied().collect();
    let more = match outside.len() - shown.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };

    Some(format!(
        "external agents: {}{more} are not pods of this cluster and may not have {} yet: configure them with the values in Secret {}, so that they encrypt and still accept unencrypted traffic, then list their names, separated by commas, in the annotation {OUTSIDE_READY}",
        shown.join(", "),
        lacks.join(", "),
        names::cluster_secrets(cluster.metadata.name.as_deref().unwrap_or_default()),
    ))
}

/// Whether the list in [`OUTSIDE_READY`] contains the node.
fn contains(list: &str, node: &str) -> bool {
    let node = node.to_lowercase();
    list.split(',').any(|name| {
        let name = name.trim().to_lowercase();
        match name.strip_suffix('*') {
            Some(start) => node.starts_with(start),
            None => name == node,
        }
    })
}
