//! Ports that the agent has assigned, on which proxies go on listening while it restarts.

use std::collections::BTreeMap;
use std::io;

use serde_json::json;

use super::directory::{Changes, Directory};
use crate::local::Error;
use crate::local::join::outer_join;

impl Directory<u16> {
    /// Reads the ports by ID.
    pub(super) fn load_ports(&mut self) -> Result<BTreeMap<String, u16>, Error> {
        self.load(Ok)?;
        let files = self.files.iter();
        Ok(files
            .filter_map(|(id, port)| Some((id.clone(), (*port)?)))
            .collect())
    }

    /// Compares the files with the ports of some rows.
    pub(super) fn unstored_ports<T>(
        &self,
        rows: &BTreeMap<String, T>,
        port: impl Fn(&T) -> Option<u16>,
    ) -> Changes<u16> {
        let mut changes = Changes::default();
        for (id, own, file) in outer_join(rows, &self.files) {
            changes.compare(id, own.and_then(&port).as_ref(), file);
        }
        changes
    }

    /// Needs no `fsync`, because a power loss also ends the proxies.
    pub(super) fn store_ports(&mut self, changes: &Changes<u16>) -> io::Result<()> {
        self.delete(changes)?;
        let mut writes = changes.writes.iter();
        writes.try_for_each(|(id, port)| self.write_unsynced(id, port, &json!([id, port])))
    }
}
