//! Drives the sync from Kubernetes to the catalog.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::NamespaceResourceScope;
use kube::{Api, Resource, ResourceExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::consul::{Consul, refusal};
use super::heartbeat::Heartbeat;
use super::report::Meter;
use super::retry_delay;
use super::task::Task;
use super::watch::follow;
use operator_api::crd::{IngressAddress, ToConsul};
use operator_catalog_sync::access::{only_namespace, reads_namespace};
use operator_catalog_sync::catalog::Transaction;
use operator_catalog_sync::export::{Objects, Planner, Step};
use operator_catalog_sync::sources::{Node, Routes, Service, Slice};
use operator_catalog_sync::{Blocker, Change};

/// Interval for checking whether another client has changed the node, for example by a restore. A blocking query is not used,
/// because it would return all instances after each of the sync's own writes.
const VERIFY_INTERVAL: Duration = Duration::from_secs(30);
/// Pause after a rate limit has refused a request. It also bounds the delay of failed health checks.
const RATE_LIMIT_PAUSE: Duration = Duration::from_millis(500);

struct Export<'a> {
    task: &'a Task,
    settings: &'a ToConsul,
    meter: &'a Arc<Meter>,
    planner: Arc<Mutex<Planner>>,
    changed: Notify,
}

/// Runs the export until the task is aborted.
pub(super) async fn run(task: &Task, settings: &ToConsul, owner: &str, meter: &Arc<Meter>) {
    let planner = Planner::new(settings.clone(), owner.to_owned(), task.spec.adopt_existing);
    let export = Export {
        task,
        settings,
        meter,
        planner: Arc::new(Mutex::new(planner)),
        changed: Notify::new(),
    };
    let writes = async {
        let mut failures = 0;
        loop {
            let Err(blocker) = export.write(owner, &mut failures).await;
            export.planner.lock().forget_catalog();
            meter.set_blocker("Consul", Some(blocker));
            tokio::time::sleep(retry_delay(failures)).await;
            failures += 1;
        }
    };
    tokio::join!(export.watch(), writes);
}

