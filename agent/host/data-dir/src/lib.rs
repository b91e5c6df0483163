//! Operations on the data directory of a stopped agent: finding its cluster and owner, and moving its Raft data aside.
//!
//! May use the group `host` and those below it: `cluster`, `data`, `client`, `base`.

pub mod clone;
pub mod consul_snapshot;
pub mod damaged;
mod lock;
pub mod raft_snapshot;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

pub use lock::{LockError, lock};

/// Directory with the Raft data.
pub const RAFT: &str = "raft";

/// Prefix of the name of Raft data that was moved aside.
pub const RAFT_ASIDE: &str = "raft.aside-";

/// File with the namespace and name of the ConsulCluster that the data belongs to.
pub const OWNER: &str = "owner";

/// Whether this is the directory of a server.
pub fn has_raft(directory: &Path) -> bool {
    directory.join(RAFT).exists()
}

/// Renames `raft/` durably to `raft.aside-SUFFIX`, and returns the new path.
pub fn move_raft_aside(directory: &Path, suffix: &str) -> io::Result<PathBuf> {
    let aside = directory.join(format!("{RAFT_ASIDE}{suffix}"));
    fs::rename(directory.join(RAFT), &aside)?;
    fs::File::open(directory)?.sync_all()?;
    Ok(aside)
}

/// Id of the cluster that the Raft data belongs to, if it can be read.
pub fn cluster(directory: &Path) -> Option<Uuid> {
    let text = agent_env::bounded_file::read(directory.join(RAFT).join("identity.json")).ok()?;
    let identity: serde_json::Value = serde_json::from_slice(&text).ok()?;
    identity["cluster_id"].as_str()?.parse().ok()
}
