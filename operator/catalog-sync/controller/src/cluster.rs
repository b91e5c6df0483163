//! Handles `spec.catalogSync` of a `ConsulCluster`: keeps a `ConsulCatalogSync` of the same name in line with it, and shows the
//! sync's state in the cluster's status.
//!
//! The sync is a separate resource so that the cluster needs no finalizer, and so that a disabled sync can exist until it has
//! finished its cleanup.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ApiResource;
use kube::{Api, Resource as _, ResourceExt as _};
use parking_lot::Mutex;

use super::Worker;
use operator_api::crd::{
    CatalogSyncSummary, ConsulCatalogSync, ConsulCluster, PodMetadata, UNOBSERVED,
};
use operator_api::names;
use operator_catalog_sync::status::summary;
use operator_catalog_sync::{Key, excerpt};
use operator_kube::events::ClusterEvent;
use operator_kube::{Error, delete_params, post_params};
use operator_plan::common_metadata;
use operator_runtime::publish;
use operator_runtime::runner::{ObjectMetadata, Runner, Scope};

/// Reconcile interval of a cluster that has a sync. The sync's task reports its own changes in between.
const INTERVAL: Duration = Duration::from_secs(60);
/// Delay after an error.
const RETRY: Duration = Duration::from_secs(2);
/// Maximum number of clusters that are cached as having no sync. At the limit, the cache is cleared, which also drops deleted
/// clusters.
const WITHOUT_SYNC_MAX: usize = 10_000;

struct Context {
    worker: Arc<Worker>,
    /// UID and generation of the clusters without a sync, so that their status changes cause no API request.
    without_sync: Mutex<BTreeMap<Option<String>, Option<i64>>>,
}

/// Runs until `shutdown` completes.
pub(super) async fn run(
    worker: Arc<Worker>,
    shutdown: impl Future<Output = ()> + Clone + Send + Sync + 'static,
) {
    let resource = ApiResource::erase::<ConsulCluster>(&());
    let namespace = worker.policy.watched_namespace.as_deref();
    let scope = Scope::new(&worker.shared, namespace, &worker.metrics);
    let context = Arc::new(Context {
        worker: Arc::clone(&worker),
        without_sync: Mutex::default(),
    });
    let runner = Runner::new(scope, resource, 4);
    runner.run(shutdown, context, on_change).await;
}

async fn on_change(object: Arc<ObjectMetadata>, context: Arc<Context>) -> Option<Duration> {
    let uid = object.uid();
    let generation = object.metadata.generation;
    if context.without_sync.lock().get(&uid) == Some(&generation) {
        return None;
    }
    match reconcile(&context.worker, &Key::of(&*object)).await {
        Ok(false) => {}
        Ok(true) => return Some(INTERVAL),
        Err(error) if error.is_passing() => return Some(RETRY),
        Err(error) => {
            tracing::debug!(%error, "cannot reconcile spec.catalogSync");
            return Some(INTERVAL / 4);
        }
    }
    let mut without_sync = context.without_sync.lock();
    if without_sync.len() >= WITHOUT_SYNC_MAX {
        without_sync.clear();
    }
    without_sync.insert(uid, generation);
    None
}

