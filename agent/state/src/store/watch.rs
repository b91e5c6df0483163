//! Publishes the store to readers, and wakes blocking queries.
//!
//! Each blocking query waits for one topic: a key, a prefix, a row or a table. A write wakes only the queries whose topic
//! it changes. This is the only file of the crate that uses an async runtime.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use arc_swap::ArcSwap;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::sync::{Notify, watch};
use uuid::Uuid;

use super::Store;
use super::kv::Row;
use super::query::Query;

/// Most topics recorded between two publications; with more, every query is woken. Only a log replay reaches this, and it
/// has no waiters.
const CHANGED_TOPICS_MAX: usize = 4096;

/// What a blocking query waits for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Key(Arc<str>),
    Prefix(Arc<str>),
    Nodes,
    Node(Arc<str>),
    Services,
    Service(Arc<str>),
    Mesh(Arc<str>),
    Checks,
    Sessions,
    Session(Uuid),
    ClusterId,
    Autopilot,
    Prepared,
    Coordinates,
    Entries,
    /// Wakes every [`Topic::Mesh`]. No query waits for it.
    AllMesh,
    Ca,
    Acl,
    History,
    /// Any applied command.
    Applied,
}

impl Topic {
    fn of(query: &Query) -> Self {
        let lower = |name: &str| Arc::from(name.to_lowercase());
        match query {
            // Queries on several tables are checked after every command, and return only when their own index changed.
            Query::Noop
            | Query::Txn(_)
            | Query::AddressOwners { .. }
            | Query::ChecksWithMeta { .. }
            | Query::GatewayServices { .. }
            | Query::ExportedServices
            | Query::Merged(_)
            | Query::NodeInfos { .. }
            | Query::Graph(_)
            | Query::IngressHealth { .. } => Topic::Applied,
            Query::KvGet { key } => Topic::Key(key.as_str().into()),
            Query::KvList { prefix } | Query::KvKeys { prefix, .. } => {
                Topic::Prefix(prefix.as_str().into())
            }
            Query::Nodes { .. } => Topic::Nodes,
            Query::Node { node } | Query::NodeServices { node } | Query::NodeChecks { node } => {
                Topic::Node(lower(node))
            }
            Query::Services { .. } | Query::Instances { .. } => Topic::Services,
            Query::ServiceNodes { service, .. }
            | Query::ServiceChecks { service }
            | Query::ServiceHealth { service, .. } => Topic::Service(lower(service)),
            Query::MeshHealth { service, .. } => Topic::Mesh(lower(service)),
            Query::StateChecks { .. } => Topic::Checks,
            Query::Session { id } => Topic::Session(*id),
            Query::Sessions | Query::NodeSessions { .. } => Topic::Sessions,
            Query::ClusterId => Topic::ClusterId,
            Query::Autopilot => Topic::Autopilot,
            Query::PreparedQueries | Query::PreparedQuery { .. } => Topic::Prepared,
            Query::Coordinates | Query::NodeCoordinate { .. } => Topic::Coordinates,
            Query::Entries { .. }
            | Query::Entry { .. }
            | Query::Chain(_)
            | Query::VirtualIp { .. } => Topic::Entries,
            Query::CaRoots | Query::CaConfig => Topic::Ca,
            Query::Acl(_) => Topic::Acl,
            Query::History => Topic::History,
        }
    }
}

/// The topics that changed since the last publication.
#[derive(Clone, Default)]
pub(super) struct ChangedTopics {
    /// All but keys.
    topics: Vec<Topic>,
    /// Rows of written and deleted keys. They become topics only if a query waits, so that other writes allocate no name.
    keys: Vec<Row>,
    everything: bool,
}

impl ChangedTopics {
    /// Wakes every query at the next publication.
    pub(super) fn everything() -> Self {
        Self {
            everything: true,
            ..Self::default()
        }
    }

    pub(super) fn key(&mut self, row: Row) {
        if self.has_room() {
            self.keys.push(row);
        }
    }

    pub(super) fn nodes(&mut self) {
        self.push(Topic::Nodes);
    }

    pub(super) fn node(&mut self, name: Arc<str>) {
        self.push(Topic::Node(name));
    }

    pub(super) fn services(&mut self) {
        self.push(Topic::Services);
    }

    pub(super) fn service(&mut self, name: Arc<str>) {
        self.push(Topic::Service(name));
    }

    pub(super) fn mesh(&mut self, target: Arc<str>) {
        self.push(Topic::Mesh(target));
    }

    pub(super) fn checks(&mut self) {
        self.push(Topic::Checks);
    }

    pub(super) fn session(&mut self, id: Uuid) {
        self.push(Topic::Session(id));
        self.push(Topic::Sessions);
    }

    pub(super) fn autopilot(&mut self) {
        self.push(Topic::Autopilot);
    }

    pub(super) fn prepared(&mut self) {
        self.push(Topic::Prepared);
    }

    pub(super) fn coordinates(&mut self) {
        self.push(Topic::Coordinates);
    }

    pub(super) fn entries(&mut self) {
        self.push(Topic::Entries);
    }

