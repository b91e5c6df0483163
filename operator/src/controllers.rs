//! Starts all controllers.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use kube::Client;
use kube::api::ApiResource;

use operator_api::crd::ConsulCatalogSync;
use operator_backup_controller as backup;
use operator_catalog_sync::access::Policy;
use operator_catalog_sync_controller as catalog_sync;
use operator_cluster as cluster;
use operator_consul_objects_controller::{self as consul_objects, ObjectKind};
use operator_runtime::{Metrics, Options, namespace_deletion};

/// Time limit for completing the current reconciliations at shutdown. The pod's grace period has to
/// cover this and the release of the Lease.
pub const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(20);

/// Runs until `shutdown` completes, and then until the current reconciliations are done.
pub async fn run(
    client: Client,
    options: Options,
    sync_policy: Policy,
    metrics: Arc<Metrics>,
    shutdown: impl Future<Output = ()> + Send + Sync + 'static,
) {
    let namespace = options.namespace.clone();
    let reach = options.reach;
    let shutdown = shutdown.shared();
    // The operator cannot work without this namespace, which holds its RoleBinding or its pod.
    let vital = namespace.as_deref().unwrap_or(client.default_namespace());
    let vital = vital.to_owned();

    let clusters = Arc::new(cluster::Worker::new(client, options, metrics));
    let backups = Arc::new(backup::Worker::new(clusters.context()));
    let objects = Arc::new(consul_objects::Worker::new(clusters.context()));
    let syncs = catalog_sync::Worker::new(clusters.context(), reach, sync_policy);

    let shared = clusters.context().shared;
    let mut kinds = Vec::from(ObjectKind::ALL.map(ObjectKind::resource));
    kinds.push(ApiResource::erase::<ConsulCatalogSync>(&()));
    let finalizers = async {
        tokio::select! {
            () = namespace_deletion::run(&shared, &vital, &kinds) => {}
            () = shutdown.clone() => {}
        }
    };

    tokio::join!(
        finalizers,
        cluster::run(&clusters, namespace.as_deref(), shutdown.clone()),
        backup::run(backups, namespace.clone(), shutdown.clone()),
        consul_objects::run(objects, namespace.clone(), shutdown.clone()),
        catalog_sync::run(syncs, shutdown.clone()),
    );
}
