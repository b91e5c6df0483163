//! Blocking queries on lists between agents, for which only the changes travel.
//!
//! The asking agent keeps a copy of the list, and names its version in the next request. The server keeps the newest version
//! and the patches that led to it, once for all watchers with the same query and permissions. In any doubt, it sends the whole
//! list. Waiting, consistency and permissions are those of any other read.

mod copies;
mod kept;
mod lists;
mod versions;

pub(crate) use copies::{Copies, is_watch};
pub(crate) use lists::{WatchedLists, Watcher};

use serde::Serialize;
use uuid::Uuid;

/// A key of fixed size for the parts of a query, whose size the caller controls.
fn hash(parts: &impl Serialize) -> Uuid {
    let mut bytes = Vec::new();
    agent_state::encoding::append(parts, &mut bytes);
    let digest = ring::digest::digest(&ring::digest::SHA256, &bytes);
    Uuid::from_slice(&digest.as_ref()[..16]).expect("a UUID has 16 bytes")
}
