//! Sessions, which hold locks and depend on the health of a node.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::invariants::assert_row_indexes;
use super::{Change, Indexes, KvEntry, Store};

/// A session, as `/v1/session` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Session {
    /// Random id, set by the proposer.
    #[serde(rename = "ID")]
    pub id: Uuid,
    /// Human-readable name.
    pub name: String,
    /// The node that it depends on.
    pub node: String,
    /// Lock delay in nanoseconds. The leader measures it.
    pub lock_delay: u64,
    /// What happens to the locked keys when the session ends.
    pub behavior: Behavior,
    /// Go duration; empty for no expiry. The leader measures it.
    #[serde(rename = "TTL")]
    pub ttl: String,
    /// Checks of the node that it depends on.
    pub node_checks: Vec<String>,
    /// Checks of services on the node that it depends on.
    pub service_checks: Option<Vec<ServiceCheck>>,
    /// The log index that created it.
    pub create_index: u64,
    /// The log index of its last change.
    pub modify_index: u64,
}

impl Session {
    /// The ids of all checks that the session depends on.
    pub fn check_ids(&self) -> impl Iterator<Item = &str> {
        let services = self.service_checks.iter().flatten().map(|c| c.id.as_str());
        self.node_checks.iter().map(String::as_str).chain(services)
    }
}

impl Session {
    /// A session without TTL, lock delay and checks.
    pub fn plain(id: Uuid, node: &str) -> Self {
        Self {
            id,
            name: String::new(),
            node: node.to_owned(),
            lock_delay: 0,
            behavior: Behavior::Release,
            ttl: String::new(),
            node_checks: Vec::new(),
            service_checks: None,
            create_index: 0,
            modify_index: 0,
        }
    }
}

/// What happens to a session's keys when it ends. Append only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Behavior {
    /// They are unlocked.
    #[default]
    Release,
    /// They are deleted.
    Delete,
}

/// A service's check that a session depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceCheck {
    /// Check id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Always empty: namespaces are a Consul Enterprise feature.
    #[serde(default)]
    pub namespace: String,
}

/// The table of sessions.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Sessions {
    pub(super) rows: OrdMap<Uuid, Arc<Session>>,
    /// Session ids by node name in lower case.
    by_node: OrdMap<Arc<str>, OrdSet<Uuid>>,
    /// The index of the last change to this table.
    pub(super) index: u64,
    /// The last index that ended a session.
    pub(super) ended: u64,
}

/// The sessions of one version of the state. Cloning is cheap.
#[derive(Clone, Default)]
pub struct SessionTable(pub(super) OrdMap<Uuid, Arc<Session>>);

impl SessionTable {
    /// The sessions that differ from an earlier version of the table; `None` for a session that has ended. Skips the structure
    /// that both versions share.
    pub fn changes_since<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = (Uuid, Option<&'a Session>)> {
        earlier.0.diff(&self.0).map(|change| match change {
            DiffItem::Add(id, new) | DiffItem::Update { new: (id, new), .. } => (*id, Some(&**new)),
            DiffItem::Remove(id, _) => (*id, None),
        })
    }
}

impl Store {
    /// Whether this version of a key may be ephemeral, meaning that it is to be deleted when its session ends. An undo must not
    /// restore such a key, because nothing would ever delete it again.
    pub fn is_ephemeral(&self, entry: &KvEntry) -> bool {
        self.tables.sessions.is_ephemeral(entry)
    }
}

impl Sessions {
    pub(super) fn is_ephemeral(&self, entry: &KvEntry) -> bool {
        // If the session has ended, its behavior is unknown, so assume `Delete`.
        let deletes = |id: Uuid| {
            self.rows
                .get(&id)
                .is_none_or(|session| session.behavior == Behavior::Delete)
        };
        entry.meta().session.is_some_and(deletes)
    }

    pub(super) fn restore(rows: Vec<Arc<Session>>, index: u64, ended: u64) -> Self {
        let mut sessions = Sessions {
            index,
            ended,
            ..Sessions::default()
        };
        for session in rows {
            sessions.link(&session);
            sessions.rows.insert(session.id, session);
        }
        sessions
    }

    /// Adds a session. The caller has checked its node and checks.
    pub(super) fn create(&mut self, change: &mut Change<'_>, session: &Session) {
        let session = Arc::new(Session {
            create_index: change.index,
            modify_index: change.index,
            ..session.clone()
        });
        self.link(&session);
        self.index = change.index;
        change.changed_topics.session(session.id);
        self.rows.insert(session.id, session);
    }

    /// Removes a session. The caller handles its keys.
    pub(super) fn remove(&mut self, change: &mut Change<'_>, id: &Uuid) -> Option<Arc<Session>> {
        let session = self.rows.remove(id)?;
        assert_row_indexes(session.create_index, session.modify_index, change.index);
        let node = session.node.to_lowercase();
        debug_assert!(
            self.by_node
                .get(node.as_str())
                .is_some_and(|ids| ids.contains(id)),
            "the index of sessions by node lacks {id}"
        );
        if let Some(ids) = self.by_node.get_mut(node.as_str()) {
            ids.remove(id);
            if ids.is_empty() {
                self.by_node.remove(node.as_str());
            }
        }
        self.index = change.index;
        self.ended = change.index;
        change.changed_topics.session(*id);
        Some(session)
    }

    /// The sessions bound to a node. `node` must be in lower case.
    pub(super) fn on_node(&self, node: &str) -> impl Iterator<Item = &Arc<Session>> {
        let ids = self.by_node.get(node).into_iter().flat_map(OrdSet::iter);
        ids.filter_map(|id| self.rows.get(id))
    }

    pub(super) fn indexes(&self, id: &Uuid) -> Indexes {
        match self.rows.get(id) {
            Some(session) => Indexes::same(session.modify_index),
            None => Indexes {
                shown: self.index,
                changed: self.ended,
            },
        }
    }

    fn link(&mut self, session: &Session) {
        self.by_node
            .entry(Arc::from(session.node.to_lowercase()))
            .or_default()
            .insert(session.id);
    }
}