impl Export<'_> {
    async fn watch(&self) {
        let settings = self.settings;
        let meter = self.meter;
        let read = |object| Service::read(settings, self.selected(object)?);
        let services = follow(self.api(), "", meter, read, self.sink(Objects::services));
        let read = |object| Slice::read(self.selected(object)?);
        let slices = follow(self.api(), "", meter, read, self.sink(Objects::slices));
        let nodes = Api::all(self.task.client());
        let nodes = follow(nodes, "", meter, Node::read, self.sink(Objects::nodes));
        let ingresses = async {
            if settings.ingress != IngressAddress::Disabled {
                let read = |object| Routes::read(self.selected(object)?);
                follow(self.api(), "", meter, read, self.sink(Objects::ingresses)).await;
            }
        };
        tokio::join!(services, slices, nodes, ingresses);
    }

    fn api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(&self) -> Api<K> {
        match only_namespace(self.settings, &self.task.key.namespace) {
            Some(namespace) => Api::namespaced(self.task.client(), namespace),
            None => Api::all(self.task.client()),
        }
    }

    /// The object, if the sync reads its namespace.
    fn selected<K: Resource>(&self, object: K) -> Option<K> {
        reads_namespace(
            self.settings,
            &self.task.key.namespace,
            &object.namespace()?,
        )
        .then_some(object)
    }

    /// Passes the changes of one kind of object to the planner.
    fn sink<T>(&self, apply: fn(&mut Objects, Change<T>)) -> impl Fn(Change<T>) {
        move |change| {
            apply(&mut self.planner.lock().objects, change);
            self.changed.notify_one();
        }
    }

    /// Carries out the planner's steps until one is blocked. Changes that arrive during a transaction are batched into the next.
    async fn write(&self, owner: &str, failures: &mut u32) -> Result<Infallible, Blocker> {
        let consul = &self.task.connect(owner, self.meter).await?;
        let node = &self.settings.node_name;
        let credentials = self.task.credentials.lock().clone();
        let mut heartbeat = self
            .settings
            .fail_after_seconds
            .map(|seconds| Heartbeat::new(node, seconds));
        let mut indexes = [0; 2];
        let mut verify_at = Instant::now() + VERIFY_INTERVAL;

        loop {
            if Instant::now() >= verify_at {
                self.task.check_cluster(credentials.as_ref()).await?;
                let consul = self.retrying_while_idle(consul, heartbeat.as_ref().map(|it| it.due));
                self.unless_limited(self.verify(&consul, &mut indexes).await)?;
                verify_at = Instant::now() + VERIFY_INTERVAL;
            }

            let step = self.planner.lock().step();
            if step != Step::Done {
                self.meter.fall_behind();
            }
            let mut wake_at = verify_at;
            match step {
                Step::AwaitLists => {}
                Step::Blocked(blocker) => return Err(blocker),
                Step::ReadCatalog => {
                    let consul = self.meter.retrying(consul);
                    indexes = consul.node_indexes(node).await?;
                    let registered = consul.read_node(node).await?;
                    self.planner.lock().observe(registered);
                    continue;
                }
                Step::Write(transaction) => {
                    if self
                        .unless_limited(self.transact(consul, transaction).await)?
                        .is_some()
                    {
                        self.meter.set_blocker("Consul", None);
                    } else {
                        let sent = self.unless_limited(self.write_health(consul).await)?;
                        if sent.is_none_or(|count| count == 0) {
                            tokio::time::sleep(RATE_LIMIT_PAUSE).await;
                        }
                    }
                    if let Some(heartbeat) = &mut heartbeat {
                        self.unless_limited(heartbeat.renew(consul).await)?;
                    }
                    continue;
                }
                Step::Done => {
                    if let Some(heartbeat) = &mut heartbeat {
                        if self
                            .unless_limited(self.beat(consul, heartbeat).await)?
                            .is_none()
                        {
                            tokio::time::sleep(RATE_LIMIT_PAUSE).await;
                            continue;
                        }
                        wake_at = wake_at.min(heartbeat.due);
                    }
                    *failures = 0;
                    let planner = self.planner.lock();
                    self.meter.set_blocker("Consul", None);
                    self.meter
                        .catch_up(planner.instance_count(), planner.failures());
                }
            }
            let _ = timeout_at(wake_at, self.changed.notified()).await;
        }
    }

    /// A client that retries rate-limited requests, until there is something to write or the session is due for renewal.
    fn retrying_while_idle(&self, consul: &Consul, renewal: Option<Instant>) -> Consul {
        let meter = Arc::clone(self.meter);
        let planner = Arc::clone(&self.planner);
        consul.retrying(move |blocker| {
            meter.set_blocker("Consul", Some(blocker.clone()));
            renewal.is_none_or(|due| Instant::now() < due) && planner.lock().step() == Step::Done
        })
    }

    /// Reports a refusal by a rate limit and turns it into `None`. The connection, the session and the known catalog state stay
    /// valid.
    fn unless_limited<T>(&self, result: Result<T, Blocker>) -> Result<Option<T>, Blocker> {
        match result {
            Err(blocker) if blocker.is_rate_limited => {
                self.meter.set_blocker("Consul", Some(blocker));
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    /// Reads the node again if its indexes have changed, and lets refused changes be retried.
    async fn verify(&self, consul: &Consul, indexes: &mut [u64; 2]) -> Result<(), Blocker> {
        let node = &self.settings.node_name;
        let current = consul.node_indexes(node).await?;
        if current != *indexes {
            let registered = consul.read_node(node).await?;
            self.planner.lock().observe(registered);
            *indexes = current;
        }
        self.planner.lock().retry_refused();
        Ok(())
    }

    /// Sends health updates one by one. Returns their number.
    async fn write_health(&self, consul: &Consul) -> Result<usize, Blocker> {
        let updates = self.planner.lock().health_updates();
        for update in &updates {
            self.task.check_leadership()?;
            self.meter.writes.inc();
            consul.execute(update.request.clone()).await?;
            self.planner.lock().record_health(update);
        }
        Ok(updates.len())
    }

    /// Renews or starts the heartbeat session, and ties the node's check to it. Only a sync that is up to date may start a
    /// session.
    async fn beat(&self, consul: &Consul, heartbeat: &mut Heartbeat) -> Result<(), Blocker> {
        self.task.check_leadership()?;
        if !heartbeat.renew(consul).await? {
            heartbeat
                .begin(&self.retrying_while_idle(consul, None))
                .await?;
        }
        let transaction = self.planner.lock().heartbeat(&heartbeat.name);
        match transaction {
            Some(transaction) => self.transact(consul, transaction).await,
            None => Ok(()),
        }
    }

    async fn transact(&self, consul: &Consul, transaction: Transaction) -> Result<(), Blocker> {
        self.task.check_leadership()?;
        self.meter.writes.inc();
        let outcome = consul.transact(&transaction).await?;
        if outcome.first_error().is_some() {
            self.meter.errors.inc();
        }
        let recorded = self.planner.lock().record(transaction, outcome);
        recorded.map_err(|error| refusal(&error.to_string()))
    }
}
