//! Blocking queries on lists between agents, which transfer only the changes.
//!
//! The requesting agent keeps a copy of the list, and sends its version with the next request. The server keeps the newest
//! version and the patches that led to it, shared by all watchers with the same query and permissions. If in doubt, the server
//! sends the whole list. Blocking, consistency and permissions work as for any other read.

mod copies;
mod lists;
mod versions;

pub(crate) use copies::Copies;
pub(crate) use lists::{WatchedLists, Watcher};

use std::time::Duration;

use serde::Serialize;
use uuid::Uuid;

/// How long a list is kept without a watcher. Applications pause between requests, for example while they reload a proxy.
const UNUSED_TIME_MAX: Duration = Duration::from_secs(30);

/// Hashes the parts of a query to a fixed-size cache key. The parts are not used directly, because a caller could make them
/// arbitrarily large.
fn hash(parts: &impl Serialize) -> Uuid {
    let mut bytes = Vec::new();
    agent_state::encoding::append(parts, &mut bytes);
    let digest = ring::digest::digest(&ring::digest::SHA256, &bytes);
    Uuid::from_slice(&digest.as_ref()[..16]).expect("a UUID has 16 bytes")
}
