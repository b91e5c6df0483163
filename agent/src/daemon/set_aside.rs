//! Moves the `raft/` directory aside at startup, so that a server can rejoin its cluster with an empty Raft log. This is for
//! environments without manual access to the disk, such as Kubernetes.
//!
//! Each request takes effect only once. A request by environment variable names a cluster ID, which no longer matches after the
//! move. A request by the `raft_set_aside` setting has a one-time token, which becomes part of the moved directory's name.
//!
//! In a pod of the operator, the gossip keyrings of another cluster are moved aside too. They take precedence over the configured
//! key, so they would prevent the server from joining. Outside such pods the keyrings are kept, because after a manual key
//! rotation only they contain the current key.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use agent_config::Config;
use agent_data_dir::{RAFT_ASIDE, has_raft, move_raft_aside};
use agent_env::Env;

/// Environment variable with the ID of the cluster whose `raft/` directory is moved aside.
const VARIABLE: &str = "AGENT_SET_ASIDE_CLUSTER";

/// Name prefix of an empty file that marks a token as used, even if nothing was moved or the moved directory is deleted.
const USED_TOKEN: &str = "set-aside-";

/// Moves `raft/` aside if the environment or the configuration requests it. `owner` is the ConsulCluster that owns this pod.
pub(super) fn if_ordered(config: &Config, owner: Option<&str>) -> io::Result<()> {
    let keyrings = match owner {
        Some(_) => foreign_keyrings(config),
        None => Vec::new(),
    };

    if let Some(cluster) = std::env::var(VARIABLE).ok().filter(|id| !id.is_empty()) {
        let now = Env::real().clock.unix_ms();
        let moved = of_cluster(&config.data_dir, &keyrings, &cluster, now);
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
        let moved = for_token(&config.data_dir, &keyrings, &order.token, now);
        if let Some(path) = moved? {
            tracing::warn!(target: "agent", "raft data moved aside to {}, as requested by {}", path.display(), order.token);
        }
    }
    Ok(())
}

/// Returns the keyring files that lack the configured key. The operator keeps that key in the keyrings of its own cluster, so
/// these files belong to another cluster.
fn foreign_keyrings(config: &Config) -> Vec<PathBuf> {
    let env = Env::real();
    let conflicting = |name| {
        let settings = agent_node::gossip_encryption(config, name);
        settings.conflicting_file(&env).cloned()
    };
    let names = ["local.keyring", "remote.keyring"];
    names.into_iter().filter_map(conflicting).collect()
}

/// Moves the keyrings aside, then `raft/`. `raft/` comes last because its new name marks the request as completed.
fn move_all(data_dir: &Path, keyrings: &[PathBuf], suffix: &str) -> io::Result<PathBuf> {
    for keyring in keyrings {
        let aside = keyring.with_extension(format!("keyring.aside-{suffix}"));
        fs::rename(keyring, &aside)?;
        fs::File::open(aside.parent().unwrap_or(data_dir))?.sync_all()?;
        tracing::warn!(target: "agent", "a keyring without the configured key was moved aside to {}", aside.display());
    }
    move_raft_aside(data_dir, suffix)
}

/// Moves `raft/` aside if it belongs to this cluster, and returns the new path. Nothing is ever deleted.
///
/// # Errors
/// A file cannot be read or moved, or `cluster` is not a cluster ID.
fn of_cluster(
    data_dir: &Path,
    keyrings: &[PathBuf],
    cluster: &str,
    unix_ms: u64,
) -> io::Result<Option<PathBuf>> {
    let wrong = |_| io::Error::other(format!("{VARIABLE} must be a cluster ID, not {cluster:?}"));
    let cluster: Uuid = cluster.parse().map_err(wrong)?;
    if agent_data_dir::cluster(data_dir) != Some(cluster) {
        return Ok(None);
    }
    move_all(data_dir, keyrings, &unix_ms.to_string()).map(Some)
}

/// Moves `raft/` aside, whatever it contains, unless this token was used before. Returns the new path.
/// Nothing is ever deleted.
///
/// # Errors
/// The directory cannot be read or moved.
fn for_token(
    data_dir: &Path,
    keyrings: &[PathBuf],
    token: &str,
    unix_ms: u64,
) -> io::Result<Option<PathBuf>> {
    let moved = format!("{RAFT_ASIDE}{token}-");
    let marker = data_dir.join(format!("{USED_TOKEN}{token}"));
    if marker.try_exists()? {
        return Ok(None);
    }

    let mut is_due = has_raft(data_dir);
    // Also look for a directory that was already moved with this token. The marker file may be missing after a crash.
    for entry in fs::read_dir(data_dir)? {
        is_due &= !entry?.file_name().to_string_lossy().starts_with(&moved);
    }

    let aside = is_due
        .then(|| move_all(data_dir, keyrings, &format!("{token}-{unix_ms}")))
        .transpose()?;
    agent_env::startup::retry(|| fs::File::create(&marker))?;
    fs::File::open(data_dir)?.sync_all()?;
    Ok(aside)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raft_directory_is_moved_aside_at_most_once_per_request_token() {
        let dir = tempfile::tempdir().expect("a folder");
        let raft = dir.path().join("raft");
        assert_eq!(
            for_token(dir.path(), &[], "early", 1).expect("nothing there"),
            None
        );
        fs::create_dir(dir.path().join("raft.aside-unmarked-1")).expect("made");
        for (token, moves) in [
            ("early", false),
            ("unmarked", false),
            ("one", true),
            ("one", false),
            ("two", true),
            ("on", true),
        ] {
            let _ = fs::create_dir(&raft);
            fs::write(raft.join("identity.json"), "not even JSON").expect("written");
            let aside = for_token(dir.path(), &[], token, 7).expect("a folder that can be moved");
            assert_eq!(aside.is_some(), moves, "{token}");
            assert_eq!(raft.exists(), !moves, "{token}");
            if let Some(aside) = aside {
                assert!(aside.join("identity.json").exists(), "moved, not deleted");
                fs::remove_dir_all(aside).expect("deleted");
            }
        }
    }

    #[test]
    fn raft_directory_is_moved_aside_once_and_only_if_its_cluster_id_matches() {
        let dir = tempfile::tempdir().expect("a folder");
        let ours = Uuid::from_u128(1);
        let theirs = Uuid::from_u128(2);
        assert_eq!(
            of_cluster(dir.path(), &[], &theirs.to_string(), 7).expect("nothing there"),
            None
        );
        fs::create_dir(dir.path().join("raft")).expect("made");
        let identity =
            format!(r#"{{"version":1,"raft_id":"1","cluster_id":"{theirs}","promised_to":null}}"#);
        fs::write(dir.path().join("raft/identity.json"), identity).expect("written");
        assert_eq!(
            of_cluster(dir.path(), &[], &ours.to_string(), 7).expect("another"),
            None
        );
        let aside = of_cluster(dir.path(), &[], &theirs.to_string(), 7)
            .expect("moved")
            .expect("moved");
        assert!(aside.join("identity.json").exists() && !dir.path().join("raft").exists());
        assert_eq!(
            of_cluster(dir.path(), &[], &theirs.to_string(), 8).expect("gone"),
            None
        );
        assert!(of_cluster(dir.path(), &[], "everything", 8).is_err());
    }
}
