//! Distinguishes the deletion of a single resource from the removal of the operator's CRDs, which must not delete data in Consul.
//!
//! When a CRD is deleted, Kubernetes first deletes its resources, and these deletions look like any other. The operator has no
//! permission to read CRDs. Instead it uses API discovery, which every client may read: a terminating CRD no longer lists the
//! verb `create`.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIResourceList, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::Patch;
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;

use operator_api::crd::ConsulCluster;
use operator_kube::{Error, Shared, patch_params};

/// Delay before a deletion is carried out in Consul. Discovery lags behind a CRD by the latency of a watch, and `kubectl delete
/// -f` may delete the cluster a moment after the resource. Timestamps have a resolution of one second.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// How long to wait before acting on a deletion. Never longer than `SETTLE_TIME`, even with clock skew.
pub fn time_to_settle(deleted: &ObjectMeta, now: Timestamp) -> Option<Duration> {
    let age = now.duration_since(deleted.deletion_timestamp.as_ref()?.0);
    let age = Duration::try_from(age).ok()?;
    SETTLE_TIME.checked_sub(age).filter(|left| !left.is_zero())
}

/// Whether the CRD with this plural, or the ConsulCluster CRD, is being deleted.
///
/// # Errors
/// Transient API errors.
pub async fn is_crd_deleted(client: &Client, plural: &str) -> Result<bool, Error> {
    let version = ConsulCluster::api_version(&());
    let served = client.list_api_group_resources(&version).await;
    match served.map_err(Error::from) {
        Ok(served) => Ok([plural, &ConsulCluster::plural(&())]
            .iter()
            .any(|plural| is_terminating(&served, plural))),
        // If discovery is forbidden, assume that the CRD stays. Otherwise no resource could ever be deleted.
        Err(error) if error.refusal().is_some() => Ok(false),
        Err(error) => Err(error),
    }
}

fn is_terminating(served: &APIResourceList, plural: &str) -> bool {
    let found = served
        .resources
        .iter()
        .find(|resource| resource.name == plural);
    !found.is_some_and(|found| found.verbs.iter().any(|verb| verb == "create"))
}

/// Whether the resource has this finalizer.
pub fn has_finalizer(object: &impl Resource, finalizer: &str) -> bool {
    object.finalizers().iter().any(|name| name == finalizer)
}

/// Adds or removes a finalizer, unless the resource has changed since it was read. No finalizer is added in
/// [`Shared::terminating_namespace`].
pub async fn set_finalizer<K: Resource + Clone + DeserializeOwned + std::fmt::Debug>(
    shared: &Shared,
    api: &Api<K>,
    object: &mut K,
    finalizer: &str,
    is_wanted: bool,
) -> Result<(), Error> {
    let terminating = shared.terminating_namespace.lock().clone();
    let is_wanted = is_wanted && (terminating.is_none() || terminating != object.namespace());
    if has_finalizer(object, finalizer) == is_wanted {
        return Ok(());
    }
    shared.check_leadership()?;

    let mut finalizers = object.finalizers().to_vec();
    finalizers.retain(|name| name != finalizer);
    finalizers.extend(is_wanted.then(|| finalizer.to_owned()));
    let patch = Patch::Merge(serde_json::json!({"metadata": {
        "uid": object.uid(),
        "resourceVersion": object.resource_version(),
        "finalizers": finalizers,
    }}));
    let name = object.name_any();
    *object = api.patch(&name, &patch_params(), &patch).await?;
    Ok(())
}
