//! Removes the operator's finalizers from a namespace whose deletion also takes away the operator's pod or its permissions.
//!
//! Kubernetes waits five seconds after the deletion of a namespace before it deletes anything inside. After that, nobody may be
//! left to remove a finalizer, and the namespace would never go away.

use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ApiResource, DynamicObject, ListParams, WatchEvent, WatchParams};
use kube::core::Request;
use kube::{Api, ResourceExt as _};
use tokio::time::{sleep, timeout};

use super::removal::set_finalizer;
use super::requeue;
use operator_kube::client::{CALL_TIME_MAX, WATCH_SECONDS};
use operator_kube::{Error, Shared};

/// Prefix of all finalizers of the operator.
const FINALIZER_PREFIX: &str = "consulcluster.dev/";

/// Maximum number of concurrent requests for each kind.
const CONCURRENCY: usize = 16;

/// Pause between two passes. A further pass catches the resources that a reconcile has changed during the last one.
const PASS_INTERVAL: Duration = Duration::from_millis(500);

/// Watches `namespace`, and removes the finalizers from its resources of these kinds while it is being deleted. Never returns.
pub async fn run(shared: &Shared, namespace: &str, kinds: &[ApiResource]) {
    let limit = Duration::from_secs(WATCH_SECONDS.into()) + CALL_TIME_MAX;
    let mut errors = 0_u32;
    let mut has_warned = false;
    loop {
        // The time limit ends a watch whose connection has died.
        let watched = timeout(limit, watch(shared, namespace)).await;
        match watched.unwrap_or(Ok(Watched::Ended)) {
            Ok(Watched::Terminating) => {
                errors = 0;
                join_all(kinds.iter().map(|kind| release(shared, namespace, kind))).await;
                sleep(PASS_INTERVAL).await;
                continue;
            }
            Ok(Watched::Ended) => errors = 0,
            Err(error) => {
                errors = errors.saturating_add(1);
                if error.refusal().is_some() && !has_warned {
                    has_warned = true;
                    tracing::warn!(namespace, %error, "cannot watch the namespace, so finalizers may block its deletion; install the RBAC roles of this version");
                }
            }
        }
        sleep(requeue::watch(errors)).await;
    }
}

/// How a watch of the namespace has ended.
enum Watched {
    Terminating,
    Ended,
}

/// Watches until the namespace is being deleted, and keeps [`Shared::terminating_namespace`] up to date.
async fn watch(shared: &Shared, namespace: &str) -> Result<Watched, Error> {
    // A Role can grant a watch of its own namespace only on this path. A watch with a field selector needs a ClusterRole.
    // Version 0 starts with the cached state. Without a version, the API server needs a feature that some etcd releases lack.
    let request = Request::new(format!("/api/v1/watch/namespaces/{namespace}"))
        .watch(&WatchParams::default().timeout(WATCH_SECONDS), "0")
        .map_err(kube::Error::BuildRequest)?;
    let mut events = pin!(shared.client.request_events::<Namespace>(request).await?);

    while let Some(event) = events.next().await {
        let found = match event? {
            WatchEvent::Added(found) | WatchEvent::Modified(found) => found,
            WatchEvent::Error(status) => return Err(kube::Error::Api(status).into()),
            WatchEvent::Deleted(_) | WatchEvent::Bookmark(_) => continue,
        };
        let is_terminating = found.metadata.deletion_timestamp.is_some();
        *shared.terminating_namespace.lock() = is_terminating.then(|| namespace.to_owned());
        if is_terminating {
            return Ok(Watched::Terminating);
        }
    }
    Ok(Watched::Ended)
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
