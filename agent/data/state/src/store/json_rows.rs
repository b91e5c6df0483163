//! The rows of the state as JSON, with the names that Consul has for their types.

use serde::Serialize;
use serde_json::{Value, json};

use super::Store;
use super::snapshot::{self, RowSink};

impl Store {
    /// Passes each row to `emit` with the name of its type, and stops at its first error. Indexes and counters are left out.
    ///
    /// # Errors
    /// The error of `emit`.
    pub fn rows_as_json<E>(
        &self,
        mut emit: impl FnMut(&str, Value) -> Result<(), E>,
    ) -> Result<(), E> {
        for row in self.tables.catalog.dump() {
            let with = |name: &str, part: Value| {
                let mut registration = json!(row.node);
                registration[name] = part;
                registration
            };
            emit("Register", json!(row.node))?;
            for service in &row.services {
                emit("Register", with("Service", json!(service)))?;
            }
            for check in &row.checks {
                emit("Register", with("Check", json!(check)))?;
            }
        }
        for entry in self.tables.entries.rows.iter() {
            emit("ConfigEntry", entry.show())?;
        }
        snapshot::write_rows(&self.tables, &mut JsonRows(emit))
    }
}

struct JsonRows<F>(F);

impl<E, F: FnMut(&str, Value) -> Result<(), E>> RowSink for JsonRows<F> {
    type Error = E;

    fn rows<T: Serialize>(&mut self, tag: u8, rows: impl IntoIterator<Item = T>) -> Result<(), E> {
        let Some(name) = snapshot::type_name(tag) else {
            return Ok(());
        };
        rows.into_iter()
            .try_for_each(|row| (self.0)(name, json!(row)))
    }
}
