//! Removes the operator's finalizers from a namespace whose deletion also takes away the operator's pod or its permissions.
//!
//! Kubernetes waits five seconds after the deletion of a namespace before it deletes anything inside. After that, nobody may be
//! left to remove a finalizer, and the namespace would never go away.

use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, ResourceExt as _};
use tokio::time::sleep;

use super::removal::set_finalizer;
use operator_kube::{Error, Shared};

/// Prefix of all finalizers of the operator.
const FINALIZER_PREFIX: &str = "consulcluster.dev/";

/// Maximum number of concurrent requests for each kind.
const CONCURRENCY: usize = 16;

/// Pause between two passes. A further pass catches the resources that a reconcile has changed during the last one.
const PASS_INTERVAL: Duration = Duration::from_millis(500);

/// Interval at which the namespace is read. It is polled, because a Role cannot grant a list from which a watch could start.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Pause after a refused read, so that missing permissions do not fill the audit log.
const REFUSAL_PAUSE: Duration = Duration::from_secs(60);

/// Removes the finalizers from the resources of these kinds while `namespace` is being deleted, and keeps
/// [`Shared::terminating_namespace`] up to date. Never returns.
pub async fn run(shared: &Shared, namespace: &str, kinds: &[ApiResource]) {
    let api: Api<Namespace> = Api::all(shared.client.clone());
    let mut has_warned = false;
    loop {
        match api.get_metadata(namespace).await.map_err(Error::from) {
            Ok(found) => {
                let is_terminating = found.metadata.deletion_timestamp.is_some();
                *shared.terminating_namespace.lock() = is_terminating.then(|| namespace.to_owned());
                if is_terminating {
                    join_all(kinds.iter().map(|kind| release(shared, namespace, kind))).await;
                    sleep(PASS_INTERVAL).await;
                    continue;
                }
            }
            Err(error) if error.refusal().is_some() => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(namespace, %error, "cannot read the namespace, so finalizers may block its deletion; install the RBAC roles of this version");
                }
                sleep(REFUSAL_PAUSE).await;
            }
            Err(error) => tracing::debug!(namespace, %error, "cannot read the namespace"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Removes the operator's finalizers from all resources of one kind. The next pass repeats what has failed.
async fn release(shared: &Shared, namespace: &str, kind: &ApiResource) {
    let api = &Api::namespaced_with(shared.client.clone(), namespace, kind);
    let Ok(list) = api.list(&ListParams::default()).await else {
        return;
    };
    stream::iter(list.items)
        .for_each_concurrent(CONCURRENCY, |object| release_object(shared, api, object))
        .await;
}

async fn release_object(shared: &Shared, api: &Api<DynamicObject>, mut object: DynamicObject) {
    let mut finalizers = object.finalizers().to_vec();
    finalizers.retain(|name| name.starts_with(FINALIZER_PREFIX));
    for finalizer in finalizers {
        if let Err(error) = set_finalizer(shared, api, &mut object, &finalizer, false).await {
            tracing::debug!(name = object.name_any(), %error, "cannot remove a finalizer");
        }
    }
}
