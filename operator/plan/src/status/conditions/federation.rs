//! The condition `Federated`. `Ready` does not depend on it once the federation was verified.

use super::{ConditionValue, no, unknown, yes};
use crate::observe::{Datacenter, Replication};
use crate::plan::{ClusterState, Step};

/// The value of the condition for a cluster with `spec.federation`.
pub(super) fn federated(state: &ClusterState<'_>, step: &Step) -> ConditionValue {
    let federation = &state.observed.federation;
    let primary = state.desired.secondary_of.as_deref();
    if primary.is_some() && !federation.verified && *step != Step::Steady {
        return no("Joining", step.to_string());
    }
    let Some(datacenters) = &federation.datacenters else {
        return unknown("NoAnswer", "no leader has listed the WAN pool");
    };
    if federation.is_unprotected {
        let message = "gossip encryption, TLS and ACLs are not all enforced yet: set gossip: {}, tls: {} and acl: {}";
        return no("NotProtected", message);
    }
    let own = &state.desired.datacenter;
    let others = || datacenters.iter().filter(|(name, _)| *name != own);
    if let Some(primary) = primary {
        let datacenter = datacenters.get(primary).cloned().unwrap_or_default();
        if let Some(why) = problem(primary, &datacenter) {
            let message = format!(
                "{why}; this datacenter still serves requests, but ACLs and config entries cannot change"
            );
            return no("PrimaryUnreachable", message);
        }
        if let Replication::Failed(error) | Replication::TokenUnknown(error) =
            &federation.replication
        {
            return no(
                "ReplicationFailing",
                format!("ACLs are not replicated from {primary}: {error}"),
            );
        }
    }
    let problems: Vec<String> = others()
        .filter_map(|(name, datacenter)| problem(name, datacenter))
        .collect();
    if !problems.is_empty() {
        return no("DatacenterUnreachable", problems.join("; "));
    }
    let names: Vec<&str> = others().map(|(name, _)| name.as_str()).collect();
    if names.is_empty() {
        no(
            "NoSecondary",
            "export a Secret for a secondary datacenter with kubectl consulcluster federation-secret",
        )
    } else {
        yes(
            "Connected",
            format!("gossip and requests reach {}", names.join(", ")),
        )
    }
}

fn problem(name: &str, datacenter: &Datacenter) -> Option<String> {
    if datacenter.servers.is_empty() {
        return Some(format!("no server of {name} is alive in the WAN pool"));
    }
    let error = datacenter.error.as_ref()?;
    Some(format!("a request to {name} fails: {error}"))
}
