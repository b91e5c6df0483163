//! Small values stored next to the definitions: assigned ports, the service that each check belongs to, the index of the
//! node's gossip check, and which services the catalog has accepted.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::directory::{Changes, Directory};
use crate::Error;
use crate::join::outer_join;

impl<V: Clone + Eq + Serialize + DeserializeOwned> Directory<V> {
    /// Reads the values by ID.
    pub(super) fn load_notes(&mut self) -> Result<BTreeMap<String, V>, Error> {
        self.load(Ok, |_| Ok(()))?;
        let files = self.files.iter();
        Ok(files
            .filter_map(|(id, value)| Some((id.clone(), value.clone()?)))
            .collect())
    }

    /// Returns the changes that bring the files in line with the values of `rows`.
    pub(super) fn unstored_notes<'a, T, B: Borrow<V>>(
        &'a self,
        rows: &'a BTreeMap<String, T>,
        value: impl Fn(&'a T) -> Option<B>,
    ) -> Changes<V> {
        let mut changes = Changes::default();
        for (id, own, file) in outer_join(rows, &self.files) {
            changes.compare(id, own.and_then(&value).as_ref().map(B::borrow), file);
        }
        changes
    }

    /// Applies the changes. The writes need no `fsync`: a power loss also stops the proxies that use the ports, and leaves the
    /// definitions intact.
    pub(super) fn store_notes(&mut self, changes: &Changes<V>) -> io::Result<()> {
        self.delete(changes)?;
        let mut writes = changes.writes.iter();
        writes.try_for_each(|(id, value)| self.write_unsynced(id, value, &json!([id, value])))
    }
}
