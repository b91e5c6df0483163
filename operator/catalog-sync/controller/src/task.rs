//! The task of one `ConsulCatalogSync`, for one version of its spec.

use std::sync::Arc;

use futures::future::{FutureExt as _, OptionFuture, TryFutureExt as _};
use k8s_openapi::api::core::v1::{Namespace, ObjectReference};
use k8s_openapi::jiff::Timestamp;
use kube::{Api, Client, Resource as _, ResourceExt as _};
use parking_lot::Mutex;

use super::blocker;
use super::connect::Credentials;
use super::report::Meter;
use super::{Worker, export, import, report, until_ok};
use operator_api::crd::{ConsulCatalogSync, ConsulCatalogSyncSpec, ConsulCatalogSyncStatus};
use operator_catalog_sync::access::{owner, target_namespace};
use operator_catalog_sync::export::Planner;
use operator_catalog_sync::{Blocker, Key};
use operator_kube::post_params;
use operator_runtime::metrics::catalog_sync::DIRECTIONS;
use operator_runtime::removal::{set_finalizer, time_to_settle};

const FINALIZER: &str = "consulcluster.dev/catalog-sync";

/// One sync.
pub(super) struct Task {
    pub(super) worker: Arc<Worker>,
    pub(super) key: Key,
    pub(super) spec: ConsulCatalogSyncSpec,
    pub(super) generation: Option<i64>,
    pub(super) reference: ObjectReference,
    /// The status as the API server has it.
    pub(super) stored: Mutex<ConsulCatalogSyncStatus>,
    pub(super) credentials: Arc<Mutex<Option<Credentials>>>,
    pub(super) token_lock: tokio::sync::Mutex<()>,
    /// The progress of each direction that is on.
    pub(super) to_consul: Option<Arc<Meter>>,
    pub(super) to_kubernetes: Option<Arc<Meter>>,
}

/// Runs the sync of a resource until the task is aborted.
pub(super) async fn run(
    worker: Arc<Worker>,
    key: Key,
    credentials: Arc<Mutex<Option<Credentials>>>,
) {
    let api: Api<ConsulCatalogSync> = Api::namespaced(worker.shared.client.clone(), &key.namespace);
    let show = |error: kube::Error| tracing::warn!(sync = %key, %error, "cannot read the ConsulCatalogSync");
    let Some(object) = until_ok(|| api.get_opt(&key.name).map_err(show)).await else {
        return;
    };

    let metrics = &worker.metrics.catalog_sync;
    let meter = |is_on: bool, direction: &str| {
        if !is_on {
            metrics.forget_direction(&key, direction);
        }
        is_on.then(|| Arc::new(Meter::new(&worker.metrics, &key, direction)))
    };
    let [to_consul, to_kubernetes] = DIRECTIONS;
    let task = Task {
        to_consul: meter(object.spec.to_consul.is_some(), to_consul),
        to_kubernetes: meter(object.spec.to_kubernetes.is_some(), to_kubernetes),
        generation: object.metadata.generation,
        reference: object.object_ref(&()),
        stored: Mutex::new(object.status.unwrap_or_default()),
        spec: object.spec,
        token_lock: tokio::sync::Mutex::default(),
        credentials,
        worker,
        key,
    };

    let work = async {
        if object.metadata.deletion_timestamp.is_some() {
            let left = time_to_settle(&object.metadata, Timestamp::now());
            tokio::time::sleep(left.unwrap_or_default()).await;
            return task.until_done(|| task.finalize()).await;
        }
        let owner = task.until_done(|| task.prepare()).await;
        let to_consul = task.spec.to_consul.as_ref().zip(task.to_consul.as_ref());
        let to_consul =
            to_consul.map(|(settings, meter)| export::run(&task, settings, &owner, meter));
        let to_kubernetes = task
            .to_kubernetes
            .as_ref()
            .map(|meter| import::run(&task, &owner, meter));
        tokio::join!(
            OptionFuture::from(to_consul),
            OptionFuture::from(to_kubernetes)
        );
    };
    tokio::select! { () = work => {}, () = report::run(&task) => {} }
}

impl Task {
    pub(super) fn client(&self) -> Client {
        self.worker.shared.client.clone()
    }