    /// Records a change of a terminating gateway, which may stand for any service.
    pub(super) fn all_mesh(&mut self) {
        self.push(Topic::AllMesh);
    }

    pub(super) fn ca(&mut self) {
        self.push(Topic::Ca);
    }

    pub(super) fn acl(&mut self) {
        self.push(Topic::Acl);
    }

    pub(super) fn history(&mut self) {
        self.push(Topic::History);
    }

    pub(super) fn cluster_id(&mut self) {
        self.push(Topic::ClusterId);
    }

    fn push(&mut self, topic: Topic) {
        if self.has_room() {
            self.topics.push(topic);
        }
    }

    /// Whether another topic is to be recorded.
    fn has_room(&mut self) -> bool {
        if self.topics.len() + self.keys.len() >= CHANGED_TOPICS_MAX {
            *self = Self::everything();
        }
        !self.everything
    }
}

/// The published version of the store, with the queries that wait for a change.
pub struct SharedStore {
    store: ArcSwap<Store>,
    /// The version right after the last `Noop`, until it is released. Servers compare their state by it.
    checkpoint: watch::Sender<Option<Arc<Store>>>,
    wait_lists: Mutex<WaitLists>,
    /// Channel to the task that wakes waiters. Started by the first waiter.
    woken: OnceLock<UnboundedSender<Vec<Arc<Notify>>>>,
}

impl SharedStore {
    /// Publishes the initial version.
    pub fn new(mut store: Store) -> Self {
        store.changed_topics = ChangedTopics::default();
        Self {
            store: ArcSwap::from_pointee(store),
            checkpoint: watch::Sender::new(None),
            wait_lists: Mutex::default(),
            woken: OnceLock::new(),
        }
    }

    /// The current version. It does not change while it is held.
    pub fn load(&self) -> Arc<Store> {
        self.store.load_full()
    }

    /// The version at exactly this log index, if it is the current one or the checkpoint.
    pub fn at(&self, index: u64) -> Option<Arc<Store>> {
        let versions = [Some(self.load()), self.checkpoint.borrow().clone()];
        let mut versions = versions.into_iter().flatten();
        versions.find(|store| store.last_index() == index)
    }

    /// Log index of the checkpoint: of the last `Noop`, unless that is released.
    pub fn checkpoint_index(&self) -> Option<u64> {
        let checkpoint = self.checkpoint.borrow();
        checkpoint.as_ref().map(|store| store.last_index())
    }

    /// Waits until there is a checkpoint, and returns its log index.
    pub async fn wait_for_checkpoint(&self) -> u64 {
        let mut changes = self.checkpoint.subscribe();
        loop {
            if let Some(index) = self.checkpoint_index() {
                return index;
            }
            // The sender is part of `self`, so this cannot fail.
            let _ = changes.changed().await;
        }
    }

    /// Takes the checkpoint out, if it is the one at this log index.
    pub fn release_checkpoint(&self, index: u64) -> Option<Arc<Store>> {
        let mut released = None;
        self.checkpoint.send_if_modified(|checkpoint| {
            released = checkpoint.take_if(|store| store.last_index() == index);
            false
        });
        released
    }

    /// Publishes the writer's store and wakes the queries whose topics changed.
    ///
    /// Call it once per batch of applied commands, before the proposers are answered, so that clients can read their own
    /// writes.
    pub fn publish(&self, store: &mut Store) {
        let changed_topics = std::mem::take(&mut store.changed_topics);
        if let Some(checkpoint) = store.checkpoint.take() {
            self.checkpoint.send_replace(Some(checkpoint));
        }
        // Store first: whoever joins a wait list after the lock below then sees the new version.
        self.store.store(Arc::new(store.clone()));
        let woken = self.wait_lists().affected(&changed_topics);
        if woken.is_empty() {
            return;
        }
        match self.woken.get() {
            Some(waker) => {
                if let Err(unsent) = waker.send(woken) {
                    notify(unsent.0);
                }
            }
            None => notify(woken),
        }
    }

    /// Publishes a store from a snapshot, whose indexes may be lower. Every [`SharedStore::changed`] returns.
    pub fn replace(&self, store: &mut Store) {
        store.changed_topics = ChangedTopics::everything();
        self.wait_lists().replaced += 1;
        self.publish(store);
    }

    /// Waits until the query's answer may have changed at an index above `beyond`.
    ///
    /// Returns at once if it has, so that a publication between the caller's read and this call is not missed. Cancel safe.
    /// Has no timeout of its own.
    pub fn changed(&self, query: &Query, beyond: u64) -> impl Future<Output = ()> + Send {
        self.wait(query, beyond, true)
    }

    /// As [`SharedStore::changed`], but not one of [`SharedStore::waiting`]: for tasks of this program, and for a query that
    /// waits for something else, too, and counts there.
    pub fn changed_uncounted(&self, query: &Query, beyond: u64) -> impl Future<Output = ()> + Send {
        self.wait(query, beyond, false)
    }

