//! The change history of keys and config entries.
//!
//! `table` selects keys or config entries. The caller chooses the types of the responses, because they contain stored objects.

use super::{Request, escape_path};

/// Lists the latest changes of an object.
pub fn changes<T>(table: &str, name: &str) -> Request<T> {
    Request::get(path("history", table, name))
}

/// Deletes the history of an object.
pub fn purge(table: &str, name: &str) -> Request<bool> {
    Request::delete(path("history", table, name))
}

/// Reads the writes that would restore an earlier version of an object.
pub fn undo_plan<T>(table: &str, name: &str) -> Request<T> {
    Request::get(path("undo", table, name))
}

/// Restores an earlier version of an object.
pub fn undo(table: &str, name: &str) -> Request<bool> {
    Request::put(path("undo", table, name))
}

fn path(endpoint: &str, table: &str, name: &str) -> String {
    format!("/v1/{endpoint}/{table}/{}", escape_path(name))
}
