//! Moves the `raft/` folder aside at the start, so that a server can rejoin its cluster with an empty Raft log. For
//! environments without manual access to the disk, such as Kubernetes.
//!
//! Each order takes effect once. An environment variable names a cluster ID, which no folder has after the move. The
//! setting `raft_set_aside` has a token, which becomes part of the moved folder's name.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use crate::config::Config;
use crate::data_dir::{RAFT_ASIDE, has_raft, move_raft_aside};
use agent_env::Env;

/// Environment variable with the ID of the cluster whose `raft/` folder is moved aside.
const VARIABLE: &str = "AGENT_SET_ASIDE_CLUSTER";

/// Follows the orders of the environment and of the configuration.
pub(super) fn if_ordered(config: &Config) -> io::Result<()> {
    if let Some(cluster) = std::env::var(VARIABLE).ok().filter(|id| !id.is_empty()) {
        let now = Env::real().clock.unix_ms();
        let moved = of_cluster(&config.data_dir, &cluster, now);
        if let Some(path) = moved? {
            tracing::warn!(target: "agent", "raft data of cluster {cluster} moved aside to {}, as requested", path.display());
        }
    }
    if let Some(order) = config
        .raft_set_aside
        .as_ref()
        .filter(|order| order.node_name == config.node_name)
    {
        let now = Env::real().clock.unix_ms();
        let moved = for_token(&config.data_dir, &order.token, now);
        if let Some(path) = moved? {
            tracing::warn!(target: "agent", "raft data moved aside to {}, as requested by {}", path.display(), order.token);
        }
    }
    Ok(())
}

/// Moves `raft/` aside if it belongs to this cluster, and returns the new path. Nothing is ever deleted.
///
/// # Errors
/// A file cannot be read or moved, or `cluster` is not a cluster ID.
fn of_cluster(data_dir: &Path, cluster: &str, unix_ms: u64) -> io::Result<Option<PathBuf>> {
    let wrong = |_| io::Error::other(format!("{VARIABLE} must be a cluster ID, not {cluster:?}"));
    let cluster: Uuid = cluster.parse().map_err(wrong)?;
    if crate::data_dir::cluster(data_dir) != Some(cluster) {
        return Ok(None);
    }
    move_raft_aside(data_dir, &unix_ms.to_string()).map(Some)
}

/// Moves `raft/` aside, whatever it contains, unless a folder was moved for this token before. Returns the new path.
/// Nothing is ever deleted.
///
/// # Errors
/// The folder cannot be read or moved.
fn for_token(data_dir: &Path, token: &str, unix_ms: u64) -> io::Result<Option<PathBuf>> {
    let moved = format!("{RAFT_ASIDE}{token}-");
    let entries = match fs::read_dir(data_dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    for entry in entries {
        if entry?.file_name().to_string_lossy().starts_with(&moved) {
            return Ok(None);
        }
    }
    if !has_raft(data_dir) {
        return Ok(None);
    }
    move_raft_aside(data_dir, &format!("{token}-{unix_ms}")).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_moves_one_folder_once() {
        let dir = tempfile::tempdir().expect("a folder");
        let raft = dir.path().join("raft");
        assert_eq!(
            for_token(dir.path(), "one", 1).expect("nothing there"),
            None
        );
        assert_eq!(for_token(&raft, "one", 1).expect("no data dir yet"), None);
        for (token, moves) in [("one", true), ("one", false), ("two", true), ("on", true)] {
            let _ = fs::create_dir(&raft);
            fs::write(raft.join("identity.json"), "not even JSON").expect("written");
            let aside = for_token(dir.path(), token, 7).expect("a folder that can be moved");
            assert_eq!(aside.is_some(), moves, "{token}");
            assert_eq!(raft.exists(), !moves, "{token}");
            if let Some(aside) = aside {
                assert!(aside.join("identity.json").exists(), "moved, not deleted");
            }
        }
    }

    #[test]
    fn only_the_named_cluster_is_moved_and_only_once() {
        let dir = tempfile::tempdir().expect("a folder");
        let (ours, theirs) = (Uuid::from_u128(1), Uuid::from_u128(2));
        assert_eq!(
            of_cluster(dir.path(), &theirs.to_string(), 7).expect("nothing there"),
            None
        );
        fs::create_dir(dir.path().join("raft")).expect("made");
        let identity =
            format!(r#"{{"version":1,"raft_id":"1","cluster_id":"{theirs}","promised_to":null}}"#);
        fs::write(dir.path().join("raft/identity.json"), identity).expect("written");
        assert_eq!(
            of_cluster(dir.path(), &ours.to_string(), 7).expect("another"),
            None
        );
        let aside = of_cluster(dir.path(), &theirs.to_string(), 7)
            .expect("moved")
            .expect("moved");
        assert!(aside.join("identity.json").exists() && !dir.path().join("raft").exists());
        assert_eq!(
            of_cluster(dir.path(), &theirs.to_string(), 8).expect("gone"),
            None
        );
        assert!(of_cluster(dir.path(), "everything", 8).is_err());
    }
}
