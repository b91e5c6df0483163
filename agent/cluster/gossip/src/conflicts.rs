//! Recently refused contacts: duplicates of members, agents of other clusters, and servers whose name is taken.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use uuid::Uuid;

use super::affiliation::Outsider;
use super::identity::Identity;
use super::{Member, Tags};
use agent_types::alarm::{Alarm, AlarmKind};

/// How long a conflict is reported after it was last seen. Slightly longer than two `retry_join` intervals.
const RETENTION: Duration = Duration::from_secs(65);

/// Maximum number of conflicts that are kept. More would add no useful information.
const CONFLICTS_MAX: usize = 32;

/// The remedy for two processes with one node id.
pub(crate) const DUPLICATE_REMEDY: &str = "One of the two processes runs on a copy of the other's data directory: stop the copy. To make a separate cluster from it, run `agent clone DATA_DIR`; to make a new node, start it with an empty data directory.";

/// A contact that was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// Description of the conflict, and its remedy.
    pub alarm: Alarm,
    /// Node id of the member that was refused.
    pub id: Uuid,
    /// Gossip address of the refused member.
    pub addr: SocketAddr,
    /// Tags of the refused member, as far as they are known.
    pub tags: Tags,
    /// In a conflict between two clusters, the one that should be discarded.
    pub outsider: Option<Outsider>,
}

impl Conflict {
    /// A second process with the node id of a living member; `reason` is from [`super::refusal::in_use`].
    pub(crate) fn duplicate(refused: &Identity, tags: Tags, reason: &str) -> Self {
        let alarm = Alarm {
            kind: AlarmKind::DuplicateIdentity,
            node: refused.name.to_string(),
            what: format!("Two processes have the same node ID: {reason}."),
            remedy: DUPLICATE_REMEDY.to_owned(),
        };
        Self {
            alarm,
            id: refused.id,
            addr: refused.addr,
            tags,
            outsider: None,
        }
    }
}

/// The recent conflicts.
#[derive(Default)]
pub(crate) struct Conflicts {
    alarms: Recent<(AlarmKind, Uuid), Conflict>,
    /// Servers that were refused because their name is in use. This raises no alarm, because it is normal: a replacement server
    /// is refused until the old one is declared failed.
    refused_servers: Recent<Uuid, Arc<Member>>,
}

/// A bounded map whose entries expire.
pub(crate) struct Recent<K, V>(Mutex<BTreeMap<K, (V, Instant)>>);

impl Conflicts {
    /// Records a conflict, replacing an earlier one with the same member.
    pub(crate) fn record(&self, conflict: Conflict) {
        self.alarms
            .insert((conflict.alarm.kind, conflict.id), conflict);
    }

    /// Clears the foreign-cluster conflict of a member that now belongs to this cluster.
    pub(crate) fn end_foreign(&self, id: Uuid) {
        self.alarms.remove(&(AlarmKind::ForeignCluster, id));
    }

    /// All recent conflicts.
    pub(crate) fn list(&self) -> Vec<Conflict> {
        self.alarms.values()
    }

    /// Records a server whose join was refused because a name is in use.
    pub(crate) fn record_refused_server(&self, server: Member) {
        self.refused_servers.insert(server.id, Arc::new(server));
    }

    pub(crate) fn refused_servers(&self) -> Vec<Arc<Member>> {
        self.refused_servers.values()
    }
}

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, V: Clone> Recent<K, V> {
    pub(crate) fn insert(&self, key: K, value: V) {
        let mut all = self.lock();
        if all.len() < CONFLICTS_MAX || all.contains_key(&key) {
            all.insert(key, (value, Instant::now()));
        }
    }

    pub(crate) fn remove(&self, key: &K) {
        self.lock().remove(key);
    }

    pub(crate) fn keys(&self) -> Vec<K>
    where
        K: Copy,
    {
        self.lock().keys().copied().collect()
    }

    fn values(&self) -> Vec<V> {
        self.lock()
            .values()
            .map(|(value, _)| value.clone())
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<K, (V, Instant)>> {
        let mut all = self.0.lock();
        all.retain(|_, (_, seen)| seen.elapsed() < RETENTION);
        all
    }
}
