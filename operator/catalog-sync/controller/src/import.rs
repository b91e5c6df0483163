//! Drives the sync from the catalog to Kubernetes.

mod catalog;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use k8s_openapi::NamespaceResourceScope;
use kube::api::Patch;
use kube::{Api, Resource};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::blocker;
use super::report::Meter;
use super::task::Task;
use super::watch::follow;
use super::{retry_delay, until_ok};
use catalog::Catalog;
use operator_api::crd::CommonMetadata;
use operator_catalog_sync::access::label_value;
use operator_catalog_sync::import::{
    CatalogService, LiveService, LiveSlice, OWNER_LABEL, ObjectKind, Plan, Planner, Verb, Write,
};
use operator_catalog_sync::{Blocker, Change, Key, excerpt};
use operator_kube::{delete_params, ignore_not_found, patch_params, post_params};
use operator_plan::common_metadata;

/// Interval for retrying writes that the API server refused, and for checking the cluster.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Time after which the sync plans again, so that its writes follow a recent state of the catalog.
const PLAN_AGE_MAX: Duration = Duration::from_millis(500);

struct Import<'a> {
    task: &'a Task,
    meter: &'a Arc<Meter>,
    planner: Planner,
    /// The catalog's services. Like `services` and `slices`, `None` while its list is incomplete.
    catalog: Mutex<Option<BTreeMap<String, CatalogService>>>,
    services: Mutex<Option<BTreeMap<Key, LiveService>>>,
    slices: Mutex<Option<BTreeMap<Key, LiveSlice>>>,
    /// `commonMetadata` of the sync's ConsulCluster, for new objects.
    common_metadata: Mutex<CommonMetadata>,
    changed: Notify,
}

/// Runs the import until the task is aborted.
pub(super) async fn run(task: &Task, owner: &str, meter: &Arc<Meter>) {
    let report = |blocker| meter.set_blocker("Consul", Some(blocker));
    let domain = until_ok(|| task.domain().map_err(report)).await;
    let Some(planner) = Planner::new(&task.key, &task.spec, &domain) else {
        return;
    };
    let import = Import {
        task,
        meter,
        planner,
        catalog: Mutex::default(),
        services: Mutex::default(),
        slices: Mutex::default(),
        common_metadata: Mutex::default(),
        changed: Notify::new(),
    };

    let own = format!("{OWNER_LABEL}={}", label_value(&task.key));
    let read = |service| Some(LiveService::read(&service));
    let sink = |change| import.update(&import.services, change);
    let services = follow(import.api(), "", meter, read, sink);
    let read = |slice| Some(LiveSlice::read(&slice));
    let sink = |change| import.update(&import.slices, change);
    let slices = follow(import.api(), &own, meter, read, sink);

    let catalog = async {
        let mut failures = 0;
        loop {
            let Err(blocker) = import.read_catalog(owner, &mut failures).await;
            *import.catalog.lock() = None;
            meter.set_blocker("Consul", Some(blocker));
            tokio::time::sleep(retry_delay(failures)).await;
            failures += 1;
        }
    };
    tokio::join!(services, slices, catalog, import.write());
}