    pub(super) fn check_leadership(&self) -> Result<(), Blocker> {
        self.worker.shared.check_leadership().map_err(blocker)
    }

    pub(super) fn meters(&self) -> impl Iterator<Item = &Arc<Meter>> {
        self.to_consul.iter().chain(&self.to_kubernetes)
    }

    fn api(&self) -> Api<ConsulCatalogSync> {
        Api::namespaced(self.client(), &self.key.namespace)
    }

    /// Retries a step that both directions depend on until it succeeds, and reports each failure as their blocker.
    async fn until_done<T, F>(&self, attempt: impl Fn() -> F) -> T
    where
        F: Future<Output = Result<T, Blocker>>,
    {
        let show = |result: &Result<T, Blocker>| {
            self.meters()
                .for_each(|meter| meter.set_blocker("task", result.as_ref().err().cloned()));
        };
        until_ok(|| attempt().inspect(show)).await
    }

    /// Removes what an earlier spec has left behind. Then records this spec's node and namespace in the status before any write,
    /// so that they can be cleaned up later. Returns the identity of the sync.
    async fn prepare(&self) -> Result<String, Blocker> {
        self.worker.policy.permit(&self.key.namespace, &self.spec)?;
        let owner = self.owner().await?;
        let node = self.spec.to_consul.as_ref().map(|to| to.node_name.clone());
        let import = self.spec.to_kubernetes.as_ref();
        let namespace = import.map(|to| target_namespace(to, &self.key.namespace).to_owned());

        let before = self.stored.lock().clone();
        if before.node_name != node
            && let Some(former) = before.node_name
        {
            let (consul, _) = self.connect_to_clean_up().await?;
            // Keep the instances on the old node if the new node has another owner.
            if let Some(settings) = &self.spec.to_consul {
                let planner =
                    Planner::new(settings.clone(), owner.clone(), self.spec.adopt_existing);
                planner.check_node(&consul.read_node(&settings.node_name).await?)?;
            }
            self.remove_instances(&consul, &former, &owner).await?;
        }

        if before.service_namespace != namespace
            && let Some(former) = before.service_namespace
        {
            self.remove_services(&former).await?;
        }

        self.set_finalizer(true).await?;
        self.update_status(|status| ConsulCatalogSyncStatus {
            owner: Some(owner.clone()),
            node_name: node.clone(),
            service_namespace: namespace.clone(),
            ..status.clone()
        })
        .await?;
        Ok(owner)
    }

    /// The identity of the sync. Kubernetes has no cluster ID, so the UID of `kube-system` is used, as is common.
    pub(super) async fn owner(&self) -> Result<String, Blocker> {
        let system = Api::<Namespace>::all(self.client())
            .get("kube-system")
            .await
            .map_err(blocker)?;
        Ok(owner(&system.uid().unwrap_or_default(), &self.key))
    }

    /// Reads the resource. Fails if its UID or spec has changed, because this task is then about to be replaced.
    async fn current(&self) -> Result<ConsulCatalogSync, Blocker> {
        let object = self.api().get(&self.key.name).await.map_err(blocker)?;
        if (&object.metadata.uid, object.metadata.generation)
            == (&self.reference.uid, self.generation)
        {
            Ok(object)
        } else {
            Err(Blocker::waiting("Syncing", "the spec has changed"))
        }
    }

    pub(super) async fn set_finalizer(&self, is_wanted: bool) -> Result<(), Blocker> {
        let mut object = self.current().await?;
        let api = self.api();
        let written = set_finalizer(&self.worker.shared, &api, &mut object, FINALIZER, is_wanted);
        written.await.map_err(blocker)
    }

    /// Writes the status that `change` returns, if it differs from the stored one.
    pub(super) async fn update_status(
        &self,
        change: impl Fn(&ConsulCatalogSyncStatus) -> ConsulCatalogSyncStatus,
    ) -> Result<(), Blocker> {
        let mut object = self.current().await?;
        let before = object.status.take().unwrap_or_default();
        let status = change(&before);
        if status != before {
            object.status = Some(status.clone());
            self.check_leadership()?;
            self.api()
                .replace_status(&self.key.name, &post_params(), &object)
                .await
                .map_err(blocker)?;
        }
        *self.stored.lock() = status;
        Ok(())
    }
}
