//! Runs the reconciles of one kind of resource.
//!
//! kube-runtime's `Controller` is not used, because it pauses all of its watches when one fails, and
//! misses the objects that were deleted while a watch was broken.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use kube::api::{ApiResource, DynamicObject, PartialObjectMeta};
use kube::runtime::controller::{self, Action, Config, applier};
use kube::runtime::reflector::{ObjectRef, store::Writer};
use kube::runtime::utils::CancelableJoinHandle;
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt as _};
use tokio::runtime::Handle;
use tracing::Instrument as _;

use super::{Key, Metrics, watch};
use operator_api::watch::Change;
use operator_kube::Shared;

/// Watches only fetch and store metadata; the rest is read when needed. Not typed, so that one
/// invalid resource does not affect the others.
pub type ObjectMetadata = PartialObjectMeta<DynamicObject>;

/// The events of one watch.
pub type Events = BoxStream<'static, watcher::Result<watcher::Event<ObjectMetadata>>>;
type Prune = dyn Fn(&BTreeSet<Key>) + Send;

/// The client and namespace that watches use, and the metrics that count their failures.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    client: &'a Client,
    /// None for all namespaces.
    namespace: Option<&'a str>,
    metrics: &'a Metrics,
}

/// The settings of one controller.
pub struct Runner<'a> {
    scope: Scope<'a>,
    resource: ApiResource,
    concurrency: u16,
    triggers: Vec<BoxStream<'static, Key>>,
    prune: Option<Box<Prune>>,
}

impl<'a> Scope<'a> {
    /// A scope for one namespace, or for all namespaces if `namespace` is `None`.
    pub fn new(shared: &'a Shared, namespace: Option<&'a str>, metrics: &'a Metrics) -> Self {
        Scope {
            client: &shared.client,
            namespace,
            metrics,
        }
    }

    /// Watches the objects of a kind that have these labels.
    pub fn watch(self, kind: &ApiResource, labels: &str) -> Events {
        let api = match self.namespace {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, kind),
            None => Api::all_with(self.client.clone(), kind),
        };
        watch::events(api, &kind.kind, labels, self.metrics)
    }
}

impl<'a> Runner<'a> {
    /// A controller for this resource, with at most `concurrency` reconciles at a time.
    pub fn new(scope: Scope<'a>, resource: ApiResource, concurrency: u16) -> Self {
        Runner {
            scope,
            resource,
            concurrency,
            triggers: Vec::new(),
            prune: None,
        }
    }

    /// Also reconciles the resources that this stream names.
    pub fn trigger(mut self, keys: impl Stream<Item = Key> + Send + 'static) -> Self {
        self.triggers.push(keys.boxed());
        self
    }

    /// Sets a callback that runs after the last reconcile of a deleted resource. It receives the keys of the remaining resources.
    pub fn prune(mut self, prune: impl Fn(&BTreeSet<Key>) + Send + 'static) -> Self {
        self.prune = Some(Box::new(prune));
        self
    }

    /// Runs until `shutdown` completes, and then until the current reconciles are done.
    ///
    /// `reconcile` returns the delay before its next call, or None to wait for a change.
    pub async fn run<C, F>(
        mut self,
        shutdown: impl Future<Output = ()> + Clone + Send + 'static,
        context: Arc<C>,
        reconcile: impl Fn(Arc<ObjectMetadata>, Arc<C>) -> F + Send + 'static,
    ) where
        C: Send + Sync + 'static,
        F: Future<Output = Option<Duration>> + Send + 'static,
    {
        let mut writer = Writer::new(self.resource.clone());
        let store = writer.as_reader();
        let events = self.scope.watch(&self.resource, "");
        let events = events.inspect_ok(move |event| writer.apply_watcher_event(event));
        let own = owners(events.boxed(), |object| object.metadata.name.clone());
        self.triggers.push(own);

        let requests = stream::select_all(self.triggers).map(move |(namespace, name)| {
            Ok::<_, Infallible>(
                ObjectRef::new_with(&name, self.resource.clone()).within(&namespace),
            )
        });
        let action = |delay: Option<_>| Ok(delay.map_or(Action::await_change(), Action::requeue));
        let results = applier(
            move |object, context| spawn(reconcile(object, context).in_current_span()).map(action),
            |_, never: &Infallible, _| match *never {},
            context,
            store.clone(),
            requests.take_until(shutdown.clone()),
            Config::default().concurrency(self.concurrency),
        );

        let known = store.clone();
        // Use a separate task, so that an event of one controller does not poll all the others.
        let mut work = spawn(results.for_each(move |result| {
            if let (Err(controller::Error::ObjectNotFound(_)), Some(prune)) = (result, &self.prune)
            {
                prune(&known.state().iter().map(|object| key(object)).collect());
            }
            ready(())
        }));
        tokio::select! {
            () = &mut work => return,
            () = shutdown => {}
        }

        // Wait for running reconciles only if the initial list is complete; before that, there are none. At shutdown,
        // kube-runtime stops reading an incomplete list but still waits for it, so this would hang.
        if store.wait_until_ready().now_or_never().is_some() {
            work.await;
        }
    }
}

/// Namespace and name of an object.
pub fn key(object: &ObjectMetadata) -> Key {
    (object.namespace().unwrap_or_default(), object.name_any())
}

/// Yields the owner of each object that was created, changed or deleted, including changes while the watch was broken.
pub fn owners(
    events: Events,
    owner_name: fn(&ObjectMetadata) -> Option<String>,
) -> BoxStream<'static, Key> {
    dependents(events, move |object| {
        Vec::from_iter(object.namespace().zip(owner_name(object)))
    })
}

/// Like [`owners`], for objects that relate to several resources. Also yields the resources that an object no longer relates to.
pub fn dependents(
    events: Events,
    resources: impl Fn(&ObjectMetadata) -> Vec<Key> + Send + 'static,
) -> BoxStream<'static, Key> {
    let changes = watch::changes(events, move |object| {
        let keys = resources(&object);
        (!keys.is_empty()).then_some((keys, object.metadata.resource_version))
    });

    let mut known: BTreeMap<_, (Vec<Key>, _)> = BTreeMap::new();
    let changed = changes.flat_map(move |change| {
        stream::iter(match change {
            Change::Lost => Vec::new(),
            Change::Set(key, None) => known.remove(&key).into_iter().collect(),
            Change::Set(key, Some(object)) => {
                let before = known
                    .insert(key, object.clone())
                    .filter(|before| before.0 != object.0);
                before.into_iter().chain([object]).collect()
            }
            Change::Listed(listed) => {
                let mut before = std::mem::replace(&mut known, listed);
                let mut changed = known.clone();
                changed.retain(|key, object| before.get(key) != Some(object));
                before.retain(|key, object| known.get(key).is_none_or(|now| now.0 != object.0));
                changed.into_values().chain(before.into_values()).collect()
            }
        })
    });
    changed
        .flat_map(|(keys, _version)| stream::iter(keys))
        .boxed()
}

/// Starts a task that ends when its handle is dropped.
fn spawn<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> CancelableJoinHandle<T> {
    CancelableJoinHandle::spawn(task, &Handle::current())
}
