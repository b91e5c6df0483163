//! Invariants that span tables, asserted in debug builds after the step that could break them.
//!
//! An assertion reads only the rows that the command has touched. It never judges the content of a snapshot that is being
//! restored, because that is input.

use super::Tables;
use super::catalog::Unhealthy;

impl Tables {
    /// Asserts that no table has changed after the command with this index.
    pub(super) fn assert_table_indexes(&self, applied: u64) {
        if !cfg!(debug_assertions) {
            return;
        }
        for (table, index) in [
            ("keys", self.kv.index),
            ("tombstones", self.kv.reaped),
            ("catalog", self.catalog.index.any()),
            ("sessions", self.sessions.index),
            ("prepared queries", self.prepared.index),
            ("coordinates", self.coordinates.index),
            ("config entries", self.entries.index),
        ] {
            debug_assert!(
                index <= applied,
                "the index of the {table} is {index}, above the applied index {applied}"
            );
        }
    }

    /// Asserts that a key is unlocked, or locked by a session that exists.
    pub(super) fn assert_lock_has_session(&self, key: &str) {
        debug_assert!(
            self.kv
                .entries
                .get(key)
                .and_then(|entry| entry.meta().session)
                .is_none_or(|id| self.sessions.rows.contains_key(&id)),
            "the session that locks {key:?} does not exist"
        );
    }

    /// Asserts that no session depends on these nodes and checks any more.
    pub(super) fn assert_sessions_ended(&self, unhealthy: &Unhealthy) {
        let has_session = |node: &str| self.sessions.on_node(node).next().is_some();
        debug_assert!(
            !unhealthy.nodes.iter().any(|node| has_session(node)),
            "a session has outlived its node"
        );
        debug_assert!(
            self.dependent_sessions(&unhealthy.checks).is_empty(),
            "a session has outlived one of its checks"
        );
    }
}

/// Asserts that a row which the command with index `applied` replaces or deletes has its indexes in order.
#[track_caller]
pub(super) fn assert_row_indexes(create: u64, modify: u64, applied: u64) {
    debug_assert!(
        create <= modify && modify <= applied,
        "a row has create index {create} and modify index {modify} at the applied index {applied}"
    );
}
