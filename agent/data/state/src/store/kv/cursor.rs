//! Cursors: how a server knows whether the changes since an index bring a reader's copy up to date.
//!
//! An index alone does not identify a state, because a recovery or a rollback uses indexes again. Nor does a state identify a
//! copy, which also depends on the query and the permissions. A cursor has a hash of all these, and the server keeps nothing.
//!
//! A copy that was read in several pages is newer than its cursor. If the cluster then loses the newer entries, or if the
//! permissions change and change back, the cursor still looks valid. Such a cursor is therefore *provisional*: it is valid only
//! while the leader and the token stay as they are. The next read of changes confirms it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::page::{KvPageQuery, KvReader};
use crate::Store;

/// The bits of [`KvCursor::view`] that are zero in a confirmed cursor.
const PROVISIONAL_BITS: u64 = 0xffff_ffff;

/// Identifies the copy that a reader has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvCursor {
    /// The index of the state.
    pub index: u64,
    /// The upper half is a hash of the cluster, the leadership that wrote `index`, the query and the permissions. In a provisional
    /// cursor, the lower half is a hash of the current leadership and the version of the token.
    pub view: u64,
}

/// The log entries that one process has written as the leader of one term. Two servers that have the same entry of a leadership
/// have the same history up to that entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    /// The Raft term.
    pub term: u64,
    /// Identifies the process. After a rollback, another process may lead the same term.
    pub leader: u64,
    /// The first and the last log index that are known to belong to the leadership.
    pub indexes: (u64, u64),
}

impl KvCursor {
    /// Whether the copy was read in several pages, and no read of changes has confirmed it since.
    pub fn is_provisional(self) -> bool {
        self.view & PROVISIONAL_BITS != 0
    }

    /// Leaves this cursor of a list of changes as provisional as `since`. A stale read cannot confirm a cursor, because its state
    /// may be older than the pages.
    #[must_use]
    pub fn as_provisional_as(self, since: Self) -> Self {
        let view = self.view | (since.view & PROVISIONAL_BITS);
        Self { view, ..self }
    }
}

impl Store {
    /// Sets the leaderships that wrote the log of this store, oldest first. The last one is the current one, and has no end yet.
    pub fn set_leaderships(&mut self, leaderships: Vec<Leadership>) {
        self.leaderships = Arc::from(leaderships);
    }

    /// Whether `since` was issued for this query, reader and history. It may be too old, or ahead of this server.
    pub fn recognizes(&self, since: KvCursor, query: &KvPageQuery, reader: KvReader<'_>) -> bool {
        let mut expected = self.confirmed_cursor(since.index, query, reader);
        if since.is_provisional() {
            expected = self.provisional(expected, reader);
        }
        since == expected
    }

    /// The cursor of a copy that equals the state at `index`.
    pub(super) fn confirmed_cursor(
        &self,
        index: u64,
        query: &KvPageQuery,
        reader: KvReader<'_>,
    ) -> KvCursor {
        let offset = self.tables.index_offset;
        let leadership = self.leadership_at(index.saturating_sub(offset));
        let history = (self.tables.cluster_id, offset, leadership);
        let permissions = reader.filter.map(|filter| filter.digest());
        let hash = hash(&(history, &query.prefix, &query.form, permissions));
        KvCursor {
            index,
            view: u64::from(hash) << 32,
        }
    }

    /// The provisional form of a confirmed cursor.
    pub(super) fn provisional(&self, cursor: KvCursor, reader: KvReader<'_>) -> KvCursor {
        let token = reader
            .accessor
            .map(|id| (id, self.acl().grants_index_of(&id)));
        let hash = hash(&(self.leadership_at(u64::MAX), token));
        KvCursor {
            view: cursor.view | u64::from(hash.max(1)),
            ..cursor
        }
    }

    /// The term and the leader of the entry at a log index, if they are known.
    fn leadership_at(&self, index: u64) -> Option<(u64, u64)> {
        let begun = self
            .leaderships
            .partition_point(|known| known.indexes.0 <= index);
        let found = self.leaderships[..begun].last()?;
        let is_current = begun == self.leaderships.len();
        (is_current || index <= found.indexes.1).then_some((found.term, found.leader))
    }
}

/// A hash that is the same on all servers. It need not be cryptographic: a caller that forges a cursor only gets fewer of the keys
/// that it may read.
fn hash(parts: &impl Serialize) -> u32 {
    let mut bytes = Vec::with_capacity(128);
    crate::encoding::append(parts, &mut bytes);
    crc32c::crc32c(&bytes)
}
