//! Detects whether an operator is running. Without one, the status of a resource is never updated.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};

use super::read::KubeContext;
use operator_api::names;

/// The Leases of operators that the user may read.
pub(super) async fn list(context: &KubeContext) -> Vec<Lease> {
    let params = ListParams::default().labels(names::OPERATOR_LEASE);
    let everywhere = Api::<Lease>::all(context.client.clone());
    let found = match everywhere.list(&params).await {
        Ok(all) => Ok(all),
        Err(_) => context.api::<Lease>().list(&params).await,
    };
    found.map(|list| list.items).unwrap_or_default()
}

/// Finds the most recently renewed Lease among the operators that watch this namespace. Returns it with its renewal time if it
/// has expired. Returns `None` if it is still valid, or if there is no Lease, as with an operator that runs without leader
/// election.
pub(super) fn expired<'a>(
    leases: &'a [Lease],
    namespace: &str,
    now: Timestamp,
) -> Option<(&'a Lease, Timestamp)> {
    let watches = |lease: &&Lease| {
        let watched = lease.annotations().get(names::WATCHED_NAMESPACE);
        watched.is_some_and(|watched| watched.is_empty() || watched == namespace)
    };
    let renewal = |lease: &'a Lease| Some((lease, lease.spec.as_ref()?.renew_time.as_ref()?.0));
    let latest = leases.iter().filter(watches).filter_map(renewal);
    // Allow twice the Lease duration, for clock skew and because a standby replica takes over after one duration.
    latest
        .max_by_key(|(_, at)| *at)
        .filter(|(_, at)| *at + 2 * names::OPERATOR_LEASE_DURATION < now)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn operator_counts_as_down_if_the_newest_lease_for_the_namespace_has_expired() {
        let lease = |watched: &str, minute: u8| -> Lease {
            let metadata =
                json!({"name": watched, "annotations": {names::WATCHED_NAMESPACE: watched}});
            let spec = json!({"renewTime": format!("2026-01-01T00:0{minute}:00.000000Z")});
            serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
        };
        let now = "2026-01-01T00:05:10Z".parse().unwrap();
        let name =
            |leases: &[Lease]| expired(leases, "prod", now).map(|(lease, _)| lease.name_any());
        assert_eq!(name(&[]), None);
        assert_eq!(name(&[lease("other", 1)]), None);
        assert_eq!(name(&[lease("prod", 1), lease("", 5)]), None);
        assert_eq!(
            name(&[lease("prod", 1), lease("other", 5)]).unwrap(),
            "prod"
        );
    }
}
