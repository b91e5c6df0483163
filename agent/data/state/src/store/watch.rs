//! Determines which blocking queries a write wakes.
//!
//! Each blocking query waits for one topic: a key, a prefix, a row or a table. A write wakes only the queries whose topic
//! it changes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use uuid::Uuid;

use super::Store;
use super::kv::Row;
use super::mesh_topology::GraphQuery;
use super::query::Query;

/// Maximum number of changed topics that are recorded between two calls of [`Store::take_changes`]. Beyond it, every query is
/// woken. Only a log replay reaches this limit, and no query waits during a replay.
const CHANGED_TOPICS_MAX: usize = 4096;

/// Identifies a waiter's wait list, for [`WaitLists::leave`].
pub struct Ticket(Topic);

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
    /// A change of this topic wakes the waiters of every [`Topic::Mesh`]. No query waits for this topic itself.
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
            Query::Graph(
                GraphQuery::Matching { .. }
                | GraphQuery::Intention { .. }
                | GraphQuery::Between { .. },
            ) => Topic::Entries,
            // Queries on several tables are checked after every command, and return only when their own index changed.
            Query::Noop
            | Query::Txn(_)
            | Query::AddressOwners { .. }
            | Query::ChecksWithMeta { .. }
            | Query::GatewayServices { .. }
            | Query::ExportedServices
            | Query::ServiceGroup(_)
            | Query::Merged(_)
            | Query::NodeInfos { node: None }
            | Query::CatalogSummary(_)
            | Query::Graph(_)
            | Query::Revisions(_)
            | Query::PreparedSearch(_)
            | Query::IngressHealth { .. } => Topic::Applied,
            Query::KvGet { key } => Topic::Key(key.as_str().into()),
            Query::KvList { prefix } | Query::KvKeys { prefix, .. } => {
                Topic::Prefix(prefix.as_str().into())
            }
            Query::KvPage(query) => Topic::Prefix(query.prefix.as_str().into()),
            Query::Nodes { .. } => Topic::Nodes,
            Query::NodeServices { node } if Uuid::try_parse(node).is_ok() => Topic::Applied,
            Query::Node { node }
            | Query::NodeServices { node }
            | Query::NodeChecks { node }
            | Query::NodeInfos { node: Some(node) }
            | Query::NodeInventory { node } => Topic::Node(lower(node)),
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
            Query::PreparedQueries
            | Query::PreparedQuery { .. }
            | Query::ListedPreparedQuery { .. } => Topic::Prepared,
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
    /// All changed topics except keys.
    topics: Vec<Topic>,
    /// The rows of written and deleted keys. They are converted to topics only if a query is waiting, so that other writes need
    /// not allocate a copy of the key.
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

    /// Records a change of a terminating gateway, which may be a mesh endpoint of any service.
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

    /// Whether another topic needs to be recorded. At the limit, switches to waking every query.
    fn has_room(&mut self) -> bool {
        if self.topics.len() + self.keys.len() >= CHANGED_TOPICS_MAX {
            *self = Self::everything();
        }
        !self.everything
    }
}

/// The changes of a store that have not been published yet.
pub struct Changes {
    topics: ChangedTopics,
    /// The version of the store right after the last `Noop`, if one was applied. Servers use it to compare their states.
    pub checkpoint: Option<Arc<Store>>,
}

impl Store {
    /// Removes and returns the changes since the last call.
    pub fn take_changes(&mut self) -> Changes {
        Changes {
            topics: std::mem::take(&mut self.changed_topics),
            checkpoint: self.checkpoint.take(),
        }
    }

    /// Makes the next [`Changes`] affect every topic.
    pub fn mark_all_changed(&mut self) {
        self.changed_topics = ChangedTopics::everything();
    }
}

/// The wait lists of all topics that have waiters. The waiters of a topic share one notifier of type `N`.
#[derive(Default)]
pub struct WaitLists<N> {
    by_topic: BTreeMap<Topic, WaitList<N>>,
    /// For each prefix length, the number of watched prefixes with that length. A written key needs one lookup for each length.
    prefix_lengths: BTreeMap<usize, usize>,
}

struct WaitList<N> {
    notify: Arc<N>,
    waiting: usize,
}

impl<N: Default> WaitLists<N> {
    /// Adds a waiter for changes of the answer to `query`.
    pub fn join(&mut self, query: &Query) -> (Ticket, Arc<N>) {
        let topic = Topic::of(query);
        if let Some(wait_list) = self.by_topic.get_mut(&topic) {
            wait_list.waiting += 1;
            return (Ticket(topic), wait_list.notify.clone());
        }
        if let Topic::Prefix(prefix) = &topic {
            *self.prefix_lengths.entry(prefix.len()).or_default() += 1;
        }
        let notify = Arc::<N>::default();
        let wait_list = WaitList {
            notify: notify.clone(),
            waiting: 1,
        };
        self.by_topic.insert(topic.clone(), wait_list);
        (Ticket(topic), notify)
    }

    /// Whether there are no waiters.
    pub fn is_empty(&self) -> bool {
        self.by_topic.is_empty() && self.prefix_lengths.is_empty()
    }

    /// Removes a waiter.
    pub fn leave(&mut self, Ticket(topic): &Ticket) {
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
    pub fn affected(&self, changes: &Changes) -> Vec<Arc<N>> {
        let changed_topics = &changes.topics;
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
                // A wildcard gateway becomes a mesh endpoint of the service as soon as the service exists.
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
mod tests {
    use super::*;

    #[test]
    fn too_many_changed_topics_wake_every_query_instead_of_being_recorded() {
        let mut store = Store::default();
        let mut wait_lists = WaitLists::<()>::default();
        wait_lists.join(&Query::Sessions);
        store.changed_topics.nodes();
        assert!(wait_lists.affected(&store.take_changes()).is_empty());
        (0..=CHANGED_TOPICS_MAX).for_each(|_| store.changed_topics.nodes());
        assert!(store.changed_topics.topics.is_empty());
        assert_eq!(wait_lists.affected(&store.take_changes()).len(), 1);
    }
}
