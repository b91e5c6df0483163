//! Snapshots of the servers' state.

use bytes::Bytes;

use super::Request;

const PATH: &str = "/v1/snapshot";

/// Downloads a snapshot archive.
pub fn save() -> Request {
    Request::get(PATH)
}

/// Replaces the state with an archive. For a Consul snapshot, the response is a report of the conversion.
pub fn restore(archive: impl Into<Bytes>) -> Request {
    Request::put(PATH).with_body(archive)
}