impl Import<'_> {
    fn api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(&self) -> Api<K> {
        Api::namespaced(self.task.client(), self.planner.namespace())
    }

    fn update<T>(&self, table: &Mutex<Option<BTreeMap<Key, T>>>, change: Change<T>) {
        let mut table = table.lock();
        match (change, table.as_mut()) {
            (Change::Listed(rows), _) => *table = Some(rows),
            (Change::Lost, _) => *table = None,
            (Change::Set(key, Some(row)), Some(rows)) => drop(rows.insert(key, row)),
            (Change::Set(key, None), Some(rows)) => drop(rows.remove(&key)),
            (Change::Set(..), None) => {}
        }
        self.changed.notify_one();
    }

    async fn read_catalog(&self, owner: &str, failures: &mut u32) -> Result<Infallible, Blocker> {
        let consul = self
            .meter
            .retrying(&self.task.connect(owner, self.meter).await?);
        let credentials = self.task.credentials.lock().clone();
        let mut catalog = Catalog::default();
        let mut checked = Instant::now();
        loop {
            catalog.advance(&consul, &self.planner).await?;
            let mut services = catalog.services.clone();
            if catalog.is_filtered {
                let sources = self.sources()?;
                services.extend(catalog.find_hidden(&consul, &sources).await?);
            }
            if checked.elapsed() >= RETRY_INTERVAL {
                self.task.check_cluster(credentials.as_ref()).await?;
                checked = Instant::now();
            }
            *failures = 0;
            let was_blocked = self.meter.clear_blocker("Consul");
            let mut shared = self.catalog.lock();
            if was_blocked || shared.as_ref() != Some(&services) {
                *shared = Some(services);
                self.changed.notify_one();
            }
        }
    }

    /// The services of the catalog for which the sync has a Service.
    fn sources(&self) -> Result<BTreeSet<String>, Blocker> {
        let services = self.services.lock();
        let sources = services.as_ref().map(|all| self.planner.sources(all));
        sources.ok_or_else(|| {
            Blocker::waiting(
                "KubernetesUnavailable",
                "the operator has not finished listing the Kubernetes Services",
            )
        })
    }

    /// The current plan. `None` while a list is incomplete.
    fn plan(&self) -> Option<Plan> {
        let catalog = self.catalog.lock();
        let services = self.services.lock();
        let slices = self.slices.lock();
        Some(
            self.planner
                .plan(catalog.as_ref()?, services.as_ref()?, slices.as_ref()?),
        )
    }

    /// Carries out plans in an endless loop.
    async fn write(&self) {
        let mut refused: Vec<(Write, String)> = Vec::new();
        let mut retry_at = Instant::now();
        let mut failures = 0;
        loop {
            if Instant::now() >= retry_at {
                refused.clear();
                retry_at = Instant::now() + RETRY_INTERVAL;
            }

            let Some(mut plan) = self.plan() else {
                self.meter.fall_behind();
                self.changed.notified().await;
                continue;
            };
            plan.skip_refused(&mut refused);
            if plan.writes.is_empty() {
                self.meter.set_blocker("writes", None);
                self.meter.catch_up(plan.services, plan.failures);
                let _ = timeout_at(retry_at, self.changed.notified()).await;
                continue;
            }

            self.meter.fall_behind();
            self.read_common_metadata(&plan).await;
            let mut is_outdated = false;
            let planned = Instant::now();
            for write in &plan.writes {
                if planned.elapsed() >= PLAN_AGE_MAX {
                    break;
                }
                match self.carry_out(write).await {
                    Ok(()) => {}
                    // On a conflict, wait for the watch to deliver the newer version. If conflicts persist, the name belongs to
                    // another owner.
                    Err(kube::Error::Api(status)) if status.code == 409 && failures < 4 => {
                        is_outdated = true
                    }
                    Err(kube::Error::Api(status)) if !matches!(status.code, 401 | 429 | 502..) => {
                        self.meter.errors.inc();
                        refused.push((write.clone(), excerpt(&status.message)));
                    }
                    Err(error) => {
                        self.meter.set_blocker("writes", Some(blocker(error)));
                        is_outdated = true;
                        break;
                    }
                }
            }

            failures = if is_outdated { failures + 1 } else { 0 };
            if is_outdated {
                tokio::time::sleep(retry_delay(failures - 1)).await;
            }
        }
    }

    /// Reads the cluster's `commonMetadata` if the plan creates objects. After an error, the previous value is kept.
    async fn read_common_metadata(&self, plan: &Plan) {
        let creates = plan
            .writes
            .iter()
            .any(|write| matches!(write.verb, Verb::Create(_)));
        if creates
            && self.task.spec.cluster.is_some()
            && let Ok(Some(cluster)) = self.task.cluster().await
        {
            *self.common_metadata.lock() = cluster.spec.common_metadata;
        }
    }

    /// Sends one write and records its result immediately, so that the next plan does not repeat it.
    async fn carry_out(&self, write: &Write) -> Result<(), kube::Error> {
        let leads = self.task.worker.shared.check_leadership();
        leads.map_err(|error| kube::Error::Service(error.to_string().into()))?;
        self.meter.writes.inc();
        match write.kind {
            ObjectKind::Service => self.send(write, &self.services, LiveService::read).await,
            ObjectKind::EndpointSlice => self.send(write, &self.slices, LiveSlice::read).await,
        }
    }

    async fn send<K, T: Clone + PartialEq>(
        &self,
        write: &Write,
        table: &Mutex<Option<BTreeMap<Key, T>>>,
        read: fn(&K) -> T,
    ) -> Result<(), kube::Error>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + Serialize
            + DeserializeOwned,
    {
        let api = self.api::<K>();
        let key = Key::new(self.planner.namespace(), &write.name);
        let row = || table.lock().as_ref()?.get(&key).cloned();
        let before = row();

        let result = match &write.verb {
            Verb::Create(object) => {
                let mut object: K =
                    serde_json::from_value(object.clone()).map_err(kube::Error::SerdeError)?;
                common_metadata::add(object.meta_mut(), &self.common_metadata.lock());
                Some(api.create(&post_params(), &object).await?)
            }
            Verb::Patch(patch) => Some(
                api.patch(&write.name, &patch_params(), &Patch::Merge(patch))
                    .await?,
            ),
            Verb::Delete(identity) => {
                let params =
                    delete_params(Some(identity.uid.clone()), Some(identity.version.clone()));
                ignore_not_found(api.delete(&write.name, &params).await)?;
                None
            }
        };

        // Skip the update if the watch has changed the row in the meantime, because its data may be newer.
        if row() == before {
            self.update(table, Change::Set(key.clone(), result.as_ref().map(read)));
        }
        Ok(())
    }
}
