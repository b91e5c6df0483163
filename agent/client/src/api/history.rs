//! The change history of keys and config entries.
//!
//! The parameter `table` selects KV entries or config entries. The responses contain the stored objects, so the caller chooses
//! the response type.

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