/// Reconciles the sync of the cluster with that name. Returns whether it has or wants one.
pub(super) async fn reconcile(worker: &Worker, key: &Key) -> Result<bool, Error> {
    let api: Api<ConsulCluster> = Api::namespaced(worker.shared.client.clone(), &key.namespace);
    let cluster = api.get_opt(&key.name).await?;
    // Kubernetes deletes the sync with its cluster.
    let Some(mut cluster) = cluster.filter(|it| it.metadata.deletion_timestamp.is_none()) else {
        return Ok(false);
    };

    let is_wanted = cluster.spec.catalog_sync.is_some();
    // Wait until the cluster's own controller has written the first status.
    let status = cluster.status.as_ref();
    let Some(status) = status.filter(|status| status.observed_generation != Some(UNOBSERVED))
    else {
        return Ok(is_wanted);
    };
    let shown = status.catalog_sync.clone();
    if !is_wanted && shown.is_none() {
        return Ok(false);
    }

    // Record the sync in the status before creating it, so that it is never left untracked.
    let state = match shown {
        None => Some(starting()),
        Some(_) => match converge(worker, &cluster).await {
            Err(Error::Api(error)) if matches!(&*error, kube::Error::Api(it) if matches!(it.code, 403 | 404 | 422)) =>
            {
                let message = format!(
                    "cannot reconcile the ConsulCatalogSync {}: {}. Install the CRDs and the roles of this version of the operator",
                    key.name,
                    excerpt(&error.to_string())
                );
                is_wanted.then(|| state("Refused", message))
            }
            other => other?,
        },
    };

    if state != shown {
        cluster.status.get_or_insert_default().catalog_sync = state.clone();
        worker.shared.check_leadership()?;
        api.replace_status(&key.name, &post_params(), &cluster)
            .await?;
        if let (Some(shown), Some(state)) = (shown, &state)
            && shown.reason != state.reason
        {
            let event = ClusterEvent {
                reason: "CatalogSync",
                note: format!("{}: {}", state.reason, state.message),
                warning: !matches!(
                    state.reason.as_str(),
                    "Synced" | "Syncing" | "ClusterNotFormed" | "Removing"
                ),
            };
            publish(&worker.recorder, &cluster.object_ref(&()), &event).await;
        }
    }
    Ok(state.is_some())
}

/// Creates, changes or deletes the sync. Returns its state, or None if there is none.
async fn converge(
    worker: &Worker,
    cluster: &ConsulCluster,
) -> Result<Option<CatalogSyncSummary>, Error> {
    let namespace = cluster.namespace().unwrap_or_default();
    let name = cluster.name_any();
    let api: Api<ConsulCatalogSync> = Api::namespaced(worker.shared.client.clone(), &namespace);
    let wanted = cluster
        .spec
        .catalog_sync
        .as_ref()
        .map(|it| it.for_cluster(&name));
    let owners: Vec<OwnerReference> = cluster.controller_owner_ref(&()).into_iter().collect();
    let found = api.get_opt(&name).await?;
    worker.shared.check_leadership()?;
    let Some(mut sync) = found else {
        let Some(spec) = wanted else { return Ok(None) };
        let mut sync = ConsulCatalogSync::new(&name, spec);
        sync.metadata.labels = Some(names::labels(&name));
        sync.metadata.owner_references = Some(owners);
        common_metadata::add(&mut sync.metadata, &cluster.spec.common_metadata);
        api.create(&post_params(), &sync).await?;
        return Ok(Some(starting()));
    };

    if !names::marks(sync.labels(), &name) {
        let message = format!(
            "the ConsulCatalogSync {name} exists and does not belong to this cluster: delete it, or remove spec.catalogSync"
        );
        return Ok(wanted.map(|_| state("NameInUse", message)));
    }

    let status = sync.status.as_ref();
    let current = status.filter(|status| status.observed_generation == sync.metadata.generation);
    let current = current.and_then(summary);
    let before = sync.metadata.clone();
    common_metadata::update(
        &mut sync.metadata,
        &cluster.spec.common_metadata,
        &PodMetadata::default(),
    );

    let removing = || {
        state(
            "Removing",
            "the sync is removing the objects that it created",
        )
    };
    match wanted {
        _ if sync.metadata.deletion_timestamp.is_some() => Ok(current.or_else(|| Some(removing()))),
        None => {
            let params = delete_params(sync.uid(), None);
            api.delete(&name, &params).await?;
            Ok(Some(removing()))
        }
        // Also update a sync that was restored from a backup and has no owner reference.
        Some(spec)
            if spec != sync.spec
                || before != sync.metadata
                || sync.owner_references().is_empty() =>
        {
            sync.spec = spec;
            sync.metadata.owner_references = Some(owners);
            api.replace(&name, &post_params(), &sync).await?;
            Ok(Some(starting()))
        }
        Some(_) => Ok(current.or_else(|| Some(starting()))),
    }
}

fn state(reason: &str, message: impl Into<String>) -> CatalogSyncSummary {
    CatalogSyncSummary {
        reason: reason.to_owned(),
        message: message.into(),
    }
}

fn starting() -> CatalogSyncSummary {
    state("Syncing", "the sync is starting")
}