    async fn wait(&self, query: &Query, beyond: u64, counts: bool) {
        // Waking ten thousand waiters from another thread takes as many messages to their runtime. So the writer sends one
        // message, and a task on the runtime wakes them.
        if self.woken.get().is_none()
            && let Ok(runtime) = Handle::try_current()
        {
            self.woken.get_or_init(|| {
                let (waker, mut woken) = mpsc::unbounded_channel();
                runtime.spawn(async move {
                    while let Some(wait_lists) = woken.recv().await {
                        notify(wait_lists);
                    }
                });
                waker
            });
        }
        let waiter = self.join(Topic::of(query), counts);
        loop {
            // Registers before it checks the index, or a publication in between would be lost.
            let notified = waiter.wait_list.notified();
            if self.store.load().changed_index(query) > beyond {
                return;
            }
            notified.await;
            if self.wait_lists().replaced != waiter.replaced {
                return;
            }
        }
    }

    /// Number of waiting queries, for metrics.
    pub fn waiting(&self) -> usize {
        self.wait_lists().waiting
    }

    fn join(&self, topic: Topic, counts: bool) -> Waiter<'_> {
        let mut wait_lists = self.wait_lists();
        wait_lists.waiting += usize::from(counts);
        Waiter {
            shared: self,
            counts,
            wait_list: wait_lists.join(&topic),
            replaced: wait_lists.replaced,
            topic,
        }
    }

    fn wait_lists(&self) -> MutexGuard<'_, WaitLists> {
        // No code under the lock panics halfway through a change.
        self.wait_lists
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

fn notify(wait_lists: Vec<Arc<Notify>>) {
    for wait_list in wait_lists {
        wait_list.notify_waiters();
    }
}

/// A registered waiter. Dropping it leaves the wait list.
struct Waiter<'a> {
    shared: &'a SharedStore,
    topic: Topic,
    wait_list: Arc<Notify>,
    /// [`WaitLists::replaced`] when it joined.
    replaced: u64,
    /// Whether it is one of [`WaitLists::waiting`].
    counts: bool,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut wait_lists = self.shared.wait_lists();
        wait_lists.waiting -= usize::from(self.counts);
        wait_lists.leave(&self.topic);
    }
}

/// The wait lists of all topics that have waiters.
#[derive(Default)]
struct WaitLists {
    by_topic: BTreeMap<Topic, WaitList>,
    /// Number of watched prefixes by length. A written key is looked up once per length.
    prefix_lengths: BTreeMap<usize, usize>,
    /// Number of waiting queries.
    waiting: usize,
    /// Number of times the whole store was replaced.
    replaced: u64,
}

struct WaitList {
    notify: Arc<Notify>,
    waiting: usize,
}

impl WaitLists {
    fn join(&mut self, topic: &Topic) -> Arc<Notify> {
        if let Some(wait_list) = self.by_topic.get_mut(topic) {
            wait_list.waiting += 1;
            return wait_list.notify.clone();
        }
        if let Topic::Prefix(prefix) = topic {
            *self.prefix_lengths.entry(prefix.len()).or_default() += 1;
        }
        let notify = Arc::new(Notify::new());
        let wait_list = WaitList {
            notify: notify.clone(),
            waiting: 1,
        };
        self.by_topic.insert(topic.clone(), wait_list);
        notify
    }

    fn leave(&mut self, topic: &Topic) {
        let Some(wait_list) = self.by_topic.get_mut(topic) else {
            return;
        };
        wait_list.waiting -= 1;
        if wait_list.waiting > 0 {
            return;
        }
        self.by_topic.remove(topic);
        if let Topic::Prefix(prefix) = topic
            && let Entry::Occupied(mut count) = self.prefix_lengths.entry(prefix.len())
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// The wait lists of the changed topics. May contain duplicates.
    fn affected(&self, changed_topics: &ChangedTopics) -> Vec<Arc<Notify>> {
        if self.by_topic.is_empty() {
            return Vec::new();
        }
        if changed_topics.everything {
            let all = self.by_topic.values();
            return all.map(|wait_list| wait_list.notify.clone()).collect();
        }
        let mut found = Vec::new();
        let applied = self.by_topic.get(&Topic::Applied);
        found.extend(applied.map(|wait_list| wait_list.notify.clone()));
        if changed_topics.topics.contains(&Topic::AllMesh) {
            let first = Topic::Mesh(Arc::from(""));
            let mesh = self.by_topic.range(first..);
            let mesh = mesh.take_while(|(topic, _)| matches!(topic, Topic::Mesh(_)));
            found.extend(mesh.map(|(_, wait_list)| wait_list.notify.clone()));
        }
        let mut look = |topic: &Topic| {
            let wait_list = self.by_topic.get(topic);
            found.extend(wait_list.map(|wait_list| wait_list.notify.clone()));
        };
        for topic in &changed_topics.topics {
            look(topic);
            if let Topic::Service(service) = topic {
                // A wildcard gateway may stand for the service because it exists.
                look(&Topic::Mesh(service.clone()));
            }
        }
        for row in &changed_topics.keys {
            let key = row.key();
            look(&Topic::Key(key.into()));
            for len in self
                .prefix_lengths
                .keys()
                .take_while(|len| **len <= key.len())
            {
                if let Some(prefix) = key.get(..*len) {
                    look(&Topic::Prefix(prefix.into()));
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests;
