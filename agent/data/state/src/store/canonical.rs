//! The canonical form of the state: an encoding that is identical on all servers at the same index, so that its hashes can be
//! compared.
//!
//! The canonical form consists of the rows of a snapshot. They are ordered, and omit derived and memory-only data. So it does not
//! depend on whether or when a server loaded a snapshot instead of applying the log.

use std::convert::Infallible;

use serde::Serialize;

use super::Store;
use super::snapshot::{self, RowSink};
use crate::encoding;

/// Version of the canonical form. Hashes of different versions or releases are not compared.
/// Raise the version if the rows change within a release.
pub const CANONICAL_VERSION: u8 = 1;

/// Name of the table of ACLs, which has the secrets of the tokens.
pub const ACL_TABLE: &str = "acl";

impl Store {
    /// Passes every row in its canonical form to `emit`, with the name of its table. Slow for large states.
    pub fn canonical_rows(&self, emit: impl FnMut(&'static str, &[u8])) {
        let mut tables = self.tables.clone();
        // Ignore the index that set the cluster ID, because no query shows it.
        tables.cluster_id = tables.cluster_id.map(|(id, _)| (id, 0));
        let row = Vec::new();
        let Ok(()) = snapshot::write_rows(&tables, &mut CanonicalRows { row, emit });
    }
}

struct CanonicalRows<F> {
    row: Vec<u8>,
    emit: F,
}

impl<F: FnMut(&'static str, &[u8])> RowSink for CanonicalRows<F> {
    type Error = Infallible;

    fn rows<T: Serialize>(
        &mut self,
        tag: u8,
        rows: impl IntoIterator<Item = T>,
    ) -> Result<(), Infallible> {
        let table = snapshot::table_name(tag);
        for row in rows {
            self.row.clear();
            self.row.push(tag);
            encoding::append(&row, &mut self.row);
            (self.emit)(table, &self.row);
        }
        Ok(())
    }
}
